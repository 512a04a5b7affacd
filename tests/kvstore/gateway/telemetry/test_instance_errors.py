"""Tests for the failure counts that gateways publish."""

import random

from kvstore.gateway.telemetry.instance_errors import IDLE_SECONDS, PUBLISHED_MAX, InstanceErrors


class Traffic:
    def __init__(self) -> None:
        self.errors, self.now, self._draw = InstanceErrors(), 0, random.Random(1).random

    def send(self, seconds: int, *shares: float) -> list[dict[str, tuple[int, int, int, int]]]:
        """Send 20 requests per second to each instance, and return each second's publication."""
        published = []
        for _ in range(seconds):
            for name, share in enumerate(shares):
                self.errors.count(
                    "shop", str(name), sum(self._draw() < share for _ in range(20)), 20
                )
            self.now += 1
            published.append(self.errors.measure(self.now))
        return published


def test_background_errors_are_never_published() -> None:
    assert not any(Traffic().send(1200, *[0.02] * 5))


def test_failing_instance_is_published_with_its_peers_until_it_recovers() -> None:
    traffic = Traffic()
    traffic.send(5, 0, 0)
    assert traffic.send(1, 1, 0) == [
        {"services/shop/0": (20, 20, 100, 0), "services/shop/1": (20, 0, 100, 0)}
    ]
    assert len({str(each) for each in traffic.send(1000, 1, 0)}) <= 10
    assert traffic.send(2, 0, 0)[-1] == {}


def test_departed_and_idle_instances_are_forgotten() -> None:
    traffic = Traffic()
    assert traffic.send(1, 1, 0) != [{}]
    traffic.errors.forget("shop", "0")
    assert traffic.send(1) == [{}]
    assert len(traffic.send(1, *[1] * (PUBLISHED_MAX + 1))[0]) == PUBLISHED_MAX
    assert traffic.send(2 * int(IDLE_SECONDS) + 2)[-1] == {}
