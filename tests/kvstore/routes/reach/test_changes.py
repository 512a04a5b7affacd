"""Accidents that open or close routes are found, and the changes that resemble them are not."""

import random
from unittest import mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.routes.callers.auth_service import AuthService
from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.reach import cutoffs, openings, previous_release, prober
from kvstore.routes.reach.change import RouteChange
from kvstore.routes.reach.closings import closed_routes
from kvstore.routes.reach.cutoffs import find_cutoffs
from kvstore.routes.reach.inheritance import Inheritance, inherited_rules
from kvstore.routes.reach.openings import find_openings
from kvstore.routes.reach.plan import plan_lines
from kvstore.routes.reach.previous_release import closed_exceptions, routes_without_login
from kvstore.routes.reach.samples import common_requests
from kvstore.routes.table.routes import GatewayRoute
from kvstore.routes.table.table import RoutingTable
from tests.kvstore.routes.reach.world import REQUESTS, outcome, random_route, table_with
from tests.kvstore.routes.table.support import ROUTES, named_table, table_of


def change_of(stored: str | RoutingTable, edits: str) -> RouteChange:
    """Apply edits such as ``-deleted added name=replacement``."""
    routes: dict[str, GatewayRoute | None] = {}
    for edit in edits.split():
        name, _, source = edit.lstrip("-").partition("=")
        is_deleted = edit.startswith("-")
        routes[name] = (
            None if is_deleted else read_route(name, f"{{{ROUTES[source or name]}}}".encode())
        )
    return RouteChange(named_table(stored) if isinstance(stored, str) else stored, routes)


def opened(change: RouteChange) -> str:
    results, is_complete = find_openings(change, ["web"])
    assert is_complete
    return "\n".join(each.describe(change) for each in results)


@pytest.mark.parametrize(
    ("stored", "edits", "expected"),
    [
        ("staff", "-staff", "deleting route staff exposes service web at /*: any internal client"),
        ("staff", "staff=site", "any client can then reach it through a.test/* (route staff)"),
        ("staff", "staff=other", "through b.test/* (route staff)"),
        ("staff", "staff=shop-staff", "(a call by name)"),
        (
            "admin site",
            "-admin",
            "any client can then reach it through a.test/admin/* (route site)",
        ),
        ("admin staff", "-admin", "group staff can then reach it through a.test/admin/*"),
        ("admin calls", "-admin", "group services (internal) can then reach it"),
        ("admin status prefix", "-admin", "through b.test/web/admin/* (route prefix)"),
        ("admin site", "admin=status", "changing route admin exposes service web at /admin/*"),
        ("admin staff", "-admin staff=partners", "group partners"),
        ("admin", "admin=open-admin", "(a call by name)"),
        ("admin", "internal", "route internal exposes service web at /*"),
        ("deletes staff", "-deletes", "through DELETE a.test/*"),
        ("staff wildcard", "-staff", "group partners can then reach it through a.test/*"),
        ("admin split", "split=drained", "exposes service shop at /admin/*"),
        ("office staff", "-office", "which the allow of route office now prevents"),
        ("office-admin prefix", "office-admin=export", "exposes service web at /admin/*"),
        ("staff export calls", "-calls staff=maintenance", "exposes service web"),
        ("partners export", "maintenance", "through a.test/admin/export (route export)"),
        ("versioned calls export", "-versioned", "through a.test/admin/export (route export)"),
    ],
)
def test_change_that_admits_a_denied_caller_is_found(
    stored: str, edits: str, expected: str
) -> None:
    assert expected in opened(change_of(stored, edits))


