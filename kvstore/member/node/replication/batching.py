"""Batches requests that arrive in quick succession.

The requests of 64 clients arrive over several event loop iterations, and each batch costs the
cluster as much CPU as forty puts in frames, syncs and acknowledgments. A batch therefore stays open
while iterations keep adding to it. It waits slightly longer if it is smaller than the previous
batch, because clients that received their responses together send their next requests one after
another. A single request is sent immediately, unless the previous batch was larger.

The decision record on batching has the measured gain of each rule.
"""

import asyncio
from collections.abc import Callable, Sized
from typing import Final

from kvstore.member.node.replication.proposals import Proposals
from kvstore.member.node.replication.rtt import RoundTrips
from kvstore.store.commands import RUN_COMMANDS_MAX
from raft.messages import ForwardProposals
from raft.node import RaftNode
from raft.types import Proposal, Role

REMOTE_SECONDS: Final = 0.002
"""Members count as remote if a majority takes longer than this to respond to the leader."""
IDLE_ITERATIONS: Final = 4
"""A batch that is smaller than the previous one is sent after this many idle iterations."""
IDLE_SECONDS_MAX: Final = 0.001
"""The time limit for that wait, because an iteration can take milliseconds under load."""
PROPOSAL_ITERATIONS_MAX: Final = 20
"""The maximum number of iterations that a proposal batch stays open."""
WAIT_SECONDS_MAX: Final = 0.002
"""How long proposals wait for earlier ones, which may be lost or slow."""


class Batch:
    """Decides when a batch of requests is complete.

    Args:
        requests_max: The size at which a batch is sent immediately.
        iterations_max: The maximum number of iterations to wait.
    """

    __slots__ = (
        "_began_at",
        "_clock",
        "_count",
        "_idle_iterations",
        "_iterations",
        "_iterations_max",
        "_previous_count",
        "requests_max",
    )  # fmt: skip

    def __init__(self, requests_max: int, iterations_max: int, clock: Callable[[], float]) -> None:
        self.requests_max = requests_max
        self._iterations_max = iterations_max
        self._clock = clock
        self._began_at = 0.0
        self._iterations = 0
        self._idle_iterations = 0
        self._count = 0
        self._previous_count = 0
        """The size of the previous batch."""

    def is_complete(self, count: int) -> bool:
        """Return whether to send the ``count`` waiting requests now. If not, call again
        next time.
        """
        self._idle_iterations = self._idle_iterations + 1 if count == self._count else 0
        now = self._clock()
        if not self._iterations:
            self._began_at = now
        # Send a single request immediately, unless the previous batch was larger.
        idle_max = min(count - 1, 1)
        if count < self._previous_count and now - self._began_at < IDLE_SECONDS_MAX:
            idle_max = IDLE_ITERATIONS
        if (
            self._idle_iterations < idle_max
            and count < self.requests_max
            and self._iterations < self._iterations_max
        ):
            self._count = count
            self._iterations += 1
            return False
        self._previous_count = count
        self._count = self._iterations = 0
        return True


class ProposalBatches:
    """Decides when to propose this member's writes and those forwarded by followers.

    Proposals also wait until earlier ones are applied or committed, so that new arrivals form one
    batch. The leader's own proposals skip this wait unless reads are pending; otherwise, clients
    that missed one batch would miss every batch, and two groups would alternate in batches of half
    the size. With remote members that alternation is desirable: one batch is processed while the
    other is in flight.

    Args:
        reads: This member's pending reads.
        wake: Schedules a call to ``take``.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        raft: RaftNode,
        proposals: Proposals,
        reads: Sized,
        round_trips: RoundTrips,
        wake: Callable[[], None],
    ) -> None:
        self._loop = loop
        self._raft = raft
        self._proposals = proposals
        self._reads = reads
        self._round_trips = round_trips
        self._is_remote = False
        self._wake = wake
        self._forwarded: list[ForwardProposals] = []
        self._batch = Batch(RUN_COMMANDS_MAX, PROPOSAL_ITERATIONS_MAX, loop.time)
        self._timer: asyncio.TimerHandle | None = None
        self._is_overdue = False

    def stop(self) -> None:
        """Cancel the timer."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def tick(self) -> None:
        """Update whether the peers count as remote."""
        seconds = self._round_trips.majority_seconds(self._raft.configuration)
        self._is_remote = seconds > REMOTE_SECONDS

    def receive(self, message: ForwardProposals) -> None:
        """Queue proposals forwarded by a follower."""
        self._forwarded.append(message)
        self._wake()

    def take(self) -> tuple[list[ForwardProposals], list[Proposal]]:
        """Return the forwarded and local proposals to submit now."""
        count = self._proposals.unsent_count + len(self._forwarded)
        if not count:
            return [], []
        if count < RUN_COMMANDS_MAX and self._awaits_earlier:
            if self._timer is None:
                self._timer = self._loop.call_later(WAIT_SECONDS_MAX, self._on_overdue)
            return [], []
        self._batch.requests_max = self._requests_max
        if not self._batch.is_complete(count):
            self._wake()
            return [], []
        self.stop()
        self._is_overdue = False
        forwarded, self._forwarded = self._forwarded, []
        return forwarded, self._proposals.take_unsent()

    def on_outcomes(self) -> None:
        """Wake the waiting proposals if the earlier ones have completed."""
        if self._timer is not None and not self._awaits_earlier:
            self.stop()
            self._wake()

    @property
    def _requests_max(self) -> int:
        """The batch size at which proposals stop waiting."""
        if not self._is_remote:
            return RUN_COMMANDS_MAX
        return min((len(self._proposals) + len(self._forwarded)) // 2, RUN_COMMANDS_MAX)

    @property
    def _awaits_earlier(self) -> bool:
        raft, own_count = self._raft, self._proposals.unsent_count
        if self._is_overdue:
            return False
        if raft.role is Role.LEADER:
            is_in_flight = raft.commit_index < raft.last_index
            return is_in_flight and (not own_count or len(self._reads) > 0)
        return len(self._proposals) > own_count

    def _on_overdue(self) -> None:
        self._timer = None
        self._is_overdue = True
        self._wake()
