"""Each value that would reach another team, beside the harmless one that resembles it."""

import pytest

from kvstore.routes.callers.consumer import read_consumer
from kvstore.routes.ownership.consumers import consumer_objection
from kvstore.routes.ownership.instances import canonical_address, is_alias
from kvstore.routes.ownership.routes import RouteOwnership, unregistrable_targets
from kvstore.routes.ownership.writer import Writer
from kvstore.routes.parsing.invalid_routes import scan_route
from kvstore.routes.parsing.route_parser import read_route
from kvstore.store.auth.ranges import Coverage
from kvstore.store.mvcc.keyrange import prefix_end


def writer(*prefixes: bytes, teams: tuple[str, ...] = ("blog.", "shop.")) -> Writer:
    return Writer(Coverage((each, prefix_end(each)) for each in prefixes).covers, teams)


SHOP = writer(b"services/shop.", b"gateway/routes/shop.", b"gateway/consumers/shop.")
STORED = {
    "blog.web": "{service: blog.web, host: news.test}",
    "blog.tenants": "{service: blog.web, host: '*.sites.test'}",
    "blog.www": "{service: blog.web, host: www.test}",
    "shop.www": "{service: shop.web, host: www.test, path: '/shop/{page}', methods: [GET]}",
    "shop.any": "{service: shop.web, path: /cart/*}",
    "shop.api": "{service: shop.api, host: store.test, path: /api/*}",
    "shop.pay": "{service: billing, host: pay.test, allow: {groups: [shop.staff]}}",
    "shop.old": "{service: blog.web, host: www.test, path: /old}",
    "roots": "{service: shop.web, host: root.test, path: /shop/*}",
    "legacy": "{service: legacy.app, by_name: true}",
}
OWNERSHIP = RouteOwnership(
    {name: read_route(name, text.encode()) for name, text in STORED.items()}
    | {"broken": scan_route(b"host: broken.test\nservce: cart")},
    ["cart", "Orders.v2", "shop.web"],
)


def objection(name: str, text: str | None, user: Writer = SHOP) -> str:
    return OWNERSHIP.objection(user, name, read_route(name, text.encode()) if text else None)


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ("by_name: true", ""),
        ("host: [new.test, shop.example.com]", ""),
        ("host: store.test", ""),
        ("host: [shop.web, shop.web.internal, shop.later.internal]", ""),
        ("host: sites.test", ""),
        ("path: /shop/*", "a route without a host"),
        ("host: '*.new.test'", "*.new.test can match"),
        ("host: [new.test, NEWS.test.]", "route uses host news.test"),
        ("host: a.b.sites.test", "route uses host *.sites.test"),
        ("host: www.test, path: /shop/new", "route uses host www.test"),
        ("host: pay.test, path: /login", "route uses host pay.test"),
        ("host: root.test", "route uses host root.test"),
        ("host: broken.test", "route uses host broken.test"),
        *(
            (f"host: '{host}'", f"host {host} is reserved")
            for host in (
                *("cart", "cart.internal", "orders.v2", "orders.v2.internal", "legacy.app"),
                *("blog.later", "later.internal", "localhost", "127.0.0.1", "[::1]"),
            )
        ),
    ],
)
def test_new_route_takes_no_request_from_another_team(fields: str, problem: str) -> None:
    result = objection("shop.new", f"{{service: shop.web, {fields}}}")
    assert problem in result
    assert bool(result) == bool(problem)


def beside(other: str, text: str, own: str = "host: unrelated.test") -> str:
    """Return the objection to a new route of shop, given another route and one of its own."""
    stored = {
        other: read_route(other, f"{{service: {other}, path: '/api/{{id}}/*'}}".encode()),
        "shop.own": read_route("shop.own", f"{{service: shop.web, {own}}}".encode()),
    }
    new = read_route("shop.new", f"{{service: shop.web, {text}}}".encode())
    return RouteOwnership(stored, []).objection(SHOP, "shop.new", new)


@pytest.mark.parametrize(
    ("fields", "is_allowed"),
    [
        ("host: new.test", False),
        ("host: shop.example.com", False),
        ("host: [shop.web.internal, new.test]", False),
        ("host: new.test, path: /api/7", False),
        ("host: new.test, path: /API/7/items", False),
        ("host: new.test, path: '/{page}/*', methods: [GET]", False),
        ("host: new.test, path: /api", True),
        ("host: new.test, path: /apis/*", True),
        ("host: shop.web.internal", True),
        ("by_name: true", True),
    ],
)
def test_new_host_takes_no_request_from_a_route_without_one(fields: str, is_allowed: bool) -> None:
    for other in ("blog.api", "roots"):
        result = beside(other, fields)
        assert (not result) if is_allowed else f"from route {other}, which has no host" in result
    assert not beside("shop.api", fields)


def test_team_adds_routes_within_the_one_that_root_created() -> None:
    new = "host: new.test, path: /api/7"
    assert not beside("roots", new, own="host: new.test")
    assert beside("roots", new, own="host: new.test, methods: [GET]")
    assert beside("roots", new, own="host: new.test, path: /api/8")


@pytest.mark.parametrize(
    ("own", "theirs", "new", "is_allowed"),
    [
        ("/v1/*", "/pay/*", "/v1/reports/*", True),
        ("/v1/*", "/*", "/v1/reports/*", True),
        ("/*", "/pay/*", "/reports/*", True),
        ("/*", "/pay/*", "/{page}/x", True),
        ("/v1/*", "/pay/*", "/v2/*", False),
        ("/v1/*", "/v1/*", "/v1/x", False),
        ("/*", "/pay/*", "/pay/x", False),
        ("/*", "/pay/*", "/PAY/*", False),
        ("/*", "/{tenant}/pay", "/acme/*", False),
    ],
)
def test_team_adds_routes_inside_its_paths_on_a_shared_host(
    own: str, theirs: str, new: str, is_allowed: bool
) -> None:
    routes = {
        name: read_route(name, f"{{service: {name}, host: a.test, path: '{path}'}}".encode())
        for name, path in (("shop.own", own), ("blog.api", theirs), ("shop.new", new))
    }
    route = routes.pop("shop.new")
    assert (not RouteOwnership(routes, []).objection(SHOP, route.name, route)) == is_allowed


