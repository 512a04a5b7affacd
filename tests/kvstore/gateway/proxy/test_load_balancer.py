"""Instance selection, ejection and draining."""

from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import product

from kvstore.gateway.proxy.load_balancer import (
    EJECTION_SECONDS,
    FAILURES_MAX,
    InstanceState,
    LoadBalancer,
)
from kvstore.routes.services.health import HealthResults
from kvstore.routes.services.instances import InvalidInstance, ServiceInstance, instance_id
from kvstore.routes.table.table import RoutingTable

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


async def test_proxy_and_dns_use_the_same_instances():
    instances = [ServiceInstance("web", name, "10.0.0.1:80", health="/up") for name in "abcd"]
    balancer = LoadBalancer()
    group = balancer.group(instances)
    for results in product("+-?", repeat=len(instances)):
        pairs = list(zip(map(instance_id, instances), results, strict=True))
        health = HealthResults(
            passed=frozenset(each for each, result in pairs if result != "?"),
            unhealthy=frozenset(each for each, result in pairs if result == "-"),
        )
        balancer.set_health(health)
        best = min(results, key="+?-".index)
        expected = {each[1] for each, result in pairs if result == best}
        assert {each.name for each in health.usable(instances)} == (
            set() if best == "-" else expected
        )
        for states in (
            [group.choose(1.0, draw / 40, ()) for draw in range(40)],
            [group.choose_sticky(1.0, affinity, ()) for affinity in range(40)],
        ):
            assert {state.instance.name for state in states if state} == expected


async def test_failing_instance_is_no_fallback_for_an_ejected_one():
    instances = [ServiceInstance("web", name, "10.0.0.1:80", health="/up") for name in "ab"]
    a, b = map(instance_id, instances)
    balancer = LoadBalancer()
    balancer.set_health(HealthResults(passed=frozenset({a, b}), unhealthy=frozenset({b})))
    group, passing = balancer.group(instances), balancer.of(instances[0])
    for _ in range(FAILURES_MAX):
        passing.failed(0.0, "timed out")
    assert {group.choose(1.0, draw / 9, ()) for draw in range(9)} == {passing}
    assert group.choose(1.0, 0.5, (passing,)) is None


def _pinned(instances: Sequence[ServiceInstance]) -> list[str]:
    """Return the instance of each of 3,000 sticky clients on a new gateway."""
    group = LoadBalancer().group(instances)
    states = (group.choose_sticky(0.0, affinity, ()) for affinity in range(3000))
    return [state.instance.name for state in states if state]


async def test_sticky_clients_follow_the_weights_and_move_only_when_they_must():
    three = [instance("a"), instance("b"), instance("c", weight=2)]
    before = _pinned(three)
    assert before == _pinned(three[::-1])
    # Gateways of different versions must agree too.
    assert "".join(before[:12]) == "accccabaaccb"
    assert {name: round(count / 750) for name, count in Counter(before).items()} == {
        "a": 1,
        "b": 1,
        "c": 2,
    }
    added = zip(before, _pinned([*three, instance("d")]), strict=True)
    assert {new for old, new in added if new != old} == {"d"}
    removed = zip(before, _pinned(three[1:]), strict=True)
    assert {old for old, new in removed if new != old} == {"a"}


async def test_sticky_retry_goes_where_the_client_would_move():
    three = [instance(name) for name in "abc"]
    balancer = LoadBalancer()
    group, tried = balancer.group(three), (balancer.of(three[0]),)
    retried = [group.choose_sticky(0.0, affinity, tried) for affinity in range(3000)]
    assert [state.instance.name for state in retried if state] == _pinned(three[1:])


async def test_share_of_an_ejected_instance_is_spread_by_weight():
    balancer = LoadBalancer()
    instances = instance("1", weight=3), instance("2"), instance("3", weight=4)
    heavy, light, ejected = map(balancer.of, instances)
    ejected.ejected_until = EJECTION_SECONDS
    counts = Counter(balancer.group(instances).choose(1.0, n / 10_000, ()) for n in range(10_000))
    assert (round(counts[heavy], -2), round(counts[light], -2)) == (7500, 2500)
