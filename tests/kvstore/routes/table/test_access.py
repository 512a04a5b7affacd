"""A route's ``allow`` protects the paths that it forwards to, however a request arrives."""

import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.routes.callers.auth_service import AuthService
from kvstore.routes.callers.consumer import Consumer
from kvstore.routes.dry_run import build_request_head, describe_routes
from kvstore.routes.errors import GatewayError
from kvstore.routes.explain import as_text, explain
from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.path_normalization import parts_of
from kvstore.routes.table.access import Scope
from kvstore.routes.table.policy import Decision
from kvstore.routes.table.table import RoutingTable
from tests.kvstore.routes.reach.world import (
    ADDRESSES,
    CALLERS,
    REQUESTS,
    outcome,
    random_route,
    table_with,
)
from tests.kvstore.routes.table.support import ROUTES, named_table, status_of, table_of


def required(table: RoutingTable, request: str) -> str:
    """Return the gateway's own status, or else the groups that a request needs."""
    method, _, url = request.rpartition(" ")
    decision = table.decide(build_request_head(method or "GET", f"http://{url}", ()), 0)
    if isinstance(decision, GatewayError):
        return str(decision.status)
    all_rules = filter(None, map(table.allow_of, (decision.route, *decision.inherited)))
    groups = sorted({group for rules in all_rules for group in rules.groups})
    assert table.denial(decision, Consumer("ada", tuple(groups))) is None
    assert (table.denial(decision, None) is None) == (decision.policy.rules is None) == (not groups)
    for group in groups:
        assert table.denial(decision, Consumer("ada", tuple(set(groups) - {group})))
    return " ".join(groups)


@pytest.mark.parametrize(
    ("routes", "sent", "expected"),
    [
        # A rule holds on other hosts, after rewrites, and in every spelling.
        ("admin prefix", "b.test/web/admin/x", "admins"),
        ("admin prefix", "b.test/web/x", ""),
        ("admin prefix", "b.test/web/administrator", ""),
        ("admin prefix", "b.test/web/ADMIN", "admins"),
        ("admin prefix", "b.test/web/admin%2Fx", "admins"),
        ("admin prefix", "b.test/web/admin;v/x", "admins"),
        ("admin template", "b.test/f/x/admin", "admins"),
        ("admin template", "b.test/f/admin/x", ""),
        ("admin export", "a.test/admin/export", "admins"),
        ("admin calls", "web.internal/admin/x", "admins services"),
        ("admin calls", "gateway/web/admin/x", "admins services"),
        ("admin calls", "web/x", "services"),
        ("calls site", "a.test/x", "services"),
        ("moved site", "a.test/admin/x", "admins"),
        ("moved site", "a.test/staff/x", ""),
        # Methods narrow a rule. Headers and versions do not.
        ("deletes calls", "DELETE web/x", "admins services"),
        ("deletes calls", "web/x", "services"),
        ("tenant site", "a.test/admin/x", "admins"),
        ("preview site", "a.test/x", "testers"),
        # Every service that a route can choose counts.
        ("admin split", "b.test/admin/x", "admins"),
        ("admin drained", "b.test/admin/x", ""),
        # A route's own allow replaces the rules that contain it.
        ("staff partners", "a.test/x", "staff"),
        ("staff partners", "b.test/x", "partners"),
        ("staff admin", "a.test/admin/x", "admins"),
        ("admin partners", "b.test/admin/x", "admins partners"),
        ("admin status", "a.test/admin/status", "monitoring"),
        ("staff deletes", "DELETE b.test/x", "admins"),
        ("staff deletes", "DELETE a.test/x", "admins staff"),
        ("staff health", "a.test/health", ""),
        ("staff health other", "b.test/health", "staff"),
        ("admin public", "b.test/admin/x", "admins"),
        ("staff public", "b.test/x", ""),
        ("staff files", "a.test/files/x", ""),
        ("partners files", "a.test/files/x%2Fy", "partners"),
        # A route without allow admits the callers of the route whose requests it takes.
        ("staff calls partners export", "a.test/admin/export", "staff"),
        ("staff calls export", "web/admin/export", "services"),
        ("staff calls legacy", "a.test/old/x", "staff"),
        ("staff calls slow-calls", "web.internal/slow/x", "services"),
        ("staff admin calls export", "a.test/admin/export", "admins"),
        ("staff moved export", "a.test/admin/export", "admins staff"),
        ("partners calls export", "a.test/admin/export", "partners services"),
        ("shop-staff calls export", "a.test/admin/export", "services"),
        ("partners open-admin export", "a.test/admin/export", ""),
        ("admin public other", "b.test/admin/x", "admins"),
        ("partners maintenance export", "a.test/admin/export", ""),
        # Outside that route's forwarded paths, its allow holds too, and replaces nothing.
        ("versioned export", "a.test/admin/export", "admins"),
        ("admin escape", "a.test/admin/export", "admins"),
        ("versioned partners export", "a.test/admin/export", "admins partners"),
        ("partners open-admin escape", "a.test/admin/export", "partners"),
        ("staff-maintenance partners export", "a.test/admin/export", "staff"),
        # Calls by name need a by_name route with allow.
        ("admin", "web/x", "403"),
        ("admin any-calls", "web/x", ""),
        ("admin any-calls", "web/admin", "admins"),
        ("public", "web/x", ""),
    ],
)
def test_request_passes_every_rule_that_covers_it(routes: str, sent: str, expected: str) -> None:
    assert required(named_table(routes), sent) == expected


