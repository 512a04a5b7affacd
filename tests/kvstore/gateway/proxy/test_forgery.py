"""Requests from other sites that carry a browser's password or client certificate."""

import json
from base64 import b64encode

import pytest

from kvstore.gateway.proxy import handler
from kvstore.routes.callers.api_keys import hash_of_key
from kvstore.routes.callers.certificates import names_of_certificate
from kvstore.routes.parsing.route_parser import read_route
from tests.kvstore.gateway.support import FakeInstance, Reader, Writer, gateway
from tests.kvstore.routes.callers.support import KEY, hashed
from tests.kvstore.routes.table.support import ALLOW

BASIC = "Authorization: Basic " + b64encode(b"ada:right").decode()
OTHER = "Origin: https://other.test"
SOCKET = ("Upgrade: websocket", "Connection: Upgrade")
TUNNEL = ("Upgrade: tcp", "Connection: Upgrade")
LISTS = "cors: {origins: ['*', 'https://app.test', 'https://*.preview.test']}"


async def send(route: str, method: str, *headers: str) -> tuple[int, bool]:
    """Return the status, and whether the instance took the request for the consumer's."""
    heads: list[bytes] = []

    async def respond(head: bytes, reader: Reader, writer: Writer) -> None:
        heads.append(head.lower())
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")

    consumer = {
        "groups": ["staff"],
        "password": hashed("right"),
        "keys": [{"sha256": hash_of_key(KEY)}],
        "certificates": [{"dns": "ada.test"}],
    }
    async with gateway(await FakeInstance(respond).start()) as front:
        front.registry.apply({b"gateway/consumers/ada": json.dumps(consumer).encode()})
        routes = {"api": read_route("api", f"service: web\n{route}".encode())}
        front.proxy.table = front.proxy.table.with_routes(routes)
        lines = (f"{method} / HTTP/1.1", "Host: shop.test", "Connection: close", *headers, "", "")
        response = await front.send("\r\n".join(lines).encode())
    return int(response.split()[1]), any(b"x-consumer: ada" in head for head in heads)


@pytest.mark.parametrize(
    ("cors", "method", "headers", "status"),
    [
        ("", "POST", (BASIC, OTHER), 403),
        ("", "DELETE", (BASIC, "Origin: null"), 403),
        ("", "POST", (BASIC, "Sec-Fetch-Site: same-site"), 403),
        ("", "GET", (BASIC, OTHER, *SOCKET), 403),
        ("", "GET", (BASIC, OTHER, *TUNNEL), 403),
        ("", "OPTIONS", (BASIC, OTHER, *TUNNEL), 403),
        ("", "GET", (BASIC, OTHER, "Upgrade: h2c", "Connection: Upgrade"), 200),
        (LISTS, "POST", (BASIC, OTHER), 403),
        (LISTS, "POST", (BASIC, "Origin: https://app.test"), 200),
        (LISTS, "POST", (BASIC, "Origin: https://a.preview.test"), 200),
        ("", "POST", (BASIC,), 200),
        ("", "POST", (BASIC, "Origin: http://shop.test"), 200),
        ("", "GET", (BASIC, "Sec-Fetch-Site: cross-site"), 200),
        ("", "POST", (BASIC, OTHER, f"X-API-Key: {KEY}"), 200),
        ("", "POST", (OTHER, f"Authorization: Bearer {KEY}"), 200),
    ],
)
async def test_password_writes_only_from_trusted_origins(
    cors: str, method: str, headers: tuple[str, ...], status: int
) -> None:
    assert await send(f"{ALLOW}\n{cors}", method, *headers) == (status, status == 200)


async def test_certificate_does_not_identify_another_site(monkeypatch: pytest.MonkeyPatch) -> None:
    names = names_of_certificate({"subjectAltName": [("DNS", "ada.test")]})
    monkeypatch.setattr(handler, "_certificate_names", lambda _: names)
    assert await send(ALLOW, "POST") == (200, True)
    assert await send(ALLOW, "POST", OTHER) == (403, False)
    assert await send("", "POST") == (200, True)
    assert await send("", "POST", OTHER) == (200, False)
