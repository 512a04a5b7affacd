"""A version whose instances are all ejected or rest yields to the service's other versions."""

import random
from collections import Counter

import pytest

from kvstore import types as t
from kvstore.gateway.proxy.load_balancer import EJECTION_SECONDS, FAILURES_MAX
from kvstore.gateway.proxy.retries import Attempts
from kvstore.routes.dry_run import build_request_head
from kvstore.routes.explain import explain
from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.services.instances import ServiceInstance
from kvstore.routes.table.policy import Decision
from kvstore.routes.table.table import RoutingTable
from tests.kvstore.gateway.support import FakeInstance, echo_request, gateway
from tests.sim.fleet.gateways import Process, Timers

A = "{service: web, version: a, weight: 1, headers: {x-version: a}}"
B = "{service: web, version: b}"
C = "{service: web, version: c, weight: 3}"
each_failure = pytest.mark.parametrize("disconnects", [False, True])


class Split:
    """A route's traffic in virtual time. ``web`` has the versions a to c, and ``shop`` has d."""

    def __init__(
        self, *targets: str, size: int = 1, is_sticky: bool = False, disconnects: bool = False
    ) -> None:
        self.timers, self.rng, self._disconnects = Timers(), random.Random(1), disconnects
        self.dispatcher = Process("gateway", self.timers, self.rng).dispatcher
        self.broken: list[str] = []
        self.failures = 0
        sticky = "sticky: address" if is_sticky else ""
        route = read_route("split", f"targets: [{', '.join(targets)}]\n{sticky}".encode())
        instances = [
            ServiceInstance("shop" if it == "d" else "web", f"{it}{number}", "host:80", version=it)
            for it in "abcd"
            for number in range(size)
        ]
        entries = {f"services/{it.service}/{it.name}".encode(): it for it in instances}
        self.table = RoutingTable().with_instances(entries).with_routes({"split": route})

    def send(self, failing: str, client: int, *headers: str) -> str:
        """Send a request that fails on some versions, and return its version."""
        head = build_request_head("GET", "http://web/", headers)
        decision = self.table.decide(head, self.rng.random(), address=b"%d" % client)
        assert isinstance(decision, Decision)
        attempts = Attempts(self.dispatcher)
        attempts.begin(decision)
        version = attempts.instance[0]
        fails = version in failing or attempts.instance in self.broken
        self.failures += fails
        if fails and self._disconnects:
            attempts.end("connection lost")
        else:
            attempts.complete(500 if fails else 200)
        return version

    def load(self, seconds: int, failing: str, *headers: str) -> Counter[str]:
        """Send 50 requests per second, and count them by version."""
        counts: Counter[str] = Counter()
        for _ in range(seconds * 50):
            self.timers.now += 0.02
            counts[self.send(failing, self.rng.randrange(1000), *headers)] += 1
        return counts


@each_failure
@pytest.mark.parametrize("is_sticky", [False, True])
@pytest.mark.parametrize("size", [1, 2])
async def test_failing_version_yields_by_weight_until_it_recovers(
    size: int, is_sticky: bool, disconnects: bool
) -> None:
    split = Split(A, B, C, size=size, is_sticky=is_sticky, disconnects=disconnects)
    assert split.load(6, "a")["a"] <= 12 * size
    counts = split.load(20, "a")
    assert counts["a"] <= 3 * size
    assert 710 < counts["c"] < 790
    split.timers.now += EJECTION_SECONDS
    assert split.load(10, "")["a"] > 75


@each_failure
async def test_weights_apply_if_all_versions_fail(disconnects: bool) -> None:
    split = Split(A, C, disconnects=disconnects)
    split.load(4, "a")
    assert 100 < split.load(10, "ac")["a"] < 150


@each_failure
async def test_headers_still_select_a_failing_version(disconnects: bool) -> None:
    split = Split(A, B, disconnects=disconnects)
    split.load(2, "a")
    assert split.load(1, "a", "X-Version: a") == {"a": 50}


@each_failure
async def test_version_yields_neither_to_weight_0_nor_to_another_service(disconnects: bool) -> None:
    standby = "{service: web, version: b, weight: 0}"
    counts = Split(A, standby, "{service: shop}", disconnects=disconnects).load(10, "a")
    assert counts["a"] > 220
    assert counts["b"] == 0


@each_failure
@pytest.mark.parametrize("is_sticky", [False, True])
@pytest.mark.parametrize(
    ("other", "broken", "are_avoided"),
    [
        (B, "a0 a1", True),
        (B, "a0 a1 a2 b0", True),
        (B, "a0 a1 b0 b1", False),
        ("{service: web, version: b, weight: 0}", "a0 a1", False),
        ("{service: shop}", "a0 a1", False),
    ],
)
async def test_majority_is_counted_across_the_weighted_versions(
    other: str, broken: str, are_avoided: bool, is_sticky: bool, disconnects: bool
) -> None:
    split = Split(A, other, size=3, is_sticky=is_sticky, disconnects=disconnects)
    split.broken = broken.split()
    split.load(8, "")
    split.failures = 0
    split.load(4, "")
    assert (split.failures < 15) == are_avoided
    assert split.load(1, "", "X-Version: a") == {"a": 50}


async def test_resting_canary_gets_a_trial_every_second() -> None:
    split = Split(A, B)
    split.load(10, "a")
    traffic = split.dispatcher.traffic
    traffic.count("web", "b0", has_failed=False, is_rejected=False)
    traffic.update([t.RolloutService("web", 1, updated=1, canaries=["a0"])], split.timers.now)
    assert split.load(10, "a")["a"] in (9, 10)


async def test_bad_requests_do_not_shift_the_weights() -> None:
    split = Split(A, C)
    counts = Counter(split.send("ac" if split.rng.random() < 0.8 else "", 0) for _ in range(2000))
    assert 440 < counts["a"] < 560


async def test_only_its_own_sticky_clients_leave_a_version_and_each_for_one_other() -> None:
    split = Split(A, B, C, is_sticky=True, disconnects=True)
    before = [split.send("", client) for client in range(100)]
    split.load(2, "a")
    after = [split.send("a", client) for client in range(100)]
    assert after == [split.send("a", client) for client in range(100)]
    assert all((old == "a") == (old != new) for old, new in zip(before, after, strict=True))


async def test_dead_version_fails_no_request_and_explain_avoids_it() -> None:
    fakes = {version: await FakeInstance(echo_request).start() for version in "ab"}
    entries = {
        f"services/web/{number}".encode(): ServiceInstance(
            "web", str(number), f"127.0.0.1:{fake.port}", version=version
        )
        for number, (version, fake) in enumerate(fakes.items())
    }
    async with gateway(*fakes.values()) as front:
        await fakes["a"].stop()
        table = front.proxy.table = Split(A, B, size=0).table.with_instances(entries)
        for _ in range(6 * FAILURES_MAX):
            response = await front.send(b"POST / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
            assert response.startswith(b"HTTP/1.1 200")
        assert front.dispatcher.balancer.ejected_keys(0) == ["services/web/0"]
    head = build_request_head("GET", "http://web/", ())
    explanation = explain(table, head, unhealthy={b"services/web/0": "it is ejected"})
    assert [each.name for each in explanation.instances if not each.why_not] == ["1"]
    assert "version a has no healthy instance" in explanation.warnings[0]
