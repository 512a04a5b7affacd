"""Compacts the oldest history early when the quota is nearly reached.

At ``START_FRACTION`` of the quota, a member compacts a tenth of the history, waits until that is
freed, and repeats until usage is below ``STOP_FRACTION``. It never compacts the last
``KEEP_SECONDS``, so that watches can resume. Like any compaction, it keeps what policies retain.

A restart loses the ages that were measured on the monotonic clock. The wall clocks still show them,
but may have leaped. While NOSPACE rejects writes, a member that just started follows the wall
clocks, except for the last ``CERTAIN_FRACTION`` of ``KEEP_SECONDS``, which it measures as usual.

Every voter acts, because each has its own quota and memory limit.
"""

import logging
import math
from collections.abc import Callable
from functools import partial
from typing import Final

from kvstore.errors import KvError
from kvstore.health.member_checks import EARLY_COMPACTION_FRACTION
from kvstore.member.node.internal_proposals import InternalProposals
from kvstore.member.node.maintenance.auto_compaction import PeriodicRule
from kvstore.member.node.replication.command_times import CommandTimes
from kvstore.member.node.status import NodeStatus
from kvstore.store.apply import CommandOutcome
from kvstore.store.commands import Kind
from kvstore.types import AlarmType, CompactionRequest

log = logging.getLogger("kvstore.server")

START_FRACTION: Final = EARLY_COMPACTION_FRACTION
STOP_FRACTION: Final = 0.70
KEEP_SECONDS: Final = 300.0
CERTAIN_FRACTION: Final = 0.4
STEPS: Final = 10
RETRY_SECONDS: Final = 5.0
WARNING_SECONDS: Final = 600.0


class EarlyCompaction:
    """Proposes compactions while the store is nearly full.

    Args:
        is_used: Returns whether a fraction of the quota is used.
    """

    def __init__(
        self,
        view: NodeStatus,
        proposals: InternalProposals,
        is_used: Callable[[float], bool],
        times: CommandTimes,
        *,
        is_enabled: bool,
    ) -> None:
        self._view = view
        self._proposals = proposals
        self._is_used = is_used
        self._times = times
        self._past_seconds = partial(times.past_seconds, KEEP_SECONDS)
        self._started = view.now()
        self._ages = PeriodicRule(KEEP_SECONDS, self._started)
        self._certain_ages = PeriodicRule(CERTAIN_FRACTION * KEEP_SECONDS, self._started)
        self._certain_revision = 0
        """The newest revision that is ``CERTAIN_FRACTION`` as old, whatever the wall clocks say."""
        self._old_revision = 0
        """The newest revision that is known to be ``KEEP_SECONDS`` old."""
        self._step = 0
        """The revisions per compaction, or 0 unless space is being freed."""
        self._next_attempt = self._next_warning = -math.inf
        self.compactions_total = 0
        if is_enabled:
            view.on_tick(self._tick)

    def _tick(self, now: float) -> None:
        view, store = self._view, self._view.machine.store
        due = self._ages.due_in(now, store, self._past_seconds)
        self._old_revision = max(self._old_revision, due or 0, self._old_by_wall_clocks(now))
        if now < self._next_attempt or store.swept_revision < store.compacted_revision:
            return
        available = self._old_revision - store.oldest_revision
        is_needed = self._is_used(STOP_FRACTION if self._step else START_FRACTION)
        if available <= 0 or not is_needed or view.is_learner or view.is_replica:
            self._step = 0
            return
        self._step = max(self._step, math.ceil(available / STEPS))
        self._compact(store.oldest_revision + min(self._step, available))

    def _old_by_wall_clocks(self, now: float) -> int:
        """Return the newest old revision during a NOSPACE that follows a start, and otherwise 0."""
        if now >= self._started + KEEP_SECONDS:
            return 0
        machine = self._view.machine
        due = self._certain_ages.due_in(now, machine.store, self._past_seconds)
        self._certain_revision = max(self._certain_revision, due or 0)
        is_full = any(each.alarm == AlarmType.NOSPACE for each in machine.alarms)
        if not is_full or (time := self._times.now_seconds() - KEEP_SECONDS) <= 0:
            return 0
        return min(self._certain_revision, machine.store.revision_at(int(time * 1000)) or 0)

    def _compact(self, revision: int) -> None:
        self._next_attempt = math.inf

        def done(result: CommandOutcome | KvError) -> None:
            now = self._view.now()
            error = result if isinstance(result, KvError) else result.response
            if not isinstance(error, KvError):
                self.compactions_total += 1
                self._warn(now, revision)
            elif self._view.machine.store.compacted_revision < revision:
                log.warning("compacting early at revision %d failed: %s", revision, error.message)
                now += RETRY_SECONDS
            self._next_attempt = now

        self._proposals.submit(Kind.COMPACT, CompactionRequest(revision), done)

    def _warn(self, now: float, revision: int) -> None:
        if now >= self._next_warning:
            self._next_warning = now + WARNING_SECONDS
            log.warning(
                "the quota is nearly reached, so history is being compacted early, starting with "
                "the revisions before %d (--auto-compaction-near-quota); find the writer with "
                "'kvstore top', or raise --quota-backend-bytes",
                revision,
            )
