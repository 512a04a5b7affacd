"""CORS and response header edits, in the bytes that a client receives."""

from hashlib import sha256

import pytest

from kvstore.routes.parsing.route_parser import read_route
from tests.kvstore.gateway.support import FakeInstance, Gateway, Reader, Writer, gateway
from tests.kvstore.routes.table.cors_route import API, APP, preflight_headers

ORIGIN = f"Origin: {APP}"
KEY = "X-API-Key: secret"
ALLOWED = {
    f"access-control-allow-origin: {APP}",
    "access-control-allow-credentials: true",
    "access-control-expose-headers: etag, retry-after, www-authenticate",
    "vary: Origin",
    "x-frame-options: DENY",
}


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
        assert await _send(
            front, "OPTIONS", *preflight_headers("PUT", "content-type,X-API-Key")
        ) == (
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
    ("method", "status"), [("GET", 204), ("HEAD", 204), ("POST", 204), ("PUT", 204), ("PATCH", 403)]
)
async def test_safelisted_methods_need_not_be_listed(method: str, status: int) -> None:
    async with gateway() as front:
        _configure(front, API.replace("[GET, PUT]", "[PUT]"))
        assert (await _send(front, "OPTIONS", *preflight_headers(method, "content-type")))[
            0
        ] == status
