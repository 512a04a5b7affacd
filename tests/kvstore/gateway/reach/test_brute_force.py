"""The report's samples find what routing every request of a small world finds."""

from __future__ import annotations

import json
import random
from collections import defaultdict
from itertools import product
from typing import NamedTuple

import pytest

from kvstore.gateway.config.route_parser import read_route
from kvstore.gateway.reach.conflicts import route_conflicts
from kvstore.gateway.reach.differences import FUTURE_SERVICE
from kvstore.gateway.reach.report import ReachReport
from kvstore.gateway.routing.policy import Decision
from kvstore.gateway.routing.routes import GatewayRoute
from kvstore.gateway.routing.table import RoutingTable
from kvstore.shared.http.request_head import RequestHead
from tests.kvstore.gateway.routing.support import table_of

HOSTS = (b"a.test", b"z.test", b"web", b"web.internal", b"shop.internal", b"other")
PATHS = [b"/" + b"/".join(it) for n in range(4) for it in product((b"a", b"z"), repeat=n)]
TARGETS = [
    *product(HOSTS, PATHS),
    *((b"other", name + it) for name in (b"/web", b"/shop") for it in PATHS),
]
REQUESTS = [
    RequestHead(method, path, ((b"host", host), *headers))
    for (host, path), method, headers in product(TARGETS, (b"GET", b"PUT"), ([], [(b"x", b"y")]))
]
CALLERS: list[tuple[str | None, str]] = [(None, ""), ("ann", "g"), ("bob", "h"), ("eve", "gh")]


class Outcome(NamedTuple):
    route: str
    service: str
    path: bytes
    callers: frozenset[str | None]
    is_public: bool


def random_route(rng: random.Random, name: str) -> GatewayRoute:
    fields: dict[str, object] = {
        "service": rng.choice(["web", "web", "web", "shop"]),
        "allow": rng.choice([None, None, {"groups": ["g"]}, {"groups": ["h"]}]),
        "by_name": rng.random() < 0.2,
    }
    if not fields["by_name"]:
        path = rng.choice(["/*", "/*", "/a/*", "/a", "/{x}", "/{x}/a/*"])
        fields |= {
            "path": path,
            "host": rng.choice([None, "a.test", "*.test", "web", ["web", "web.internal"]]),
            "methods": rng.choice([None, None, None, "PUT"]),
            "headers": rng.choice([None, None, None, {"x": "y"}]),
            "rewrite": "*" in path and rng.choice([None, None, {"path": "/*"}, {"path": "/a/*"}]),
        }
    return read_route(name, json.dumps({key: it for key, it in fields.items() if it}).encode())


def outcome(table: RoutingTable, head: RequestHead) -> Outcome | None:
    decision = table.decide(head, 0)
    if not isinstance(decision, Decision):
        return None
    rules = decision.policy.rules
    callers = frozenset(
        name
        for name, groups in CALLERS
        if (not rules or rules.allow(name, groups)) and table.guards_allow(decision, name, groups)
    )
    is_public = isinstance(table.decide(head, 0, is_public=True), Decision)
    return Outcome(decision.route, decision.service, decision.target, callers, is_public)


def transition(old: Outcome | None, new: Outcome | None) -> object:
    return tuple(it and (it.route, it.service) for it in (old, new))


def open_bypasses(outcomes: list[Outcome | None]) -> set[tuple[str, str]]:
    """Return the pairs of an open and a protected route that forward the same request."""
    ways = defaultdict(set)
    for head, each in zip(REQUESTS, outcomes, strict=True):
        if each:
            ways[each.service, head.method, each.path].add(each)
    return {
        (way.route, rule.route)
        for group in ways.values()
        for way, rule in product(group, group)
        if None in way.callers - rule.callers
    }


def check(seed: int) -> None:
    rng = random.Random(seed)
    before = table_of().with_routes({name: random_route(rng, name) for name in "pqr"})
    names = rng.sample("pqrst", rng.choice([1, 1, 2]))
    changes = {name: random_route(rng, name) if rng.random() < 0.7 else None for name in names}
    after, report = before.with_routes(changes), ReachReport(before, changes, ["web", "shop"])
    olds, news = ([outcome(table, head) for head in REQUESTS] for table in (before, after))

    reported = set()
    for each in report.differences:
        if FUTURE_SERVICE not in str(each.sample):
            old, new = outcome(before, each.sample.head), outcome(after, each.sample.head)
            assert old != new, seed
            reported.add(transition(old, new))
    warnings = report.warnings()
    text = "\n".join([*report.plan(), *warnings])
    for old, new in set(zip(olds, news, strict=True)):
        if (old and old._replace(route="", path=b"")) != (new and new._replace(route="", path=b"")):
            assert transition(old, new) in reported, seed
            assert text, seed

    conflicts = [it for it in route_conflicts(after) if "never apply" not in it.problem]
    bypasses = open_bypasses(news)
    assert bypasses <= {(it.route, other) for it in conflicts for other in it.others}, seed
    for name, _ in bypasses - open_bypasses(olds):
        if not any(it.route == name for it in route_conflicts(before)):
            starts = f"route {name} bypasses", f"route {name} has no allow"
            assert any(each.startswith(starts) for each in warnings), seed


@pytest.mark.parametrize(
    "seeds",
    [
        range(5),
        pytest.param(range(5, 60), marks=pytest.mark.long),
        pytest.param(range(60, 600), marks=pytest.mark.search),
    ],
)
def test_report_agrees_with_brute_force(seeds: range) -> None:
    for seed in seeds:
        check(seed)
