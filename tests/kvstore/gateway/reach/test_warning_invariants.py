"""A warning is new, true and possible to resolve, whatever the routes and the change are."""

from __future__ import annotations

import random
from collections.abc import Callable, Mapping
from typing import Any

import pytest
from msgspec.structs import replace

from kvstore.gateway.auth.auth_service import AuthService
from kvstore.gateway.config.route_parser import read_route
from kvstore.gateway.path_normalization import parts_of
from kvstore.gateway.reach.access import Prober
from kvstore.gateway.reach.bypasses import Bypass, BypassSearch
from kvstore.gateway.reach.conflicts import ambiguous_routes, unused_routes
from kvstore.gateway.reach.report import ReachReport
from kvstore.gateway.reach.samples import Entrance
from kvstore.gateway.routing.policy import Rules, Timeouts
from kvstore.gateway.routing.routes import GatewayRoute
from kvstore.gateway.routing.table import RoutingTable
from tests.kvstore.gateway.reach.world import CALLERS, REQUESTS, outcome, random_route
from tests.kvstore.gateway.routing.support import table_of

Changes = Mapping[str, GatewayRoute | None]


def warnings(table: RoutingTable, changes: Changes) -> list[str]:
    written = [name for name, route in changes.items() if route]
    return ReachReport(table, changes, ["web", "shop"]).warnings(written)


def with_policy(route: GatewayRoute, **fields: Any) -> GatewayRoute:
    return replace(route, policy=replace(route.policy, **fields))


def bypasses(table: RoutingTable, before: RoutingTable | None = None) -> list[Bypass]:
    search = BypassSearch(Prober(table), Prober(before) if before else None)
    return [
        bypass
        for service in table.routes.closed
        for _, each in search.of_service(service, table.routes.by_name)
        for bypass in each or ()
    ]


def other_settings_repeat_nothing(table: RoutingTable, changes: Changes) -> None:
    after = table.with_routes(changes)
    edited = {
        name: with_policy(route, timeouts=Timeouts(response=5))
        for name, route in after.routes.by_name.items()
    }
    assert warnings(after, edited) == []
    assert ReachReport(after, edited).plan() == []
    assert ReachReport(after, edited).notes() == []
    for name, route in edited.items():
        assert warnings(after, {name: route}) == []


def renaming_repeats_no_bypass(table: RoutingTable, _: Changes) -> None:
    for name, route in table.routes.by_name.items():
        # The new name keeps its place in the order of names, which breaks ties.
        renamed = table.with_routes({name: None, f"{name}2": replace(route, name=f"{name}2")})
        assert bypasses(renamed, table) == []


def bypasses_are_real(table: RoutingTable, changes: Changes) -> None:
    after = table.with_routes(changes)
    for bypass in bypasses(after, table):
        protected = after.routes.by_name[bypass.protected]
        rules, actual = protected.policy.rules, outcome(after, bypass.sample.head)
        assert rules is not None
        assert actual is not None
        assert actual.route == bypass.access.route
        assert actual.service in protected.services
        assert actual.callers - {name for name, groups in CALLERS if rules.allow(name, groups)}
        if not bypass.is_taken:
            originals = filter(None, (outcome(after, each.head) for each in bypass.originals))
            assert (protected.name, parts_of(actual.path)) in [
                (it.route, parts_of(it.path)) for it in originals
            ]


def unused_routes_get_no_request(table: RoutingTable, changes: Changes) -> None:
    after = table.with_routes(changes)
    if unused := {it.route for it in unused_routes(Prober(after), changes, Prober(table))}:
        routes = {each.route for head in REQUESTS if (each := outcome(after, head))}
        assert unused.isdisjoint(routes)


def same_allow_resolves_a_bypass(table: RoutingTable, changes: Changes) -> None:
    after = table.with_routes(changes)
    for bypass in bypasses(after, table):
        name, rules = bypass.access.route, after.routes.by_name[bypass.protected].policy.rules
        fixed = after.with_routes({name: with_policy(after.routes.by_name[name], rules=rules)})
        assert (name, bypass.protected) not in {
            (each.access.route, each.protected) for each in bypasses(fixed)
        }


