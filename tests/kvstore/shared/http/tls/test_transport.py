"""Tests for the TLS transport, with two of them joined in memory."""

import asyncio
import ssl

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.client import Tls
from kvstore.shared.http.tls.contexts import server_context
from kvstore.shared.http.tls.settings import TlsSettings
from kvstore.shared.http.tls.transport import STALL_SECONDS_MAX, TlsTransport
from tests.support.certificates import Authority


class Wire(asyncio.Transport):
    """A plain transport that collects what is written."""

    def __init__(self):
        super().__init__()
        self.sent = bytearray()
        self.state = "open"
        self.is_paused = False

    def write(self, data):
        self.sent += data

    def get_write_buffer_size(self):
        return len(self.sent)

    def write_eof(self):
        self.state = "half closed"

    def close(self):
        self.state = "closed"

    def abort(self):
        self.state = "aborted"

    def is_closing(self):
        return self.state in ("closed", "aborted")

    def pause_reading(self):
        self.is_paused = True

    def resume_reading(self):
        self.is_paused = False


class Side(asyncio.Protocol):
    def __init__(self, context, hostname):
        self.events = []
        self.wire = Wire()
        self.tls = TlsTransport(self, context, hostname)
        self.tls.connection_made(self.wire)

    def data_received(self, data):
        self.events.append(data)

    def eof_received(self):
        self.events.append("eof")

    def connection_lost(self, exc):
        self.events.append(exc)

    def deliver(self, other, size=1 << 30):
        data, self.wire.sent = bytes(self.wire.sent), bytearray()
        for start in range(0, len(data), size):
            other.tls.data_received(data[start : start + size])


@pytest.fixture(scope="module", params=["TLS1.2", "TLS1.3"])
def connect(request, tmp_path_factory):
    authority = Authority(tmp_path_factory.mktemp("tls"))
    cert, key = authority.pair("server")
    server_side = server_context(
        TlsSettings(port="client", cert_file=cert, key_file=key, max_version=request.param)
    )
    client_side = Tls(ca_file=authority.file).context()

    def connected():
        client, server = Side(client_side, "localhost"), Side(server_side, None)
        for _ in range(2):
            client.deliver(server)
            server.deliver(client)
        return client, server

    return connected


@pytest.mark.long
@settings(max_examples=40)
@given(
    st.lists(st.sampled_from([0, 1, 500, 16383, 16384, 16385, 65536, 200_000]), max_size=4),
    st.integers(200, 300_000),
)
def test_data_arrives_whole_however_it_is_split(connect, sizes, segment):
    async def run():
        client, server = connect()
        messages = [(bytes(range(251)) * 800)[:size] for size in sizes]
        for message in messages:
            client.tls.write(message)
        client.deliver(server, segment)
        assert b"".join(server.events) == b"".join(messages)

    asyncio.run(run())


async def test_close_follows_the_data_and_waits_for_the_peer(connect):
    client, server = connect()
    client.tls.write(b"last")
    client.tls.close()
    client.tls.write(b"too late")
    assert client.wire.state == "half closed"
    client.deliver(server)
    assert server.events == [b"last", "eof"]
    assert server.wire.state == "closed"
    server.deliver(client)
    assert client.events == []


async def test_close_waits_while_a_slow_peer_reads(connect, monkeypatch):
    _, server = connect()
    timers = []
    with monkeypatch.context() as patch:
        patch.setattr(asyncio.get_running_loop(), "call_later", lambda *args: timers.append(args))
        server.tls.write(b"x" * 1000)
        server.tls.close()
        for read_bytes, state in ((100, "half closed"), (1, "half closed"), (0, "aborted")):
            del server.wire.sent[:read_bytes]
            seconds, callback, *args = timers.pop()
            callback(*args)
            assert (seconds, server.wire.state) == (STALL_SECONDS_MAX, state)


async def test_paused_protocol_gets_nothing_until_it_resumes(connect):
    client, server = connect()
    server.tls.pause_reading()
    assert server.wire.is_paused
    client.tls.write(b"held")
    client.tls.close()
    client.deliver(server)
    assert server.events == []
    server.tls.resume_reading()
    await asyncio.sleep(0)
    assert server.events == [b"held", "eof"]


async def test_abort_sends_no_close_notify(connect):
    client, _ = connect()
    client.tls.abort()
    assert (client.wire.sent, client.wire.state) == (b"", "aborted")


async def test_corrupt_record_ends_the_connection_with_an_error(connect):
    client, server = connect()
    client.tls.write(b"intact")
    client.tls.write(b"corrupt")
    client.wire.sent[-1] ^= 1
    client.deliver(server)
    assert server.wire.state == "aborted"
    server.tls.connection_lost(None)
    data, error = server.events
    assert data == b"intact"
    assert isinstance(error, ssl.SSLError)
