"""Health checks eject failing instances and restore them."""

import asyncio
import errno
from collections import Counter
from unittest.mock import Mock

import msgspec
import pytest

from kvstore.gateway.proxy import health_checks
from kvstore.gateway.proxy.health_checks import (
    HealthChecks,
    check_health,
    follow_health,
)
from kvstore.gateway.proxy.load_balancer import FAILURES_MAX, InstanceState, LoadBalancer
from kvstore.gateway.shared_memory import SharedBuffer
from kvstore.routes.services.health import Health
from kvstore.routes.services.instances import ServiceInstance, instance_id
from kvstore.types.health_check import INTERVAL_SECONDS, TIMEOUT_SECONDS, CheckOptions, HealthState
from tests.kvstore.gateway.support import FakeInstance, Reader, Writer, echo_request, gateway
from tests.kvstore.gateway.workers import running_gateways
from tests.support.grpc_instance import GrpcInstance
from tests.support.virtual_loop import run_virtual
from tests.support.waiting import until

ONE = ServiceInstance("web", "1", "10.0.0.1:80", health="/healthz")


@pytest.mark.parametrize(
    ("results", "expected"),
    [
        # One character per check (+ passes, - fails), and the resulting states.
        ("+--+---", "++++++-"),
        ("+---+-++", "+++----+"),
        ("-", "-"),
        ("--+--+---", "--++++++-"),
        ("-+", "-+"),
    ],
)
def test_thresholds_apply_once_an_instance_has_been_healthy(results: str, expected: str):
    state = HealthState()
    states = ""
    for result in results:
        state.record(is_healthy=result == "+")
        states += "+" if state.is_healthy else "-"
    assert states == expected


async def test_check_requests_the_health_path():
    async def respond(head: bytes, reader: Reader, writer: Writer) -> None:
        del reader
        status = b"200 OK" if b" /healthz " in head else b"503 Busy"
        writer.write(b"HTTP/1.1 %b\r\nContent-Length: 2\r\n\r\nok" % status)

    server = await FakeInstance(respond).start()
    balancer = LoadBalancer()
    instance = ServiceInstance("web", "1", f"127.0.0.1:{server.port}", health="/healthz")
    other = msgspec.structs.replace(instance, health="/other")
    for each, is_healthy in ((instance, True), (other, False), (instance, True)):
        assert bool(await check_health(balancer.of(each))) is not is_healthy
    assert server.connections == 1
    balancer.close()
    await server.stop()
    assert "Connect" in await check_health(balancer.of(instance))


async def test_grpc_instances_use_the_grpc_health_protocol():
    server = GrpcInstance()
    await server.start()
    balancer = LoadBalancer()
    instance = ServiceInstance(
        "web", "1", f"127.0.0.1:{server.port}", "grpc", health="/a.Health/Check"
    )
    assert await check_health(balancer.of(instance)) == ""
    server.calls.health = b"\x08\2"
    assert "health check" in await check_health(balancer.of(instance))
    other = msgspec.structs.replace(instance, health="/a.Health/Missing")
    assert "health check" in await check_health(balancer.of(other))
    balancer.close()
    await server.stop()


async def test_tcp_check_only_connects():
    server = await FakeInstance(echo_request).start()
    instance = ServiceInstance("db", "1", f"127.0.0.1:{server.port}", "tcp", health="tcp")
    state = LoadBalancer().of(instance)
    assert await check_health(state) == ""
    await until(lambda: server.connections == 1)
    await server.stop()
    assert "Connect" in await check_health(state)
    assert server.heads == []


@pytest.mark.parametrize("protocol", ["http", "h2c", "grpc", "tcp"])
@pytest.mark.parametrize("host", ["", "www.example.com"])
async def test_check_uses_its_own_port_and_host(protocol: str, host: str):
    server = await FakeInstance(echo_request).start()
    options = CheckOptions(host, server.port)
    balancer = LoadBalancer()
    for health in ("/up", "/up", "tcp"):
        instance = ServiceInstance("a", "1", "127.0.0.1:1", protocol, health=health, check=options)
        assert await check_health(balancer.of(instance)) == ""
    expected = f"GET /up HTTP/1.1\r\nHost: {host or f'127.0.0.1:{server.port}'}\r\n".encode()
    assert [head[: len(expected)] for head in server.heads] == [expected] * 2
    await until(lambda: server.connections == 2)
    balancer.close()
    await server.stop()


