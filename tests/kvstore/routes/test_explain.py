"""Explanations agree with the routing table."""

from random import Random

from hypothesis import given
from hypothesis import strategies as st

from kvstore.routes.callers.authenticator import access_error
from kvstore.routes.callers.consumer import Consumer
from kvstore.routes.errors import GatewayError
from kvstore.routes.explain import Explanation, as_text, explain
from kvstore.routes.services.instances import InvalidInstance, ServiceInstance, read_instance
from kvstore.routes.table.matchers import Conditions, Fields, read_path
from kvstore.routes.table.policy import Policy, Rules
from kvstore.routes.table.routes import GatewayRoute, Rewrite, RouteTarget
from kvstore.routes.table.table import RoutingTable
from kvstore.shared.http.request_head import RequestHead


def _fields(rng: Random) -> Fields:
    names = rng.sample([b"h", b"i"], rng.choice([0, 0, 1, 2]))
    return tuple((name, rng.choice([b"1", b"2", b"*"])) for name in sorted(names))


def _route(rng: Random, name: str) -> GatewayRoute:
    parts = rng.sample(["a", "b", "{x}", "{y}"], rng.randrange(4)) + ["*"] * rng.randrange(2)
    conditions = Conditions(
        tuple(rng.sample([b"a", b"a.b", b"*.b", b"*.a.b"], rng.choice([0, 0, 1, 2]))),
        read_path("/" + "/".join(parts)),
        frozenset(rng.sample([b"GET", b"PUT"], rng.choice([0, 0, 1, 2]))),
        _fields(rng),
    )
    targets = tuple(
        RouteTarget(rng.choice("ab"), rng.choice(["", "1", "2"]), rng.randrange(3), _fields(rng))
        for _ in range(rng.randrange(1, 4))
    )
    rules = rng.choice([None, None, Rules(groups=frozenset({"g"}))])
    rewrite = rng.choice([None, Rewrite("", (b"/", b"v1"), 1)])
    return GatewayRoute(
        name, conditions, targets, "", rewrite, Policy(rules=rules), rng.random() < 0.7
    )


def _instances(rng: Random) -> dict[bytes, ServiceInstance | InvalidInstance | None]:
    entries: dict[bytes, ServiceInstance | InvalidInstance | None] = {}
    for _ in range(rng.randrange(8)):
        service, name = rng.choice("ab"), rng.choice("123")
        entries[f"services/{service}/{name}".encode()] = ServiceInstance(
            service,
            name,
            f"{service}:{name}",
            weight=rng.choice([0, 1, 1]),
            version=rng.choice(["", "1", "2"]),
            draining=rng.random() < 0.2,
        )
    return entries


def _head(rng: Random) -> RequestHead:
    path = b"/" + b"/".join(
        rng.choices([b"a", b"b", b"c", b"A", b"a;x", b"a%2Fb"], k=rng.randrange(4))
    )
    host = rng.choice([b"a", b"b", b"a.b", b"b.a.b", b"a.internal", b"c.internal"])
    return RequestHead(
        rng.choice([b"GET", b"PUT", b"POST"]), path, ((b"host", host), *_fields(rng))
    )


def _routes(rng: Random) -> dict[str, GatewayRoute | None]:
    return {name: _route(rng, name) for name in rng.sample("mnopqrst", rng.randrange(8))}


@given(st.integers(0, 2**32))
def test_explanation_agrees_with_the_table(seed: int) -> None:
    rng = Random(seed)
    table = RoutingTable().with_instances(_instances(rng)).with_routes(_routes(rng))
    for head in [_head(rng) for _ in range(10)]:
        draw, is_public = rng.random(), rng.random() < 0.3
        decision = table.decide(head, draw, is_public=is_public)
        explanation = explain(table, head, draw, is_public=is_public)
        matched = [reason.name for reason in explanation.routes if not reason.why_not]
        assert matched == [explanation.route] * bool(explanation.route)
        if isinstance(decision, GatewayError):
            is_hidden = decision.status == 503 and (explanation.callers or explanation.inherited)
            expected = table.denial(decision, None, is_public=is_public) if is_hidden else decision
            assert (explanation.refusal, explanation.sent) == (expected, None)
            if decision.status == 503:
                assert all(reason.why_not for reason in explanation.instances)
            continue
        eligible = {reason.name for reason in explanation.instances if not reason.why_not}
        assert (explanation.route, explanation.service) == (decision.route, decision.service)
        assert eligible == {instance.name for instance in decision.instances}
        if decision.policy.rules:
            assert explanation.refusal is not None
            assert explanation.refusal.title == access_error(None).title
        else:
            assert explanation.sent is not None
            assert explanation.sent.target.encode() == decision.target


_PATTERNS = st.lists(st.sampled_from(["/*", "/a/*", "/{x}", "/a/{x}", "/a/b"]), unique=True)


