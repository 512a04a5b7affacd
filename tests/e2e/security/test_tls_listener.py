"""Tests for the TLS listener on both event loops: admission, errors, counters and limits."""

import asyncio
import contextlib
import datetime
import socket
import ssl
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from kvstore.client import Tls
from kvstore.shared.http import listener as listener_module
from kvstore.shared.http.listener import Listener
from kvstore.shared.http.tls import server
from kvstore.shared.http.tls import transport as tls_transport
from tests.e2e.sockets import SECONDS, RecordingLimit, listening_with_tls
from tests.support.certificates import DAY, Authority
from tests.support.waiting import until

pytestmark = pytest.mark.both_loops

NOW = datetime.datetime.now(datetime.UTC)


async def exchange(address: tuple[str, int], context: ssl.SSLContext | None, sent: bytes) -> bytes:
    """Send bytes and return the reply."""
    host, port = address
    reader, writer = await asyncio.open_connection(host, port, ssl=context)
    try:
        writer.write(sent)
        return await asyncio.wait_for(reader.read(100), SECONDS)
    finally:
        writer.close()


@pytest.mark.parametrize("version", ["TLS1.2", "TLS1.3"])
async def test_rejected_client_gets_reason_and_others_are_accepted(
    authority: Authority, tmp_path: Path, version: str
) -> None:
    limit = RecordingLimit()
    elsewhere = tmp_path / "elsewhere"
    elsewhere.mkdir()
    cert, key = Authority(elsewhere).pair("stranger")
    stranger = Tls(ca_file=authority.file, cert_file=cert, key_file=key).context()
    anonymous = Tls(ca_file=authority.file).context()
    client = authority.client("client").context()

    demands = {"trusted_ca_file": authority.file, "max_version": version}
    async with listening_with_tls(authority, limit, **demands) as address:
        with pytest.raises(ssl.SSLError, match=r"HANDSHAKE_FAILURE|CERTIFICATE_REQUIRED"):
            await exchange(address, anonymous, b"x")
        with pytest.raises(ssl.SSLError, match="UNKNOWN_CA"):
            await exchange(address, stranger, b"x")
        assert await exchange(address, client, b"hello") == b"hello"
        response = await exchange(address, None, b"GET / HTTP/1.1\r\n\r\n")
        assert response.startswith(b"HTTP/1.1 400 Bad Request\r\n")
        await until(lambda: len(limit.failures) == 3)
    assert limit.failures == [
        ("peer did not return a certificate", True),
        ("the peer's certificate was rejected: unable to get local issuer certificate", True),
        ("http request", True),
    ]


async def test_certificate_for_another_host_is_rejected(authority: Authority) -> None:
    limit = RecordingLimit()
    right = authority.client("right").context()
    cert, key = authority.pair("wrong", hosts=("other.example",))
    wrong = Tls(ca_file=authority.file, cert_file=cert, key_file=key).context()

    demands = {"trusted_ca_file": authority.file, "allowed_hosts": ("localhost",)}
    async with listening_with_tls(authority, limit, **demands) as address:
        assert await exchange(address, wrong, b"x") == b""
        assert await exchange(address, right, b"hello") == b"hello"
    message = "its certificate (Common Name 'wrong') matches none of localhost"
    assert limit.failures == [(message, True)]


