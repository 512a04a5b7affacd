"""Everyday changes to routes cause no warning, and the accidents that resemble them do."""

from __future__ import annotations

import pytest

from kvstore.gateway.config.route_parser import read_route
from kvstore.gateway.reach.report import CONFLICTS_MAX, ReachReport
from tests.kvstore.gateway.routing.support import table_of

STAFF, ADMINS = "allow: {groups: [staff]}", "allow: {groups: [admins]}"
SITE = "service: web, host: a.test"
PRIVATE = f"{SITE}, {STAFF}"
SEARCH = f"{SITE}, path: /search/*, {STAFF}"
ADMIN = f"{SITE}, path: /admin/*, {ADMINS}"
GUARD = f"service: web, host: web.internal, path: /admin/*, {ADMINS}"
HEALTH = f"{SITE}, path: /health"
CALLS = "service: web, by_name: true, allow: {groups: [services]}"
OPEN_CALLS = "service: web, by_name: true"
TIMEOUT = "timeouts: {response: 5s}"
TWO_GROUPS = f"{SITE}, allow: {{groups: [staff, support]}}"
CANARY = (
    "host: a.test, targets: [{service: web, version: 1, weight: %d}, {service: web, version: 2}]"
)

Routes = dict[str, str]
Changes = dict[str, str | None]

HARMLESS: dict[str, tuple[Routes, Changes]] = {
    "publish a service": ({}, {"site": SITE}),
    "add a host": ({"site": SITE}, {"site": "service: web, host: [a.test, b.test]"}),
    "split a site": ({"site": SITE}, {"cart": "service: shop, host: a.test, path: /cart/*"}),
    "start a canary": ({"site": SITE}, {"site": CANARY % 9}),
    "shift a canary": ({"site": CANARY % 9}, {"site": CANARY % 1}),
    "unpublish a service": ({"site": SITE}, {"site": None}),
    "configure calls by name": ({"site": SITE}, {"calls": f"{OPEN_CALLS}, {TIMEOUT}"}),
    "admit calls beside a protected site": ({"site": PRIVATE}, {"calls": CALLS}),
    "admit calls beside a protected path": ({"search": SEARCH}, {"calls": CALLS}),
    "admit calls beside an open health check": (
        {"search": SEARCH, "health": HEALTH},
        {"calls": CALLS},
    ),
    "protect a path and admit calls together": ({}, {"search": SEARCH, "calls": CALLS}),
    "admit calls and guard a narrower rule": (
        {"site": PRIVATE, "admin": ADMIN},
        {"calls": CALLS, "guard": GUARD},
    ),
    "publish another path to the same callers": (
        {"search": SEARCH, "calls": CALLS},
        {"suggest": SEARCH.replace("search", "suggest")},
    ),
    "add a narrower rule": ({"site": PRIVATE}, {"admin": ADMIN}),
    "add a group": ({"site": PRIVATE, "calls": CALLS}, {"site": TWO_GROUPS}),
    "remove a group": ({"site": TWO_GROUPS, "calls": CALLS}, {"site": PRIVATE}),
    "add a group beside an open path": ({"site": PRIVATE, "health": HEALTH}, {"site": TWO_GROUPS}),
    "rename a protected route": ({"site": PRIVATE}, {"site": None, "www": PRIVATE}),
    "rename an open exception": (
        {"site": PRIVATE, "health": HEALTH},
        {"health": None, "probe": HEALTH},
    ),
    "edit an open exception": (
        {"site": PRIVATE, "health": HEALTH},
        {"health": f"{HEALTH}, {TIMEOUT}"},
    ),
    "narrow an open exception": (
        {"site": PRIVATE, "health": HEALTH},
        {"health": f"{HEALTH}, methods: [GET]"},
    ),
    "edit a route with an open exception": (
        {"site": PRIVATE, "health": HEALTH},
        {"site": f"{PRIVATE}, {TIMEOUT}"},
    ),
    "edit a route that shadows another": (
        {"site": PRIVATE, "calls": OPEN_CALLS},
        {"site": f"{PRIVATE}, {TIMEOUT}"},
    ),
    "close an open exception": ({"site": PRIVATE, "health": HEALTH}, {"health": None}),
}

