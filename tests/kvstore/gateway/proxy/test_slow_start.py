"""A new instance's share of the requests rises over its slow start period."""

import asyncio
from collections import Counter

import pytest
from msgspec.structs import replace

from kvstore.gateway.proxy.load_balancer import LoadBalancer
from kvstore.routes.services.health import HealthResults
from kvstore.routes.services.instances import ServiceInstance, instance_id
from kvstore.routes.table.table import RoutingTable
from tests.kvstore.gateway.workers import running_gateways
from tests.support.waiting import until

OLD = ServiceInstance("web", "old", "host:1")
NEW = ServiceInstance("web", "new", "host:2", metadata={"slow_start": "900s"})


class Service:
    """A load balancer with the instance ``OLD``. Times are seconds since its start."""

    def __init__(self) -> None:
        self.table, self.balancer = RoutingTable(), LoadBalancer()
        self._began = asyncio.get_running_loop().time()
        self.register(OLD, -10_000)

    def register(self, instance: ServiceInstance, at: float) -> None:
        changes = {f"services/web/{instance.name}".encode(): instance}
        self.table = self.table.with_instances(changes)
        self.balancer.forget_groups()
        self.balancer.follow(self.table.services, changes, self._began + at)

    def weight(self, at: float) -> float:
        """Return the new instance's requests, relative to the old one's."""
        group = self.balancer.group(self.table.services.instances("web"))
        states = (group.choose(self._began + at, draw / 5000, ()) for draw in range(5000))
        counts = Counter(state.instance.name for state in states if state)
        return round(counts["new"] / counts["old"], 1)

    def shares(self, at: float) -> list[float]:
        """Return the share of its weight that each instance has, in the order of their names."""
        instances = self.table.services.instances("web")
        return [self.balancer.of(each).share_at(self._began + at) for each in instances]

    def sticky_clients(self, at: float) -> set[int]:
        group = self.balancer.group(self.table.services.instances("web"))
        states = {
            client: group.choose_sticky(self._began + at, client, ()) for client in range(999)
        }
        return {client for client, each in states.items() if each and each.instance.name == "new"}


async def test_weight_rises_over_the_period() -> None:
    service = Service()
    service.register(NEW, 0)
    assert [service.weight(at) for at in (0, 150, 450, 899, 901)] == [0.1, 0.2, 0.5, 0.9, 1.0]


@pytest.mark.parametrize("size", [2, 4, 10])
async def test_rolling_restart_overloads_no_instance(size: int) -> None:
    service = Service()
    service.register(replace(OLD, draining=True), -10_000)
    instances = [replace(NEW, name=str(number)) for number in range(size)]
    for each in instances:
        service.register(each, -10_000)
    for at, each in enumerate(instances):
        service.register(replace(each, draining=True), at)
        service.register(each, at)
        shares = service.shares(at)
        assert shares[at] == 0.1
        assert max(shares) / sum(shares) <= 1.2 / (size - 1)


async def test_added_instances_keep_their_whole_slow_start() -> None:
    service = Service()
    for name in "abc":
        service.register(replace(NEW, name=name), 0)
    assert service.shares(1) == [0.1, 0.1, 0.1, 1.0]


async def test_being_less_busy_does_not_raise_the_share() -> None:
    service = Service()
    service.register(NEW, 0)
    service.balancer.of(OLD).in_flight = 50
    assert service.weight(0) == 0.1


@pytest.mark.parametrize("text", [None, "0s", "30", "2h", "soon"])
async def test_slow_start_is_off_without_a_valid_period(
    text: str | None, caplog: pytest.LogCaptureFixture
) -> None:
    service = Service()
    service.register(replace(NEW, metadata={"slow_start": text} if text else {}), 0)
    assert service.weight(0) == 1.0
    assert ("expected a duration up to 1h" in caplog.text) == (text not in (None, "0s"))


async def test_period_restarts_after_a_drain_or_a_crash_but_not_after_an_edit() -> None:
    service = Service()
    service.register(NEW, 0)
    service.register(replace(NEW, zone="a"), 450)
    assert service.weight(450) == 0.5
    service.register(replace(NEW, draining=True), 1000)
    service.register(NEW, 1000)
    assert service.weight(1000) == 0.1
    service.balancer.of(NEW).is_down = True
    service.register(NEW, 2000)
    assert service.weight(2000) == 0.1
    service.register(replace(NEW, metadata={}), 2001)
    assert service.weight(2001) == 1.0


async def test_period_begins_when_the_check_passes() -> None:
    service, checked = Service(), replace(NEW, health="/up")
    service.register(checked, -5000)
    assert service.weight(-1) == 0
    service.balancer.set_health(HealthResults(passed=frozenset({instance_id(checked)})))
    assert [service.weight(50), service.weight(999)] == [0.1, 1.0]


async def test_sticky_clients_move_gradually_and_only_once() -> None:
    service, usual = Service(), Service()
    service.register(NEW, 0)
    usual.register(replace(NEW, metadata={}), 0)
    first, middle, last = map(service.sticky_clients, (0, 450, 901))
    assert first < middle < last == usual.sticky_clients(0)
    assert len(first) == pytest.approx(999 / 11, rel=0.3)


async def test_only_instances_that_register_after_the_gateway_started_are_new(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    value = '{"address": "127.0.0.1:%d", "metadata": {"slow_start": "1h"}}'
    monkeypatch.setattr("kvstore.gateway.worker.IDLE_GRACE_SECONDS", 0.01)
    async with running_gateways(monkeypatch) as gateways:
        await gateways.put("services/api/before", value % 1)
        worker = (await gateways.start()).worker
        balancer, now = worker._dispatcher.balancer, worker._dispatcher.now
        await until(lambda: balancer.has_started)
        await gateways.put("services/api/later", value % 2)
        await until(lambda: len(worker.proxy.table.services.instances("api")) == 2)
        instances = worker.proxy.table.services.instances("api")
        assert [balancer.of(each).share_at(now()) for each in instances] == [1.0, 0.1]