@pytest.mark.parametrize(
    ("routes", "url", "admitted"),
    [
        ("office", "b.test/x", "10.1.0.1 10.2.0.1 ::ffff:10.1.0.1"),
        ("lab", "b.test/x", "10.1.0.1 ::ffff:10.1.0.1 2001:db8::1"),
        # They hold on other hosts and beside other rules, and they accumulate.
        ("lab staff", "a.test/x", "10.1.0.1 ::ffff:10.1.0.1 2001:db8::1"),
        ("lab office-admin", "a.test/admin", "10.1.0.1 ::ffff:10.1.0.1"),
        ("office-admin prefix", "b.test/web/ADMIN%2Fx", "10.1.0.1 10.2.0.1 ::ffff:10.1.0.1"),
        ("office-admin prefix", "b.test/web/x", "all"),
        ("office vendor", "a.test/admin/export", ""),
        ("office-v1 export", "a.test/admin/export", "10.1.0.1 ::ffff:10.1.0.1"),
        ("office-v1 status", "a.test/admin/status", "10.1.0.1 ::ffff:10.1.0.1"),
        ("office-admin escape", "a.test/admin/export", "10.1.0.1 10.2.0.1 ::ffff:10.1.0.1"),
        ("office-v1 open-admin export", "a.test/admin/export", "all"),
        ("office maintenance export", "a.test/admin/export", "all"),
        # Only anyone lifts them, also for the routes inside it.
        ("office health", "a.test/health", "all"),
        ("office open-admin export", "a.test/admin/export", "all"),
        ("office open-admin vendor", "a.test/admin/export", "192.0.2.1"),
        ("office-admin public", "b.test/admin", "10.1.0.1 10.2.0.1 ::ffff:10.1.0.1"),
        (
            "office-site any-admin export",
            "a.test/admin/export",
            "10.1.0.1 10.2.0.1 ::ffff:10.1.0.1",
        ),
    ],
)
def test_client_is_in_every_network_that_covers_its_request(
    routes: str, url: str, admitted: str
) -> None:
    table, head = named_table(routes), build_request_head("GET", f"http://{url}", ())
    clients = ["10.1.0.1", "10.2.0.1", "::ffff:10.1.0.1", "2001:db8::1", "192.0.2.1", "unknown", ""]
    results = {it: table.decide(head, 0, address=it.encode()) for it in clients}
    passed = [it for it, result in results.items() if isinstance(result, Decision)]
    assert passed == (clients if admitted == "all" else admitted.split())
    assert {it.status for it in results.values() if isinstance(it, GatewayError)} <= {403}


def test_addresses_replace_no_consumers_or_groups() -> None:
    for routes in ("staff office-admin", "partners office-admin", "staff calls office-admin"):
        table, head = named_table(routes), build_request_head("GET", "http://a.test/admin", ())
        decision = table.decide(head, 0, address=b"10.0.0.1")
        assert table.denial(decision, None)
        assert not table.denial(decision, Consumer("ada", ("staff", "partners")))
        assert "this assumes a client in 10.0.0.0/8" in explain(table, head).warnings[0]


