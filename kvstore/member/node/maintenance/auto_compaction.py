"""Automatic compaction by age or by number of revisions.

Both modes retain at least as much history as configured, as in etcd, but compact more often because
history uses memory here. etcd keeps it on disk for up to twice the period, or five minutes longer.

Every member tracks revisions over time, so a new leader can continue compacting; only the leader
acts. A member that starts recalls its samples from the revisions' timestamps.

A long gap between two timestamps may be an idle period, or a clock that leaped. It counts as short
until the clocks are trusted (``steady_clock.py``), so a wrong clock does not discard history.
"""

import logging
import math
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable
from typing import Final

from kvstore.errors import ErrorKind, KvError
from kvstore.member.config.setting import Retention
from kvstore.member.node.internal_proposals import InternalProposals
from kvstore.member.node.status import NodeStatus
from kvstore.store.apply import CommandOutcome
from kvstore.store.commands import Kind
from kvstore.store.mvcc.store import Store
from kvstore.types import CompactionRequest

log = logging.getLogger("kvstore.server")

REVISION_INTERVAL_SECONDS: Final = 10.0
SAMPLES_PER_PERIOD: Final = 10
SAMPLE_SECONDS_MAX: Final = 360.0
RECALLED_SAMPLES_MAX: Final = 50


class Rule(ABC):
    """A retention policy."""

    @abstractmethod
    def due(self, now: float, revision: int) -> int | None:
        """Return the revision to compact at, or None, given the monotonic time."""

    def due_in(self, now: float, store: Store, past_seconds: Callable[[], float]) -> int | None:  # noqa: ARG002 - for subclasses
        """Do the same with the help of the store's timestamps. Called at every tick."""
        return self.due(now, store.revision)


class PeriodicRule(Rule):
    """Retains one period of history, plus at most a fifth.

    The revision is sampled ten times per period, and at least every six minutes. After each sample,
    revisions older than the period are due for compaction.
    """

    def __init__(self, seconds: float, now: float) -> None:
        self._seconds = seconds
        self._sample_seconds = min(seconds / SAMPLES_PER_PERIOD, SAMPLE_SECONDS_MAX)
        self._next_sample = now
        self._samples: deque[tuple[float, int]] = deque()
        self._recalled: deque[tuple[float, int]] | None = None
        self._started = now
        self._expired_revision = 0

    def due_in(self, now: float, store: Store, past_seconds: Callable[[], float]) -> int | None:
        """See ``Rule``."""
        if self._recalled is None and store.time:
            self._recall(now, store)
        # Once the samples cover a period, they are used alone, because they need no wall clock.
        uses_clock = self._next_sample <= now < self._started + self._seconds and store.time
        due = self.due(now, store.revision)
        if uses_clock and (time := int((past_seconds() - self._seconds) * 1000)) > 0:
            return max(due or 0, _history_at(store, time)) or None
        return due

    def _recall(self, now: float, store: Store) -> None:
        """Derive earlier samples from the first store that has timestamps.

        Its last write counts as happening now, so downtime never ages the history. With a period of
        an hour, a step is 6 minutes. A member that starts at 15:00, after steady writes until
        12:00, recalls these samples::

            revision as of      11:54   11:48   ...   10:54
            counts as sampled   15:00   14:54   ...   14:00
            is compacted at     16:00   15:54   ...   15:00

        A longer gap between two writes counts as one step, because the clock may have leaped.
        """
        self._recalled = deque()
        step = max(self._sample_seconds, self._seconds / RECALLED_SAMPLES_MAX)
        step_milliseconds, time = math.ceil(step * 1000), store.time
        # The first sample is a step older than it claims, which allows for one leap.
        for number in range(math.ceil(self._seconds / step) + 1):
            time -= step_milliseconds
            if not (revision := _history_at(store, time)):
                break
            self._recalled.appendleft((now - number * step, revision))
            written = store.time_of(revision)
            if time - written > step_milliseconds:
                time = written

    def due(self, now: float, revision: int) -> int | None:
        """See ``Rule``."""
        if now < self._next_sample:
            return None
        # Schedule from the previous due time, so that late ticks do not accumulate drift.
        self._next_sample = max(self._next_sample + self._sample_seconds, now)
        samples = self._samples
        samples.append((now, revision))
        for each in (self._recalled, samples):
            while each and each[0][0] <= now - self._seconds:
                self._expired_revision = max(self._expired_revision, each.popleft()[1])
        # It stays due, because a long pause expires all samples together, often without a leader.
        return self._expired_revision or None


def _history_at(store: Store, time: int) -> int:
    """Return the revision at a time in Unix milliseconds, or 0 if no older one remains."""
    revision = store.revision_at(time) or 0
    return revision if revision > store.oldest_revision else 0


class RevisionRule(Rule):
    """Retains the newest ``count`` revisions, checking every ten seconds."""

    def __init__(self, count: int, now: float) -> None:
        self._count = count
        self._next_check = now + REVISION_INTERVAL_SECONDS

    def due(self, now: float, revision: int) -> int | None:
        """See ``Rule``."""
        if now < self._next_check:
            return None
        self._next_check = now + REVISION_INTERVAL_SECONDS
        return revision - self._count if revision > self._count else None


def new_rule(retention: Retention, now: float) -> Rule | None:
    """Return the rule for the retention settings, or None if all history is kept."""
    if retention.revisions:
        return RevisionRule(retention.revisions, now)
    return PeriodicRule(retention.seconds, now) if retention.seconds else None


class AutoCompaction:
    """Proposes compactions according to a retention rule.

    Args:
        past_seconds: Returns a Unix time that has certainly passed, or 0.
    """

    def __init__(
        self,
        view: NodeStatus,
        proposals: InternalProposals,
        rule: Rule | None,
        past_seconds: Callable[[], float],
    ) -> None:
        self._past_seconds = past_seconds
        self._view = view
        self._rule = rule
        self._proposals = proposals
        self._compacting = False
        self.compactions_total = 0
        self.failures_total = 0
        if self._rule is not None:
            view.on_tick(self._tick)

    def _tick(self, now: float) -> None:
        assert self._rule is not None, "ticks are registered only with a rule"
        store = self._view.machine.store
        revision = self._rule.due_in(now, store, self._past_seconds)
        if revision is None or revision <= store.compacted_revision or self._compacting:
            return
        if self._view.leads:
            self._compact(revision)

    def _compact(self, revision: int) -> None:
        self._compacting = True
        log.debug("auto-compacting at revision %d", revision)

        def done(result: CommandOutcome | KvError) -> None:
            self._compacting = False
            error = result if isinstance(result, KvError) else result.response
            if isinstance(error, KvError) and error != ErrorKind.COMPACTED.error():
                # The rule will return this or a later revision again.
                self.failures_total += 1
                log.warning("compacting at revision %d failed: %s", revision, error.message)
            else:
                self.compactions_total += 1

        self._proposals.submit(Kind.COMPACT, CompactionRequest(revision), done)
