"""Unusual paths are forwarded unless they could bypass a route."""

import pytest

from kvstore.routes.errors import GatewayError
from kvstore.routes.parsing.route_parser import read_route
from kvstore.routes.services.instances import ServiceInstance
from kvstore.routes.table.table import RoutingTable
from kvstore.shared.http.request_head import RequestHead
from tests.kvstore.routes.table.support import ALLOW, status_of, table_of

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
        (b"/users/1%5Csecrets", "user"),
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


SLASHES = table_of(
    prefix="path: /web/*\nservice: web\nrewrite: {path: /*}",
    user="path: /users/{id}\nservice: web",
    project="path: /projects/{id}\nservice: web\nencoded_slashes: keep",
    strict="path: /strict/*\nservice: web\nencoded_slashes: reject",
    package="path: /@a%2Fb\nservice: web",
    tenant="path: /t/{id}/*\nservice: web\nrewrite:\n  path: /{id}/public/*",
    doc="path: /docs/{id}\nservice: web",
    docs="path: /docs/*\nservice: web",
    order="path: /orders/{id}\nservice: shop",
    orders="path: /orders/*\nservice: web",
    admin=f"path: /web/a/admin/*\nservice: shop\n{ALLOW}",
    help="path: /web/a/admin/help/*\nservice: web",
    limited="host: web\npath: /a/login\nservice: web\nrate_limit: {requests: 1}",
)


@pytest.mark.parametrize(
    ("url", "internal", "public"),
    [
        ("/web/a%2Fb", 200, 200),
        ("/web/a%2F%2Fb;c=%2F", 200, 200),
        ("/docs/a%2Fb", 200, 200),
        ("/t/1/a%2Fb", 200, 200),
        ("/projects/a%2Fb", 200, 200),
        ("/@a%2fb", 200, 200),
        ("/strict/a%2Fb", 400, 400),
        ("/strict/a%5Cb", 200, 200),
        ("/web/a%2Fadmin", 400, 400),
        ("/web/a%2Fadmin;x%2Fhelp/users", 400, 400),
        # Decoded, these are paths that no route exposes. Only web can be called by name.
        ("/users/1%2Fsecrets", 200, 400),
        ("/users/1%5Csecrets", 200, 400),
        ("/t/1%2Fprivate/a", 200, 400),
        ("/orders/1%2Fsecrets", 400, 400),
        ("http://web/a%2Fb", 200, 404),
        ("http://web/a%2Flogin", 400, 404),
    ],
)
def test_encoded_slash_is_forwarded_unless_it_bypasses_a_route(
    url: str, internal: int, public: int
) -> None:
    assert status_of(SLASHES, f"GET {url}") == internal
    assert status_of(SLASHES, f"GET {url}", is_public=True) == public


def test_escaped_punctuation_cannot_bypass_access_rules() -> None:
    table = table_of(site="service: web", purge=f"path: /cache:purge\nservice: web\n{ALLOW}")
    assert status_of(table, "GET /cache%3Apurge") == 400
