"""The plan and the warnings for typical changes to routes."""

from __future__ import annotations

import pytest

from kvstore.gateway.config.route_parser import read_route
from kvstore.gateway.dry_run import build_request_head
from kvstore.gateway.explain import explain
from kvstore.gateway.reach import differences
from kvstore.gateway.reach.report import ReachReport
from tests.kvstore.gateway.routing.support import table_of

STAFF, ADMINS = "allow: {groups: [staff]}", "allow: {groups: [admins]}"
ROUTES = {
    "calls": f"service: web, by_name: true, {STAFF}",
    "admin": f"service: web, host: [web, web.internal], path: /admin/*, {ADMINS}",
    "site": "service: web, host: a.test",
    "staff": f"service: web, host: a.test, {STAFF}",
    "rule": f"service: web, host: a.test, path: /admin/*, {ADMINS}",
    "login": f"service: web, host: a.test, path: /admin/login, {STAFF}",
    "prefix": "service: web, host: b.test, path: /web/*, rewrite: {path: /*}",
    "upper": "service: web, host: b.test, path: /Admin/*",
    "template": "service: web, host: b.test, path: '/{x}', rewrite: {path: '/{x}/list'}",
    "static": "service: web, host: b.test, path: /static/*",
    "reads": "service: web, host: '*.test', methods: [GET]",
    "methods": "service: web, host: a.test, methods: [GET, PUT]",
    "anyhost": "service: web, path: /api/*",
    "health": "service: web, host: '*.test', path: /health",
    "cart": "service: shop, host: a.test, path: /cart/*",
    "acme": "service: shop, path: /acme/*",
    "alias": "service: web, host: shop.internal",
    "preview": f"host: b.test, targets: [{{service: web, version: 2}}], {STAFF}",
    "stable": "host: a.test, targets: [{service: web, version: 1}]",
}


def report_of(
    stored: str, name: str, registered: tuple[str, ...] | None = ("web", "shop")
) -> ReachReport:
    """Add a route to the stored ones, or delete it if it is among them."""
    table = table_of(**{each: f"{{{ROUTES[each]}}}" for each in stored.split()})
    route = None if name in stored.split() else read_route(name, f"{{{ROUTES[name]}}}".encode())
    return ReachReport(table, {name: route}, registered)


@pytest.mark.parametrize(
    ("stored", "name", "text"),
    [
        ("calls admin", "prefix", "route prefix bypasses the allow of routes admin, calls: "),
        (
            "admin",
            "prefix",
            "any client can reach service web at /admin/* through b.test/web/admin/*",
        ),
        ("admin", "upper", "through b.test/Admin/*"),
        ("admin", "template", "at /admin/list through b.test/admin"),
        ("calls staff", "admin", "route staff bypasses the allow of route admin: group staff"),
        ("calls", "rule", "route calls bypasses the allow of route rule"),
        (
            "",
            "anyhost",
            "shop.internal/api/* then goes to service web at /api/*, not to service shop",
        ),
        ("site", "rule", "route rule blocks calls by name to service web"),
        ("acme", "site", "route site takes requests from route acme"),
        ("site cart", "cart", "deleting route cart leaves requests to route site"),
        ("staff rule", "rule", "group staff can then reach service web at /admin/*"),
        ("calls admin", "admin", "deleting route admin leaves requests to route calls"),
    ],
)
def test_side_effect_is_one_warning(stored: str, name: str, text: str) -> None:
    [warning] = report_of(stored, name).warnings()
    assert text in warning


@pytest.mark.parametrize(
    ("stored", "name", "text"),
    [
        ("", "prefix", "route prefix lets any client reach service web at /* through b.test/web/*"),
        ("site", "site", "deleting route site no longer lets any client reach service web at /*"),
        ("site", "cart", "through a.test/cart/* (before: service web at /cart/*)"),
        ("staff", "rule", "lets group admins reach service web at /admin/*"),
        ("rule", "login", "(before: group admins)"),
        ("calls", "admin", "a caller that matches group admins as well as group staff (internal)"),
        ("", "methods", "through GET,HEAD,PUT a.test/*"),
        ("methods", "methods", "through GET,HEAD,PUT a.test/*"),
        ("reads", "methods", "through PUT a.test/*"),
        ("calls", "staff", "makes service web public"),
        ("", "calls", "(before: any internal client)"),
        ("admin", "static", "at /static/*"),
        ("", "alias", "(before: service shop at /*)"),
        ("preview", "stable", "through a.test/*"),
        ("anyhost", "anyhost", "no longer takes calls by name"),
    ],
)
def test_intended_effect_is_one_line_and_no_warning(stored: str, name: str, text: str) -> None:
    report = report_of(stored, name)
    [line] = report.plan()
    assert text in line
    assert report.warnings() == []


def test_protected_host_that_closes_an_open_path_warns() -> None:
    warnings = report_of("calls health", "staff").warnings()
    assert "route staff takes requests from route health: only group staff" in warnings[-1]


def test_protecting_a_service_that_nobody_can_call_yet_is_no_warning() -> None:
    assert report_of("", "staff", registered=()).warnings() == []


def test_new_setting_does_not_repeat_a_warning() -> None:
    table = table_of(**{name: f"{{{ROUTES[name]}}}" for name in ("admin", "prefix", "anyhost")})
    for name in table.routes.by_name:
        route = read_route(name, f"{{{ROUTES[name]}, body_limit: 1MiB}}".encode())
        report = ReachReport(table, {name: route})
        assert report.plan() == []
        assert report.warnings([name]) == []


def test_route_without_a_host_is_only_noted_if_no_other_service_exists() -> None:
    alone = report_of("", "anyhost", ("web",))
    assert alone.warnings() == []
    assert "any other service that registers" in alone.plan()[0]
    many = tuple(f"s{number}" for number in range(differences.BYSTANDERS_MAX + 1))
    for registered in (None, many):
        [warning] = report_of("", "anyhost", registered).warnings()
        assert "takes calls by name to other services" in warning


def test_closed_services_do_not_hide_one_whose_calls_are_taken() -> None:
    names = [f"a{number}" for number in range(differences.BYSTANDERS_MAX)]
    table = table_of(**{name: f"{{service: {name}, host: {name}.test, {STAFF}}}" for name in names})
    change = {"api": read_route("api", b"{service: web, path: /api/*}")}
    [warning] = ReachReport(table, change, ["shop"]).warnings()
    assert "not to service shop" in warning


def test_incomplete_report_warns(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(differences, "SAMPLES_MAX", 1)
    assert "too many routes overlap" in report_of("", "site").warnings()[0]


@pytest.mark.parametrize(
    ("url", "start"),
    [
        ("http://b.test/web/admin/x", "route prefix bypasses the allow of route admin"),
        ("http://shop.internal/api/x", "route anyhost takes this call by name to service shop"),
    ],
)
def test_explain_has_the_same_findings(url: str, start: str) -> None:
    table = table_of(**{name: f"{{{ROUTES[name]}}}" for name in ("admin", "prefix", "anyhost")})
    [warning] = explain(table, build_request_head("GET", url, ())).warnings
    assert warning.startswith(start)
