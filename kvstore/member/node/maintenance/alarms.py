"""Quota warnings, and raising and clearing this member's alarms.

A member raises NOSPACE when its quota, memory or disk is full, which blocks growing writes on all
members. It clears the alarm once it has had space for a while. Hysteresis prevents flapping::

    warning   logged at 80 % of the quota; rearmed below 75 %
    alarm     raised when a write is rejected at 90 % or more; cleared after 5 s below 90 %

A member clears only alarms that it raised itself, in this process or an earlier one; it cannot know
why an operator raised one. The exception is a member that suspended replication because its disk is
full (``disk_space.py``): the leader clears that member's NOSPACE.
"""

import asyncio
import logging
from typing import Final

from kvstore.member.node.formatting import history_advice, named
from kvstore.member.node.internal_proposals import InternalProposals
from kvstore.member.node.status import NodeStatus
from kvstore.shared.runtime.memory_limit import MemoryLimit
from kvstore.store.apply import StateMachine
from kvstore.store.commands import Kind
from kvstore.types import AlarmAction, AlarmMember, AlarmRequest, AlarmType, MemberId
from kvstore.util.sizes import format_size
from wal.wal import Wal

log = logging.getLogger("kvstore.server")

WARN_FRACTION: Final = 0.80
REARM_FRACTION: Final = 0.75
"""Usage must fall below this fraction before the warning is logged again."""
CLEAR_FRACTION: Final = 0.90
CLEAR_SECONDS: Final = 5.0
"""How long space must stay available before NOSPACE is cleared."""


