"""Warnings about writing, renaming and deleting keys, directly or by revoking their lease."""

import re
from collections.abc import AsyncIterator, Iterator, Sequence
from typing import Final

from kvstore import types as t
from kvstore.changes.consequences.changes import KeyChanges
from kvstore.changes.consequences.reader import Reader, checked
from kvstore.changes.permissions import BATCH_MAX
from kvstore.documents.keys import is_lock_key
from kvstore.types import NoticeKind
from kvstore.types.definitions import DEFINITIONS
from kvstore.types.prefixes import CONSUMERS, ISSUERS, ROUTES, SERVICES
from kvstore.util.quoting import counted, escape_bytes, escape_text, some_of
lazy from kvstore.changes.consequences.gateway import document_warnings
lazy from kvstore.changes.consequences.gateway_objections import document_objections
lazy from kvstore.changes.consequences.new_layers import new_layer_warnings
lazy from kvstore.changes.consequences.services import instance_warnings

_GATEWAY_DOCUMENTS: Final = (ROUTES, CONSUMERS, ISSUERS)
_PRESENCE_RULES: Final = ("required", "dependentRequired", "minProperties")
_ENDS_IN_LEASE_ID: Final = re.compile(rb"/[0-9a-f]{8,16}\Z")
"""Only a key with such a name can be a lock, so other deletions need no read."""


async def key_warnings(reader: Reader, changes: KeyChanges) -> list[t.Notice]:
    """Return the warnings about changing keys. Writing ordinary keys needs no request."""
    notices = await _subsystem_warnings(reader, changes)
    for kind, question, check, needs in (
        (NoticeKind.REQUIRED_KEY, "whether this deletes a required key", _missing, ""),
        (NoticeKind.LOCK, "whether this releases a lock", _deleted_locks, "the key"),
        (NoticeKind.RESERVED, "whether this deletes rollouts", _reserved, t.SYSTEM_PREFIX.decode()),
    ):
        notices += await checked(kind, question, check(reader, changes), needs)
    return notices


async def lease_warnings(reader: Reader, lease_id: int) -> list[t.Notice]:
    """Return the warnings about deleting the keys of a lease."""
    warnings = _revoked(reader, lease_id)
    return await checked(
        NoticeKind.LOCK, "which keys this deletes", warnings, "the keys of the lease"
    )


async def _revoked(reader: Reader, lease_id: int) -> AsyncIterator[str | t.Notice]:
    keys = await _leased_keys(reader, lease_id)
    changes = KeyChanges.of((key, None) for key in keys)
    # Revoking a lease is etcd's call, which nothing rejects.
    objections = [each async for each in subsystem_objections(reader, changes)]
    for notice in objections + await _subsystem_warnings(reader, changes):
        yield notice
    for warning in _released([key for key in keys if _is_lock(key, lease_id)]):
        yield warning


async def _leased_keys(reader: Reader, lease_id: int) -> list[bytes]:
    """Return the keys that revoking a lease deletes."""
    request = t.LeaseTimeToLiveRequest(lease_id, keys=True)
    return sorted((await reader.read(request, t.LeaseTimeToLiveResponse)).keys)


async def subsystem_objections(reader: Reader, changes: KeyChanges) -> AsyncIterator[t.Notice]:
    """Yield the objections to changing the gateway's documents."""
    if any(map(changes.touches, _GATEWAY_DOCUMENTS)):
        async for each in document_objections(reader, changes):
            yield each


async def _subsystem_warnings(reader: Reader, changes: KeyChanges) -> list[t.Notice]:
    notices = []
    # The gateway's parsers are slow to import.
    if any(map(changes.touches, _GATEWAY_DOCUMENTS)):
        notices += await document_warnings(reader, changes)
    if changes.touches(SERVICES):
        notices += await instance_warnings(reader, changes)
    if changes.written(DEFINITIONS):
        notices += await new_layer_warnings(reader, changes)
    return notices


async def _missing(reader: Reader, changes: KeyChanges) -> AsyncIterator[str]:
    if not changes.deletes:
        return
    # The schema that requires a key may be that of another layer.
    listed = await reader.read_extension(
        t.PolicyListRequest(serializable=True), t.PolicyListResponse
    )
    described = [policy.prefix for policy in listed.policies if policy.schema]
    if not described or await _is_retirement(reader, changes, described):
        return
    request = t.PolicyValidateRequest(changes.puts, changes.deletes, whole=True)
    for each in (await reader.read(request, t.PolicyValidateResponse)).violations:
        if each.rule in _PRESENCE_RULES:
            place = escape_bytes(each.key) + escape_text(each.location)
            yield (
                f"after this change, instances that read {place} reject their values and cannot "
                f"start, unless another layer supplies it: {escape_text(each.message)}"
            )


async def _is_retirement(reader: Reader, changes: KeyChanges, described: Sequence[bytes]) -> bool:
    """Return whether a change only deletes whole layers that no service or instance reads.

    ``described`` are the prefixes that have a schema. Deleting a part of one is no retirement.
    """
    if changes.puts or reader.readers is None or not all(it.range_end for it in changes.deletes):
        return False
    prefix = t.CheckRequest(deletes=changes.deletes).common_prefix

    def is_touched(layer: bytes) -> bool:
        return not layer or changes.touches(layer)

    if not all(map(changes.clears, filter(is_touched, described))):
        return False
    readers = (it for it in await reader.readers(prefix) if any(map(is_touched, it.prefixes)))
    # A service that is known only from the layout ends with its first layer.
    return all(each.is_layout and changes.clears(each.prefixes[0]) for each in readers)


async def _deleted_locks(reader: Reader, changes: KeyChanges) -> AsyncIterator[str]:
    reads = [
        t.RequestOp(request_range=t.RangeRequest(delete.key))
        for delete in changes.deletes
        if not delete.range_end and _may_be_lock(delete.key)
    ]
    locks = []
    for start in range(0, len(reads), BATCH_MAX):
        batch = t.TxnRequest(success=reads[start : start + BATCH_MAX])
        for response in (await reader.read(batch, t.TxnResponse)).responses:
            pairs = response.response_range.kvs if response.response_range else []
            locks += [pair.key for pair in pairs if _is_lock(pair.key, pair.lease)]
    for warning in _released(locks):
        yield warning


def _may_be_lock(key: bytes) -> bool:
    # Instances are often named after their lease too.
    return bool(_ENDS_IN_LEASE_ID.search(key)) and not key.startswith((SERVICES, t.SYSTEM_PREFIX))


def _is_lock(key: bytes, lease_id: int) -> bool:
    return _may_be_lock(key) and is_lock_key(key, lease_id)


def _released(locks: list[bytes]) -> Iterator[str]:
    if locks:
        yield (
            f"deleting {some_of(list(map(escape_bytes, locks)))} releases a lock or election: "
            "another client can acquire it while its holder is still running"
        )


async def _reserved(reader: Reader, changes: KeyChanges) -> AsyncIterator[str]:
    counts = [
        (await reader.read(t.RangeRequest(low, high, count_only=True), t.RangeResponse)).count
        for low, high in changes.deleted_under(t.SYSTEM_PREFIX)
    ]
    if number := sum(counts):
        yield (
            f"this deletes {counted(number, 'key')} under {t.SYSTEM_PREFIX.decode()}, "
            "which holds rollouts and instance reports"
        )
