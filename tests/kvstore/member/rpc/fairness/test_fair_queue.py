"""The fair queue: shares, order, deadlines and bounds."""

from collections import deque
from collections.abc import Callable
from math import inf

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.member.rpc.fairness import fair_queue
from kvstore.member.rpc.fairness.fair_queue import HELD_BYTES_MAX, QUANTUM_SECONDS, FairQueue, Share
from kvstore.member.rpc.fairness.lane import WINDOW_SECONDS_MAX, WINDOW_SECONDS_MIN, Lane

WINDOW = 0.002
SMALL, LARGE = 0.0001, 0.005


class Job:
    def __init__(self, rig: Rig, share: Share, cost: float, size: int, deadline: float) -> None:
        self.rig, self.share = rig, share
        self.cost, self.size_bytes, self.deadline = cost, size, deadline
        self.state = "waiting"

    def start(self) -> None:
        assert self.state == "waiting"
        self.state = "started"
        self.rig.running.append(self)
        self.rig.started.append(self)

    def reject(self, *, is_late: bool) -> None:
        assert self.state == "waiting"
        self.state = "late" if is_late else "full"


class Rig:
    """A queue in front of a server that finishes jobs in the order in which they started."""

    def __init__(self) -> None:
        self.callbacks: deque[Callable[[], None]] = deque()
        self.queue = FairQueue(self.callbacks.append)
        self.queue.resize(WINDOW)
        self.running: deque[Job] = deque()
        self.started: list[Job] = []

    def submit(self, share: Share, cost: float, size: int = 0, deadline: float = inf) -> Job:
        job = Job(self, share, cost, size, deadline)
        if self.queue.admit(share, cost):
            job.start()
        else:
            self.queue.enqueue(share, job)
        return job

    def settle(self) -> None:
        while self.callbacks:
            self.callbacks.popleft()()

    def finish(self, real_cost: float | None = None) -> Job:
        job = self.running.popleft()
        self.queue.finish(job.share, job.cost, real_cost or job.cost)
        self.settle()
        return job


@settings(max_examples=25)
@given(st.lists(st.sampled_from([SMALL, 0.001, LARGE]), min_size=2, max_size=4))
def test_backlogged_clients_get_equal_cost(costs: list[float]) -> None:
    rig, served = Rig(), {Share(): 0.0 for _ in costs}
    for share, cost in zip(served, costs, strict=True):
        for _ in range(round(0.06 / cost)):
            rig.submit(share, cost)
    while all(share.waiting for share in served):
        job = rig.finish()
        served[job.share] += job.cost
    assert max(served.values()) - min(served.values()) <= 2 * (LARGE + WINDOW)


@settings(max_examples=50)
@given(st.lists(st.tuples(st.integers(0, 3), st.sampled_from([SMALL, LARGE])), max_size=60))
def test_every_job_starts_in_its_clients_order(steps: list[tuple[int, float]]) -> None:
    rig, shares = Rig(), [Share() for _ in range(3)]
    jobs = []
    for client, cost in steps:
        if client < len(shares):
            jobs.append(rig.submit(shares[client], cost))
        elif rig.running:
            rig.finish(cost)
    rig.settle()
    while rig.running:
        rig.finish()
    for share in shares:
        assert [j for j in rig.started if j.share is share] == [j for j in jobs if j.share is share]
        assert share.is_idle
    assert rig.queue.waiting == 0


@pytest.mark.parametrize("cost", [SMALL, LARGE])
def test_light_client_never_waits_behind_a_heavy_one(cost: float) -> None:
    rig, heavy, light = Rig(), Share(), Share()
    for _ in range(300):
        rig.submit(heavy, cost)
    for _ in range(30):
        assert rig.submit(light, SMALL).state == "started"
        assert heavy.in_flight < WINDOW + cost
        for _ in range(4):
            rig.finish()


def test_underestimated_jobs_are_charged_their_real_cost() -> None:
    rig, cheat, honest = Rig(), Share(), Share()
    for _ in range(400):
        rig.submit(cheat, 0.001)
        rig.submit(honest, 0.001)
    while honest.waiting:
        rig.finish(0.01 if rig.running[0].share is cheat else None)
    assert 38 <= sum(job.share is cheat for job in rig.started) <= 44


def test_stuck_job_blocks_other_clients_for_two_ticks_at_most() -> None:
    rig, stuck, other = Rig(), Share(), Share()
    rig.submit(stuck, WINDOW)
    rig.queue.finish(other, 0.0, WINDOW + QUANTUM_SECONDS)
    job = rig.submit(other, SMALL)
    rig.settle()
    assert job.state == "waiting"
    for _ in range(2):
        rig.queue.tick(0.0, 0.1)
    rig.settle()
    assert job.state == "started"


def test_waiting_job_fails_at_its_deadline() -> None:
    rig, share = Rig(), Share()
    jobs = [rig.submit(share, LARGE, 10, deadline) for deadline in (1.0, 3.0, 2.0)]
    rig.queue.tick(2.0, 0.1)
    assert [job.state for job in jobs] == ["started", "waiting", "late"]
    assert (rig.queue.waiting, rig.queue.expired_total, share.waiting_bytes) == (1, 1, 10)


@pytest.mark.parametrize("limit", ["JOBS_MAX", "BYTES_MAX"])
def test_full_queue_rejects_the_largest_backlog(
    limit: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fair_queue, limit, 5)
    rig, heavy, other = Rig(), Share(), Share()
    flood = [rig.submit(heavy, LARGE, 1) for _ in range(7)]
    assert [job.state for job in flood] == ["started", *["waiting"] * 5, "full"]
    assert [rig.submit(other, LARGE, 1).state for _ in range(2)] == ["started", "waiting"]
    assert flood[5].state == "full"
    assert (rig.queue.waiting, rig.queue.rejected_total) == (5, 2)


def test_unsent_responses_block_only_clients_that_hold_some() -> None:
    rig, stalled, slow, healthy = Rig(), Share(), Share(), Share()
    rig.queue.hold(stalled, HELD_BYTES_MAX // 2 - 1)
    assert rig.submit(stalled, SMALL).state == "started"
    rig.queue.hold(stalled, HELD_BYTES_MAX // 2)
    rig.queue.hold(slow, 1)
    jobs = [rig.submit(share, SMALL) for share in (stalled, slow, healthy)]
    rig.settle()
    assert [job.state for job in jobs] == ["waiting", "waiting", "started"]
    rig.queue.hold(slow, -1)
    rig.settle()
    assert [job.state for job in jobs] == ["waiting", "started", "started"]


def test_window_follows_the_lowest_latency() -> None:
    lane = Lane("write", lambda _: None)
    lane.observe(0.03)
    assert lane.shared_window == WINDOW_SECONDS_MIN
    lane.end_period()
    lane.observe(0.5)
    assert lane.shared_window == pytest.approx(WINDOW_SECONDS_MIN + 0.01)
    for _ in range(10):
        lane.observe(0.5)
        lane.end_period()
    assert lane.shared_window == WINDOW_SECONDS_MAX


def test_window_shrinks_as_soon_as_a_faster_call_is_seen() -> None:
    lane = Lane("write", lambda _: None)
    lane.observe(1.0)
    lane.end_period()
    lane.resize(lane.shared_window)
    assert lane.window == WINDOW_SECONDS_MAX
    lane.observe(0.003)
    assert lane.window == pytest.approx(0.003)
