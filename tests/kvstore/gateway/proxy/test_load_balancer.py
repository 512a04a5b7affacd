"""Instance selection, ejection and draining."""

from __future__ import annotations

from collections.abc import Mapping

from kvstore.gateway.discovery.health import HealthResults
from kvstore.gateway.discovery.instances import InvalidInstance, ServiceInstance, instance_id
from kvstore.gateway.proxy.load_balancer import (
    EJECTION_SECONDS,
    FAILURES_MAX,
    InstanceState,
    LoadBalancer,
)
from kvstore.gateway.routing.table import RoutingTable

ONE, TWO = b"services/web/1", b"services/web/2"


class Instances:
    """A routing table and a load balancer that follows it."""

    def __init__(self) -> None:
        self.table = RoutingTable()
        self.balancer = LoadBalancer()

    def change(self, changes: Mapping[bytes, ServiceInstance | InvalidInstance | None]) -> None:
        self.table = self.table.with_instances(changes)
        self.balancer.forget_groups()
        self.balancer.follow(self.table.services, changes, 7.0)


def instance(
    name: str, port: int = 80, *, draining: bool = False, weight: int = 1
) -> ServiceInstance:
    return ServiceInstance("web", name, f"10.0.0.1:{port}", draining=draining, weight=weight)


async def test_in_flight_requests_of_retired_instances_are_counted():
    pool = Instances()
    pool.change({ONE: instance("1"), TWO: instance("2")})
    one, two = pool.balancer.of(instance("1")), pool.balancer.of(instance("2"))
    one.in_flight, two.in_flight = 2, 1
    assert pool.balancer.requests_left() == {}
    pool.change({ONE: instance("1", draining=True)})
    assert pool.balancer.requests_left() == {ONE: 2}
    pool.change({ONE: None, TWO: instance("2", port=81)})
    assert pool.balancer.requests_left() == {ONE: 2, TWO: 1}
    one.in_flight = 0
    assert pool.balancer.requests_left() == {TWO: 1}
    assert pool.balancer.of(instance("2", port=81)).in_flight == 0


async def test_retry_skips_instances_retired_since_routing():
    pool = Instances()
    pool.change({ONE: instance("1"), TWO: instance("2")})
    before = (instance("1"), instance("2"))
    pool.change({ONE: instance("1", weight=0), TWO: instance("2", port=81)})
    chosen = {pool.balancer.group(before).choose(0.0, draw / 9, ()) for draw in range(9)}
    assert [each.instance.address for each in chosen if each] == ["10.0.0.1:81"]
    pool.change({TWO: None})
    assert pool.balancer.group(before).choose(0.0, 0.5, ()) is None


async def test_last_instance_gets_all_requests_if_the_others_are_down():
    pool = Instances()
    names = ("1", "2", "3")
    pool.change({b"services/web/" + name.encode(): instance(name) for name in names})
    one, two, three = (pool.balancer.of(instance(name)) for name in names)

    def chosen() -> set[InstanceState | None]:
        group = pool.balancer.group(tuple(map(instance, names)))
        return {group.choose(1.0, draw / 99, ()) for draw in range(99)}

    for each in (one, two):
        for _ in range(FAILURES_MAX):
            each.failed(0.0, "timed out")
    # A failure as the last resort does not extend the ejection.
    assert not one.failed(1.0, "timed out")
    assert one.ejected_until == EJECTION_SECONDS
    # Most instances have failed, so the fault may lie elsewhere.
    assert chosen() == {one, two, three}
    one.is_down = two.is_down = True
    assert chosen() == {three}
    # Registering again implies a restart.
    pool.change({ONE: instance("1")})
    assert chosen() == {one, three}


async def test_starting_instances_get_no_requests_while_another_is_healthy():
    balancer = LoadBalancer()
    instances = [ServiceInstance("web", name, "10.0.0.1:80", health="/up") for name in "abcd"]
    a, b, c, d = map(instance_id, instances)
    group = balancer.group(instances)

    def chosen(*tried: InstanceState) -> str:
        states = (group.choose(1.0, draw / 99, tried) for draw in range(99))
        return "".join(sorted({state.instance.name for state in states if state}))

    assert chosen() == "abcd"
    balancer.set_health(HealthResults(passed=frozenset({a})))
    assert chosen() == "a"
    # Instances that are still starting do not count toward the failing majority.
    balancer.set_health(HealthResults(passed=frozenset({a}), unhealthy=frozenset({b, c, d})))
    assert chosen() == "a"
    assert chosen(balancer.of(instances[0])) == ""
    balancer.set_health(HealthResults(passed=frozenset({a}), unhealthy=frozenset({a, b})))
    assert chosen() == "cd"
    balancer.set_health(HealthResults(passed=frozenset({a, b})))
    assert chosen() == "ab"


async def test_tcp_instances_are_never_proxied():
    pool = Instances()
    pool.change({ONE: instance("1"), TWO: instance("2")})
    before = pool.table.services.instances("web")
    pool.change({TWO: ServiceInstance("web", "2", "10.0.0.1:80", "tcp")})
    assert pool.table.services.instances("web") == (instance("1"),)
    assert pool.balancer.group(before).choose(0.0, 0.9, ()) is pool.balancer.of(instance("1"))


async def test_unhealthy_instance_is_reported_by_a_worker_that_never_used_it():
    pool = Instances()
    pool.change({ONE: instance("1"), TWO: instance("2")})
    pool.balancer.set_health(HealthResults(unhealthy=frozenset({instance_id(instance("2"))})))
    assert pool.balancer.ejected_keys(0.0) == [TWO.decode()]
