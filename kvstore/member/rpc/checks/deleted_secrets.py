"""Names the services whose running instances read a secret that a change deletes."""

from collections import defaultdict
from collections.abc import Iterator
from functools import partial
from typing import Final

from kvstore import types as t
from kvstore.documents.keys import is_lock_key
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.checks.writes import Writes, findings_of
from kvstore.member.rpc.prefix_reads import chunks
from kvstore.member.rpc.records.rollouts import REPORTS, report_in
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.schemas.checker import key_text
from kvstore.store.mvcc.keyrange import Area, prefix_area
from kvstore.store.mvcc.store import Store
from kvstore.util.quoting import noun_with_names, some_of
from kvstore.util.time_slicing import Budget, Sliced

_PAGE_KEYS: Final = 64


async def find_deleted_secrets(access: SystemAccess, writes: Writes) -> list[t.Notice]:
    """Return a warning for each layer that loses a secret while instances read it."""
    if not writes.request.deletes:
        return []
    layers = {*each.prefixes for each in writes.readers if each.is_instance}
    deleted = await access.sliced(partial(_deleted_secrets, access.store, writes, sorted(layers)))
    if not deleted:
        return []
    warnings = []
    for layer, names in (await _readers(access.backend, writes, set(deleted))).items():
        secrets = noun_with_names("secret", [key_text(writes.shown(it)) for it in deleted[layer]])
        verb = "is reading" if len(names) == 1 else "are reading"
        warnings.append(f"this deletes the {secrets}, which {some_of(sorted(names))} {verb}")
    return findings_of(sorted(warnings))


def _deleted_secrets(
    store: Store, writes: Writes, layers: list[bytes], budget: Budget
) -> Sliced[dict[bytes, list[bytes]]]:
    """Return the secrets that each layer loses. This reads only the deleted ranges."""
    secrets: dict[bytes, list[bytes]] = {}
    for layer in layers:
        for area in writes.layers.deleted.within(prefix_area(layer)):
            for key in _keys_in(store, area):
                if budget.spent():
                    yield
                if _loses_secret(store, writes, key):
                    secrets.setdefault(layer, []).append(key)
    return secrets


def _keys_in(store: Store, area: Area) -> Iterator[bytes]:
    start, end = area
    while keys := store.known_keys(start, True, end, _PAGE_KEYS):
        yield from keys
        start = keys[-1] + b"\0"


def _loses_secret(store: Store, writes: Writes, key: bytes) -> bool:
    record = store.get(key)
    if record is None or key in writes.layers.puts or is_lock_key(key, record.lease):
        return False
    # Whether a value is a private key would reveal something about it.
    return t.is_secret_value(store.policies, key, record.value if writes.may_read(key) else None)


async def _readers(backend: Backend, writes: Writes, layers: set[bytes]) -> dict[bytes, set[str]]:
    """Return the services that read each layer, or the users of instances without one."""
    names: dict[bytes, set[str]] = defaultdict(set)
    async for records in chunks(backend, REPORTS):
        for report in filter(None, map(report_in, records)):
            read = layers.intersection(report.prefixes)
            if read and writes.may_learn(report.prefixes):
                service = (report.owner and report.owner.service) or report.service
                reader = t.ConfigReader(report.user, report.address, service=service)
                for layer in read:
                    names[layer].add(writes.visibility.reader(reader).display_name)
    return names
