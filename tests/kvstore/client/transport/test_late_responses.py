"""A background request leaves a slow member, but its connection and its handshake stay."""

import asyncio
import contextlib
import socket
import ssl
from contextvars import ContextVar

import pytest

from kvstore.client import Tls, UnknownOutcomeError, UnreachableError
from kvstore.client.transport import aio, background, dials, pool
from kvstore.client.transport.aio import AsyncTransport
from kvstore.client.transport.sync import Transport
from kvstore.client.transport.sync_bridge import run
from tests.kvstore.client.conftest import encode_response
from tests.support.certificates import Authority

SECONDS = 30.0
BRIEF_SECONDS = 0.3
OTHER_URL = "http://127.0.0.1:1"


class Rig:
    """A client of either kind, and a member whose every step the test takes itself."""

    def __init__(self, kind, stack, authority, *, is_sole=False):
        self._stack = stack
        self._listening = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self._listening.settimeout(SECONDS)
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._context.load_cert_chain(*authority.pair("server"))
        url = f"https://127.0.0.1:{self._listening.getsockname()[1]}"
        urls = [url] if is_sole else [url, OTHER_URL]
        self.transport = kind(urls, SECONDS, tls=Tls(ca_file=authority.file))

    def send(self, seconds=SECONDS, path="/read"):
        member = self.transport.endpoints[0]
        request = self.transport.request(path, b"", safe=True, only=member, seconds=seconds)
        is_async = isinstance(self.transport, AsyncTransport)
        return asyncio.create_task(request if is_async else asyncio.to_thread(run, request))

    async def accept(self):
        accepted, _ = await asyncio.to_thread(self._listening.accept)
        accepted.settimeout(SECONDS)
        return self._stack.enter_context(accepted)

    async def handshake(self, accepted):
        secure = await asyncio.to_thread(self._context.wrap_socket, accepted, server_side=True)
        return self._stack.enter_context(secure)

    async def respond(self, connection, body):
        assert (await receive(connection)).startswith(b"POST ")
        connection.sendall(encode_response(body))

    async def connect(self):
        """Return the member's end of a connection that is idle in the pool."""
        request = self.send()
        connection = await self.handshake(await self.accept())
        await self.respond(connection, b"first")
        assert await request == b"first"
        return connection

    async def time_out(self, connection, path="/read", error=UnreachableError):
        request = self.send(BRIEF_SECONDS, path)
        assert (await receive(connection)).startswith(b"POST ")
        with pytest.raises(error, match="no response"):
            await request

    async def close(self):
        if isinstance(self.transport, AsyncTransport):
            await self.transport.close()
        else:
            self.transport.close()


async def receive(connection):
    """Return the next bytes, or none once the client has closed the connection."""
    with contextlib.suppress(ConnectionResetError, ssl.SSLEOFError):
        return await asyncio.to_thread(connection.recv, 65536)
    return b""


@pytest.fixture(params=[Transport, AsyncTransport])
async def new_rig(request, monkeypatch, tmp_path):
    monkeypatch.setattr(background, "_IS_BACKGROUND", ContextVar("test", default=True))
    monkeypatch.setattr(pool, "HANDSHAKE_CHECK_SECONDS", 0.01)
    rigs = []
    with contextlib.ExitStack() as stack:

        def new(**options):
            rigs.append(Rig(request.param, stack, Authority(tmp_path), **options))
            return rigs[-1]

        yield new
        for rig in rigs:
            await rig.close()


@pytest.fixture
def short_dials(monkeypatch):
    for module in (aio, pool):
        monkeypatch.setattr(module, "CONNECT_SECONDS", BRIEF_SECONDS)


async def test_late_response_is_discarded_and_its_connection_serves_the_retry(new_rig):
    rig = new_rig()
    connection = await rig.connect()
    await rig.time_out(connection)
    with pytest.raises(UnreachableError, match="timed out"):
        await rig.send(BRIEF_SECONDS)
    connection.sendall(encode_response(b"late"))
    retry = rig.send()
    await rig.respond(connection, b"current")
    assert await retry == b"current"


@pytest.mark.parametrize(("is_sole", "path"), [(True, "/read"), (False, "/other")])
async def test_late_response_blocks_neither_a_load_balancer_nor_other_calls(new_rig, is_sole, path):
    rig = new_rig(is_sole=is_sole)
    await rig.time_out(await rig.connect())
    request = rig.send(1.9, path)
    await rig.respond(await rig.handshake(await rig.accept()), b"current")
    assert await request == b"current"


async def test_write_that_times_out_is_canceled_by_closing_its_connection(new_rig):
    rig = new_rig()
    connection = await rig.connect()
    await rig.time_out(connection, "/v3/kv/put", UnknownOutcomeError)
    assert await receive(connection) == b""


@pytest.mark.parametrize("ending", ["timeout", "client"])
async def test_late_response_is_not_awaited_forever(new_rig, monkeypatch, ending):
    for module in (aio, pool):
        monkeypatch.setattr(module, "LATE_TIMEOUT_SECONDS", 0.01 if ending == "timeout" else 999)
    rig = new_rig()
    connection = await rig.connect()
    await rig.time_out(connection)
    if ending == "client":
        await rig.close()
    assert await receive(connection) == b""


@pytest.mark.usefixtures("short_dials")
async def test_handshake_outlasts_the_connect_timeout(new_rig):
    rig = new_rig()
    for _ in range(2):
        with pytest.raises(UnreachableError):
            await rig.send(BRIEF_SECONDS)
    connection = await rig.handshake(await rig.accept())
    request = rig.send()
    await rig.respond(connection, b"current")
    assert await request == b"current"


@pytest.mark.usefixtures("short_dials")
@pytest.mark.parametrize("is_sole", [True, False], ids=["load balancer", "member that was left"])
async def test_handshake_that_is_not_worth_waiting_for_is_abandoned(new_rig, is_sole):
    rig = new_rig(is_sole=is_sole)
    with pytest.raises(UnreachableError):
        await rig.send(BRIEF_SECONDS / 2)
    rig.transport.order.prefer(rig.transport.endpoints[-1])
    rig.transport.close_spare_connections()
    accepted = await rig.accept()
    accepted.settimeout(dials.LATE_TIMEOUT_SECONDS / 2)
    assert (await receive(accepted)).startswith(b"\x16")
    assert await receive(accepted) == b""
