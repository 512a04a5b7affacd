"""A small world of random routes, in which every request can be routed."""

import json
import random
from itertools import product
from typing import NamedTuple

from kvstore.routes.callers.consumer import Consumer
from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.table.policy import Decision
from kvstore.routes.table.routes import GatewayRoute
from kvstore.routes.table.table import RoutingTable
from kvstore.shared.http.request_head import RequestHead
from tests.kvstore.routes.table.support import table_of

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
ADDRESSES = (b"10.1.0.1", b"10.2.0.1", b"unknown")


class Outcome(NamedTuple):
    route: str
    service: str
    path: bytes
    callers: frozenset[str | None]
    is_public: bool
    addresses: frozenset[bytes]


def random_route(rng: random.Random, name: str) -> GatewayRoute:
    fields: dict[str, object] = {
        "service": rng.choice(["web", "web", "web", "shop"]),
        "allow": rng.choice([None, None, "anyone", *[{"groups": [it]} for it in "ggh"]]),
        "by_name": rng.random() < 0.2,
    }
    if fields["allow"] != "anyone" and rng.random() < 0.3:
        allow = fields["allow"] if isinstance(fields["allow"], dict) else {}
        fields["allow"] = allow | {"addresses": [rng.choice(["10.0.0.0/8", "10.1.0.0/16"])]}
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


def table_with(routes: list[GatewayRoute]) -> RoutingTable:
    return table_of().with_routes({route.name: route for route in routes})


def outcome(table: RoutingTable, head: RequestHead) -> Outcome | None:
    decision = table.decide(head, 0, address=None)
    if not isinstance(decision, Decision):
        return None
    callers = frozenset(
        name
        for name, groups in CALLERS
        if not table.denial(decision, Consumer(name, tuple(groups)) if name else None)
    )
    is_public = isinstance(table.decide(head, 0, is_public=True, address=None), Decision)
    addresses = frozenset(
        it for it in ADDRESSES if isinstance(table.decide(head, 0, address=it), Decision)
    )
    return Outcome(decision.route, decision.service, decision.target, callers, is_public, addresses)
