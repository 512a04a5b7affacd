"""Offline replay of log entries up to a revision or time.

A target revision is reached exactly: an entry that creates several revisions is applied in part.
Times are those of the commands (``kvstore/store/commands.py``).
"""

import hashlib
from collections.abc import Iterable, Iterator
from typing import Final

import msgspec

from kvstore.errors import StateError
from kvstore.store.apply import CommandOutcome, RunOutcome, StateMachine
from kvstore.store.apply.snapshot_excerpt import Excerpt
from kvstore.store.commands import (
    RUN_FORMAT,
    RUN_KINDS,
    Body,
    Command,
    Kind,
    LeaseExpire,
    decode,
    decode_body,
    decode_run,
    encode,
    encode_run,
)
from kvstore.types import DeleteRangeRequest, KeyValue, LeaseId, PutRequest, TxnRequest
from kvstore.util.time_slicing import CountedBudget, finish
from raft.codec import encode_entry
from raft.types import Entry, EntryKind

_BUDGET: Final = CountedBudget(1_000)
_ADMINISTRATION: Final = frozenset(
    {Kind.PUBLISH_MEMBER, Kind.CLUSTER_VERSION, Kind.MEMBERSHIP, Kind.DOWNGRADE}
    | {Kind.POLICY_SET, Kind.POLICY_DELETE}
    | {kind for kind in Kind if kind >= Kind.AUTH_ENABLE}
)
_decode_bodies = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode


class ReplayBound(msgspec.Struct, frozen=True):
    """The point at which replay stops; whichever bound is reached first applies.

    Attributes:
        revision: The last revision, or 0 for no bound.
        time: The last Unix time in milliseconds, or 0 for no bound.
    """

    revision: int = 0
    time: int = 0


def replay(machine: StateMachine, entries: Iterable[Entry], until: ReplayBound) -> bool:
    """Apply consecutive entries up to ``until``, skipping those already applied.

    Returns:
        Whether the bound was reached. If not, all entries were applied.

    Raises:
        CommandError: A newer version wrote an entry.
        StateError: The bound is a time, and an entry has no timestamp.
    """
    for entry in entries:
        if entry.index <= machine.applied_index:
            continue
        if until.revision and machine.store.revision >= until.revision:
            return True
        if entry.kind == EntryKind.COMMAND and (until.revision or until.time):
            command = decode(entry.data)
            if until.time and _time_of(command, entry) > until.time:
                return True
            if until.revision:
                for part in _parts(machine, entry, command, until.revision):
                    # All parts share the entry's index.
                    machine.applied_index = entry.index - 1
                    _apply(machine, part)
                    if machine.store.revision >= until.revision:
                        break
                continue
        _apply(machine, entry)
    return bool(until.revision) and machine.store.revision >= until.revision


def check_replay(machine: StateMachine, entries: Iterable[Entry], until: ReplayBound) -> bool:
    """Raise the errors of ``replay`` that do not depend on the keys. Nothing is applied.

    Returns:
        Whether the bound may be reached. If not, ``replay`` would apply all entries.
    """
    if until.revision:
        # Only applying the entries shows which of them come before a revision.
        return True
    for entry in entries:
        if entry.index > machine.applied_index and entry.kind == EntryKind.COMMAND:
            command = decode(entry.data)
            if until.time and _time_of(command, entry) > until.time:
                return True
    return False


def replay_administration(
    machine: StateMachine, entries: Iterable[Entry], excerpt: Excerpt | None = None
) -> None:
    """Apply only the commands about members, credentials and policies, which need no key or lease.

    An excerpt gets the writes to its keys. Without the other keys, each must be assumed to succeed.
    """
    for entry in entries:
        if entry.index <= machine.applied_index:
            continue
        command = decode(entry.data) if entry.kind == EntryKind.COMMAND else None
        if command is not None and command.kind in _ADMINISTRATION:
            _apply(machine, _unconditional(entry, command))
            continue
        machine.applied_index = entry.index
        if command is not None and command.kind in RUN_KINDS and excerpt is not None:
            is_run = command.format == RUN_FORMAT
            for write in decode_run(command) if is_run else [decode_body(command)]:
                _assume(write, excerpt)


def _unconditional(entry: Entry, command: Command) -> Entry:
    """Remove a command's conflict ranges, which cannot be checked without the keys."""
    if command.conflicts is None:
        return entry
    unchecked = msgspec.structs.replace(command, conflicts=None)
    return _entry_like(entry, msgspec.msgpack.encode(unchecked))


def _assume(write: Body | None, excerpt: Excerpt) -> None:
    if isinstance(write, TxnRequest):
        for op in write.success:
            _assume(op.request_put or op.request_delete_range or op.request_txn, excerpt)
    elif isinstance(write, PutRequest) and not write.ignore_value:
        excerpt.take_versions([KeyValue(key=write.key, version=1, value=write.value)])
    elif isinstance(write, DeleteRangeRequest):
        excerpt.delete(write.key, write.range_end)


def state_digest(machine: StateMachine) -> bytes:
    """Return a SHA-256 that distinguishes this state from all others in its cluster."""
    store = machine.store
    fields = (machine.applied_index, machine.applied_term, store.revision, machine.effects_hash)
    return hashlib.sha256(msgspec.msgpack.encode(fields)).digest()


def _apply(machine: StateMachine, entry: Entry) -> None:
    result = machine.apply(entry, 0.0)
    if not isinstance(result, CommandOutcome | RunOutcome):
        finish(result, _BUDGET)


def _time_of(command: Command, entry: Entry) -> int:
    if not command.time:
        raise StateError(
            f"log entry {entry.index} has no timestamp because an older version wrote it; "
            "restore to a revision instead"
        )
    return command.time


def _parts(
    machine: StateMachine, entry: Entry, command: Command, revision_max: int
) -> Iterator[Entry]:
    """Yield the entry, split into single revisions if it could exceed ``revision_max``."""
    remaining = revision_max - machine.store.revision
    envelope = command.member, command.incarnation
    caller = command.user, command.auth_revision, command.time, command.metadata
    kind = Kind(command.kind)
    if command.format == RUN_FORMAT:
        bodies = _decode_bodies(command.body)
        if len(bodies) > remaining:
            for number, body in enumerate(bodies, command.sequence):
                command_id = *envelope, number, command.low_watermark
                yield _entry_like(entry, encode_run(*command_id, kind, [body], *caller))
            return
    elif kind == Kind.LEASE_EXPIRE:
        expiry = decode_body(command)
        assert isinstance(expiry, LeaseExpire), "the body matches its kind"
        # A lease without keys creates no revision.
        with_keys = [
            position for position, number in enumerate(expiry.ids) if _has_keys(machine, number)
        ]
        if len(with_keys) > remaining:
            count = with_keys[remaining]
            fewer = LeaseExpire(expiry.term, expiry.ids[:count], expiry.granted[:count])
            command_id = *envelope, command.sequence, command.low_watermark
            yield _entry_like(entry, encode(*command_id, kind, fewer, *caller))
            return
    yield entry


def _has_keys(machine: StateMachine, number: int) -> bool:
    lease_id = LeaseId(number)
    return machine.lessor.exists(lease_id) and bool(machine.lessor.keys(lease_id))


def _entry_like(entry: Entry, data: bytes) -> Entry:
    return encode_entry(entry.index, entry.term, entry.kind, data)
