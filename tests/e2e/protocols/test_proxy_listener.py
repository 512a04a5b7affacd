"""Tests for a listener that expects the PROXY protocol."""

import asyncio
import contextlib

import pytest

from kvstore.client import Tls
from kvstore.shared.http.connection_limit import ConnectionLimit
from kvstore.shared.http.incoming_connection import IncomingConnection
from kvstore.shared.http.listener import Listener
from kvstore.shared.http.peer import peer_of
from kvstore.shared.http.tls.node_tls import Port
from kvstore.shared.http.tls.settings import TlsSettings
from tests.e2e.sockets import SECONDS, Echo
from tests.support.waiting import until

pytestmark = pytest.mark.both_loops

HEADER = b"PROXY TCP4 203.0.113.7 127.0.0.1 5000 443\r\n"


class AddressEcho(Echo):
    def data_received(self, data):
        self.transport.write(peer_of(self.transport).address + b" " + data)


@contextlib.asynccontextmanager
async def connected(tls=None, trusted="127.0.0.1"):
    limit = ConnectionLimit(10)
    listener = Listener(
        lambda: AddressEcho(limit), limit, tls, has_plain=not tls, proxy_from=trusted.__eq__
    )
    await listener.open(("127.0.0.1", 0))
    reader, writer = await asyncio.open_connection(*listener.sockets[0].getsockname())
    try:
        async with asyncio.timeout(SECONDS):
            yield reader, writer
    finally:
        writer.transport.abort()
        await until(lambda: limit.open == 0)
        listener.close()


@pytest.mark.parametrize(
    ("pieces", "address"),
    [
        ([HEADER + b"hello"], b"203.0.113.7"),
        ([HEADER[:3], HEADER[3:-1], b"\nhello"], b"203.0.113.7"),
        ([b"PROXY UNKNOWN\r\nhello"], b"127.0.0.1"),
    ],
)
async def test_header_sets_the_client_address(pieces, address):
    async with connected() as (reader, writer):
        for piece in pieces:
            writer.write(piece)
            await asyncio.sleep(0.01)
        assert await reader.read(100) == address + b" hello"


async def test_tls_follows_the_header(authority):
    cert, key = authority.pair("server")
    port = Port(TlsSettings(port="client", cert_file=cert, key_file=key), ["https://a:1"])
    async with connected(port.incoming()) as (reader, writer):
        writer.write(HEADER)
        await writer.start_tls(Tls(ca_file=authority.file).context(), server_hostname="localhost")
        writer.write(b"hello")
        assert await reader.read(100) == b"203.0.113.7 hello"


@pytest.mark.parametrize(
    ("sent", "trusted", "reason"),
    [(HEADER, "192.0.2.1", "--trusted-proxies"), (b"GET /", "127.0.0.1", "no PROXY header")],
)
async def test_rejection_is_logged(sent, trusted, reason, caplog, monkeypatch):
    monkeypatch.setattr(IncomingConnection, "_next_warning", 0.0)
    async with connected(trusted=trusted) as (reader, writer):
        writer.write(sent)
        with contextlib.suppress(ConnectionResetError):
            assert await reader.read(100) == b""
    assert reason in caplog.text
