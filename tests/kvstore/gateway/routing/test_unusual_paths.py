"""Unusual paths are forwarded unless they could bypass a route."""

from __future__ import annotations

import pytest

from kvstore.gateway.config.route_parser import read_route
from kvstore.gateway.discovery.instances import ServiceInstance
from kvstore.gateway.errors import GatewayError
from kvstore.gateway.routing.table import RoutingTable
from kvstore.http.request_head import RequestHead

ROUTES = {
    "site": b"path: /site/*\nservice: web",
    "admin": b"path: /site/admin/*\nservice: api\nallow: {groups: [staff]}",
    "user": b"path: /users/{id}\nservice: web",
    "file": b"path: /files/{name}\nservice: web\nencoded_slashes: keep",
    "secret": b"path: /files/secret/*\nservice: api\nallow: {groups: [staff]}",
}


@pytest.mark.parametrize(
    ("target", "expected"),
    [
        (b"/site/a%5Cb", "site"),
        (b"/web/a\\b", ""),
        (b"/site/admin%5Cusers", 400),
        (b"/site\\admin", 400),
        (b"/site/Admin%5Cusers", 400),
        # Decoded, this is a path that no route exposes.
        (b"/users/1%5Csecrets", 400),
        (b"/files/a%5Cb", "file"),
        (b"/files/secret%5Cb", 400),
        (b"/site/;jsessionid=1", "site"),
        (b"/site/admin/;jsessionid=1", "admin"),
        (b"/site/;x/admin", 400),
        (b"/users/;x", 404),
    ],
)
def test_path_is_rejected_only_if_it_could_select_another_route(
    target: bytes, expected: str | int
) -> None:
    instances = {
        f"services/{name}/1".encode(): ServiceInstance(name, "1", "a:1") for name in ("web", "api")
    }
    routes = {name: read_route(name, document) for name, document in ROUTES.items()}
    table = RoutingTable().with_instances(instances).with_routes(routes)
    decision = table.decide(RequestHead(b"GET", target, ((b"host", b"x"),)), 0)
    assert (decision.status if isinstance(decision, GatewayError) else decision.route) == expected
