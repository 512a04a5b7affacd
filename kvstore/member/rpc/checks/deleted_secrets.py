"""Names the services whose running instances read a secret that a change deletes."""

from collections import defaultdict

from kvstore import types as t
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.checks.writes import Writes, findings_of
from kvstore.member.rpc.prefix_reads import chunks
from kvstore.member.rpc.records.rollouts import REPORTS, report_in
from kvstore.schemas.checker import key_text
from kvstore.util.quoting import noun_with_names, some_of


async def find_deleted_secrets(backend: Backend, writes: Writes) -> list[t.Notice]:
    """Return a warning for each layer that loses a secret while instances read it."""
    if not writes.request.deletes:
        return []
    layers = {*each.prefixes for each in writes.readers if each.is_instance}
    changed = sorted(filter(writes.layers.is_changed, layers))
    deleted = {it: keys for it in changed if (keys := await _deleted_secrets(backend, writes, it))}
    if not deleted:
        return []
    warnings = []
    for layer, names in (await _readers(backend, writes, set(deleted))).items():
        secrets = noun_with_names("secret", [key_text(writes.shown(it)) for it in deleted[layer]])
        verb = "is reading" if len(names) == 1 else "are reading"
        warnings.append(f"this deletes the {secrets}, which {some_of(sorted(names))} {verb}")
    return findings_of(sorted(warnings))


async def _deleted_secrets(backend: Backend, writes: Writes, layer: bytes) -> list[bytes]:
    policies, changed = backend.machine.store.policies, writes.layers
    return [
        each.key
        async for records in chunks(backend, layer)
        for each in records
        if changed.deleted.covers_key(each.key)
        and each.key not in changed.puts
        # Whether a value is a private key would reveal something about it.
        and t.is_secret_value(policies, each.key, each.value if writes.may_read(each.key) else None)
    ]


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
