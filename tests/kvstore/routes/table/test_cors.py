"""A route's CORS settings and response header edits, and their explanation."""

import pytest

from kvstore.errors import ConfigError
from kvstore.routes.dry_run import build_request_head
from kvstore.routes.explain import as_text, explain
from kvstore.routes.parsing.route_parser import read_route
from tests.kvstore.routes.table.cors_route import API, APP, preflight_headers
from tests.kvstore.routes.table.support import status_of, table_of

CORS = f"cors: {{origins: ['{APP}']}}"


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        (preflight_headers("GET", origin="https://a.b.preview.test:8443"), 204),
        (preflight_headers("GET", origin="https://a.preview.test"), 403),
        (preflight_headers("GET", origin="https://preview.test:8443"), 403),
        (preflight_headers("GET", origin="https://a/.preview.test:8443"), 403),
        (preflight_headers("GET", origin="https://app.test.other.test"), 403),
        (preflight_headers("GET", origin="http://app.test"), 403),
        (preflight_headers("GET", origin="null"), 403),
        (preflight_headers("DELETE"), 403),
        (preflight_headers("GET", "x-api-key, x-other"), 403),
    ],
)
def test_preflight_is_checked_against_the_settings(headers: tuple[str, ...], status: int) -> None:
    assert status_of(table_of(api=API), "OPTIONS /", *headers) == status


def test_preflight_uses_the_route_of_the_announced_request() -> None:
    table = table_of(
        post=f"path: /a\nmethods: [POST]\nservice: web\n{CORS}",
        b=f"path: /b\nservice: web\n{CORS}",
        delete="path: /b\nmethods: [DELETE]\nservice: web",
        one="path: /c\nheaders: {x-tenant: one}\nservice: web\ncors: {origins: ['http://one']}",
        two=f"path: /c\nheaders: {{x-tenant: two}}\nservice: web\n{CORS}",
        rest="service: web",
    )
    for path, headers, route, status in (
        ("/a", preflight_headers("POST", "authorization"), "post", 204),
        ("/a", preflight_headers("POST", "a b"), "post", 403),
        ("/a", preflight_headers("PUT"), "rest", None),
        ("/b", preflight_headers("DELETE"), "b", 403),
        ("/c", preflight_headers("GET", "x-tenant"), "two", 204),
        ("/c", preflight_headers("GET", "x-tenant", "http://one"), "one", 204),
        ("/c", preflight_headers("GET"), "rest", None),
    ):
        result = explain(table, build_request_head("OPTIONS", path, headers))
        assert (result.route, result.refusal and result.refusal.status) == (route, status)


def test_explanation_shows_the_response_headers() -> None:
    table = table_of(api="service: web\ncors: {origins: '*'}\nresponse_headers: {remove: server}")
    text = as_text(explain(table, build_request_head("GET", "/", ())))
    assert "\nresponse:\n  access-control-allow-origin: *\n" in text
    assert text.endswith("  without server\n")


@pytest.mark.parametrize(
    ("field", "message"),
    [
        ("cors: {methods: [GET]}", "origins: required"),
        ("cors: {origin: a}", 'did you mean "origins"'),
        ("cors: {origins: ['https://a.test/']}", "without a path or trailing slash"),
        ("cors: {origins: [a.test]}", "expected an origin"),
        ("cors: {origins: ['null']}", "expected an origin"),
        ("cors: {origins: ['https://*a.test']}", "expected an origin"),
        ("cors: {origins: ['https://bücher.test']}", "Punycode"),
        ("cors: {origins: '*', credentials: true}", "list the origins"),
        ("cors: {origins: '*', credentials: maybe}", "expected true or false"),
        ("cors: {origins: '*', max_age: 86401}", "up to 24h"),
        ("cors: {origins: '*', headers: ['a b']}", "invalid header name"),
        ('response_headers: {set: {a: "b\\r\\nc: d"}}', "without line breaks"),
        ("response_headers: {set: {Content-Length: 1}}", "managed by the gateway"),
        ("response_headers: {remove: [x-*]}", "wildcards are not supported"),
        ("response_headers: {set: {a: b}, remove: [A]}", "both set and removed"),
        (f"{CORS}\nresponse_headers: {{remove: access-control-max-age}}", "the route's cors"),
    ],
)
def test_invalid_settings_are_rejected(field: str, message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        read_route("api", f"service: web\n{field}".encode())


def test_response_header_does_not_narrow_an_invalid_route() -> None:
    table = table_of(
        site="service: web",
        api="host: a\nservce: shop\nresponse_headers:\n  set:\n    content-location: /docs\n",
    )
    assert status_of(table, "GET http://a/other") == 503