def advised_route_for_calls_is_no_bypass(table: RoutingTable, changes: Changes) -> None:
    after = table.with_routes(changes)
    for warning in warnings(table, changes):
        if "blocks calls by name to service web" not in warning or "to admit" not in warning:
            continue
        own = after.routes.for_calls.get("web")
        assert (own is None) == ("add a route with by_name" in warning)
        own = own or read_route("calls", b"{service: web, by_name: true}")
        fix = {own.name: with_policy(own, rules=Rules(groups=frozenset({"services"})))}
        _, _, advised = warning.partition("protect the paths of route")
        for name in advised.removeprefix("s").partition(" on host ")[0].replace(",", "").split():
            route = after.routes.by_name[name]
            path = "/".join((part or b"{x}").decode() for part in forwarded_parts(route))
            rest = "/*" if route.conditions.path.is_open else ""
            path = f"/{path}{rest}".replace("//", "/")
            guard = read_route(f"{name}-guard", f"{{service: web, path: '{path}'}}".encode())
            conditions = replace(
                route.conditions, hosts=(b"web.internal",), path=guard.conditions.path, headers=()
            )
            fix[guard.name] = replace(guard, conditions=conditions, policy=route.policy)
        assert not [each for each in warnings(after, fix) if f"{own.name} bypasses" in each]
        if not advised:
            assert not [each for each in warnings(after, fix) if "bypasses" in each]


def calls_that_skip_a_path_rule_are_reported_in_any_order(
    table: RoutingTable, changes: Changes
) -> None:
    calls = read_route("calls", b"{service: web, by_name: true, allow: {groups: [g]}}")
    others = table.with_routes(changes).routes.by_name.values()
    routes = [*(each for each in others if not each.is_by_name), calls]
    after = table_of().with_routes({each.name: each for each in routes})
    search = BypassSearch(Prober(after))
    skipped = [*bypasses(after), *search.second_audiences("web", ["calls"])]
    is_skipped = any(each.access.route == "calls" for each in skipped)
    for order in (routes, routes[::-1]):
        stored, lines = table_of(), []
        for route in order:
            report = ReachReport(stored, {route.name: route})
            lines += [*report.notes(), *report.warnings()]
            stored = stored.with_routes({route.name: route})
        starts = "route calls bypasses", "route calls admits other callers"
        assert not is_skipped or any(each.startswith(starts) for each in lines)


def routes_that_need_two_auth_services_are_found(table: RoutingTable, changes: Changes) -> None:
    # Random routes rarely guard a protected route for calls, so add one.
    calls = read_route("calls", b"{service: web, by_name: true, allow: {groups: [g]}}")
    services = [AuthService(group, "auth", b"/", (group,)) for group in "gh"]
    after = table.with_routes({**changes, "calls": calls}).with_auth_services(services)
    decisions = (after.decide(head, 0) for head in REQUESTS)
    expected = {
        it.route for it in decisions if after.auth_services.to_ask(after.access_rules(it))[1:]
    }
    assert {each.route for each in ambiguous_routes(Prober(after))} == expected
    assert list(ambiguous_routes(Prober(after), Prober(after))) == []


def forwarded_parts(route: GatewayRoute) -> tuple[bytes | None, ...]:
    return Entrance(route.conditions, route.rewrite).forwarded.parts


@pytest.mark.parametrize(
    "seeds",
    [
        range(10),
        pytest.param(range(10, 150), marks=pytest.mark.long),
        pytest.param(range(150, 500), marks=pytest.mark.search),
    ],
)
@pytest.mark.parametrize(
    "invariant",
    [
        other_settings_repeat_nothing,
        renaming_repeats_no_bypass,
        bypasses_are_real,
        unused_routes_get_no_request,
        same_allow_resolves_a_bypass,
        advised_route_for_calls_is_no_bypass,
        calls_that_skip_a_path_rule_are_reported_in_any_order,
        routes_that_need_two_auth_services_are_found,
    ],
)
def test_invariant(invariant: Callable[[RoutingTable, Changes], None], seeds: range) -> None:
    for seed in seeds:
        rng = random.Random(seed)
        stored = "pqr"[: rng.choice([1, 2, 3, 3])]
        table = table_of().with_routes({name: random_route(rng, name) for name in stored})
        names = rng.sample("pqrst", rng.choice([1, 1, 2]))
        changes = {name: random_route(rng, name) if rng.random() < 0.8 else None for name in names}
        try:
            invariant(table, changes)
        except AssertionError as error:
            error.add_note(f"seed {seed}")
            raise
