"""A route with ``sticky`` pins each client to an instance."""

import asyncio

import pytest

from kvstore.routes.headers.client_ip import read_networks
from kvstore.routes.parsing.route_parser import read_route
from tests.kvstore.gateway.support import FakeInstance, echo_request, gateway


@pytest.mark.parametrize(
    ("sticky", "header", "expected"),
    [
        ("cookie:session", "Cookie: a=b; session={}", 1),
        ("header:X-User", "X-User: {}", 1),
        ("address", "X-Forwarded-For: 192.0.2.{}", 1),
        ("cookie:session", "Cookie: other={}", 3),
    ],
)
async def test_client_with_a_sticky_value_reaches_one_instance(
    sticky: str, header: str, expected: int
) -> None:
    instances = [await FakeInstance(echo_request).start() for _ in range(3)]
    async with gateway(*instances) as front:
        front.proxy.trusted_proxies = read_networks(["127.0.0.1"])
        route = read_route("r", f"service: web\nsticky: {sticky}".encode())
        front.proxy.table = front.proxy.table.with_routes({"r": route})
        for client in [*range(10, 20)] * 6:
            lines = f"Host: a\r\nX-Client: {client}\r\n{header.format(client)}\r\nConnection: close"
            await front.send(f"GET / HTTP/1.1\r\n{lines}\r\n\r\n".encode())
    seen = [b"".join(each.heads) for each in instances]
    assert all(seen)
    reached = [sum(b"x-client: %d" % client in heads for heads in seen) for client in range(10, 20)]
    assert max(reached) == expected


async def test_identical_requests_from_different_addresses_are_pinned_separately() -> None:
    instances = [await FakeInstance(echo_request).start() for _ in range(3)]
    async with gateway(*instances) as front:
        route = read_route("r", b"service: web\nsticky: address")
        front.proxy.table = front.proxy.table.with_routes({"r": route})
        for number in range(1, 13):
            source = (f"127.0.0.{number}", 0)
            reader, writer = await asyncio.open_connection(
                "127.0.0.1", front.port, local_addr=source
            )
            writer.write(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
            await reader.read()
            writer.close()
    assert all(each.heads for each in instances)
