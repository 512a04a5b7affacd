"""The DNS listener on loopback sockets."""

import asyncio
import random
import socket
import sys
from collections.abc import AsyncIterator
from contextlib import closing

import dns.asyncquery
import dns.message
import pytest

from kvstore.errors import ConfigError
from kvstore.gateway.discovery import dns_server
from kvstore.gateway.discovery.dns_server import DnsServer, DnsSockets, open_dns_sockets
from kvstore.resolver import RESOLVER
from kvstore.routes.services.catalog import KnownServices
from kvstore.routes.services.health import HealthResults
from kvstore.routes.services.instances import ServiceInstance
from tests.support.names import Names

HOST = "127.0.0.1"
QUERY = dns.message.make_query("web.internal", "A")
FRAME = QUERY.to_wire(prepend_length=True)
SERVICES = KnownServices("internal").changed(
    {
        b"services/web/1": ServiceInstance("web", "1", "10.0.0.7:80"),
        b"services/db/1": ServiceInstance("db", "1", "db.test:80"),
    }
)


def listen(sockets: DnsSockets) -> DnsServer:
    return sockets.listen(lambda: SERVICES, HealthResults, random.Random(1))


@pytest.fixture
async def port(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[int]:
    monkeypatch.setattr(dns_server, "CONNECTIONS_MAX", 1)
    sockets = open_dns_sockets([f"{HOST}:0"])
    with closing(listen(sockets)):
        yield sockets.udp[0].getsockname()[1]


async def read_answer(reader: asyncio.StreamReader) -> str:
    wire = await reader.readexactly(int.from_bytes(await reader.readexactly(2)))
    return str(dns.message.from_wire(wire).answer[0][0])


async def test_udp_is_served_after_a_malformed_datagram(port: int):
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.sendto(b"", (HOST, port))
        client.sendto(bytes(5000), (HOST, port))
    response = await dns.asyncquery.udp(QUERY, HOST, 10, port)
    assert str(response.answer[0][0]) == "10.0.0.7"


async def test_tcp_queries_may_be_pipelined_and_split(port: int):
    reader, writer = await asyncio.open_connection(HOST, port)
    with closing(writer):
        writer.write(FRAME * 2 + FRAME[:1])
        assert [await read_answer(reader) for _ in range(2)] == ["10.0.0.7"] * 2
        writer.write(FRAME[1:])
        writer.write_eof()
        assert await read_answer(reader) == "10.0.0.7"


async def test_connections_are_limited_and_bad_ones_are_closed(port: int):
    for bad in (b"\xff\xff", b"\0\0", b"\0\1x"):
        reader, writer = await asyncio.open_connection(HOST, port)
        excess_reader, excess = await asyncio.open_connection(HOST, port)
        with closing(writer), closing(excess):
            assert await excess_reader.read() == b""
            writer.write(FRAME + bad)
            assert await read_answer(reader) == "10.0.0.7"
            assert await reader.read() == b""


async def test_idle_connection_is_closed(port: int, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(dns_server, "IDLE_SECONDS", 0.0)
    reader, writer = await asyncio.open_connection(HOST, port)
    with closing(writer):
        assert await reader.read() == b""


@pytest.mark.skipif(sys.platform != "linux", reason="needs IP_PKTINFO and 127.0.0.2")
async def test_wildcard_responds_from_the_queried_address():
    sockets = open_dns_sockets(["0.0.0.0:0"])
    with closing(listen(sockets)):
        # dnspython rejects a response from any other address.
        response = await dns.asyncquery.udp(QUERY, "127.0.0.2", 10, sockets.udp[0].getsockname()[1])
    assert str(response.answer[0][0]) == "10.0.0.7"


def test_unusable_addresses_are_rejected():
    for address in ("8600", "localhost", f"https://{HOST}:8600"):
        with pytest.raises(ConfigError, match="--listen-dns: must be HOST:PORT"):
            open_dns_sockets([address])
    sockets = open_dns_sockets([f"{HOST}:0"])
    with closing(sockets):
        sockets.tcp[0].close()
        with pytest.raises(ConfigError, match="cannot listen on UDP port"):
            open_dns_sockets([f"{HOST}:{sockets.udp[0].getsockname()[1]}"])


@pytest.mark.parametrize("zone", ["", ".", "a..b", "a b", "*.test", "a" * 64, "a." * 100 + "a"])
def test_malformed_zone_is_rejected(zone: str):
    with pytest.raises(ConfigError, match="--dns-zone: must be a domain name"):
        open_dns_sockets([f"{HOST}:0"], zone)


@pytest.mark.parametrize(("seconds", "expected"), [(60, "10.0.0.8"), (0, "db.test.")])
async def test_queries_wait_for_a_host_name(
    names: Names, monkeypatch: pytest.MonkeyPatch, seconds: float, expected: str
):
    resolved = names.hold("db.test", "10.0.0.8")
    monkeypatch.setattr(dns_server, "LOOKUP_SECONDS", seconds)
    sockets = open_dns_sockets([f"{HOST}:0"], "KV.test.")
    address, query = sockets.udp[0].getsockname(), dns.message.make_query("db.kv.test", "A")
    with closing(listen(sockets)), socket.socket(type=socket.SOCK_DGRAM) as client:
        client.setblocking(False)
        client.sendto(query.to_wire(), address)
        reader, writer = await asyncio.open_connection(*address)
        with closing(writer):
            writer.write(dns.message.make_query("web.kv.test", "A").to_wire(prepend_length=True))
            writer.write(query.to_wire(prepend_length=True))
            assert await read_answer(reader) == "10.0.0.7"
            if seconds:
                resolved.set()
            assert await read_answer(reader) == expected
        wire = await asyncio.get_running_loop().sock_recv(client, 512)
        resolved.set()
    assert str(dns.message.from_wire(wire).answer[0][0]) == expected


async def test_waiting_queries_are_bounded(names: Names, monkeypatch: pytest.MonkeyPatch):
    resolved = names.hold("db.test", "10.0.0.8")
    monkeypatch.setattr(dns_server, "LOOKUP_SECONDS", 60)
    monkeypatch.setattr(dns_server, "WAITING_MAX", 1)
    sockets = open_dns_sockets([f"{HOST}:0"])
    with closing(listen(sockets)), socket.socket(type=socket.SOCK_DGRAM) as client:
        client.setblocking(False)

        async def next_response_to(*queries: tuple[int, str]) -> int:
            for number, name in queries:
                wire = dns.message.make_query(f"{name}.internal", "A", id=number).to_wire()
                client.sendto(wire, sockets.udp[0].getsockname())
            return dns.message.from_wire(await asyncio.get_running_loop().sock_recv(client, 512)).id

        assert await next_response_to((1, "db"), (2, "db"), (3, "web")) == 3
        resolved.set()
        assert await next_response_to() == 1
        assert await next_response_to((4, "db")) == 4


async def test_name_that_may_have_moved_is_awaited_only_briefly(
    names: Names, monkeypatch: pytest.MonkeyPatch, port: int
):
    monkeypatch.setattr(dns_server, "LOOKUP_SECONDS", 600)
    monkeypatch.setattr(dns_server, "STALE_WAIT_SECONDS", 0)
    names.set("db.test", "10.0.0.8")
    names.hold("db.test", "10.0.0.9")
    RESOLVER.expire("db.test")
    response = await dns.asyncquery.udp(dns.message.make_query("db.internal", "A"), HOST, 30, port)
    assert str(response.answer[0][0]) == "10.0.0.8"


async def test_address_from_before_a_registration_is_not_served(names: Names, port: int):
    names.set("db.test", "10.0.0.8")
    names.records["db.test"] = ()
    RESOLVER.expire("db.test", 5432)
    response = await dns.asyncquery.udp(dns.message.make_query("db.internal", "A"), HOST, 30, port)
    assert [str(each[0]) for each in response.answer] == ["db.test."]