@settings(max_examples=60)
@given(st.integers(0, 2**32))
def test_adding_a_route_never_opens_another_routes_paths(seed: int) -> None:
    rng = random.Random(seed)
    *stored, added = (random_route(rng, f"r{number}") for number in range(rng.randrange(2, 6)))
    before, after = table_with(stored), table_with([*stored, added])
    with_callers = table_with([it for it in (*stored, added) if it.names_callers])
    with_anyone = table_with([it for it in (*stored, added) if it.admits_anyone])
    for head in rng.sample(REQUESTS, 150):
        old, new = outcome(before, head), outcome(after, head)
        if new is None:
            continue
        situation, parts = (head, stored, added), parts_of(new.path)
        own = after.routes.by_name.get(new.route)
        if own and own.addresses:
            assert all(map(own.addresses.admits, new.addresses)), situation
        if own and not own.names_callers and (outer := outcome(with_callers, head)):
            enclosing = after.routes.by_name.get(outer.route)
            if enclosing and outer.service == new.service:
                own = enclosing if Scope.of(enclosing).path.matches(parts) else own
                assert outer.path != new.path or outer.callers == new.callers, situation
        opened = outcome(with_anyone, head)
        lifting = after.routes.by_name.get(opened.route) if opened else None
        if old and old.route == new.route and own is not added:
            assert new.callers <= old.callers, situation
        if old and old.route == new.route and not added.admits_anyone:
            assert new.addresses <= old.addresses, situation
        for route in after.routes.by_name.values():
            rules, scope = route.policy.rules, Scope.of(route)
            if new.service not in route.services or not scope.covers(parts, head.method):
                continue
            if rules and not (own and own.names_callers and Scope.of(own).replaces(scope)):
                allowed = {name for name, groups in CALLERS if rules.allow(name, groups)}
                assert new.callers <= allowed, situation
            if route.addresses and not (lifting and Scope.of(lifting).replaces(scope)):
                assert new.addresses <= set(filter(route.addresses.admits, ADDRESSES)), situation


@settings(max_examples=60)
@given(st.integers(0, 2**32))
def test_narrower_route_with_only_settings_changes_nobodys_access(seed: int) -> None:
    rng = random.Random(seed)
    stored = [random_route(rng, f"r{number}") for number in range(rng.randrange(1, 6))]
    narrower = read_route("new", b"{service: web, host: a.test, path: /a/z, body_limit: 1MiB}")
    before, after = table_with(stored), table_with([*stored, narrower])
    for head in (it for it in REQUESTS if it.target == b"/a/z"):
        old, new = outcome(before, head), outcome(after, head)
        if old and new and old.service == new.service:
            route = before.routes.by_name.get(old.route)
            if route and route.policy.rules:
                allowed = {it for it, groups in CALLERS if route.policy.rules.allow(it, groups)}
                assert new.callers <= allowed, (head, stored)
            if route and route.addresses:
                assert all(map(route.addresses.admits, new.addresses)), (head, stored)
        if old and new and (old.service, old.path) == (new.service, new.path):
            assert new.addresses == old.addresses, (head, stored)
            if (route := before.routes.by_name.get(old.route)) and route.names_callers:
                assert new.callers == old.callers, (head, stored)


@pytest.mark.parametrize(
    ("invalid", "blocked", "served"),
    [
        ("path: /admin/*\nallow: {group: [a]}", "b.test/web/admin/x", "b.test/web/x"),
        ("path: /admin/*\nalow: [a]", "b.test/web/ADMIN", "a.test/admin/status"),
        ("path: /x/*\nrewrit: {path: /admin/*}\nallow: a", "a.test/admin/status", "shop/x"),
        ("path: /admin/**\nallow: {groups: [a]}", "a.test/admin/status", "b.test/web/x"),
        ("path: /admin/*\ntimeout: 5s", "c.test/admin/x", "b.test/web/admin/x"),
    ],
)
def test_invalid_route_with_allow_is_a_rule(invalid: str, blocked: str, served: str) -> None:
    valid = {name: f"{{{ROUTES[name]}}}" for name in ("prefix", "status")}
    table = table_of(**valid, typo=f"service: web\nhost: c.test\n{invalid}")
    assert status_of(table, f"GET http://{blocked}") == 503
    assert status_of(table, f"GET http://{served}") == 200


