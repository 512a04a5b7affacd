"""An instance that returns only server errors rests, and bad requests make none rest."""

import asyncio
import random
from collections import Counter
from collections.abc import Callable
from itertools import cycle
from typing import Any

import pytest

from kvstore import types as t
from kvstore.gateway.proxy.load_balancer import RESTING
from kvstore.gateway.proxy.resting import CLIENTS_MAX, DELAY_SECONDS_MAX, ERRORS_MIN
from kvstore.gateway.proxy.retries import Attempts
from kvstore.gateway.telemetry.instance_traffic import REFERENCE_SECONDS
from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.services.instances import ServiceInstance
from kvstore.routes.table.policy import Decision, Policy
from kvstore.routes.table.table import RoutingTable
from tests.kvstore.gateway.support import FakeInstance, Reader, Writer, echo_request, gateway
from tests.kvstore.gateway.workers import running_gateways
from tests.sim.fleet.gateways import Process, Timers
from tests.support.waiting import until

HANGS = 0
"""The status of a request that gets no response before its client leaves."""
TIMES_OUT = -1


class Service:
    """Instances with one-letter names behind a gateway's workers, in virtual time."""

    def __init__(self, names: str, seed: int = 1, error: int = 500, workers: int = 1) -> None:
        self._error = error
        self.timers, self.rng = Timers(), random.Random(seed)
        self.workers = [
            Process("gateway", self.timers, self.rng).dispatcher for _ in range(workers)
        ]
        self.dispatcher, self._turns = self.workers[0], cycle(self.workers)
        for each in self.workers:
            each.balancer.trials = self.dispatcher.balancer.trials
        self.instances = tuple(ServiceInstance("web", name, "host:80") for name in names)

    def send(self, status_of: Callable[[str], int], **fields: Any) -> str:
        """Send a request, and return the name of its instance."""
        fields = {"instances": self.instances} | fields
        attempts = Attempts(next(self._turns))
        attempts.begin(Decision("", "web", target=b"/", policy=Policy(), **fields))
        status = status_of(attempts.instance)
        if status == HANGS:
            attempts.abandon(2.0)
        elif status == TIMES_OUT:
            attempts.time_out()
        attempts.complete(status)
        return attempts.instance

    def load(
        self, seconds: int, failing: str, *, rate: int = 100, is_sticky: bool = False
    ) -> Counter[str]:
        """Send requests that fail on some instances, and count them by instance."""
        counts: Counter[str] = Counter()
        for _ in range(seconds * rate):
            self.timers.now += 1 / rate
            affinity = self.rng.randrange(200) if is_sticky else None
            name = self.send(lambda it: self._error if it in failing else 200, affinity=affinity)
            counts[name] += 1
        return counts

    def set_canaries(self, names: str) -> None:
        """Start a rollout, or end it if there are no names."""
        rollouts = [t.RolloutService("web", 1, updated=1, canaries=list(names))] if names else []
        for each in self.workers:
            each.traffic.count("web", "b", has_failed=False, is_rejected=False)
            each.traffic.update(rollouts, self.timers.now)

    @property
    def resting(self) -> str:
        faults = self.dispatcher.balancer.faults()
        return "".join(sorted(key[-1] for key, fault in faults.items() if fault == RESTING))


@pytest.mark.parametrize("is_sticky", [False, True])
@pytest.mark.parametrize("rate", [60, 1000])
@pytest.mark.parametrize(("names", "failing"), [("ab", "a"), ("abc", "a"), ("abcd", "ab")])
async def test_failing_canary_gets_one_request_per_second_until_one_succeeds(
    names: str, failing: str, rate: int, is_sticky: bool
) -> None:
    service = Service(names)
    service.set_canaries(failing)
    assert service.load(3, failing, rate=rate, is_sticky=is_sticky)["a"] <= 20
    assert service.load(10, failing, rate=rate, is_sticky=is_sticky)["a"] in (9, 10)
    assert service.resting == failing
    # A rest is no ejection, which rollouts of earlier versions would judge differently.
    assert service.dispatcher.balancer.ejected_keys(service.timers.now) == []
    service.load(2, "", rate=rate, is_sticky=is_sticky)
    assert service.resting == ""
    assert service.load(5, "", rate=rate, is_sticky=is_sticky)["a"] > 3.5 * rate / len(names)


