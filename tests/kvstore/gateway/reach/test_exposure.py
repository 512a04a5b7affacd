"""Public addresses, and warnings about deleting a protected route."""

from __future__ import annotations

import pytest

from kvstore.gateway.reach.report import deletion_warnings
from tests.kvstore.gateway.routing.support import ALLOW, status_of, table_of

ADMIN = f"host: a.test\npath: /admin/*\nservice: web\n{ALLOW}"
EXPOSES = "deleting route admin exposes service web: any client can then "


@pytest.mark.parametrize(
    ("url", "internal", "public"),
    [
        ("http://a.test/admin", 200, 200),
        ("http://lb.ec2.internal/health", 200, 200),
        ("http://a.test/shop/", 200, 404),
        ("http://shop/", 200, 404),
        ("http://a.test/web/", 403, 404),
        ("http://gone.internal/", 503, 404),
        ("http://a.test/shop/a%2Fb", 200, 404),
        # This route reopens web to other services, not to the internet.
        ("http://web/admin", 200, 404),
        ("http://Web.internal./admin", 200, 404),
    ],
)
def test_public_address_serves_only_routes(url: str, internal: int, public: int) -> None:
    table = table_of(
        admin=ADMIN,
        names="host: [web, web.internal]\nservice: web",
        health="path: /health\nservice: shop",
    )
    assert status_of(table, f"GET {url}") == internal
    assert status_of(table, f"GET {url}", is_public=True) == public


def test_deleting_the_last_protected_route_warns() -> None:
    table = table_of(admin=ADMIN, other=f"path: /b\nservice: web\n{ALLOW}", open="service: shop")
    assert deletion_warnings(table, ["admin", "open", "missing"]) == []
    assert deletion_warnings(table, ["admin", "other"])[0] == (
        f"{EXPOSES}call it by name, except on --listen-public"
    )


@pytest.mark.parametrize(
    ("conditions", "takes_over"),
    [
        ("host: a.test", True),
        ("host: '*.test'\npath: /{x}/users", True),
        ("path: /admin/users\nmethods: [PUT]\nheaders: {x-a: '*'}", True),
        ("host: b.test", False),
        ("path: /public/*", False),
        ("host: a.test\npath: /admin/login", False),
    ],
)
def test_open_route_that_takes_over_is_named(conditions: str, takes_over: bool) -> None:
    table = table_of(
        admin=ADMIN, kept=f"path: /b\nservice: web\n{ALLOW}", site=f"{conditions}\nservice: web"
    )
    warning = f"{EXPOSES}reach it through route site, which has no allow"
    assert deletion_warnings(table, ["admin"]) == [warning] * takes_over


def test_deleting_an_invalid_protected_route_warns() -> None:
    (warning,) = deletion_warnings(table_of(admin=f"servce: web\n{ALLOW}"), ["admin"])
    assert warning.startswith("route admin is invalid but has allow")


def test_bare_name_of_an_internal_host_is_not_public() -> None:
    table = table_of(alias="host: [orders, orders.internal, localhost]\nservice: shop")
    assert status_of(table, "GET http://orders/") == 200
    assert status_of(table, "GET http://orders/", is_public=True) == 404
    assert status_of(table, "GET http://localhost/", is_public=True) == 200
