"""Selection among a route's targets."""

import pytest
from msgspec.structs import replace

from kvstore.routes.dry_run import build_request_head
from kvstore.routes.errors import GatewayError
from kvstore.routes.explain import explain
from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.services.health import Health
from kvstore.routes.services.instances import ServiceInstance
from kvstore.routes.table.matchers import Conditions, read_path
from kvstore.routes.table.policy import Decision
from kvstore.routes.table.routes import GatewayRoute, RouteTarget
from kvstore.routes.table.table import RoutingTable
from kvstore.shared.http.request_head import RequestHead

CANARY = (RouteTarget("shop", "1", 90), RouteTarget("shop", "2", 10, ((b"x-canary", b"*"),)))


def _versions(table: RoutingTable, *heads: RequestHead, draw: float = 0.0) -> list[str]:
    decisions = [table.decide(head, draw) for head in heads]
    return [one.instances[0].version if isinstance(one, Decision) else "" for one in decisions]


def _table(
    targets: tuple[RouteTarget, ...], sticky: str = "", versions: str = "12"
) -> RoutingTable:
    instances = {
        f"services/shop/{version}".encode(): ServiceInstance(
            "shop", version, "a:1", version=version
        )
        for version in versions
    }
    route = GatewayRoute("r", Conditions((), read_path("/*")), targets, sticky)
    return RoutingTable().with_instances(instances).with_routes({"r": route})


def _head(*fields: tuple[bytes, bytes]) -> RequestHead:
    return RequestHead(b"GET", b"/", fields)


def test_weights_split_requests_unless_a_header_matches() -> None:
    table = _table(CANARY)
    draws = [_versions(table, _head(), draw=draw)[0] for draw in (0, 0.89, 0.9, 1 - 2**-53)]
    assert draws == ["1", "1", "2", "2"]
    assert _versions(table, _head((b"x-canary", b"no matter"))) == ["2"]


def test_target_without_instances_is_skipped() -> None:
    assert _versions(_table(CANARY, versions="1"), _head((b"x-canary", b"a")), draw=0.95) == ["1"]
    assert _versions(_table(CANARY, versions="2"), _head()) == ["2"]
    decision = _table(CANARY, versions="3").decide(_head(), 0)
    assert isinstance(decision, GatewayError)
    assert (decision.status, "shop" in decision.title) == (503, True)


def test_zero_weight_target_gets_only_matching_headers() -> None:
    table = _table((CANARY[0], RouteTarget("shop", "2", 0, ((b"x-canary", b"yes"),))))
    assert _versions(table, _head(), draw=1 - 2**-53) == ["1"]
    assert _versions(table, _head((b"x-canary", b"yes"))) == ["2"]


def test_sticky_client_keeps_its_target_as_the_share_grows() -> None:
    for sticky, name, text in (
        ("header:x-user", b"x-user", b"%d"),
        ("cookie:u", b"cookie", b"a=b; u=%d"),
    ):
        heads = [_head((name, text % number)) for number in range(300)]
        sides = [
            _versions(
                _table(
                    (RouteTarget("shop", "1", 100 - share), RouteTarget("shop", "2", share)), sticky
                ),
                *heads,
                draw=draw,
            )
            for share, draw in ((10, 0.0), (10, 0.99), (50, 0.5))
        ]
        assert sides[0] == sides[1]
        assert 15 < sides[0].count("2") < 45
        assert 120 < sides[2].count("2") < 180
        assert all(
            later == "2" for now, later in zip(sides[0], sides[2], strict=True) if now == "2"
        )


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        (Health.PASSING, Health.FAILING, "111"),
        (Health.PASSING, Health.STARTING, "111"),
        (Health.FAILING, Health.STARTING, "222"),
        (Health.FAILING, Health.FAILING, "122"),
    ],
)
def test_less_healthy_target_is_skipped(first: Health, second: Health, expected: str) -> None:
    health, versions = {"1": first, "2": second}, ""
    for head, draw in ((_head(), 0.0), (_head(), 0.95), (_head((b"x-canary", b"1")), 0.0)):
        decision = _table(CANARY).decide(head, draw, health_of=lambda it: health[it[0].version])
        assert isinstance(decision, Decision)
        versions += decision.instances[0].version
    assert versions == expected


SPLIT = "targets: [{service: shop, version: 1, weight: 0}, {service: shop, version: 2}]"


@pytest.mark.parametrize(
    ("outer", "inner", "url", "version"),
    [
        (f"host: a.test, {SPLIT}", "host: a.test, service: shop", "a.test", "2"),
        (f"host: '*.test', {SPLIT}", "host: a.test, service: shop", "a.test", "2"),
        (f"by_name: true, {SPLIT}", "host: shop.internal, service: shop", "shop.internal", "2"),
        (f"host: b.test, {SPLIT}", "host: a.test, service: shop", "a.test", "1"),
        (f"by_name: true, {SPLIT}", "host: a.test, service: shop", "a.test", "1"),
        (f"host: a.test, {SPLIT}", "host: a.test, targets: [{service: shop}]", "a.test", "1"),
        ("host: a.test, targets: [{service: web}]", "host: a.test, service: shop", "a.test", "1"),
    ],
)
def test_narrower_route_keeps_the_targets_of_its_service(
    outer: str, inner: str, url: str, version: str
) -> None:
    documents = {"r": outer, "middle": f"{inner}, path: /x/*", "inner": f"{inner}, path: /x/y"}
    routes = {name: read_route(name, f"{{{it}}}".encode()) for name, it in documents.items()}
    table = _table(CANARY).with_routes(routes)
    head = build_request_head("GET", f"http://{url}/x/y", ())
    assert _versions(table, head) == [version]
    assert len(explain(table, head).shares) == int(version)


def test_narrower_route_keeps_a_client_on_its_version() -> None:
    table = _table(CANARY, sticky="header:user")
    outer = replace(table.routes.by_name["r"], has_targets=True)
    inner = read_route("inner", b"{service: shop, path: /x}")
    table = table.with_routes({"r": outer, "inner": inner})
    for user in range(40):
        heads = [RequestHead(b"GET", it, ((b"user", b"%d" % user),)) for it in (b"/", b"/x")]
        assert len(set(_versions(table, *heads))) == 1
