"""Applies committed entries to the state machine in order, without stalling the event loop."""

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from contextlib import closing
from typing import TYPE_CHECKING

from kvstore.member.node.sliced_task import SlicedTask
from kvstore.member.node.state_hashes import NOTE_EVERY, StateHashes
from kvstore.store.apply import CommandOutcome, RunOutcome

if TYPE_CHECKING:
    from kvstore.member.node.replication.latency_trace import EntryTimes
    from kvstore.store.apply import Applied, StateMachine
    from kvstore.util.time_slicing import Budget, Sliced
    from raft.types import Entry

log = logging.getLogger("kvstore.server")

RUN_SECONDS = 0.001
"""The time limit for applying small commands in one loop iteration.

It is enough for a batch of 64, so the batch's clients get their responses together and their next
requests form one batch again.
"""
BACKLOG_SECONDS_MAX = 0.1
"""While entries are left over, a run may take as long as the rest of the iteration, up to this.

Otherwise, a member that is busy with its own clients would fall ever further behind the leader.
"""

CHECK_EVERY = 16
"""The number of commands applied between clock reads."""


SHARE_SECONDS_MAX = 0.02
"""The time limit for a huge command in one loop iteration, a fifth of a heartbeat interval."""


def with_equal_share[T](
    work: Sliced[T], budget: Budget, clock: Callable[[], float], until: float = 0.0
) -> Sliced[T]:
    """Run slices in each loop iteration for as long as the rest of the iteration took.

    All writes wait for a huge command. With one slice per iteration, busy readers would stretch it
    many times over. The first iteration's slices end at ``until``.
    """
    with closing(work):
        while True:
            try:
                next(work)
            except StopIteration as stop:
                result: T = stop.value
                return result
            paused = clock()
            if paused < until:
                budget.renew()
                continue
            yield
            resumed = clock()
            until = resumed + min(resumed - paused, SHARE_SECONDS_MAX)


class Applier:
    """Applies committed entries and reports their outcomes.

    Args:
        clock: A monotonic clock that limits each ``run`` to ``RUN_SECONDS``.
        budget: The time budget for one slice of a huge command.
        on_outcome: Called with each entry's outcome, in order.
        wake: Schedules another ``run``.
        on_failure: Called when an entry cannot be applied, which is fatal.
        times: Records which entry's responses are being sent.
        slow_seconds: The threshold for logging a slow command.

    Attributes:
        machine: The current state. Installing a snapshot replaces the object.
        commands_total: Commands applied by this process.
        huge_total: Commands applied in slices.
        slow_total: Commands that took longer than ``slow_seconds``.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        machine: StateMachine,
        clock: Callable[[], float],
        budget: Budget,
        on_outcome: Callable[[Applied], None],
        wake: Callable[[], None],
        on_failure: Callable[[BaseException], None],
        times: EntryTimes,
        slow_seconds: float,
    ) -> None:
        self._loop = loop
        self.machine = machine
        self._clock = clock
        self._budget = budget
        self._on_outcome = on_outcome
        self._wake = wake
        self._on_failure = on_failure
        self._times = times
        self._slow_seconds = slow_seconds
        self._queue: deque[Entry] = deque()
        self._enqueued_at = 0.0
        """When entries were enqueued since the last ``run``, or 0.0."""
        self._paused_at = 0.0
        """When the last ``run`` or huge command left entries over, or 0.0 if it did not."""
        self._huge: SlicedTask | None = None
        self.state_hashes = StateHashes()
        self.commands_total = 0
        self.huge_total = 0
        self.slow_total = 0

    def __len__(self) -> int:
        return len(self._queue)

    @property
    def busy(self) -> bool:
        """Whether a run is partially applied, or a huge command is not yet visible."""
        return self._huge is not None

    def enqueue(self, entries: list[Entry]) -> None:
        """Queue committed entries for the next ``run``."""
        self._queue.extend(entries)
        self._enqueued_at = now = self._clock()
        self._times.committed.append((entries[-1].index, now))

    def run(self) -> None:
        """Apply entries until the queue is empty, time runs out, or a huge command starts.

        A huge command continues in background slices, and then schedules the next ``run``.
        """
        queue = self._queue
        # Entries are usually enqueued in the same iteration, which saves a clock read.
        began, self._enqueued_at = self._enqueued_at, 0.0
        paused, self._paused_at = self._paused_at, 0.0
        if self._huge is not None or not queue:
            return
        began = began or self._clock()
        backlog_until = began + min(began - paused, BACKLOG_SECONDS_MAX) if paused else 0.0
        until = max(began + RUN_SECONDS, backlog_until)
        apply = self.machine.apply
        now = self._loop.time()
        left = CHECK_EVERY
        while queue:
            result = apply(queue.popleft(), now)
            if not isinstance(result, CommandOutcome | RunOutcome):
                self.huge_total += 1
                # Under load, many entries take a few slices. They must not cost an iteration each.
                self._start_huge(result, min(backlog_until, self._clock() + SHARE_SECONDS_MAX))
                if not self._paused_at or self._paused_at >= backlog_until:
                    return
                self._paused_at = 0.0
                continue
            left -= self._applied(result)
            if left <= 0:
                if (checked := self._clock()) >= until:
                    self._paused_at = checked if queue else 0.0
                    self._wake()
                    return
                left = CHECK_EVERY

    def _applied(self, result: Applied) -> int:
        """Report an entry's outcome, and return its number of commands."""
        count = len(result.results) if isinstance(result, RunOutcome) else 1
        self.commands_total += count
        times = self._times
        times.applied.append((result.index, self._clock()))
        times.responding_index = result.index
        self._on_outcome(result)
        times.responding_index = 0
        if not result.index % NOTE_EVERY:
            self.state_hashes.note(result.index, self.machine.effects_hash)
        return count

    def _start_huge(self, work: Sliced[Applied], until: float = 0.0) -> None:
        began = self._loop.time()

        def done(result: Applied | BaseException) -> None:
            self._huge = None
            if isinstance(result, BaseException):
                self._on_failure(result)
                return
            seconds = self._loop.time() - began
            if seconds > self._slow_seconds:
                self.slow_total += 1
                log.warning("entry %d took %.0f ms to apply", result.index, seconds * 1000)
            self._applied(result)
            self._paused_at = self._clock() if self._queue else 0.0
            self._wake()

        shared = with_equal_share(work, self._budget, self._clock, until)
        task = SlicedTask(self._loop, shared, self._budget, done)
        if task.running:
            self._huge = task

    def replace(self, machine: StateMachine) -> None:
        """Switch to a snapshot's state.

        The snapshot covers all queued entries. A partially applied command is discarded with the
        old state.
        """
        if self._huge is not None:
            self._huge.cancel()
            self._huge = None
        self._queue.clear()
        self.state_hashes.clear()
        self.machine = machine
