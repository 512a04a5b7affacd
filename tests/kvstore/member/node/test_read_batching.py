"""Batching of linearizable reads into ReadIndex rounds."""

import asyncio
from collections import Counter
from functools import partial
from typing import Any

from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.replication.batching import IDLE_ITERATIONS
from kvstore.member.node.replication.reads import RELEASE_SECONDS, Reads
from kvstore.member.node.sliced_task import DELIVERIES_MAX
from tests.support.virtual_loop import VirtualLoop, run_virtual

ELECTION_TICKS = 10
FAR = 1000.0


class Rig:
    def __init__(self, count_max: int = 100) -> None:
        self.wakes = 0
        self.responses: list[tuple[int, Any]] = []
        self.is_current = False
        self.reads = Reads(
            is_current=lambda: self.is_current,
            wake=self._wake,
            election_ticks=ELECTION_TICKS,
            count_max=count_max,
            clock=lambda: 0.0,
        )

    def _wake(self) -> None:
        self.wakes += 1

    def submit(self, number: int, deadline: float = FAR) -> None:
        self.reads.submit(lambda error: self.responses.append((number, error)), deadline)


def test_early_reads_ignore_the_limit_and_need_a_later_round() -> None:
    reads = Reads(
        is_current=lambda: False, wake=lambda: None, election_ticks=10, count_max=0, clock=float
    )
    first: list[object] = []
    second: list[object] = []
    reads.submit_early(first.append, 1.0)
    reads.submit_early(first.append, 1.0)
    assert reads.take_context() == 1
    reads.submit_early(second.append, 1.0)
    reads.confirm_early(1)
    assert (first, second) == ([None, None], [])
    reads.confirm(1)
    reads.tick(1.0)
    assert (first, second, len(reads)) == ([None, None], [ErrorKind.TIMEOUT.error()], 0)


def released_per_iteration(rounds: list[int], cost_seconds: float) -> list[int]:
    """Confirm several rounds of early reads together, and count the releases in each iteration."""

    async def work(loop: VirtualLoop) -> list[int]:
        reads = Reads(
            is_current=lambda: False,
            wake=lambda: None,
            election_ticks=ELECTION_TICKS,
            count_max=0,
            clock=lambda: loop.now,
        )
        loop.clock_cost_seconds = 0.0
        iterations: dict[int, int] = {}
        iteration = 0

        def release(number: int, _: KvError | None) -> None:
            loop.now += cost_seconds
            iterations[number] = iteration

        numbers = iter(range(sum(rounds)))
        for count in rounds:
            for _ in range(count):
                reads.submit_early(partial(release, next(numbers)), FAR)
            while reads.take_context() is None:
                pass
        reads.confirm_early(len(rounds))
        while len(iterations) < sum(rounds):
            iteration += 1
            await asyncio.sleep(0)
        assert list(iterations) == sorted(iterations)
        return list(Counter(iterations.values()).values())

    return run_virtual(work, FAR)


def test_confirmed_renewals_do_not_wait_for_many_iterations() -> None:
    assert released_per_iteration([1000], RELEASE_SECONDS / 2000) == [32, 968]


def test_few_confirmed_renewals_are_released_immediately() -> None:
    assert released_per_iteration([DELIVERIES_MAX, 1], RELEASE_SECONDS / 2000) == [33]


def test_all_rounds_share_one_time_limit_for_releasing_renewals() -> None:
    assert released_per_iteration([132] + [100] * 3, RELEASE_SECONDS / 99.5) == [32] + [100] * 4


def test_reads_of_one_iteration_share_a_context() -> None:
    rig = Rig()
    rig.submit(1)
    rig.submit(2)
    assert rig.wakes == 1
    assert rig.reads.take_context() is None
    assert rig.wakes == 2, "reads wait for an idle iteration"
    first = rig.reads.take_context()
    assert first is not None
    assert rig.reads.take_context() is None
    rig.submit(3)
    # It waits a few iterations for another read, because the previous batch had two.
    second = next(filter(None, (rig.reads.take_context() for _ in range(IDLE_ITERATIONS + 1))))
    assert second != first
    rig.reads.confirm(first)
    # The third read arrived after the first round started, so that round does not cover it.
    assert rig.responses == [(1, None), (2, None)]
    rig.reads.confirm(first)
    rig.reads.confirm(second)
    assert rig.responses[2:] == [(3, None)]
    assert len(rig.reads) == 0


def test_read_needs_no_round_on_a_current_member() -> None:
    rig = Rig()
    rig.is_current = True
    rig.submit(1)
    assert rig.responses == [(1, None)]
    assert rig.reads.take_context() is None


def test_single_read_and_full_batch_are_sent_immediately() -> None:
    rig = Rig()
    for number in range(3):
        rig.submit(number)
        assert rig.reads.take_context() is not None
    for number in range(DELIVERIES_MAX):
        rig.submit(number)
    assert rig.reads.take_context() is not None


def test_consecutive_reads_share_a_context() -> None:
    rig = Rig()
    for number in range(5):
        rig.submit(number)
        rig.submit(number)
        assert rig.reads.take_context() is None
    context = rig.reads.take_context()
    assert context is not None
    rig.reads.confirm(context)
    assert len(rig.responses) == 10


def test_slow_round_is_counted_once_and_still_completes() -> None:
    rig = Rig()
    rig.submit(1)
    slow = rig.reads.take_context()
    assert slow is not None
    for _ in range(3 * ELECTION_TICKS):
        rig.reads.tick(0.0)
    assert rig.reads.take_context() is None
    assert rig.reads.slow_rounds_total == 1
    rig.reads.confirm(slow)
    assert rig.responses == [(1, None)]


def test_rejected_round_is_retried_at_the_next_tick() -> None:
    rig = Rig()
    rig.submit(1)
    context = rig.reads.take_context()
    assert context is not None
    rig.reads.reject(context)
    assert rig.reads.take_context() is None
    rig.reads.tick(0.0)
    assert rig.reads.take_context() is not None
    rig.reads.reject(context)
    assert rig.responses == []


def test_read_times_out_at_any_stage() -> None:
    rig = Rig()
    rig.submit(1, deadline=5.0)
    context = rig.reads.take_context()
    assert context is not None
    rig.submit(2, deadline=5.0)
    rig.submit(3, deadline=6.0)
    rig.reads.tick(4.9)
    assert rig.responses == []
    rig.reads.tick(5.0)
    assert rig.responses == [(2, ErrorKind.TIMEOUT.error()), (1, ErrorKind.TIMEOUT.error())]
    assert len(rig.reads) == 1
    assert rig.reads.failed_total == 2
    rig.reads.confirm(context)
    assert len(rig.responses) == 2


def test_excess_reads_get_a_retryable_error() -> None:
    rig = Rig(count_max=2)
    for number in (1, 2, 3):
        rig.submit(number)
    ((number, error),) = rig.responses
    assert number == 3
    assert isinstance(error, KvError)
    assert error == ErrorKind.TOO_MANY_REQUESTS.error()
    assert error.retryable
    assert rig.reads.rejected_total == 1


def test_shutdown_fails_all_reads() -> None:
    rig = Rig()
    rig.submit(1)
    rig.reads.take_context()
    rig.submit(2)
    rig.reads.fail_all(ErrorKind.STOPPED)
    assert sorted(number for number, _ in rig.responses) == [1, 2]
    assert {error for _, error in rig.responses} == {ErrorKind.STOPPED.error()}
    assert len(rig.reads) == 0
    assert rig.reads.take_context() is None
