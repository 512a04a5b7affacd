"""CORS and response header edits, from the route document to the bytes that a client receives."""

from hashlib import sha256

import pytest

from kvstore.errors import ConfigError
from kvstore.routes.dry_run import build_request_head
from kvstore.routes.explain import as_text, explain
from kvstore.routes.parsing.route_parser import read_route
from tests.kvstore.gateway.support import FakeInstance, Gateway, Reader, Writer, gateway
from tests.kvstore.routes.table.support import ALLOW, status_of, table_of

APP = "https://app.test"
ORIGIN = f"Origin: {APP}"
KEY = "X-API-Key: secret"
CORS = f"cors: {{origins: ['{APP}']}}"
API = f"""
service: web
{ALLOW}
cors:
  origins: ['HTTPS://App.test:443', 'https://*.preview.test:8443']
  methods: [GET, PUT]
  headers: [X-API-Key, Content-Type]
  expose_headers: [ETag]
  credentials: true
  max_age: 10m
response_headers:
  set: {{X-Frame-Options: DENY}}
  remove: [Server]
"""
ALLOWED = {
    f"access-control-allow-origin: {APP}",
    "access-control-allow-credentials: true",
    "access-control-expose-headers: etag, retry-after, www-authenticate",
    "vary: Origin",
    "x-frame-options: DENY",
}


def _asks(method: str, headers: str = "", origin: str = APP) -> tuple[str, ...]:
    return (
        f"Origin: {origin}",
        f"Access-Control-Request-Method: {method}",
        f"Access-Control-Request-Headers: {headers}",
    )


async def _respond(head: bytes, reader: Reader, writer: Writer) -> None:
    writer.write(
        b"HTTP/1.1 200 OK\r\nServer: x\r\nX-Frame-Options: old\r\nVary: Cookie\r\n"
        b"Access-Control-Allow-Origin: *\r\nContent-Length: 0\r\n\r\n"
    )


def _configure(front: Gateway, route: str) -> None:
    digest = sha256(b"secret").hexdigest()
    consumer = f"groups: [staff]\nkeys: [{{sha256: '{digest}'}}]"
    front.registry.apply({b"gateway/consumers/ada": consumer.encode()})
    front.proxy.table = front.proxy.table.with_routes({"api": read_route("api", route.encode())})


async def _send(front: Gateway, method: str, *headers: str) -> tuple[int, set[str]]:
    lines = (f"{method} / HTTP/1.1", "Host: a", "Connection: close", *headers, "", "")
    head, _, body = (await front.send("\r\n".join(lines).encode())).partition(b"\r\n\r\n")
    status, *fields = head.decode().split("\r\n")
    fields = [each for each in fields if not each.startswith("Date: ")]
    assert bool(body) == (int(status.split()[1]) >= 400)
    return int(status.split()[1]), set(fields) - {"Connection: close", "Content-Length: 0"}


async def test_gateway_responds_to_a_preflight_without_credentials() -> None:
    fake = await FakeInstance(_respond).start()
    async with gateway(fake) as front:
        _configure(front, API + "rate_limit: {requests: 1, per: 1h}")
        assert await _send(front, "OPTIONS", *_asks("PUT", "content-type,X-API-Key")) == (
            204,
            ALLOWED
            | {
                "access-control-allow-methods: PUT",
                "access-control-allow-headers: content-type, x-api-key",
                "access-control-max-age: 600",
                "vary: Access-Control-Request-Method, Access-Control-Request-Headers",
            },
        )
        assert (await _send(front, "OPTIONS", ORIGIN))[0] == 401
        assert not fake.heads
        assert (await _send(front, "PUT", KEY))[0] == 200


async def test_response_headers_follow_the_origin_and_the_current_route() -> None:
    async with gateway(await FakeInstance(_respond).start()) as front:
        _configure(front, API)
        denied = {"vary: Cookie", "vary: Origin", "x-frame-options: DENY"}
        for _ in range(2):  # The second round uses the cached heads.
            assert await _send(front, "GET", KEY, ORIGIN) == (200, ALLOWED | {"vary: Cookie"})
            assert await _send(front, "GET", KEY, "Origin: https://other.test") == (200, denied)
            assert await _send(front, "GET", KEY) == (200, denied)
        _configure(front, "service: web")
        assert "server: x" in (await _send(front, "GET", KEY, ORIGIN))[1]


@pytest.mark.parametrize(
    ("route", "headers", "status"),
    [
        (API, (), 401),
        (API.replace("staff", "other"), (KEY,), 403),
        (API + "rate_limit: {requests: 1, per: 1h}", (KEY,), 429),
        (API, (KEY,), 502),
        (API.replace("service: web", "service: gone"), (KEY,), 503),
    ],
    ids=["401", "403", "429", "502", "503"],
)
async def test_page_can_read_the_gateways_errors(
    route: str, headers: tuple[str, ...], status: int
) -> None:
    fake = await FakeInstance(_respond).start()
    await fake.stop()
    async with gateway(fake) as front:
        _configure(front, route)
        await _send(front, "GET", ORIGIN, *headers)
        received, fields = await _send(front, "GET", ORIGIN, *headers)
    assert (received, fields & ALLOWED) == (status, ALLOWED)


async def test_error_does_not_get_the_routes_content_headers() -> None:
    async with gateway() as front:
        fields = "cache-control: max-age=600, content-type: text/css, x-a: b"
        fields += ", cdn-cache-control: public, surrogate-control: public, x-accel-expires: '600'"
        _configure(front, f"service: web\nresponse_headers: {{set: {{{fields}}}}}")
        status, lines = await _send(front, "GET")
    assert (status, {line for line in lines if line.islower()}) == (503, {"x-a: b"})


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        (_asks("GET", origin="https://a.b.preview.test:8443"), 204),
        (_asks("GET", origin="https://a.preview.test"), 403),
        (_asks("GET", origin="https://preview.test:8443"), 403),
        (_asks("GET", origin="https://a/.preview.test:8443"), 403),
        (_asks("GET", origin="https://app.test.other.test"), 403),
        (_asks("GET", origin="http://app.test"), 403),
        (_asks("GET", origin="null"), 403),
        (_asks("DELETE"), 403),
        (_asks("GET", "x-api-key, x-other"), 403),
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
        ("/a", _asks("POST", "authorization"), "post", 204),
        ("/a", _asks("POST", "a b"), "post", 403),
        ("/a", _asks("PUT"), "rest", None),
        ("/b", _asks("DELETE"), "b", 403),
        ("/c", _asks("GET", "x-tenant"), "two", 204),
        ("/c", _asks("GET", "x-tenant", "http://one"), "one", 204),
        ("/c", _asks("GET"), "rest", None),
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


@pytest.mark.parametrize(
    ("method", "status"), [("GET", 204), ("HEAD", 204), ("POST", 204), ("PUT", 204), ("PATCH", 403)]
)
async def test_safelisted_methods_need_not_be_listed(method: str, status: int) -> None:
    async with gateway() as front:
        _configure(front, API.replace("[GET, PUT]", "[PUT]"))
        assert (await _send(front, "OPTIONS", *_asks(method, "content-type")))[0] == status
