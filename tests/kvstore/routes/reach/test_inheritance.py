"""The list of the routes that inherit a rule."""

import random

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from kvstore.routes.reach.inheritance import SOURCES_MAX, inherited_rules
from kvstore.routes.table.policy import Decision
from tests.kvstore.routes.reach.world import REQUESTS, random_route, table_with
from tests.kvstore.routes.table.support import named_table, table_of


@pytest.mark.parametrize(
    ("routes", "expected"),
    [
        ("admin prefix", [("prefix", "admin", False)]),
        ("admin export", [("export", "admin", True)]),
        ("admin calls", [("calls", "admin", False)]),
        ("deletes site", [("site", "deletes", False)]),
        ("versioned export", [("export", "versioned", True)]),
        ("office-v1 export", [("export", "office-v1", True)]),
        ("admin site", []),
        ("admin status staff", []),
        ("staff partners health", []),
        ("admin open-calls", []),
    ],
)
def test_only_routes_that_get_protected_requests_are_listed(
    routes: str, expected: list[tuple[str, str, bool]]
) -> None:
    assert inherited_rules(named_table(routes)) == expected


@settings(max_examples=40)
@given(st.integers(0, 2**32))
@example(191)
@example(1105)
def test_every_inherited_rule_is_listed(seed: int) -> None:
    rng = random.Random(seed)
    table = table_with([random_route(rng, f"r{number}") for number in range(4)])
    listed = {(each.route, each.source) for each in inherited_rules(table)}
    for head in rng.sample(REQUESTS, 200):
        if isinstance(decision := table.decide(head, 0), Decision):
            assert {(decision.route, each) for each in decision.inherited} <= listed


def test_list_of_one_route_is_bounded() -> None:
    rule = "{service: web, host: a.test, path: /%d, allow: {groups: [a]}}"
    routes = {f"r{number}": rule % number for number in range(SOURCES_MAX + 1)}
    assert len(inherited_rules(table_of(**routes, b="{service: web, host: b.test}"))) == SOURCES_MAX