@pytest.mark.parametrize("is_sticky", [False, True])
@pytest.mark.parametrize("workers", [1, 2, 16])
async def test_trials_become_rare_and_a_recovery_reaches_all_workers(
    workers: int, is_sticky: bool
) -> None:
    service = Service("abc", workers=workers)
    service.load(60, "a", rate=20, is_sticky=is_sticky)
    assert service.load(120, "a", rate=4, is_sticky=is_sticky)["a"] in (3, 4)
    service.load(33, "", is_sticky=is_sticky)
    assert not any(each.balancer.resting() for each in service.workers)


@pytest.mark.parametrize(("canary", "late_trials"), [("a", (9, 10)), ("b", (0, 1))])
async def test_rollout_gets_evidence_from_a_long_rest(
    canary: str, late_trials: tuple[int, int]
) -> None:
    service = Service("abc")
    service.load(60, "a", rate=10)
    service.set_canaries(canary)
    assert service.load(10, "a")["a"] in (9, 10)
    service.timers.now += REFERENCE_SECONDS
    assert service.load(10, "a")["a"] in late_trials
    service.set_canaries("")
    assert service.load(10, "a")["a"] <= 1


async def test_instance_is_published_as_failing_for_as_long_as_it_rests() -> None:
    service = Service("abc", workers=8)
    service.load(5, "a")
    for _ in range(3):
        requests, failures, *_ = service.dispatcher.errors.measure(service.timers.now)[
            "services/web/a"
        ]
        assert requests == failures >= ERRORS_MIN
        service.timers.now += 600
    service.load(1, "")
    assert service.dispatcher.errors.measure(service.timers.now) == {}


@pytest.mark.parametrize("error", [502, 503, 504, HANGS, TIMES_OUT])
async def test_every_kind_of_error_makes_an_instance_rest(error: int) -> None:
    service = Service("abc", error=error)
    service.load(3, "a")
    assert service.load(10, "a")["a"] == 2
    service.load(4, "")
    assert service.resting == ""


async def test_brief_outage_of_all_instances_costs_no_capacity_afterward() -> None:
    service = Service("abcd", error=503)
    service.load(1, "abcd")
    counts = service.load(2, "")
    assert min(counts[name] for name in "abcd") > 30


@pytest.mark.parametrize("error", [503, HANGS, TIMES_OUT])
async def test_errors_of_one_sticky_client_move_no_other(error: int) -> None:
    service = Service("abcd")
    before = [service.send(lambda _: 200, affinity=client) for client in range(40)]
    for _ in range(50):
        service.send(lambda _: error, affinity=99)
    assert [service.send(lambda _: 200, affinity=client) for client in range(40)] == before


