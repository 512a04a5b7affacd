"""Tests for the traffic that gateways publish during a rollout."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind
from kvstore.gateway.telemetry import instance_traffic
from kvstore.gateway.telemetry.instance_traffic import PUBLISHED_MAX, InstanceTraffic, Published

KEY = "services/shop/a"
FIRST = t.RolloutService("shop", started=1, updated=1)


class Worker:
    def __init__(self) -> None:
        self.traffic, self.now = InstanceTraffic(), 0

    def send(self, seconds: int, *listed: t.RolloutService, fails: bool = False) -> list[Published]:
        """Count 20 requests per second, and return each second's publication."""
        published = []
        for _ in range(seconds):
            for _ in range(20):
                self.traffic.count("shop", "a", fails, is_rejected=False)
            self.now += 1
            self.traffic.update(listed, self.now)
            published.append(self.traffic.published)
        return published


def test_service_is_published_only_during_its_rollout() -> None:
    worker = Worker()
    worker.traffic.on_sticky("shop")
    assert not any(worker.send(5, t.RolloutService("other")))
    assert worker.send(1, FIRST, fails=True) == [{KEY: (t.Traffic(20, 20), t.Traffic(100))}]
    assert worker.traffic.sticky == ["shop"]
    assert (worker.send(1, fails=True), worker.traffic.sticky) == ([{}], [])


@pytest.mark.parametrize(
    ("canaries", "expected"),
    [(["a"], t.Traffic(20)), (["b"], t.Traffic(20)), (["b", "a"], t.Traffic(120, 100))],
)
def test_next_rollout_counts_from_zero_unless_it_overlaps(
    canaries: list[str], expected: t.Traffic
) -> None:
    worker = Worker()
    worker.send(5, t.RolloutService("shop", 1, 1, canaries=["a"]), fails=True)
    [published] = worker.send(1, t.RolloutService("shop", 2, 2, canaries=canaries))
    assert published[KEY][0] == expected


def test_last_seconds_before_a_rollout_are_published_undiluted() -> None:
    worker = Worker()
    worker.send(100)
    worker.send(10, fails=True)
    assert worker.traffic.last == {}
    worker.send(5, FIRST)
    assert worker.traffic.last == {KEY: [(200, 200), (400, 200), (800, 200), (1600, 200)]}


def test_long_step_is_published_less_often() -> None:
    published = list(map(str, Worker().send(1200, FIRST)))
    assert (len(set(published[:100])), len(set(published[-91:]))) == (100, 10)


@pytest.mark.parametrize(
    ("follows_rollback", "pause", "has_failures"),
    [(True, 0, False), (True, 30, False), (True, 70, True), (False, 0, True)],
)
def test_past_omits_a_rollout_that_was_just_withdrawn(
    follows_rollback: bool, pause: int, has_failures: bool
) -> None:
    worker = Worker()
    worker.send(20)
    worker.send(20, FIRST, fails=True)
    worker.send(pause, fails=True)
    [published] = worker.send(1, t.RolloutService("shop", 2, 2, follows_rollback))
    assert bool(published[KEY][1].failures) == has_failures


@pytest.mark.parametrize("is_late", [False, True])
async def test_past_omits_the_time_without_a_current_list(
    is_late: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The rollout starts while a poll fails, or while its response is delayed."""
    monkeypatch.setattr(instance_traffic, "POLL_SECONDS", 0)
    worker, changed = Worker(), asyncio.Event()
    worker.send(5)

    async def invoke(*_: object) -> t.RolloutServicesResponse:
        worker.traffic.count("shop", "a", has_failed=True, is_rejected=False)
        if worker.now > 5:
            return t.RolloutServicesResponse(None, [FIRST])
        worker.now += 10 if is_late else 1
        if is_late:
            return t.RolloutServicesResponse()
        raise ErrorKind.NO_LEADER.error()

    transport: Any = SimpleNamespace(invoke=invoke, clock=lambda: worker.now)
    task = asyncio.create_task(worker.traffic.follow(transport, changed.set))
    await changed.wait()
    task.cancel()
    await asyncio.wait([task])
    assert worker.traffic.published[KEY][1] == t.Traffic(100)


def test_large_fleets_are_sampled_and_idle_ones_forgotten() -> None:
    traffic = InstanceTraffic()
    services = [t.RolloutService(f"s{number}", canaries=["99"]) for number in range(11)]
    for service in services:
        for number in range(300):
            traffic.count(service.name, str(number), has_failed=False, is_rejected=False)
    traffic.update(services, 0)
    assert len(traffic.published) == PUBLISHED_MAX
    assert all(f"services/{each.name}/99" in traffic.published for each in services)
    traffic.update(services[:1], 1)
    assert len(traffic.published) == 1 + t.COUNTED_CANARIES_MAX
    for now in (300, 600):
        traffic.update([], now)
    assert not traffic._services


def test_rollouts_get_latencies_in_their_own_buckets() -> None:
    traffic = InstanceTraffic()
    for seconds in (0.0001, 0.01, 0.025, 0.026, 99):
        traffic.count_latency("shop", "a", seconds)
    traffic.update([FIRST], 1)
    assert traffic.published[KEY][0].latencies == [3, 1, *[0] * 20, 1]
