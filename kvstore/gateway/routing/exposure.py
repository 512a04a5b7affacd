"""Warnings about the services that deleting a route with ``allow`` would expose."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from itertools import product, zip_longest

from kvstore.gateway.routing.matchers import Conditions
from kvstore.gateway.routing.routes import GatewayRoute, Routes
from kvstore.gateway.routing.table import RoutingTable
from kvstore.http.request_head import RequestHead

_UNNAMED = b"?"
"""Stands for a host label, path segment or method that no route can name."""


def deletion_warnings(table: RoutingTable, names: Collection[str]) -> list[str]:
    """Describe each way to reach a protected service without credentials once routes are gone."""
    warnings = [
        f"route {name} is invalid but has allow; deleting it may let any client call its service"
        for name in names
        if name in table.invalid and "allow" in table.invalid[name].words
    ]
    before = table.routes
    routes = [before.by_name[name] for name in names if name in before.by_name]
    protected = [route for route in routes if route.policy.rules]
    if not protected:
        return warnings
    after = table.with_routes(dict.fromkeys(names)).routes
    for route in protected:
        for service in dict.fromkeys(target.service for target in route.targets):
            exposes = f"deleting route {route.name} exposes service {service}: any client can"
            if service not in after.closed:
                warnings.append(f"{exposes} then call it by name, except on --listen-public")
            warnings += [
                f"{exposes} then reach it through route {other.name}, which has no allow"
                for other in after.by_name.values()
                if not other.policy.rules
                and any(target.service == service for target in other.targets)
                and _takes_over(other, route, before, after)
            ]
    return warnings


def _takes_over(other: GatewayRoute, deleted: GatewayRoute, before: Routes, after: Routes) -> bool:
    return any(
        before.find(*request) is deleted and after.find(*request) is other
        for request in _common_requests(deleted.conditions, other.conditions)
    )


def _common_requests(
    one: Conditions, other: Conditions
) -> Iterator[tuple[bytes, list[bytes], RequestHead]]:
    """Yield the least specific requests that could match both conditions."""
    hosts = [host.replace(b"*", _UNNAMED) for host in (*one.hosts, *other.hosts)] or [_UNNAMED]
    parts = [a or b or _UNNAMED for a, b in zip_longest(one.path.parts, other.path.parts)]
    methods = sorted(one.methods | other.methods) or [_UNNAMED]
    for host, path, method in product(hosts, (parts, [*parts, _UNNAMED]), methods):
        yield host, path, RequestHead(method, b"/", one.headers + other.headers)
