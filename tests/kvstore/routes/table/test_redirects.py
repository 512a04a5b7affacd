"""The gateway's own redirects."""

import pytest

from kvstore.routes.dry_run import build_request_head
from kvstore.routes.errors import GatewayError
from kvstore.routes.table.redirects import https_redirect
from kvstore.shared.http.request_head import RequestHead
from tests.kvstore.routes.table.support import status_of, table_of

PAGE = "Accept: text/html,application/xhtml+xml"
TABLE = table_of(
    app="path: /app/*\nservice: web\nrewrite: {path: /*}",
    nested="path: /nested/*\nservice: web\nrewrite: {path: /v1/*}",
    exact="path: /exact\nservice: web\nrewrite: {path: /}",
)


@pytest.mark.parametrize(
    ("url", "header", "location"),
    [
        ("/web", PAGE, "/web/"),
        ("http://x//web?a=%20&b=/", PAGE, "/web/?a=%20&b=/"),
        ("/app", "Sec-Fetch-Mode: navigate", "/app/"),
    ],
)
def test_navigation_to_a_bare_prefix_is_redirected(url: str, header: str, location: str) -> None:
    response = TABLE.decide(build_request_head("GET", url, [header]), 0)
    assert isinstance(response, GatewayError)
    assert (response.status, response.lines) == (302, f"location: {location}\r\n".encode())


@pytest.mark.parametrize(
    "request_",
    [
        ("GET /web", "Accept: */*"),
        ("GET /web", PAGE, "Sec-Fetch-Mode: cors"),
        ("GET /web", PAGE, "Upgrade: websocket"),
        ("POST /web", PAGE),
        *((f"GET {url}", PAGE) for url in ("/web/", "/web/a", "http://web/web", "/app/")),
        *((f"GET {url}", PAGE) for url in ("/app/a", "/nested", "/exact")),
    ],
)
def test_other_requests_are_forwarded(request_: tuple[str, ...]) -> None:
    assert status_of(TABLE, *request_) == 200


@pytest.mark.parametrize(
    ("method", "host", "target", "port", "status", "location"),
    [
        (b"GET", b"Shop.test:80", b"/a//b?c=%2F", 443, 301, b"https://shop.test/a//b?c=%2F"),
        (b"POST", b"[::1]:80", b"/\xc3\xbc", 8443, 308, b"https://[::1]:8443/%C3%BC"),
        (b"OPTIONS", b"a", b"*", 443, 308, b"https://a/"),
    ],
)
def test_https_redirect_keeps_the_url_and_method(
    method: bytes, host: bytes, target: bytes, port: int, status: int, location: bytes
) -> None:
    response = https_redirect(RequestHead(method, target, ((b"host", host),)), port)
    assert (response.status, response.lines) == (status, b"location: %b\r\n" % location)


def test_https_redirect_needs_a_host() -> None:
    assert https_redirect(RequestHead(b"GET", b"/"), 443).status == 400


def test_https_redirect_keeps_a_trusted_prefix() -> None:
    response = https_redirect(RequestHead(b"GET", b"/a", ((b"host", b"x"),)), 443, b"/api")
    assert response.lines == b"location: https://x/api/a\r\n"