@pytest.mark.parametrize(
    ("stored", "edits"),
    [
        ("site", "-site"),
        ("staff", "-staff renamed=staff"),
        ("staff", "staff=partners"),
        ("staff", "staff=public"),
        ("staff", "-staff calls"),
        ("staff calls", "-staff"),
        ("staff calls", "-calls"),
        ("staff partners", "-staff"),
        ("staff health", "-health"),
        ("staff", "health"),
        ("staff calls", "legacy"),
        ("staff calls legacy", "-legacy"),
        ("staff calls", "slow-calls"),
        ("staff calls reports", "-reports"),
        ("staff", "login"),
        ("admin", "site"),
        ("admin", "prefix"),
        ("admin", "any-calls"),
        ("admin", "status"),
        ("admin prefix", "-admin moved"),
        ("admin prefix calls", "admin=open-admin"),
        ("admin tenant site", "-admin"),
        ("admin site", "-admin -site staff"),
        ("office", "office=lab"),
        ("office admin", "open-site"),
        ("partners open-admin", "export"),
        ("partners export", "open-admin"),
        ("staff export", "staff=staff-maintenance"),
        ("partners open-site export", "open-site=maintenance"),
        ("partners maintenance export", "maintenance=open-site"),
        ("versioned", "export"),
        ("staff-maintenance export", "staff-maintenance=staff"),
    ],
)
def test_harmless_or_stated_change_opens_nothing(stored: str, edits: str) -> None:
    assert opened(change_of(stored, edits)) == ""


def test_invalid_route_with_allow_can_be_corrected_but_not_dropped() -> None:
    typo = "{service: web, host: a.test, path: /admin/**, allow: {group: [admins]}}"
    table = table_of(admin=typo, prefix=f"{{{ROUTES['prefix']}}}")
    assert opened(change_of(table, "admin")) == ""
    assert "deleting route admin exposes service web" in opened(change_of(table, "-admin"))
    assert "exposes service web" in opened(change_of(table, "admin=export"))


@settings(max_examples=60)
@given(st.integers(0, 2**32))
def test_search_finds_an_opening_whenever_a_denied_request_passes(seed: int) -> None:
    rng = random.Random(seed)
    routes = [random_route(rng, f"r{number}") for number in range(rng.randrange(1, 6))]
    edited = random_route(rng, "r0")
    before = table_with(routes)
    edits = {"r0": None if edited.has_allow else edited}
    after = before.with_routes(edits)
    results, _ = find_openings(RouteChange(before, edits))
    for each in results:
        assert outcome(after, each.sample.head), "the router confirms each example"
    for head in () if results else REQUESTS:
        old, new = outcome(before, head), outcome(after, head)
        if old and new and (old.service, old.path) == (new.service, new.path):
            assert new.callers <= old.callers, (head, routes, edits)
            assert new.addresses <= old.addresses, (head, routes, edits)


def test_incomplete_search_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(openings, "SAMPLES_MAX", 1)
    assert find_openings(change_of("admin site", "-admin")) == ([], False)


@pytest.mark.parametrize(
    ("stored", "edits", "closed"),
    [
        ("export", "admin", "export"),
        ("other", "staff", "other"),
        ("site", "calls", "site"),
        ("open-calls", "admin", "open-calls"),
        ("other admin", "admin=staff", "other"),
        ("site", "office", "site"),
        ("site", "admin", ""),
        ("site", "deletes", ""),
        ("site", "site=staff", ""),
        ("health", "staff", ""),
        ("other", "staff other=public", ""),
        ("", "admin export", ""),
        ("admin export", "tenant", ""),
    ],
)
def test_new_rule_that_closes_a_whole_stored_route_is_found(
    stored: str, edits: str, closed: str
) -> None:
    problems = list(closed_routes(change_of(stored, edits)))
    assert [f"closes all of route {closed}," in it for it in problems] == [True] * bool(closed)


@pytest.mark.parametrize(
    ("stored", "edits", "advice"),
    [
        ("calls", "admin", "write 'allow: {groups: [admins, services]}' in route admin"),
        ("partners", "admin", "write 'allow: {groups: [admins, partners]}' in route admin"),
        ("calls slow-calls", "deletes", "denies group services (internal), which route calls"),
        ("any-calls", "admin", "a route with 'allow: anyone'"),
        ("calls", "office", "add their networks to the addresses of route office and force"),
        ("office", "admin", "limit route admin to paths that they do not call"),
        ("calls admin", "admin=moved", ""),
        ("calls admin", "-admin renamed=admin", ""),
        ("", "calls admin", ""),
        ("staff", "admin", ""),
        ("wildcard", "staff", ""),
        ("calls", "admin-calls", ""),
        ("calls", "partners", ""),
        ("prefix", "admin", ""),
        ("any-calls", "office", ""),
    ],
)
def test_new_rule_that_denies_the_callers_of_another_host_is_found(
    stored: str, edits: str, advice: str
) -> None:
    problems, is_complete = find_cutoffs(change_of(stored, edits))
    assert is_complete
    assert [advice in it for it in problems] == [True] * bool(advice)
    assert all(("anyone" in it) == ("any-calls" in stored) for it in problems)


