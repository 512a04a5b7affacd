"""A table of only the related routes gives the same results as a table of all."""

import json
import random

from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.routes.dry_run import build_request_head, with_routes_for
from kvstore.routes.explain import explain
from kvstore.routes.reach.change import RouteChange
from kvstore.routes.reach.closings import closed_routes
from kvstore.routes.reach.conflicts import unused_routes
from kvstore.routes.reach.cutoffs import find_cutoffs
from kvstore.routes.reach.openings import find_openings
from kvstore.routes.reach.plan import plan_lines
from kvstore.routes.route_index import RouteIndex, StoredRoute, stored_route
from kvstore.routes.table.routes import GatewayRoute
from tests.kvstore.routes.table.support import table_of

SERVICES = ["web", "shop", "Cart", "a", "pay", "blog"]
HOSTS = ["a.test", "b.test", "*.test", "x.b.test", "c.org", "d.org", "web", "cart.internal"]
PATHS = ["/*", "/a/*", "/A/*", "/a/b", "/b/*", "/c/d/*", "/{x}/b", "/web/*", "/shop/a/*", "/e"]
ALLOWS = [None, None, "anyone", {"groups": "g"}, {"groups": "h"}, {"addresses": "10.0.0.0/8"}]


def document(name: str, **fields: object) -> tuple[bytes, StoredRoute]:
    key = f"gateway/routes/{name}".encode()
    return key, stored_route(key, json.dumps({k: v for k, v in fields.items() if v}).encode())


def random_document(rng: random.Random, name: str) -> tuple[bytes, StoredRoute]:
    service, allow, path = rng.choice(SERVICES), rng.choice(ALLOWS), rng.choice(PATHS)
    if rng.random() < 0.15:
        return document(name, service=service, allow=allow, by_name=True)
    targets = [{"service": it} for it in rng.sample(SERVICES, 2)] if rng.random() < 0.1 else None
    return document(
        name,
        service=None if targets else service,
        targets=targets,
        allow=allow,
        host=rng.sample(HOSTS, rng.choice([0, 1, 1, 1, 1, 2])),
        path=path,
        rewrite={"path": "/*"} if "*" in path and rng.random() < 0.2 else None,
    )


def random_index(rng: random.Random) -> RouteIndex:
    """Return an index in which some routes have been replaced."""
    index = RouteIndex()
    for _ in range(14):
        index = index.changed(dict([random_document(rng, f"r{rng.randrange(12)}")]))
    return index


def findings(routes: dict[str, GatewayRoute], edits: dict[str, GatewayRoute | None]) -> object:
    change = RouteChange(table_of().with_routes(routes), edits)
    return (
        {(each.lost, each.access.services) for each in find_openings(change)[0]},
        len(find_cutoffs(change)[0]),
        list(closed_routes(change)),
        [each.route for each in unused_routes(change.after, change.new, change.before)],
        [line.split()[:3] for line in plan_lines(change)],
    )


@settings(max_examples=100)
@given(st.integers(0, 2**32))
def test_checks_need_only_the_related_routes(seed: int) -> None:
    rng = random.Random(seed)
    index = random_index(rng)
    new = random_document(rng, "r0")[1].route
    assert isinstance(new, GatewayRoute)
    edits = {"r0": new if rng.random() < 0.7 else None}
    changed = [it for it in (index.routes.get("r0"), edits["r0"]) if it]
    related = index.select(index.related(changed))
    assert findings(related, edits) == findings(index.select(index.routes), edits)


@settings(max_examples=100)
@given(st.integers(0, 2**32))
def test_explanation_needs_only_the_related_routes(seed: int) -> None:
    rng = random.Random(seed)
    index = random_index(rng)
    whole = table_of().with_routes(index.select(index.routes))
    for _ in range(8):
        host = rng.choice([*HOSTS, "gateway", "shop.internal"]).replace("*", "z")
        path = rng.choice([*PATHS, "/a%2Fb", "/Cart/a"]).replace("*", "b").replace("{x}", "a")
        head = build_request_head("GET", f"http://{host}{path}", ())
        table = with_routes_for(table_of(), index, head, is_public=False, listed_max=0)
        part, full = explain(table, head), explain(whole, head)
        for field in ("route", "service", "refusal", "inherited", "shares", "warnings"):
            assert getattr(part, field) == getattr(full, field), field


def test_routes_on_other_hosts_or_paths_are_unrelated() -> None:
    documents = [
        document("site", service="site", host="a.test"),
        document("rest", service="rest", path="/*"),
        *(document(f"h{n}", service=f"h{n}", host=f"h{n}.test") for n in range(50)),
        *(document(f"p{n}", service=f"p{n}", host="a.test", path=f"/v1/p{n}/*") for n in range(50)),
    ]
    index = RouteIndex().changed(dict(documents))
    assert index.related([index.routes["h1"]]) == {"h1", "rest"}
    assert index.related([index.routes["p1"]]) == {"p1", "site", "rest"}
    head = build_request_head("GET", "http://a.test/v1/p1/x", ())
    table = with_routes_for(table_of(), index, head, is_public=False, listed_max=10)
    assert len(table.routes.by_name) <= 13