def test_check_uses_its_own_timeout(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(
        "kvstore.client.discovery.probe.connect_any", lambda *_: asyncio.sleep(5, Mock())
    )

    async def main() -> None:
        for seconds, fault in ((4.0, "timed out"), (6.0, "")):
            options = CheckOptions(timeout=seconds)
            instance = msgspec.structs.replace(ONE, health="tcp", check=options)
            assert await check_health(LoadBalancer().of(instance)) == fault

    run_virtual(lambda _: main(), 100)


class Checker:
    """Health checks with scripted results, and a second worker that follows them."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, instances: list[ServiceInstance]) -> None:
        monkeypatch.setattr(health_checks, "check_health", self._check)
        self.instances = instances
        self.buffer = SharedBuffer(1_000_000)
        self.follower = LoadBalancer()
        self.result: str | OSError = ""
        self.seconds = 0.0
        self.checks: Counter[str] = Counter()
        self.ejected: list[ServiceInstance] = []

    async def _check(self, state: InstanceState) -> str:
        self.checks[state.instance.name] += 1
        await asyncio.sleep(self.seconds)
        if isinstance(self.result, OSError):
            raise self.result
        return self.result

    async def run(self, seconds: float, *limit: int) -> None:
        """Start a new checking worker, and stop it after this long."""
        checks = HealthChecks(
            self.buffer, LoadBalancer(), lambda: self.instances, self.ejected.append, *limit
        )
        work = asyncio.gather(checks.run(), follow_health(self.buffer, self.follower))
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(work, seconds)


@pytest.mark.parametrize("seconds", [0.0, TIMEOUT_SECONDS])
def test_thousands_of_instances_keep_the_interval(monkeypatch: pytest.MonkeyPatch, seconds: float):
    async def main() -> None:
        instances = [msgspec.structs.replace(ONE, name=str(n)) for n in range(2000)]
        checker = Checker(monkeypatch, instances)
        checker.seconds = seconds
        await checker.run(1.5 * INTERVAL_SECONDS)
        assert checker.checks == {each.name: 2 for each in instances}

    run_virtual(lambda _: main(), 100)


def _every(name: str, seconds: float) -> ServiceInstance:
    return msgspec.structs.replace(ONE, name=name, check=CheckOptions(interval=seconds))


@pytest.mark.parametrize(
    ("result", "seconds", "expected"),
    [
        ("", 0.0, {"fast": 12, "slow": 1}),
        # Checks of one instance never overlap.
        ("", 4.0, {"fast": 3, "slow": 1}),
        # An instance that has never passed does not wait for a long interval.
        ("timed out", 0.0, {"fast": 12, "slow": 3}),
    ],
)
def test_each_instance_has_its_own_interval(
    monkeypatch: pytest.MonkeyPatch, result: str, seconds: float, expected: dict[str, int]
):
    async def main() -> None:
        checker = Checker(monkeypatch, [_every("slow", 60), _every("fast", 1)])
        checker.result, checker.seconds = result, seconds
        await checker.run(11.9)
        assert checker.checks == expected

    run_virtual(lambda _: main(), 100)


def test_changed_check_replaces_the_scheduled_one(monkeypatch: pytest.MonkeyPatch):
    async def main() -> None:
        checker = Checker(monkeypatch, [_every("a", 3)])
        asyncio.get_running_loop().call_later(1, setattr, checker, "instances", [_every("a", 60)])
        await checker.run(10)
        assert checker.checks == {"a": 2}

    run_virtual(lambda _: main(), 100)


@pytest.mark.parametrize(("checks_max", "descriptors"), [(2, 100), (100, 2)])
def test_concurrent_checks_are_limited(
    monkeypatch: pytest.MonkeyPatch, checks_max: int, descriptors: int
):
    monkeypatch.setattr(health_checks, "CONCURRENT_CHECKS_MAX", checks_max)

    async def main() -> None:
        checker = Checker(monkeypatch, [msgspec.structs.replace(ONE, name=n) for n in "abc"])
        checker.seconds = 2.0
        await checker.run(1.0, descriptors)
        assert checker.checks == {"a": 1, "b": 1}

    run_virtual(lambda _: main(), 100)


def test_results_reach_other_workers_and_survive_a_restart(monkeypatch: pytest.MonkeyPatch):
    async def main() -> None:
        checker = Checker(monkeypatch, [ONE])
        state = checker.follower.of(ONE)
        assert checker.follower.health.is_starting(ONE)
        await checker.run(2.0)
        assert not state.is_starting
        checker.result = "timed out"
        await checker.run(7.0)
        assert checker.ejected == []
        await checker.run(12.0)
        assert checker.ejected == [ONE]
        # A successful request does not override failed health checks.
        state.succeeded()
        checker.result = ""
        await checker.run(2.0)
        assert checker.follower.ejected_keys(0.0) == ["services/web/1"]
        await checker.run(7.0)
        assert checker.follower.ejected_keys(0.0) == []
        checker.instances = [msgspec.structs.replace(ONE, name="2")]
        await checker.run(2.0)
        assert instance_id(ONE) not in checker.follower.health.passed

    run_virtual(lambda _: main(), 100)


def test_running_out_of_files_ejects_nothing(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
):
    async def main() -> None:
        checker = Checker(monkeypatch, [ONE])
        checker.result = OSError(errno.EMFILE, "Too many open files")
        await checker.run(20.0)
        assert checker.ejected == []

    run_virtual(lambda _: main(), 100)
    assert "raise the open file limit" in caplog.text


@pytest.mark.parametrize("statuses", [[502, 503, 504, 503, 503], [500] * 5])
async def test_no_status_ejects_an_instance(statuses: list[int]):
    async def respond(head: bytes, reader: Reader, writer: Writer) -> None:
        del reader
        writer.write(b"HTTP/1.1 %b X\r\nContent-Length: 0\r\n\r\n" % head.split()[1][1:])

    async with gateway(await FakeInstance(respond).start()) as proxy:
        for status in statuses:
            request = b"GET /%d HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n" % status
            assert (await proxy.send(request)).startswith(b"HTTP/1.1 %d" % status)
        ejected = proxy.dispatcher.balancer.ejected_keys(proxy.dispatcher.now())
        assert ejected == []


async def test_only_an_instance_that_has_been_ready_counts_as_ejected(
    monkeypatch: pytest.MonkeyPatch,
):
    monkeypatch.setattr("kvstore.gateway.worker.IDLE_GRACE_SECONDS", 0.01)
    monkeypatch.setattr(health_checks, "POLL_SECONDS", 0.01)
    monkeypatch.setattr(HealthState, "interval", lambda *_: 0.02)
    checker = Checker(monkeypatch, [])
    async with running_gateways(monkeypatch) as gateways:
        running = await gateways.start()
        balancer = running.worker._dispatcher.balancer

        async def ejections_after(result: str, health: Health) -> float:
            checker.result = result
            await until(lambda: balancer.health.of(ONE) is health)
            series = 'kvstore_gateway_ejections_total{service="web",why="health"}'
            return (await running.metrics()).get(series, 0)

        checker.result = "not ready"
        await gateways.put("services/web/1", f'{{"address":"{ONE.address}","health":"/healthz"}}')
        assert await ejections_after("not ready", Health.FAILING) == 0
        for flaps in range(2):
            assert await ejections_after("", Health.PASSING) == flaps
            assert await ejections_after("timed out", Health.FAILING) == flaps + 1


@pytest.mark.parametrize(("health", "expected"), [("/", {}), ("", {("web", "errors"): 1})])
async def test_refused_requests_before_the_first_check_are_no_instability(
    health: str, expected: dict[tuple[str, str], int]
):
    closed = await FakeInstance(echo_request).start()
    await closed.stop()
    instance = ServiceInstance("web", "1", f"127.0.0.1:{closed.port}", health=health)
    async with gateway() as front:
        front.proxy.table = front.proxy.table.with_instances({b"services/web/1": instance})
        for _ in range(FAILURES_MAX):
            await front.send(b"GET / HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n")
        assert front.dispatcher.balancer.ejected_keys(0.0) == ["services/web/1"]
        assert front.dispatcher._records.counts.ejections == expected