ACCIDENTS: dict[str, tuple[Routes, Changes]] = {
    "route calls bypasses the allow of route admin: group services": (
        {"site": PRIVATE, "admin": ADMIN},
        {"calls": CALLS},
    ),
    "route calls bypasses the allow of route admin": (
        {"site": SITE, "admin": ADMIN},
        {"calls": CALLS},
    ),
    "route calls bypasses the allow of route admin:": (
        {"search": SEARCH, "calls": CALLS},
        {"admin": ADMIN},
    ),
    "route health has no allow": (
        {"site": PRIVATE, "health": HEALTH},
        {"health": f"{HEALTH}/*"},
    ),
    "route other bypasses the allow of route admin": (
        {"site": PRIVATE, "other": "service: web, host: b.test"},
        {"admin": ADMIN},
    ),
    "route calls can never apply": ({"site": PRIVATE}, {"calls": OPEN_CALLS}),
}


def report(stored: Routes, changes: Changes) -> ReachReport:
    table = table_of(**{name: f"{{{text}}}" for name, text in stored.items()})
    assert not table.invalid
    routes = {
        name: read_route(name, f"{{{text}}}".encode()) if text else None
        for name, text in changes.items()
    }
    return ReachReport(table, routes, ["web", "shop"])


def warnings(stored: Routes, changes: Changes) -> list[str]:
    return report(stored, changes).warnings(changes)


def notes(stored: Routes, changes: Changes) -> list[str]:
    return report(stored, changes).notes()


@pytest.mark.parametrize("name", HARMLESS)
def test_harmless_change_has_no_warning(name: str) -> None:
    assert warnings(*HARMLESS[name]) == []


@pytest.mark.parametrize("start", ACCIDENTS)
def test_similar_accident_has_one(start: str) -> None:
    [warning] = warnings(*ACCIDENTS[start])
    assert warning.startswith(start)


def test_advice_for_calls_includes_the_narrower_rules() -> None:
    [warning] = warnings({"site": SITE}, {"admin": ADMIN})
    assert warning.endswith("and protect the paths of route admin on host web.internal too")


def test_many_conflicts_are_summarized() -> None:
    hosts: Changes = {f"r{n:02}": f"service: web, host: {n}.test" for n in range(CONFLICTS_MAX + 2)}
    *details, summary = warnings({"site": PRIVATE}, hosts)
    assert len(details) == CONFLICTS_MAX
    assert summary.startswith("likewise, routes r20, r21 may bypass an allow")


@pytest.mark.parametrize(
    "admin", [ADMIN, f"service: web, path: /web/admin/*, rewrite: {{path: /admin/*}}, {ADMINS}"]
)
def test_calls_to_a_protected_path_are_reported_once_in_any_order(admin: str) -> None:
    expected = [
        "route calls admits other callers to the paths of route admin: group services (internal) "
        "can reach service web at /admin/* through web.internal/admin/*; unless that is intended, "
        "protect those paths on host web.internal too"
    ]
    assert notes({}, {"admin": admin, "calls": CALLS}) == expected
    assert notes({"admin": admin}, {"calls": CALLS}) == expected
    assert notes({"admin": admin, "calls": OPEN_CALLS}, {"calls": CALLS}) == expected
    assert notes({"admin": admin, "calls": CALLS, "guard": GUARD}, {"guard": None}) == expected
    whole = f"{SITE}, {ADMINS}"
    assert notes({"admin": whole, "calls": CALLS}, {"admin": ADMIN}) == expected
    assert notes({"calls": CALLS}, {"admin": admin}) == []
    assert (
        "calls bypasses the allow of route admin" in warnings({"calls": CALLS}, {"admin": admin})[0]
    )


@pytest.mark.parametrize(
    ("stored", "changes"),
    [
        ({"admin": ADMIN, "calls": CALLS}, {"calls": f"{CALLS}, {TIMEOUT}"}),
        ({"admin": ADMIN, "calls": CALLS}, {"admin": f"{ADMIN}, {TIMEOUT}"}),
        ({"admin": ADMIN, "calls": CALLS}, {"admin": ADMIN.replace("a.test", "[a.test, b.test]")}),
        ({"admin": ADMIN, "calls": CALLS}, {"admin": None, "staff": ADMIN}),
        ({"admin": ADMIN, "calls": CALLS}, {"calls": None, "internal": CALLS}),
        ({"admin": ADMIN, "calls": CALLS}, {"health": HEALTH}),
        ({"admin": ADMIN, "calls": CALLS}, {"guard": GUARD}),
        ({"admin": ADMIN}, {"calls": CALLS, "guard": GUARD}),
        ({"admin": ADMIN}, {"calls": CALLS.replace("services", "admins")}),
        ({"site": PRIVATE}, {"calls": CALLS}),
    ],
)
def test_change_that_opens_no_protected_path_has_no_note(stored: Routes, changes: Changes) -> None:
    assert notes(stored, changes) == []


def test_advice_of_the_note_causes_no_warning() -> None:
    assert warnings({"admin": ADMIN, "calls": CALLS}, {"guard": GUARD}) == []
