"""Tests that closed TLS connections leak no memory, however they end, on both event loops."""

import asyncio
import contextlib
import gc
import socket
import ssl
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from kvstore.client import Tls
from kvstore.member.node.transport import tls as peer_tls
from kvstore.member.node.transport.handshake import Handshake
from kvstore.shared.http.tls import transport as tls_transport
from kvstore.shared.http.tls.node_tls import Port
from kvstore.shared.http.tls.settings import TlsSettings
from tests.e2e.sockets import SECONDS, RecordingLimit, listening_with_tls
from tests.support.certificates import Authority
from tests.support.waiting import until

pytestmark = pytest.mark.both_loops


@contextlib.contextmanager
def without_collections() -> Iterator[None]:
    """Mimic a member, where reference cycles that survive the young generation are never freed."""
    gc.collect()
    gc.disable()
    try:
        yield
    finally:
        gc.enable()


def count_objects() -> Counter[str]:
    """Count the objects of each type that makes up a connection, on either loop."""
    kinds = ("TlsTransport", "SSLObject", "_ClientHandshake", "IncomingConnection")
    counts = Counter(type(each).__name__ for each in gc.get_objects())
    return Counter({kind: counts[kind] for kind in (*kinds, "Handshake", "traceback")})


async def expect_no_more_than(before: Counter[str]) -> None:
    # Objects outside cycles are freed within a few loop iterations, or with the handshake timer,
    # which keeps its context alive even when canceled.
    with contextlib.suppress(TimeoutError):
        await until(lambda: count_objects() <= before)
    assert count_objects() - before == Counter()


def visit(address: tuple[str, int], context: ssl.SSLContext | None, sent: bytes) -> None:
    """Connect, send bytes, and close when the server does."""
    with socket.create_connection(address, SECONDS) as plain, contextlib.suppress(OSError):
        if context is None:
            plain.sendall(sent)
            while plain.recv(1000):
                pass
        else:
            with context.wrap_socket(plain, server_hostname="localhost") as wrapped:
                wrapped.sendall(sent)
                wrapped.recv(1000)
                wrapped.unwrap()


def client_hello() -> bytes:
    """Return a ClientHello."""
    outgoing = ssl.MemoryBIO()
    client = ssl.create_default_context().wrap_bio(
        ssl.MemoryBIO(), outgoing, server_hostname="localhost"
    )
    with contextlib.suppress(ssl.SSLWantReadError):
        client.do_handshake()
    return outgoing.read()


@pytest.mark.parametrize(
    "kind", ["http", "nonsense", "cut", "slow", "anonymous", "stranger", "other host", "friend"]
)
async def test_closed_connection_leaks_no_memory(
    authority: Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    if kind == "slow":
        monkeypatch.setattr(tls_transport, "HANDSHAKE_SECONDS_MAX", 0.3)
    elsewhere = tmp_path / "elsewhere"
    elsewhere.mkdir()
    pairs = {
        "stranger": lambda: Authority(elsewhere).pair("stranger"),
        "other host": lambda: authority.pair("other", hosts=("other.example",)),
        "friend": lambda: authority.pair("friend"),
        "anonymous": lambda: ("", ""),
    }
    context = None
    if kind in pairs:
        cert, key = pairs[kind]()
        context = Tls(ca_file=authority.file, cert_file=cert, key_file=key).context()
    first_bytes = {"http": b"GET / HTTP/1.1\r\n\r\n", "nonsense": b"\0\1" * 99}
    sent = first_bytes.get(kind, client_hello()[:50] if context is None else b"hello")
    limit = RecordingLimit()
    failures = 0 if kind == "friend" else 4

    def visit_once(address: tuple[str, int]) -> None:
        if kind == "cut":
            with socket.create_connection(address, SECONDS) as plain:
                plain.sendall(sent)
        else:
            visit(address, context, sent)

    demands = {"trusted_ca_file": authority.file, "allowed_hosts": ("localhost",)}
    async with listening_with_tls(authority, limit, **demands) as address:
        # The first connection allocates long-lived shared state.
        await asyncio.to_thread(visit_once, address)
        await until(lambda: limit.open == 0)
        with without_collections():
            # The listener references the last connection until the next arrives, and a client that
            # disconnected immediately may only now be accepted.
            before = count_objects() | Counter(IncomingConnection=1)
            for _ in range(3):
                await asyncio.to_thread(visit_once, address)
            await until(lambda: limit.open == 0 and len(limit.failures) == failures)
            await expect_no_more_than(before)


class NonMember(asyncio.Protocol):
    """An unrelated process listening on a member's former address."""

    def __init__(self, kind: str) -> None:
        self.kind = kind

    def connection_made(self, transport: Any) -> None:
        self.transport = transport
        if self.kind == "gone":
            transport.abort()

    def data_received(self, _: bytes) -> None:
        if self.kind == "no TLS":
            self.transport.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
            self.transport.close()


@pytest.mark.parametrize("kind", ["not trusted", "refused", "no TLS", "slow", "gone"])
async def test_failed_peer_dial_leaks_no_memory(
    authority: Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    if kind == "slow":
        monkeypatch.setattr(tls_transport, "HANDSHAKE_SECONDS_MAX", 0.3)
    elsewhere = tmp_path / "elsewhere"
    elsewhere.mkdir()
    stranger = Authority(elsewhere)
    trusted = stranger.file if kind == "not trusted" else authority.file
    cert, key = stranger.pair("dialler")
    settings = TlsSettings(port="peer", cert_file=cert, key_file=key, trusted_ca_file=trusted)
    port = Port(settings, ("https://localhost:1",))

    async def dial(address: tuple[str, int]) -> None:
        lost = asyncio.get_running_loop().create_future()
        handshake = Handshake(
            client=True, on_head=lambda _: None, on_lost=lambda _, why: lost.set_result(why)
        )
        try:
            await peer_tls.connect(handshake, "https://{}:{}".format(*address), port)
            # With TLS 1.3, the certificate is rejected after the handshake.
            assert "ALERT_UNKNOWN_CA" in await asyncio.wait_for(lost, SECONDS)
            assert kind == "refused"
        except OSError:
            assert kind != "refused"
        finally:
            handshake.drop()

    async def dial_often(address: tuple[str, int]) -> None:
        await dial(address)
        with without_collections():
            before = count_objects()
            for _ in range(3):
                await dial(address)
            await expect_no_more_than(before)

    if kind in ("not trusted", "refused"):
        demands = {"trusted_ca_file": authority.file}
        async with listening_with_tls(authority, RecordingLimit(), **demands) as address:
            await dial_often(address)
        return
    loop = asyncio.get_running_loop()
    server = await loop.create_server(lambda: NonMember(kind), "127.0.0.1", 0)
    try:
        await dial_often(server.sockets[0].getsockname())
    finally:
        server.close()
