"""Calls by name from web pages."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from kvstore.routes.headers.client_ip import read_networks
from kvstore.routes.parsing.route_parser import read_route
from tests.kvstore.gateway.support import FakeInstance, Gateway, Reader, Writer, gateway

LOCAL, REBOUND = "Host: localhost:8080", "Host: news.example:8080"
OTHER = "Origin: https://news.example"
BROWSER = "User-Agent: Mozilla/5.0"
TUNNEL = ("Upgrade: tcp", "Connection: Upgrade")
CROSS = "Sec-Fetch-Site: cross-site"
BY_NAME = "by_name: true\n"


@asynccontextmanager
async def serving(route: str = "") -> AsyncIterator[Gateway]:
    async def respond(head: bytes, reader: Reader, writer: Writer) -> None:
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")

    async with gateway(await FakeInstance(respond).start()) as front:
        if route:
            routes = {"web": read_route("web", f"service: web\n{route}".encode())}
            front.proxy.table = front.proxy.table.with_routes(routes)
        yield front


async def status(front: Gateway, method: str, *headers: str) -> int:
    lines = (f"{method} /web/reset HTTP/1.1", "Connection: close", *headers, "", "")
    return int((await front.send("\r\n".join(lines).encode())).split()[1])


@pytest.mark.parametrize(
    ("route", "method", "headers", "expected"),
    [
        ("", "POST", (LOCAL, OTHER), 403),
        ("", "POST", ("Host: web.internal", OTHER), 403),
        ("", "GET", (LOCAL, CROSS), 403),
        ("", "GET", (LOCAL, OTHER, "Upgrade: websocket", "Connection: Upgrade"), 403),
        ("", "GET", (LOCAL, CROSS, "Sec-Fetch-Mode: navigate"), 200),
        ("", "GET", (LOCAL, CROSS, "Sec-Fetch-Mode: navigate", *TUNNEL), 403),
        ("", "POST", (LOCAL, "Origin: http://localhost:3000"), 200),
        ("", "POST", (REBOUND, "Origin: http://news.example:8080"), 403),
        ("", "GET", (REBOUND, BROWSER), 403),
        ("", "POST", (REBOUND, "User-Agent: curl/8.5.0"), 200),
        ("", "GET", (LOCAL, BROWSER), 200),
        ("", "POST", ("Host: web.internal", BROWSER, "Origin: http://web.internal"), 200),
        (BY_NAME, "POST", (LOCAL, OTHER), 403),
        (BY_NAME, "GET", (REBOUND, BROWSER), 403),
        (BY_NAME + "cors: {origins: ['https://app.test']}", "POST", (LOCAL, OTHER), 403),
        (BY_NAME + "cors: {origins: ['https://news.example']}", "POST", (LOCAL, OTHER), 200),
        (BY_NAME + "cors: {origins: ['http://news.example:8080']}", "GET", (REBOUND, BROWSER), 200),
        ("path: /web/*", "POST", (LOCAL, OTHER), 200),
        ("path: /web/*", "GET", (REBOUND, BROWSER), 200),
    ],
)
async def test_call_by_name_rejects_other_sites(
    route: str, method: str, headers: tuple[str, ...], expected: int
) -> None:
    async with serving(route) as front:
        assert await status(front, method, *headers) == expected


async def test_host_name_is_checked_for_each_connection() -> None:
    remote = (REBOUND, BROWSER, "X-Forwarded-For: 192.0.2.1")
    async with serving() as front:
        front.proxy.trusted_proxies = read_networks(["127.0.0.1/32"])
        assert await status(front, "GET", *remote) == 200
        front.proxy.is_published = True
        assert await status(front, "GET", *remote) == 403
        assert await status(front, "GET", *remote, "X-Forwarded-Proto: https") == 200