async def test_session_does_not_outlive_its_certificate(
    authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    limit = RecordingLimit()
    context = authority.client("client", ends=NOW + DAY).context()
    resumed: list[bool | None] = []

    def call(address: tuple[str, int], session: ssl.SSLSession | None) -> tuple[bytes, Any]:
        with (
            socket.create_connection(address, SECONDS) as plain,
            context.wrap_socket(plain, server_hostname="localhost", session=session) as wrapped,
        ):
            resumed.append(wrapped.session_reused)
            wrapped.sendall(b"hello")
            result = wrapped.recv(100), wrapped.session
            wrapped.unwrap()
            return result

    demands = {"trusted_ca_file": authority.file, "max_version": "TLS1.2"}
    async with listening_with_tls(authority, limit, **demands) as address:
        response, session = await asyncio.to_thread(call, address, None)
        assert response == b"hello"
        response, session = await asyncio.to_thread(call, address, session)
        assert response == b"hello"
        later = (NOW + 2 * DAY).timestamp
        monkeypatch.setattr(server, "wall_clock", later)
        with contextlib.suppress(OSError):
            response, _ = await asyncio.to_thread(call, address, session)
            assert response == b""
        await until(lambda: bool(limit.failures))
    assert resumed == [False, True, True]
    assert limit.failures[0][0].startswith("its certificate was valid until ")


async def test_malformed_certificate_is_rejected_without_traceback(
    authority: Authority, caplog: pytest.LogCaptureFixture
) -> None:
    limit = RecordingLimit()
    # A two-byte DNS name that is not valid UTF-8.
    cert, key = authority.pair_with_raw_names("odd", b"\x30\x04\x82\x02\xff\xfe")
    context = Tls(ca_file=authority.file, cert_file=cert, key_file=key).context()

    async with listening_with_tls(authority, limit, trusted_ca_file=authority.file) as address:
        with contextlib.suppress(OSError):
            assert await exchange(address, context, b"x") == b""
        await until(lambda: bool(limit.failures))
    (message, is_tls), *more = limit.failures
    assert message.startswith("cannot parse the peer's certificate: 'utf-8' codec")
    assert is_tls
    assert not more
    assert not [record for record in caplog.records if record.exc_info]


async def test_rejected_connection_counts_until_closed(
    authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    limit = RecordingLimit()
    monkeypatch.setattr(tls_transport, "SHUTDOWN_SECONDS_MAX", 2.0)
    cert, key = authority.pair("wrong", hosts=("other.example",))
    context = Tls(ca_file=authority.file, cert_file=cert, key_file=key).context()

    def enter(address: tuple[str, int]) -> ssl.SSLSocket:
        plain = socket.create_connection(address, SECONDS)
        return context.wrap_socket(plain, server_hostname="localhost")

    demands = {"trusted_ca_file": authority.file, "allowed_hosts": ("localhost",)}
    async with listening_with_tls(authority, limit, **demands) as address:
        # None of them sends close_notify, and one is still open when the listener closes.
        with await asyncio.to_thread(enter, address):
            await until(lambda: len(limit.failures) == 1)
            await asyncio.sleep(0.1)
            assert limit.open == 1
            await until(lambda: limit.open == 0)
        last = await asyncio.to_thread(enter, address)
        await until(lambda: len(limit.failures) == 2)
    last.close()


async def test_connection_burst_does_not_stall_loop(authority: Authority) -> None:
    turn = 0
    accepted: Counter[int] = Counter()

    class Counting(RecordingLimit):
        def take(self) -> bool:
            accepted[turn] += 1
            return False

    async def count_turns() -> None:
        nonlocal turn
        while True:
            turn += 1
            await asyncio.sleep(0)

    async with listening_with_tls(authority, Counting()) as address:
        counting = asyncio.create_task(count_turns())
        clients = [socket.create_connection(address, SECONDS) for _ in range(60)]
        await until(lambda: accepted.total() == len(clients))
        counting.cancel()
        for each in clients:
            each.close()
    assert max(accepted.values()) <= listener_module.ACCEPT_BATCH_MAX


async def test_stalled_and_truncated_handshakes_end(
    authority: Authority, monkeypatch: pytest.MonkeyPatch
) -> None:
    limit = RecordingLimit()
    monkeypatch.setattr(tls_transport, "HANDSHAKE_SECONDS_MAX", 0.3)

    async with listening_with_tls(authority, limit) as address:
        reader, writer = await asyncio.open_connection(*address)
        # It does not matter how the connection ends.
        with contextlib.suppress(ConnectionError):
            assert await asyncio.wait_for(reader.read(), SECONDS) == b""
        writer.close()
        _, writer = await asyncio.open_connection(*address)
        writer.close()
        await until(lambda: len(limit.failures) == 2)
    assert [is_tls for _, is_tls in limit.failures] == [False, False]


async def test_connection_over_limit_is_closed(authority: Authority) -> None:
    limit = RecordingLimit(connections_max=1)

    async with listening_with_tls(authority, limit) as address:
        _, first = await asyncio.open_connection(*address)
        await until(lambda: limit.open == 1)
        reader, second = await asyncio.open_connection(*address)
        with contextlib.suppress(ConnectionError):
            assert await asyncio.wait_for(reader.read(), SECONDS) == b""
        first.close()
        second.close()
        await until(lambda: limit.open == 0)
        context = Tls(ca_file=authority.file).context()
        assert await exchange(address, context, b"hello") == b"hello"


async def test_pending_handshakes_end_with_listener(authority: Authority) -> None:
    limit = RecordingLimit()

    async with listening_with_tls(authority, limit) as address:
        writers = [(await asyncio.open_connection(*address))[1] for _ in range(5)]
        await until(lambda: limit.open == 5)
    for writer in writers:
        writer.close()


@pytest.mark.parametrize(
    ("offered", "chosen"),
    [(["h2", "http/1.1"], "http/1.1"), (["h2"], "h2"), (["http/1.1"], "http/1.1"), (["x"], None)],
)
async def test_alpn_prefers_http1(
    authority: Authority, offered: list[str], chosen: str | None
) -> None:
    context = Tls(ca_file=authority.file).context()
    context.set_alpn_protocols(offered)

    def negotiate(address: tuple[str, int]) -> str | None:
        with (
            socket.create_connection(address, SECONDS) as plain,
            context.wrap_socket(plain, server_hostname="localhost") as wrapped,
        ):
            return wrapped.selected_alpn_protocol()

    async with listening_with_tls(authority, RecordingLimit()) as address:
        assert await asyncio.to_thread(negotiate, address) == chosen


async def test_address_in_use_error_names_address(authority: Authority) -> None:
    async with listening_with_tls(authority, RecordingLimit()) as (host, port):
        message = f"cannot listen on 127.0.0.1:{port}: Address alr"
        with pytest.raises(OSError, match=message):
            await Listener(asyncio.Protocol, RecordingLimit()).open((host, port))