@pytest.mark.parametrize("clients", [1, 3, 30])
async def test_hung_instance_loses_its_sticky_clients_however_few(clients: int) -> None:
    service = Service("abc")
    homes = {client: service.send(lambda _: 200, affinity=client) for client in range(200)}
    stuck = [client for client, home in homes.items() if home == "a"][:clients]
    others = [client for client, home in homes.items() if home != "a"][:5]
    chosen = []
    for _ in range(90):
        service.timers.now += 1
        for client in stuck + others:
            name = service.send(lambda it: TIMES_OUT if it == "a" else 200, affinity=client)
            chosen.append(name)
    assert service.resting == "a"
    assert chosen[len(chosen) // 2 :].count("a") <= 2


@pytest.mark.parametrize("workers", [1, 2])
@pytest.mark.parametrize("clients", [1, 6])
@pytest.mark.parametrize(("names", "hung"), [("ab", "a"), ("abcd", "ab")])
async def test_hung_instance_loses_its_sticky_clients_while_the_others_are_idle(
    names: str, hung: str, clients: int, workers: int
) -> None:
    service = Service(names, workers=workers)
    at_home = [each for each in range(99) if service.send(lambda _: 200, affinity=each) == "a"]
    stuck = cycle(at_home[:clients])

    def respond(name: str) -> int:
        if name not in hung:
            return 200
        service.timers.now += Policy().timeouts.response
        return TIMES_OUT

    def send() -> str:
        service.timers.now += 5
        return service.send(respond, affinity=next(stuck))

    for _ in range(ERRORS_MIN * workers):
        send()
    assert service.resting == "a"
    chosen = [send() for _ in range(1000)]
    assert chosen[500:].count("a") <= 15 * workers
    hung = ""
    service.timers.now += DELAY_SECONDS_MAX
    assert {send() for _ in range(10)} == {"a"}


async def test_trials_that_time_out_do_not_delay_a_rollouts_evidence() -> None:
    service = Service("ab", error=TIMES_OUT)
    service.load(5, "a")
    rest = service.dispatcher.balancer.of(service.instances[0]).rest
    service.timers.now += 31
    rest.record_error(service.timers.now, hung_since=service.timers.now - 30)
    assert service.load(10, "a")["a"] == 0
    service.set_canaries("a")
    assert service.load(10, "a")["a"] in (9, 10)


@pytest.mark.parametrize("start", [b"", b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf"])
async def test_timeouts_of_one_page_count_once_and_do_not_eject(start: bytes) -> None:
    async def hang(_head: bytes, reader: Reader, writer: Writer) -> None:
        writer.write(start)
        await reader.read()

    fakes = [await FakeInstance(hang).start() for _ in range(2)]
    async with gateway(*fakes) as front:
        route = read_route("web", b"service: web\nsticky: address\ntimeouts: {response: 1h}")
        front.proxy.table = front.proxy.table.with_routes({"web": route})
        dispatcher, now = front.dispatcher, front.dispatcher.now()
        dispatcher.now = lambda: now
        request = b"GET / HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n"
        page = asyncio.gather(*(front.send(request) for _ in range(8)))
        await until(lambda: sum(len(each.heads) for each in fakes) == 8)
        await until(lambda: not (start and any(each.wait(now) for each in dispatcher._in_flight)))
        for relay in list(dispatcher._in_flight):
            relay.expire()
        await page
        states = map(dispatcher.balancer.of, front.proxy.table.services.instances("web"))
        assert sum(each.rest.errors for each in states) == 1
        assert dispatcher.balancer.ejected_keys(now) == []


@pytest.mark.parametrize("failing", ["ab", "abc"])
async def test_all_instances_are_used_if_most_fail(failing: str) -> None:
    service = Service("abc")
    service.load(5, "a")
    service.load(5, failing)
    counts = service.load(9, failing)
    assert min(counts[name] for name in "abc") > 250


@pytest.mark.parametrize(
    ("bad_share", "error"), [(0.1, 500), (0.5, 500), (0.9, 500), (0.99, 500), (0.9, HANGS)]
)
@pytest.mark.parametrize("client", ["spread", "sticky", "own route"])
async def test_bad_requests_of_one_client_take_no_capacity_from_others(
    client: str, bad_share: float, error: int
) -> None:
    service = Service("abc")
    options: dict[str, dict[str, Any]] = {
        "spread": {},
        "sticky": {"affinity": 7},
        "own route": {"instances": service.instances[:1]},
    }
    good: Counter[str] = Counter()
    resting = 0
    for _ in range(10_000):
        service.timers.now += 0.001
        if service.rng.random() < bad_share:
            service.send(lambda _: error, **options[client])
        else:
            good[service.send(lambda _: 200)] += 1
        resting += bool(service.resting)
    assert resting < 100
    assert min(good[name] for name in "abc") > good.total() / 5


async def test_trials_in_flight_do_not_admit_more_requests() -> None:
    service = Service("abc")
    service.load(5, "a")
    service.timers.now += 4
    group = service.dispatcher.balancer.group(service.instances)
    chosen = [group.choose(service.timers.now, draw / 99, ()) for draw in range(99)]
    assert [each.instance.name for each in chosen if each].count("a") == 1


async def test_retry_uses_a_resting_instance_only_as_the_last_resort() -> None:
    service = Service("abc")
    service.load(5, "a")
    balancer, now = service.dispatcher.balancer, service.timers.now
    a, b, c = map(balancer.of, service.instances)
    group = balancer.group(service.instances)
    a.rest.take_trial(now)
    assert {group.choose(now, draw / 99, (b,)) for draw in range(99)} == {c}
    assert group.choose(now, 0.5, (b, c)) is a


async def test_registering_again_ends_a_rest() -> None:
    service = Service("abc")
    service.load(5, "a")
    entries = {f"services/web/{each.name}".encode(): each for each in service.instances}
    service.dispatcher.balancer.follow(RoutingTable().with_instances(entries).services, entries, 5)
    assert service.resting == ""


@pytest.mark.parametrize(("code", "resting"), [("INTERNAL", "a"), ("NOT_FOUND", "")])
async def test_grpc_server_errors_count(code: str, resting: str) -> None:
    service = Service("ab")
    decision = Decision("", "web", service.instances, b"/", Policy())
    for _ in range(50):
        attempts = Attempts(service.dispatcher)
        attempts.begin(decision)
        attempts.complete(200, code if attempts.instance == "a" else "OK")
    assert service.resting == resting


async def test_rest_is_logged_once_a_minute(caplog: pytest.LogCaptureFixture) -> None:
    Service("abc").load(100, "a", rate=20)
    assert caplog.text.count("instance web/a (host:80) returns only server errors") == 2


async def test_run_remembers_a_limited_number_of_clients() -> None:
    service = Service("a")
    rest = service.dispatcher.balancer.of(service.instances[0]).rest
    for client in [*range(CLIENTS_MAX + 1)] * 2:
        rest.record_error(0.0, client)
    assert rest.errors == CLIENTS_MAX + 2


@pytest.mark.parametrize(
    "recovery",
    [
        b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n",
    ],
)
async def test_proxy_rests_an_instance_until_it_responds_without_an_error(recovery: bytes) -> None:
    response = b"HTTP/1.1 500 Broken\r\nContent-Length: 0\r\n\r\n"

    async def respond(head: bytes, reader: Reader, writer: Writer) -> None:
        del head, reader
        writer.write(response)

    request = b"GET / HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n"
    broken = await FakeInstance(respond).start()
    others = [await FakeInstance(echo_request).start() for _ in range(2)]
    async with gateway(broken, *others) as proxy:
        now = proxy.dispatcher.now()
        proxy.dispatcher.now = lambda: now
        for _ in range(100):
            await proxy.send(request)
        failures = len(broken.heads)
        assert ERRORS_MIN <= failures <= 8
        faults = proxy.dispatcher.balancer.faults()
        assert faults == {"services/web/0": RESTING}
        now, response = now + 1, recovery
        for _ in range(100):
            reader, writer = await proxy.open()
            writer.write(request)
            await reader.readuntil(b"\r\n\r\n")
            faults = proxy.dispatcher.balancer.faults()
            writer.close()
            if len(broken.heads) > failures:
                break
        assert faults == {}


@pytest.mark.parametrize(
    ("rest_of_request", "seconds", "errors"),
    [
        pytest.param(b"\r\n", 0.6, 1, id="hangs"),
        pytest.param(b"\r\n", 0.4, 0, id="impatient client"),
        pytest.param(b"Content-Length: 9\r\n\r\nhalf", 0.6, 0, id="unfinished upload"),
    ],
)
async def test_request_counts_if_its_client_left_while_the_instance_owed_a_response(
    rest_of_request: bytes, seconds: float, errors: int
) -> None:
    left = asyncio.Event()

    async def hang(_head: bytes, reader: Reader, _writer: Writer) -> None:
        try:
            await reader.read()
        finally:
            left.set()

    fakes = [await FakeInstance(hang).start() for _ in range(2)]
    async with gateway(*fakes) as proxy:
        now = proxy.dispatcher.now()
        proxy.dispatcher.now = lambda: now
        _, writer = await proxy.open()
        writer.write(b"POST / HTTP/1.1\r\nHost: web\r\n" + rest_of_request)
        await until(lambda: any(each.heads for each in fakes))
        now += seconds
        writer.close()
        await left.wait()
        states = map(proxy.dispatcher.balancer.of, proxy.proxy.table.services.instances("web"))
        assert sum(each.rest.errors for each in states) == errors


async def test_metric_shows_the_resting_instance(monkeypatch: pytest.MonkeyPatch) -> None:
    async def respond(_head: bytes, _reader: Reader, writer: Writer) -> None:
        writer.write(b"HTTP/1.1 503 Unavailable\r\nContent-Length: 0\r\n\r\n")

    monkeypatch.setattr("kvstore.gateway.worker.IDLE_GRACE_SECONDS", 0.01)
    broken = await FakeInstance(respond).start()
    async with running_gateways(monkeypatch) as gateways:
        await gateways.put("services/web/2", f"127.0.0.1:{broken.port}")
        running = await gateways.start()
        for _ in range(50):
            await running.status("http://web/")
        metrics = await running.metrics()
    await broken.stop()
    series = 'kvstore_gateway_instance_resting{service="web",backend="%d"}'
    assert [metrics[series % 1], metrics[series % 2]] == [0, 1]
