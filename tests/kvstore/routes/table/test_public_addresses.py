"""Public addresses serve only routes, and no internal hosts."""

import pytest

from tests.kvstore.routes.table.support import ALLOW, status_of, table_of

ADMIN = f"host: a.test\npath: /admin/*\nservice: web\n{ALLOW}"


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


def test_bare_name_of_an_internal_host_is_not_public() -> None:
    table = table_of(alias="host: [orders, orders.internal, localhost]\nservice: shop")
    assert status_of(table, "GET http://orders/") == 200
    assert status_of(table, "GET http://orders/", is_public=True) == 404
    assert status_of(table, "GET http://localhost/", is_public=True) == 200
