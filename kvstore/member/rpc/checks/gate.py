"""Decides which plain writes go through the engine, from what the checks say they apply to.

The gate reads this member's state, which may be stale. A write that it lets through therefore
carries the keys that the decision has read. If those have changed, the gate decides again.
"""

from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.checks.table import CHECKED_PREFIXES
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.checks.writes import GateReads, MemberCheck
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.read_set import ReadSet
from kvstore.store.apply import StateMachine
from kvstore.store.apply.conflicts import OWN_KEY
from kvstore.store.mvcc.footprint import VOLATILE, Detail
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.types.definitions import DEFINITIONS

PLAIN_ATTEMPTS_MAX: Final = 3
"""After this many conflicts, a write goes to the engine, where contending writes take turns."""

_DEFINITIONS: Final = ((int(Detail.VALUES), DEFINITIONS, prefix_end(DEFINITIONS)),)
"""Every decision depends on these, because a new one can make any key part of a layer."""
_SPECIAL: Final = (*CHECKED_PREFIXES, *VOLATILE)
_STALE_CHECK: Final = ErrorKind.STALE_CHECK.error()


class Gate:
    """The writes over REST and from Python that some check applies to. This is a hot path."""

    def __init__(self, machine: Callable[[], StateMachine], checks: Sequence[MemberCheck]) -> None:
        self._machine = machine
        self._puts = [each.applies_to_put for each in checks if each.applies_to_put]
        self._deletions = [each.applies_to_deletion for each in checks if each.applies_to_deletion]
        self._shared: dict[int, ReadSet | None] = {}
        """The reads with which puts form runs, by the detail in which each has read its own key."""

    def checks_put(self, key: bytes, value: bytes, reads: GateReads | None = None) -> bool:
        """Return whether a put needs the engine."""
        reads = [] if reads is None else reads
        for applies in self._puts:
            if applies(key, value, reads):
                return True
        return key.startswith(CHECKED_PREFIXES)

    def checks_deletion(self, keys: Collection[bytes], reads: GateReads | None = None) -> bool:
        """Return whether deleting some keys together needs the engine."""
        reads = [] if reads is None else reads
        is_below = any(key.startswith(CHECKED_PREFIXES) for key in keys)
        return is_below or any(applies(keys, reads) for applies in self._deletions)

    def pass_put(self, key: bytes, value: bytes, caller: CallContext) -> CallContext | None:
        """Return the caller for one plain ``Put``, or None if it needs the engine."""
        reads: GateReads = []
        # ``checks_put``, inlined because every put comes here.
        for applies in self._puts:
            if applies(key, value, reads):
                return None
        if key.startswith(_SPECIAL):
            return None if key.startswith(CHECKED_PREFIXES) else caller
        detail = 0
        if reads:
            detail, read, range_end = reads[0]
            if len(reads) > 1 or read != key or range_end:
                return replace(caller, reads=self._read_set(reads))
        # The state machine itself compares the hint of a put's key.
        shared = self._shared.get(detail)
        if shared is None or not shared.is_latest(self._machine().store):
            shared = self._shared[detail] = ReadSet.begin(self._machine())
            if shared is not None:
                own = ((int(detail), OWN_KEY, b""),) if detail else ()
                shared.seal((*_DEFINITIONS, *own))
        return replace(caller, reads=shared)

    def pass_all(
        self, operations: Sequence[t.RequestOp], caller: CallContext
    ) -> CallContext | None:
        """Return the caller for some plain writes, or None. Deleting a range needs the engine."""
        puts = list(filter(None, (each.request_put for each in operations)))
        deletes = list(filter(None, (each.request_delete_range for each in operations)))
        reads: GateReads = []
        if (
            any(self.checks_put(each.key, each.value, reads) for each in puts)
            or any(each.range_end for each in deletes)
            or self.checks_deletion([each.key for each in deletes], reads)
        ):
            return None
        written = [each.key for each in puts] + [each.key for each in deletes]
        if not (keys := [key for key in written if not key.startswith(VOLATILE)]):
            return caller
        reads += [(Detail.HINTS, key, b"") for key in keys]
        return replace(caller, reads=self._read_set(reads))

    def write[T](
        self,
        decide: Callable[[], CallContext | None],
        plain: Callable[[CallContext, Reply[Any]], T],
        checked: Callable[[], object],
        reply: Reply[Any],
        attempts: int = PLAIN_ATTEMPTS_MAX,
    ) -> T | None:
        """Make a write in one of two ways, and decide again if the decision was stale.

        Args:
            decide: Calls ``pass_put`` or ``pass_all``.
            plain: Writes with the caller from ``decide``. Its result is returned.
            checked: Sends the write through the engine, and replies.
            reply: Receives the outcome of ``plain``.
            attempts: How often the write may still be plain.
        """
        caller = decide() if attempts else None
        if caller is None:
            checked()
            return None
        return plain(caller, partial(self._written, decide, plain, checked, reply, attempts))

    def _written(
        self,
        decide: Callable[[], CallContext | None],
        plain: Callable[[CallContext, Reply[Any]], object],
        checked: Callable[[], object],
        reply: Reply[Any],
        attempts: int,
        outcome: object,
    ) -> None:
        if isinstance(outcome, KvError) and outcome == _STALE_CHECK:
            self.write(decide, plain, checked, reply, attempts - 1)
        else:
            reply(outcome)

    def _read_set(self, ranges: GateReads) -> ReadSet | None:
        reads = ReadSet.begin(self._machine())
        if reads is not None:
            for each in (*_DEFINITIONS, *ranges):
                reads.footprint.add(*each)
        return reads