def test_every_target_must_be_registrable() -> None:
    text = "{host: new.test, targets: [{service: shop.web}, {service: cart, weight: 0}]}"
    assert unregistrable_targets(SHOP, read_route("a", text.encode())) == ["cart"]
    assert "leads to service cart" in objection("shop.new", text)
    assert "leads to service cart" in objection("shop.new", "{service: cart, by_name: true}")
    assert not writer(b"services/cart/1").may_register("cart")


@pytest.mark.parametrize(
    ("conditions", "is_allowed"),
    [
        ("host: www.test, path: '/shop/{name}', methods: [GET], allow: anyone", True),
        ("host: [new.test, www.test], path: '/shop/{page}', methods: [GET]", True),
        ("host: new.test", True),
        ("host: www.test, path: /shop/*, methods: [GET]", False),
        ("host: www.test, path: '/shop/{page}'", False),
        ("host: www.test, path: '/shop/{page}', methods: [GET], headers: {a: b}", True),
        ("host: [www.test, news.test], path: '/shop/{page}', methods: [GET]", False),
        ("path: '/shop/{page}', methods: [GET]", False),
    ],
)
def test_route_on_a_shared_host_keeps_its_conditions(conditions: str, is_allowed: bool) -> None:
    assert (not objection("shop.www", f"{{service: shop.api, {conditions}}}")) == is_allowed


def test_route_without_a_host_keeps_its_path() -> None:
    assert not objection("shop.any", "{service: shop.api, path: /cart/*}")
    assert objection("shop.any", "{service: shop.api, path: /*}")


def test_stored_route_to_another_service_keeps_its_rule_and_gives_no_claim() -> None:
    assert "protects service billing" in objection("shop.pay", None)
    assert "protects service billing" in objection("shop.pay", "{service: shop.web, by_name: true}")
    assert objection("shop.old", "{service: shop.web, host: www.test, path: /old}")
    assert not objection("shop.old", None)


def test_token_for_one_service_shares_its_teams_hosts_but_not_its_calls() -> None:
    token = writer(b"services/shop.web/", b"gateway/routes/shop.web")
    assert not objection("shop.web", "{service: shop.web, host: store.test}", token)
    assert objection("shop.web", "{service: shop.web, host: shop.api.internal}", token)


TOKEN = "tokens: [{issuer: id, subject: ada}]"
CERTIFICATE = "certificates: [{dns: ci.test}]"
KEY = f"keys: [{{sha256: {'a' * 64}}}]"


@pytest.mark.parametrize(
    ("old", "new", "problem"),
    [
        (None, f"groups: [shop.staff]\n{KEY}", ""),
        (None, "groups: [shop.staff, staff]", "group staff"),
        (None, "groups: [blog.staff]", "begin with shop."),
        (None, TOKEN, "tokens"),
        (None, CERTIFICATE, "certificates"),
        (f"groups: [staff]\n{TOKEN}", f"groups: [staff]\n{TOKEN}\n{KEY}", ""),
        ("groups: [staff]", "groups: [staff, admins]", "group admins"),
        (f"groups: [staff]\n{CERTIFICATE}", None, ""),
        (TOKEN, None, "tokens"),
    ],
)
def test_consumer_gains_only_keys_and_own_groups(old: str, new: str, problem: str) -> None:
    before, after = (read_consumer("shop.ci", it.encode()) if it else None for it in (old, new))
    result = consumer_objection(SHOP, "shop.ci", before, after)
    assert problem in result
    assert bool(result) == bool(problem)


def test_user_without_a_team_has_the_groups_under_its_prefix() -> None:
    user = writer(b"gateway/consumers/partner-")
    own, other = (read_consumer("a", b"groups: [%b]" % it) for it in (b"partner-eu", b"staff"))
    assert not consumer_objection(user, "partner-a", None, own)
    assert consumer_objection(user, "partner-a", None, other)


@pytest.mark.parametrize(
    ("value", "address"),
    [
        *(
            (value, "10.0.0.7:80")
            for value in (
                *("10.0.0.7:080", "http://10.0.0.7", "10.7:80", "012.0.0.7:80", "0xA000007:80"),
                *("[::ffff:10.0.0.7]:80", '{"Addr": "10.0.0.7:80"}', '{"ip": "10.7", "port": 80}'),
            )
        ),
        ("Web.Test.:80", "web.test:80"),
        ("[FE80:0::1%eth0]:80", "[fe80::1]:80"),
        ("invalid", ""),
    ],
)
def test_spellings_of_an_address_are_equal(value: str, address: str) -> None:
    assert canonical_address(b"services/a/1", value.encode()) == address


def test_address_may_be_shared_within_a_team_or_outside_all_teams() -> None:
    token, plain = writer(b"services/shop.web/"), writer(b"services/web/")
    assert not is_alias(token, "shop.web", ["shop.web", "shop.api"], writes_routes=True)
    assert is_alias(token, "shop.web", ["shop.api", "blog.web"], writes_routes=False)
    assert is_alias(token, "shop.web", ["cart"], writes_routes=False)
    assert is_alias(plain, "web", ["blog.web"], writes_routes=False)
    assert is_alias(plain, "web", ["cart"], writes_routes=True)
    assert not is_alias(plain, "web", ["cart"], writes_routes=False)