def test_incomplete_search_for_denied_callers_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cutoffs, "SAMPLES_MAX", 1)
    assert not find_cutoffs(change_of("calls", "admin"))[1]


@pytest.mark.parametrize(
    ("stored", "edits", "is_found"),
    [
        ("partners open-admin", "export", True),
        ("wildcard open-wildcard", "site", True),
        ("partners open-admin legacy", "legacy=export", True),
        ("partners staff export", "staff=open-site", True),
        ("partners admin export", "admin=open-admin", True),
        ("deletes open-admin", "export", True),
        ("open-site export", "tenant", False),
        ("open-admin", "export", False),
        ("partners open-admin", "status", False),
        ("partners export", "open-admin", False),
        ("staff calls", "export", False),
        ("staff any-calls", "export", False),
    ],
)
def test_change_that_closes_part_of_an_exception_is_found(
    stored: str, edits: str, is_found: bool
) -> None:
    problems = list(closed_exceptions(change_of(stored, edits)))
    assert ["add 'allow: anyone'" in it for it in problems] == [True] * is_found


@pytest.mark.parametrize(
    ("stored", "edits", "is_found"),
    [
        ("versioned", "export", True),
        ("admin", "escape", True),
        ("admin", "export", False),
        ("versioned", "status", False),
    ],
)
def test_route_that_the_previous_release_leaves_open_is_found(
    stored: str, edits: str, is_found: bool
) -> None:
    change = change_of(stored, edits)
    problems = previous_release.unprotected_routes(change)
    assert ["add 'allow: {groups: [admins]}'" in it for it in problems] == [True] * is_found
    kept = previous_release.kept_fields(change.after.table)
    assert [it.is_unprotected for it in kept] == [True] * is_found


@pytest.mark.parametrize("stored", ["staff partners calls", "staff admin calls", "admin tenant"])
def test_route_with_only_settings_is_added_and_deleted_without_any_effect(stored: str) -> None:
    for change in change_of(stored, "export"), change_of(f"{stored} export", "-export"):
        assert opened(change) == ""
        assert [*closed_routes(change), *closed_exceptions(change), *plan_lines(change)] == []


def test_plan_does_not_call_a_route_open_that_inherits_a_rule() -> None:
    plan = "\n".join(plan_lines(change_of("calls", "reports")))
    assert "public: the consumers that pass its inherited rules can reach it" in plan


def test_route_inherits_only_the_audience_of_its_host() -> None:
    inherited = inherited_rules(named_table("staff partners calls export"))
    assert inherited == [Inheritance("export", "staff", is_whole=True)]


def test_deleting_the_enclosing_route_does_not_publish_another_audience() -> None:
    assert "group services can then reach it" in opened(change_of("staff calls export", "-staff"))


@pytest.mark.parametrize(
    ("stored", "edits", "is_found"),
    [
        ("admin", "export", True),
        ("", "admin export", True),
        ("admin status", "status=export", False),
        ("admin", "prefix", False),
        ("admin", "status", False),
        ("staff", "export", False),
        ("deletes staff", "export", False),
        ("admin export", "export=help", False),
        ("admin open-admin", "open-admin=help", False),
    ],
)
def test_new_route_under_an_auth_service_gets_the_allow_to_copy(
    stored: str, edits: str, is_found: bool
) -> None:
    table = named_table(stored).with_auth_services([AuthService("sso", "a", b"/v", ("admins",))])
    problems = list(routes_without_login(change_of(table, edits)))
    assert ["add 'allow: {groups: [admins]}'" in it for it in problems] == [True] * is_found


