"""The report's samples find what routing every request of a small world finds."""

from __future__ import annotations

import random
from collections import defaultdict
from itertools import product

import pytest

from kvstore.gateway.reach.conflicts import route_conflicts
from kvstore.gateway.reach.differences import FUTURE_SERVICE
from kvstore.gateway.reach.report import ReachReport
from tests.kvstore.gateway.reach.world import REQUESTS, Outcome, outcome, random_route
from tests.kvstore.gateway.routing.support import table_of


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
    text = "\n".join([*report.plan(), *report.notes(), *warnings])
    for old, new in set(zip(olds, news, strict=True)):
        if (old and old._replace(route="", path=b"")) != (new and new._replace(route="", path=b"")):
            assert transition(old, new) in reported, seed
            assert text, seed

    conflicts = [it for it in route_conflicts(after) if "never apply" not in it.problem]
    bypasses = open_bypasses(news)
    assert bypasses <= {(it.route, other) for it in conflicts for other in it.others}, seed
    for name, rule in bypasses - open_bypasses(olds):
        protected = after.routes.by_name[rule]
        was_closed = before.routes.closing_route(protected.targets[0].service)
        if protected.is_by_name and was_closed and name not in changes:
            continue  # The route admits calls that were rejected, so it protects nothing more.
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