class Alarms:
    """Raises and clears a member's alarms through the log.

    Args:
        quota_bytes: The storage quota, or None.
        ready: Set once this member has applied everything committed before it started.
        memory_limit: The limit that has lowered the quota, if any (``memory_budget.py``).

    Attributes:
        warning: Whether usage reached ``WARN_FRACTION`` and has stayed above ``REARM_FRACTION``.
    """

    def __init__(
        self,
        quota_bytes: int | None,
        view: NodeStatus,
        wal: Wal,
        proposals: InternalProposals,
        ready: asyncio.Event,
        memory_limit: MemoryLimit | None = None,
    ) -> None:
        self._memory_limit = memory_limit
        self._view = view
        self._quota_bytes = quota_bytes
        self._wal = wal
        self._proposals = proposals
        self._ready = ready
        self._proposing: set[AlarmType] = set()
        self._requested = False
        self._was_raised = False
        self._own = False
        self._settled = False
        self._free_since: float | None = None
        self.warning = False
        self.warnings_total = 0
        self.raised_total = 0
        self.cleared_total = 0
        self._known: tuple[AlarmMember, ...] = ()
        self._last_logged = ""
        view.on_tick(self._tick)

    def _tick(self, now: float) -> None:
        self._warn()
        if self._memory_used(1.0):
            # Other members may have more memory, and would keep accepting writes.
            self.raise_own(AlarmType.NOSPACE)
        self._report()
        self._clear_if_resolved(now)
        self._clear_for_removed()

    @property
    def _machine(self) -> StateMachine:
        return self._view.machine

    def _named(self, member_id: int) -> str:
        return named(self._machine.roster, member_id) if member_id else "all members"

    def is_used(self, fraction: float) -> bool:
        """Return whether this fraction of the quota or of the memory limit is used."""
        quota = self._quota_bytes
        if quota is not None and self._machine.size_bytes >= fraction * quota:
            return True
        return self._memory_used(fraction)

    def _memory_used(self, fraction: float) -> bool:
        """Check the memory limit, which also counts what the quota does not, such as tombstones."""
        capacity = self._view.memory_capacity_bytes
        return capacity is not None and self._machine.memory_bytes >= fraction * capacity

    def _warn(self) -> None:
        if self.warning:
            self.warning = self.is_used(REARM_FRACTION)
        elif self.is_used(WARN_FRACTION):
            self.warning = True
            self.warnings_total += 1
            machine, is_memory = self._machine, self._memory_used(WARN_FRACTION)
            log.warning(
                "%s of the %s quota is used; at the quota, writes that grow the store are "
                "rejected. Delete keys and compact, or raise %s%s",
                format_size(machine.memory_bytes if is_memory else machine.size_bytes),
                format_size(
                    (self._view.memory_capacity_bytes if is_memory else self._quota_bytes) or 0
                ),
                "the memory limit" if is_memory else "--quota-backend-bytes",
                history_advice(machine.store),
            )

    def _report(self) -> None:
        """Log new alarms on every member, because all of them reject writes."""
        alarms = self._machine.alarms
        for raised in alarms:
            if raised not in self._known:
                log.error(
                    "alarm %s is active for %s and writes are rejected; see that member's log",
                    AlarmType(raised.alarm).name,
                    self._named(raised.memberID),
                )
        self._known = alarms

    def describe_no_space(self) -> str:
        """Describe the space shortage and how to fix it, or return "" if there is none."""
        full, history = self._wal.spares.full, history_advice(self._machine.store)
        if full is not None:
            return (
                f"{full}. Free space on that volume or enlarge it, but do not delete files in the "
                "data directory. Alternatively, delete keys and compact to shrink the next "
                f"snapshot and the log{history}"
            )
        if not self.is_used(CLEAR_FRACTION):
            return ""
        if self._memory_used(CLEAR_FRACTION):
            limit = self._memory_limit
            source = (
                "" if limit is None else f" of {format_size(limit.size_bytes)} ({limit.source})"
            )
            return (
                f"{format_size(self._machine.memory_bytes)} is used of the "
                f"{format_size(self._view.memory_capacity_bytes or 0)} that fit the memory "
                f"limit{source}. Delete keys and compact, or raise the limit and restart{history}"
            )
        return (
            f"{format_size(self._machine.size_bytes)} of the {format_size(self._quota_bytes or 0)} "
            "quota (--quota-backend-bytes) is used. Delete keys and compact, or raise the quota on "
            f"every member{history}"
        )

    # --- raising ----------------------------------------------------------------------------------

    def raise_own(self, alarm: AlarmType) -> None:
        """Raise an alarm for this member, unless it is already active or proposed.

        NOSPACE is raised only if little space is left, so that one oversized request does not block
        all others.
        """
        if alarm == AlarmType.NOSPACE:
            if not (self.is_used(CLEAR_FRACTION) or self._wal.disk_full):
                return
            self._requested = True
        self.raise_for(self._view.member_id, alarm)

    def raise_for(self, member_id: int, alarm: AlarmType) -> None:
        """Raise an alarm for a member, or for the whole cluster if ``member_id`` is 0."""
        member = self._machine.roster.members.get(MemberId(member_id))
        if member_id and (member is None or member.isReplica):
            # A replica must not block writes, and a joining member may turn out to be one.
            return
        raised = AlarmMember(member_id, alarm)
        if raised in self._machine.alarms or alarm in self._proposing:
            return
        reason = (
            self.describe_no_space() if alarm == AlarmType.NOSPACE else "the members' states differ"
        )
        message = f"raising alarm {alarm.name} for {self._named(member_id)}: {reason}"
        if message != self._last_logged:
            # Log once; while the log is stalled, the alarm is proposed repeatedly.
            self._last_logged = message
            log.error("%s", message)
        self.raised_total += 1
        self._propose(AlarmAction.ACTIVATE, raised)

    def _propose(self, action: AlarmAction, alarm: AlarmMember) -> None:
        kind = AlarmType(alarm.alarm)
        self._proposing.add(kind)
        body = AlarmRequest(action, alarm.memberID, kind)
        self._proposals.submit(Kind.ALARM, body, lambda _: self._proposing.discard(kind))

    # --- clearing ---------------------------------------------------------------------------------

    def clear_no_space(self, member_id: int) -> None:
        """Clear NOSPACE for a member that suspended replication, unless the quota is the cause."""
        alarm = AlarmMember(member_id, AlarmType.NOSPACE)
        is_over = alarm in self._machine.alarms and not self.is_used(CLEAR_FRACTION)
        if is_over and alarm.alarm not in self._proposing:
            log.warning("writes no longer depend on %s: clearing its alarm", self._named(member_id))
            self._propose(AlarmAction.DEACTIVATE, alarm)

    def _clear_for_removed(self) -> None:
        """Clear the alarms of removed members, which can no longer clear their own."""
        if not self._view.leads:
            return
        for alarm in self._machine.alarms:
            if (
                alarm.memberID in self._machine.roster.removed
                and alarm.alarm not in self._proposing
            ):
                log.warning("%s was removed: clearing its alarm", self._named(alarm.memberID))
                self._propose(AlarmAction.DEACTIVATE, alarm)

    def _clear_if_resolved(self, now: float) -> None:
        alarm = AlarmMember(self._view.member_id, AlarmType.NOSPACE)
        raised = alarm in self._machine.alarms
        if raised and not self._was_raised:
            # An alarm that was active at startup was raised by an earlier process.
            self._own = self._requested or not self._settled
        elif not raised and self._was_raised:
            self._requested = False
            self._last_logged = ""
        self._was_raised = raised
        self._settled = self._ready.is_set()
        over = raised and self._own and not self._wal.disk_full
        if not over or self.is_used(CLEAR_FRACTION):
            self._free_since = None
        elif self._free_since is None:
            self._free_since = now
        elif now - self._free_since >= CLEAR_SECONDS and alarm.alarm not in self._proposing:
            self._free_since = None
            self.cleared_total += 1
            log.warning("space is available again: clearing this member's NOSPACE alarm")
            self._propose(AlarmAction.DEACTIVATE, alarm)