@pytest.mark.parametrize(
    ("stored", "edits", "expected"),
    [
        ("", "prefix", "route prefix lets any client reach service web at /* through b.test/web/*"),
        ("site", "-site", "deleting route site no longer lets any client reach service web at /*"),
        ("staff", "login", "through a.test/login/* (before: group staff, service web at /login/*)"),
        ("admin", "status", "(before: group admins)"),
        ("staff", "staff=staff-maintenance", "route staff responds with 503 itself"),
        ("", "office", "lets any client in network 10.0.0.0/8 reach service web"),
        ("", "deletes", "through DELETE b.test/*"),
        ("calls", "staff", "makes service web public"),
        ("", "calls", "(before: any internal client)"),
        (
            "public",
            "admin",
            "route public inherits the allow of route admin: any client loses access to "
            "b.test/admin/*, which then admits only group admins; to exempt those requests",
        ),
        ("prefix", "admin", "any client loses access to b.test/web/admin/*"),
        ("partners", "admin", "group partners loses access to b.test/admin/*"),
        ("prefix status", "status=admin", "any client loses access to b.test/web/admin/*"),
        ("other staff", "staff=wildcard", "group staff loses access to b.test/*"),
        ("admin", "prefix", "route admin: b.test/web/admin/* admits only group admins"),
        ("site", "site=other", "; it no longer lets any client reach service web at /*"),
    ],
)
def test_plan_states_the_effect(stored: str, edits: str, expected: str) -> None:
    assert expected in "\n".join(plan_lines(change_of(stored, edits)))


def test_plan_omits_a_rule_that_a_route_already_had_to_pass() -> None:
    assert "inherits" not in "\n".join(plan_lines(change_of("admin prefix", "a=tenant")))


def test_advice_for_an_inherited_rule_can_be_followed() -> None:
    assert "route public only inherits that rule, so force" in opened(
        change_of("admin public calls", "-admin")
    )
    table = named_table("admin public calls")
    for allow, edits in (("anyone", ""), ("{groups: [admins]}", "-admin")):
        text = f"{{service: web, host: b.test, path: /admin/*, allow: {allow}}}"
        added = RouteChange(table, {"own": read_route("own", text.encode())})
        assert opened(added) == ""
        assert opened(change_of(added.after.table, edits)) == ""


def test_work_for_one_route_is_linear_in_the_rules(monkeypatch: pytest.MonkeyPatch) -> None:
    count = 40
    rule = "{service: web, host: a%d.test, path: /admin/*, allow: {groups: [g%d]}}"
    routes = {f"a{it}": rule % (it, it) for it in range(count)}
    routes |= {f"b{it}": f"{{service: web, host: b{it}.test}}" for it in range(count)}
    compare = mock.Mock(wraps=prober.is_within)
    monkeypatch.setattr(prober, "is_within", compare)
    message = opened(change_of(table_of(**routes), "-a0"))
    assert "as well as 29 other rules can then reach it" in message
    assert compare.call_count <= count


def test_work_for_an_exception_is_linear_in_the_routes(monkeypatch: pytest.MonkeyPatch) -> None:
    count = 40
    tenant = "{service: web, host: b.test, path: /admin/*, headers: {x-tenant: t%d}}"
    routes = {f"t{it}": tenant % it for it in range(count)}
    routes |= {it: f"{{{ROUTES[it]}}}" for it in ("admin", "public")}
    compare = mock.Mock(wraps=common_requests)
    monkeypatch.setattr(previous_release, "common_requests", compare)
    assert list(closed_exceptions(change_of(table_of(**routes), "status"))) == []
    assert 0 < compare.call_count <= 3 * count


def test_new_setting_has_no_effect_on_access() -> None:
    route = read_route("prefix", f"{{{ROUTES['prefix']}, body_limit: 1MiB}}".encode())
    assert list(plan_lines(RouteChange(named_table("admin prefix"), {"prefix": route}))) == []
