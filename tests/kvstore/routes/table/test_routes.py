"""Examples of route precedence. ``test_explain.py`` has the property tests."""

import pytest

from kvstore.routes.errors import GatewayError
from kvstore.routes.services.instances import ServiceInstance
from kvstore.routes.table.matchers import Conditions, Fields, read_path
from kvstore.routes.table.policy import Decision, Policy, RateLimit, Rules
from kvstore.routes.table.routes import GatewayRoute, RouteTarget
from kvstore.routes.table.table import RoutingTable
from kvstore.shared.http.request_head import RequestHead


def _route(
    name: str, host: str = "", path: str = "/*", methods: str = "", headers: Fields = ()
) -> GatewayRoute:
    conditions = Conditions(
        tuple(host.encode().split()), read_path(path), frozenset(methods.encode().split()), headers
    )
    return GatewayRoute(name, conditions, (RouteTarget("shop"),))


ROUTES = [
    _route("any"),
    _route("host", "shop.example.com"),
    _route("below", "*.example.com"),
    _route("further-below", "*.eu.example.com"),
    _route("api", path="/api/*"),
    _route("api-one", path="/api/{id}"),
    _route("api-health", path="/api/health"),
    _route("api-post", path="/api/*", methods="POST"),
    _route("api-tenant", path="/api/*", headers=((b"x-tenant", b"acme"),)),
    _route("api-tenant-any", path="/api/*", headers=((b"x-tenant", b"*"),)),
    _route("twin-b", path="/twin"),
    _route("twin-a", path="/twin"),
]
TABLE = (
    RoutingTable()
    .with_instances({b"services/shop/1": ServiceInstance("shop", "1", "a:1")})
    .with_routes({route.name: route for route in ROUTES})
)


@pytest.mark.parametrize(
    ("request_line", "route"),
    [
        ("GET localhost /", "any"),
        ("GET localhost /shop/a", "any"),
        ("GET shop.example.com:80 /api/health", "host"),
        ("GET web.example.com /api/health", "below"),
        ("GET a.web.example.com /", "below"),
        ("GET a.eu.example.com /", "further-below"),
        ("GET eu.example.com /", "below"),
        ("GET example.com /", "any"),
        ("GET localhost /api", "api"),
        ("GET localhost /api/", "api"),
        ("GET localhost /apis", "any"),
        ("GET localhost /api/7/b", "api"),
        ("GET localhost /api/7", "api-one"),
        ("GET localhost /api/health", "api-health"),
        ("GET localhost /api/health/", "api-health"),
        ("GET localhost /%61pi/x/../health", "api-health"),
        ("GET localhost /api;a=b/health;c", "api-health"),
        ("POST localhost /api/7/b", "api-post"),
        ("POST localhost /api/7", "api-one"),
        ("POST localhost /api/7/b acme", "api-tenant"),
        ("GET localhost /api/7/b other", "api-tenant-any"),
        ("GET localhost /twin", "twin-a"),
    ],
)
def test_most_specific_route_wins(request_line: str, route: str) -> None:
    method, host, target, *tenant = request_line.encode().split()
    fields = ((b"host", host), *((b"x-tenant", value) for value in tenant))
    decision = TABLE.decide(RequestHead(method, target, fields), 0)
    assert isinstance(decision, Decision)
    assert decision.route == route


def test_encoded_slash_cannot_bypass_a_rate_limit() -> None:
    limited = Policy(rate_limit=RateLimit(1, 1.0, 1))
    login = GatewayRoute(
        "login", Conditions((), read_path("/a/login")), (RouteTarget("shop"),), policy=limited
    )
    rest = GatewayRoute(
        "rest", Conditions((), read_path("/*")), (RouteTarget("shop"),), keeps_slashes=True
    )
    table = TABLE.with_routes(dict.fromkeys(TABLE.routes.by_name) | {"login": login, "rest": rest})
    rejected = table.decide(RequestHead(b"GET", b"/a%2flogin", ()), 0)
    assert isinstance(rejected, GatewayError)
    assert "matches route login" in rejected.detail
    passed = table.decide(RequestHead(b"GET", b"/a%2flogout", ()), 0)
    assert isinstance(passed, Decision)
    assert passed.target == b"/a%2Flogout"


def test_protected_service_cannot_be_called_by_name() -> None:
    rules = Policy(rules=Rules(frozenset({"ada"})))
    route = GatewayRoute(
        "orders", Conditions((b"api",), read_path("/*")), (RouteTarget("shop"),), policy=rules
    )
    table = (
        RoutingTable()
        .with_instances({b"services/shop/1": ServiceInstance("shop", "1", "a:1")})
        .with_routes({"orders": route})
    )
    for host, target in ((b"shop", b"/"), (b"localhost", b"/shop/")):
        decision = table.decide(RequestHead(b"GET", target, ((b"host", host),)), 0)
        assert isinstance(decision, GatewayError)
        assert decision.status == 403
        assert "orders" in decision.detail
    opened = table.with_routes({"by-name": _route("by-name", "shop")})
    assert isinstance(opened.decide(RequestHead(b"GET", b"/", ((b"host", b"shop"),)), 0), Decision)
    gone = table.with_routes({"orders": None})
    assert isinstance(gone.decide(RequestHead(b"GET", b"/shop/"), 0), Decision)
