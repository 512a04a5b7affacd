"""Decides which puts of ``true`` and ``false`` record a Boolean, for every interface.

A key that is null gets the type, and so does a new key in a document that has typed values. That
document is the key's own file, or all layers of a defined service. The other layers do not count
for a secret. An override gets no type of its own, because it has that of the value below it.
"""

import asyncio
from collections.abc import Sequence
from functools import cache

from kvstore import types as t
from kvstore.documents.hints import Hint
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.checks.stored_files import StoredFiles
from kvstore.member.rpc.checks.writes import Writes
from kvstore.member.rpc.document_reads.documents import Documents
from kvstore.store.mvcc.store import Store
from kvstore.store.mvcc.value_types import current_hint, current_type
from kvstore.util.prefixes import keys_under
lazy from kvstore.changes.layout import is_secrets_layer
lazy from kvstore.member.rpc.checks.changed_layers import Layers
lazy from kvstore.member.rpc.checks.overrides import OverrideCheck


async def boolean_hints(
    store: Store, documents: Documents, writes: Writes, keys: Sequence[bytes]
) -> list[t.KeyHint]:
    """Return the hints for some keys that get ``true`` or ``false`` without a hint.

    Raises:
        KvError: The member is overloaded, or the revision was compacted in the meantime.
    """
    hints: dict[bytes, str] = {}
    new: list[bytes] = []
    for position, key in enumerate(keys):
        if position:
            await asyncio.sleep(0)
        if inherits_type(store, key, writes.readers):
            continue
        hints[key] = hint_in_file(store, key)
        if store.get(key) is None and not (store.policies.is_secret(key) or is_secrets_layer(key)):
            new.append(key)
    hints |= await _hints_in_services(store, documents, writes, sorted(new))
    return [t.KeyHint(key, hint) for key, hint in hints.items() if hint]


def hint_in_file(store: Store, key: bytes) -> str:
    """Return the hint for a Boolean in a key that is null, or is new in a typed file."""
    if store.get(key) is not None:
        hint = Hint.decode(current_hint(store, key))
        return hint._replace(kind="boolean").encode() if hint.kind == "null" else ""
    files = StoredFiles(store, lambda _: True)
    prefix = files.prefix_of(key)
    return Hint("boolean").encode() if prefix and files.has_types(prefix) else ""


def inherits_type(store: Store, key: bytes, readers: Sequence[t.ConfigReader]) -> bool:
    """Check whether a key has a type, or overrides a typed key for some reader."""
    overridden = {
        earlier + key.removeprefix(layer)
        for layers in {tuple(each.prefixes) for each in readers}
        for position, layer in enumerate(layers)
        if key.startswith(layer)
        for earlier in layers[:position]
    }
    kinds = (current_type(store, each) for each in {key, *overridden})
    return any(kind not in ("", "null") for kind in kinds)


async def _hints_in_services(
    store: Store, documents: Documents, writes: Writes, keys: list[bytes]
) -> dict[bytes, str]:
    """Decide for each new key by the first of its services that has typed values."""
    has_types = cache(StoredFiles(store, lambda _: True).has_types)
    hints: dict[bytes, str] = {}
    for layers in dict.fromkeys(tuple(each.prefixes) for each in writes.readers if each.service):
        if not (own := [key for key in keys_under(keys, layers) if key not in hints]):
            continue
        if any(map(has_types, layers)):
            inheriting = await _inheriting(documents, writes, layers, own)
            hints |= {key: "" if key in inheriting else Hint("boolean").encode() for key in own}
        await asyncio.sleep(0)
    return hints


async def _inheriting(
    documents: Documents, writes: Writes, layers: Layers, keys: list[bytes]
) -> set[bytes]:
    """Return the keys that override a value, which may have another spelling or be in a file."""
    try:
        values = await writes.layers.after(await writes.layers.related(layers))
    except KvError as error:
        if not ErrorKind.RESPONSE_TOO_LARGE.matches(error):
            raise
        return set()  # No reader can get these layers.
    check = OverrideCheck(documents, writes.caller.address, set(keys))
    return await check.find_inheriting(values.layers)