def test_only_a_routes_own_or_enclosing_allow_asks_an_auth_service() -> None:
    sso = AuthService("sso", "shop", b"/verify", ("admins",))
    table = named_table("admin prefix export").with_auth_services([sso])
    own, other, narrower = (
        table.decide(build_request_head("GET", f"http://{url}", ()), 0)
        for url in ("a.test/admin", "b.test/web/admin", "a.test/admin/export")
    )
    assert table.to_ask(narrower) == (sso,)
    assert (table.to_ask(own), table.to_ask(other)) == ((sso,), ())
    assert table.to_ask(own, Consumer("ci", ("admins",))) == ()
    assert table.to_ask(own, Consumer("ci", ("staff",))) == (sso,)


def test_only_callers_that_pass_an_inherited_rule_learn_of_missing_instances() -> None:
    table = named_table("admin prefix").with_instances({b"services/web/1": None})
    head = build_request_head("GET", "http://b.test/web/admin", ())
    callers = None, Consumer("bob"), Consumer("ada", ("admins",))
    errors = [explain(table, head, consumer=each).refusal for each in callers]
    assert [each and each.status for each in errors] == [401, 403, 503]


def test_source_of_an_inherited_rule_is_named_except_to_the_public() -> None:
    table, bob = named_table("admin prefix"), Consumer("bob")
    head = build_request_head("GET", "http://b.test/web/admin", ())
    decision = table.decide(head, 0)
    internal, public = (table.denial(decision, bob, is_public=it) for it in (False, True))
    assert internal
    assert public
    assert "Route prefix inherits the allow of route admin" in internal.detail
    assert "admin" not in public.detail
    assert "inherited from route admin: only the group admins" in as_text(explain(table, head))
    stored = {f"gateway/routes/{it}": f"{{{ROUTES[it]}}}" for it in ("admin", "prefix")}
    admin, prefix = describe_routes({key.encode(): it.encode() for key, it in stored.items()})
    assert "inherited" not in admin
    assert prefix["inherited"] == [{"route": "admin", "whole": False}]


@pytest.mark.parametrize(
    ("url", "is_public", "expected"),
    [
        ("shop.internal/api/x", False, "rest"),
        ("shop/api/X%2Fy", False, "rest"),
        ("web.internal/api/x", False, "api"),
        ("web.internal/x", False, 403),
        ("gone.internal/api/x", False, 503),
        ("gone/api/x", False, 503),
        ("unborn.internal/api/x", False, 503),
        ("gateway.internal/api/x", False, "api"),
        ("host.docker.internal/api/x", False, "api"),
        ("shop.internal/api/x", True, "api"),
        ("shop.io/x", False, "rest"),
        ("shop.io.internal/x", False, 503),
    ],
)
def test_route_without_a_host_takes_no_call_to_another_service(
    url: str, is_public: bool, expected: str | int
) -> None:
    table = table_of(
        api="{service: web, path: /api/*, allow: {groups: [a]}}",
        rest="{service: shop, path: /*}",
        unborn="{service: Unborn, host: a.test}",
    ).with_short_hosts(frozenset([b"gone", b"shop.io"]))
    head = build_request_head("GET", f"http://{url}", ())
    decision = table.decide(head, 0, is_public=is_public)
    is_routed = isinstance(decision, Decision)
    assert (decision.route if isinstance(decision, Decision) else decision.status) == expected
    assert explain(table, head, is_public=is_public).route == (expected if is_routed else "")


@pytest.mark.parametrize(
    ("header", "matches"),
    [("X-Consumer-Claim-Role", False), ("x_consumer_id", False), ("X-Role", True)],
)
def test_stored_route_never_matches_an_identity_header(header: str, matches: bool) -> None:
    targets = f"[{{service: shop}}, {{service: web, headers: {{{header}: a}}}}]"
    for route in (f"service: web, headers: {{{header}: a}}", f"targets: {targets}"):
        table = table_of(all="{host: '*.test', service: shop}", a=f"{{host: a.test, {route}}}")
        head = build_request_head("GET", "http://a.test/", [f"{header}: a"])
        assert explain(table, head).service == ("web" if matches else "shop")


def test_many_routes_with_one_scope_are_one_rule() -> None:
    document = b"{service: web, host: h%d.test, allow: {groups: [g%d]}}"
    routes = {f"r{n}": read_route(f"r{n}", document % (n, n)) for n in range(50)}
    table = table_of().with_routes(routes)
    assert len(table.access.of_service("web")) == 1
    assert table.access.of_route(routes["r7"]) is None
    assert required(table, "h7.test/") == "g7"