@given(_PATTERNS, st.integers(0, 2**32))
def test_encoded_slash_cannot_bypass_access_rules(patterns: list[str], seed: int) -> None:
    """An instance may decode ``%2F`` to a slash, so the decoded path's rules apply too."""
    rng = Random(seed)
    table = RoutingTable().with_instances({b"services/s/1": ServiceInstance("s", "1", "s:1")})
    for path in patterns:
        policy = Policy(rules=rng.choice([None, Rules(groups=frozenset({path}))]))
        conditions = Conditions((), read_path(path))
        route = GatewayRoute(
            path, conditions, (RouteTarget("s"),), "", None, policy, rng.random() < 0.7
        )
        table = table.with_routes({path: route})
    for target in (b"/a%2Fb", b"/a%2F%2Fb", b"/a/b%2F", b"/a%2Fb/c"):
        decision = table.decide(RequestHead(b"GET", target, ()), 0)
        if isinstance(decision, GatewayError):
            continue
        assert table.routes.by_name[decision.route].keeps_slashes
        assert decision.target == target
        matched = explain(table, RequestHead(b"GET", target.replace(b"%2F", b"/"), ())).route
        rules = table.routes.by_name[matched].policy.rules if matched else None
        assert rules in (None, decision.policy.rules)


@given(st.integers(0, 2**32))
def test_incremental_changes_equal_a_batch_change(seed: int) -> None:
    rng = Random(seed)
    before, after, routes = _instances(rng), _instances(rng), _routes(rng)
    # Removed services are remembered, so both tables start with them.
    step = batch = RoutingTable().with_instances(before)
    changes = {**dict.fromkeys(before), **after}
    for key, entry in changes.items():
        step = step.with_instances({key: entry})
    for name, route in routes.items():
        step = step.with_routes({name: route})
    batch = batch.with_routes(routes).with_instances(changes)
    for head in [_head(rng) for _ in range(10)]:
        assert step.decide(head, 0.5) == batch.decide(head, 0.5)


def _explained(**kwargs) -> Explanation:
    values = {
        b"services/shop/1": b'{"address":"a:1","version":"1"}',
        b"services/shop/2": b'{"address":"a:2","version":"2"}',
        b"services/shop/3": b'{"address":"a:3","version":"2","draining":true}',
        b"services/shop/4": b'{"address":"a:4","version":"2"}',
        b"services/shop/5": b"?",
    }
    host, path = (b"shop.example.com",), read_path("/api/*")
    targets = (RouteTarget("shop", "1", 3), RouteTarget("shop", "2", 1, ((b"x-canary", b"yes"),)))
    policy = Policy(
        headers=b"x-from: edge\r\n",
        without=frozenset({b"x-from", b"x-debug"}),
        rules=Rules(groups=frozenset({"staff"})),
    )
    routes = [
        GatewayRoute(
            "shop", Conditions(host, path), targets, "", Rewrite("", (b"/", b"v1"), 1), policy
        ),
        GatewayRoute("all", Conditions((), read_path("/*")), (RouteTarget("web"),)),
        GatewayRoute("put", Conditions(host, path, frozenset({b"PUT"})), (RouteTarget("web"),)),
    ]
    table = RoutingTable().with_instances({key: read_instance(key, values[key]) for key in values})
    table = table.with_routes({route.name: route for route in routes})
    fields = ((b"host", b"shop.example.com"), (b"x-canary", b"yes"))
    head = RequestHead(b"GET", b"/api/x?y", fields)
    return explain(
        table, head, unhealthy={b"services/shop/4": "it is ejected: 5 errors in a row"}, **kwargs
    )


def test_text_output_gives_the_decision_and_reasons() -> None:
    assert (
        as_text(_explained(consumer=Consumer("ada", ("staff",))))
        == """\
forwarded to service shop by route shop
allowed: the group staff
targets:
  shop 1: 75 %
  shop 2: 25 %, plus all requests with x-canary: yes
routes:
  shop: matches
  all: no, shop takes precedence: its host is more specific
  put: no, it requires PUT, not GET
instances:
  1 (a:1): no, its version is 1, not 2
  2 (a:2): eligible
  3 (a:3): no, it is draining
  4 (a:4): no, it is ejected: 5 errors in a row
  services/shop/5: no, the address must be host:port, such as 10.0.0.7:8080, not '?'
sent:
  GET /v1/x?y
  host: shop.example.com
  x-canary: yes
  CDN-Loop: kvstore-gateway
  X-Forwarded-Host: shop.example.com
  x-consumer: ada
  x-consumer-groups: staff
  x-from: edge
  X-Forwarded-For: the client's address
  X-Forwarded-Proto: http or https, as used by the client
  X-Request-Id, traceparent: from the trace context
"""
    )


def test_denied_request_lists_the_allowed_consumers() -> None:
    for consumer, status in ((None, 401), (Consumer("ada"), 403)):
        explanation = _explained(consumer=consumer)
        assert explanation.refusal is not None
        assert explanation.refusal.status == status
        assert "\nallowed: the group staff\n" in as_text(explanation)
        assert explanation.sent is None
