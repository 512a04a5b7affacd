"""Background loops share their attempts to connect, and a caller's requests do not."""

import asyncio
import contextlib
import itertools
import socket
import ssl
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from typing import Any
from unittest import mock

import pytest
import trustme

from kvstore.client import UnreachableError
from kvstore.client.transport import background, dials, pool
from kvstore.client.transport.aio import AsyncConnection, AsyncTransport
from kvstore.client.transport.dials import CONNECTIONS_MAX
from kvstore.client.transport.error_text import describe_error
from kvstore.client.transport.pool import BlockingConnection, Endpoint, is_idle
from kvstore.client.transport.sync import Transport
from kvstore.client.transport.sync_bridge import run_callback
from tests.e2e.processes import wait_for
from tests.support.virtual_loop import run_virtual

URLS = [f"http://127.0.0.1:{port}" for port in (1, 2, 3)]

as_background = pytest.mark.parametrize("sender", ["background"], indirect=True)
as_either = pytest.mark.parametrize("sender", ["background", "caller"], indirect=True)


@pytest.fixture(autouse=True)
def sender(request, monkeypatch):
    """Make the test's own requests count as those of a background loop, if it asks for that."""
    if getattr(request, "param", "") == "background":
        monkeypatch.setattr(background, "_IS_BACKGROUND", ContextVar("test", default=True))


class SlowTransport(AsyncTransport):
    """Takes the given virtual times to connect and to respond, without any sockets."""

    def __init__(self, urls: list[str], dial_seconds: float, call_seconds: float = 0.01) -> None:
        super().__init__(urls, 60, clock=asyncio.get_running_loop().time)
        self._dial_seconds, self._call_seconds = dial_seconds, call_seconds
        self.dialed: list[str] = []
        self.opened = 0

    async def reconnect(self, endpoint: Any, seconds: float, handshake_seconds: float = 0.0) -> Any:
        self.dialed.append(endpoint.url)
        async with asyncio.timeout(seconds + handshake_seconds):
            await asyncio.sleep(self._dial_seconds)
        self.opened += 1
        return mock.Mock(AsyncConnection, ip="", kept=True)

    async def _exchange(self, endpoint, connection, request, until, *, safe):
        async with asyncio.timeout_at(until):
            await asyncio.sleep(self._call_seconds)
        return 200, b"{}"

    async def read(self, seconds: float = 60) -> bytes:
        return await self.request("/", b"", safe=True, seconds=seconds)


@as_background
def test_concurrent_requests_share_a_slow_dial():
    async def work(_):
        transport = SlowTransport(URLS, 1.5)
        reads = asyncio.gather(*[transport.read() for _ in range(6)])
        await asyncio.sleep(1.4)
        assert transport.dialed == URLS[:1]
        await reads
        assert transport.dialed == 2 * URLS[:1]

    run_virtual(work, 100)


@as_background
def test_burst_of_long_requests_fills_the_pool_of_a_distant_member():
    async def work(loop):
        transport, began = SlowTransport(URLS, 1, call_seconds=10), loop.time()
        await asyncio.gather(*[transport.read() for _ in range(CONNECTIONS_MAX)])
        assert transport.dialed == CONNECTIONS_MAX * URLS[:1]
        assert loop.time() - began == pytest.approx(6 + 10, abs=0.1)

    run_virtual(work, 100)


@as_background
def test_waiting_requests_leave_a_frozen_member_together():
    async def work(_):
        transport = SlowTransport(URLS, 99)
        writes = [transport.request("/", b"", safe=False, seconds=3) for _ in range(6)]
        for error in await asyncio.gather(*writes, return_exceptions=True):
            assert f"{URLS[1]}: timed out" in str(error)
        await transport.close()
        await asyncio.sleep(0.1)

    run_virtual(work, 100)


@pytest.mark.parametrize("is_closed", [False, True])
@as_background
def test_dial_outlasts_its_request_but_not_its_client(is_closed):
    async def work(loop):
        transport, began = SlowTransport(URLS[:1], 1.5), loop.time()
        with pytest.raises(UnreachableError, match="timed out"):
            await transport.read(1)
        assert loop.time() - began == pytest.approx(1, abs=0.01)
        await (transport.close() if is_closed else transport.read(1))
        await asyncio.sleep(5)
        assert len(transport.dialed) == 1
        assert transport.opened == (0 if is_closed else 1)

    run_virtual(work, 100)


@as_background
def test_late_connection_gets_time_for_its_request_within_the_timeout():
    async def work(loop):
        transport = SlowTransport(URLS, 0.9, call_seconds=0.4)
        await transport.read(3)
        assert transport.dialed == URLS[:1]
        began = loop.time()
        with pytest.raises(UnreachableError):
            await SlowTransport(URLS[:1], 0.9, call_seconds=0.4).read(1)
        assert loop.time() - began == pytest.approx(1, abs=0.01)

    run_virtual(work, 100)


@pytest.mark.parametrize("is_closed", [False, True])
@as_background
def test_blocking_requests_share_a_dial_that_outlasts_them(monkeypatch, is_closed):
    endpoint, may_open, connection = Endpoint(URLS[0]), threading.Event(), mock.Mock(ip="")
    dial = mock.Mock(side_effect=lambda *_: may_open.wait(60) and connection)
    monkeypatch.setattr(endpoint, "reconnect", dial)
    monkeypatch.setattr(dials, "CONNECT_SECONDS", 60)
    for _ in range(3):
        with pytest.raises(TimeoutError), endpoint.borrow(0.001):
            pass
    if is_closed:
        endpoint.close()
        may_open.set()
        wait_for("the connection is closed", lambda: connection.close.called, 60)
    else:
        may_open.set()
        with endpoint.borrow(60) as borrowed:
            assert borrowed is connection
    dial.assert_called_once()


@as_background
def test_request_dials_directly_if_no_thread_can_start(monkeypatch):
    endpoint, dial = Endpoint(URLS[0]), mock.Mock()
    monkeypatch.setattr(endpoint, "reconnect", dial)
    with mock.patch("threading.Thread.start", side_effect=RuntimeError), endpoint.borrow(0.5):
        dial.assert_called_once_with(0.5, 0.0, mock.ANY)


def test_unused_tls_connection_is_idle_despite_its_session_tickets():
    authority = trustme.CA()
    server, client = map(ssl.SSLContext, (ssl.PROTOCOL_TLS_SERVER, ssl.PROTOCOL_TLS_CLIENT))
    authority.issue_cert("a").configure_cert(server)
    authority.configure_trust(client)
    near, far = socket.socketpair()
    with ThreadPoolExecutor() as threads:
        accepted = threads.submit(server.wrap_socket, far, server_side=True)
        connection = BlockingConnection(client.wrap_socket(near, server_hostname="a"), "a")
    with contextlib.closing(connection):
        with accepted.result():
            assert not is_idle(connection.socket), "the tickets have arrived"
            assert connection.is_idle()
        assert not connection.is_idle()


@pytest.mark.parametrize(
    "step",
    [
        "kvstore.client.transport.pool.Endpoint.is_current",
        "kvstore.client.transport.pool.may_outlast_request",
        "threading.Thread.start",
        "kvstore.client.transport.pool.Endpoint.reconnect",
    ],
)
@as_background
def test_interrupted_request_leaves_the_pool_usable(monkeypatch, step):
    endpoint, stale, fresh = Endpoint(URLS[0]), mock.Mock(ip="moved"), mock.Mock(ip="")
    monkeypatch.setattr(Endpoint, "reconnect", mock.Mock(side_effect=[stale, fresh]))
    monkeypatch.setattr(dials, "CONNECT_SECONDS", 60)
    with endpoint.borrow(60):
        pass
    interruption = mock.patch(step, side_effect=KeyboardInterrupt)
    with interruption, pytest.raises(KeyboardInterrupt), endpoint.borrow(30):
        pass
    stale.close.assert_called_once()
    with endpoint.borrow(30) as borrowed:
        assert borrowed is fresh


@as_either
def test_cancelled_requests_leave_the_pool_usable():
    async def work(_):
        transport = SlowTransport(URLS[:1], 1, call_seconds=1)
        for seconds, cancel_after in itertools.product((1.5, 60), (0, 0.5, 1, 1.25)):
            reads = [asyncio.create_task(transport.read(seconds)) for _ in range(40)]
            await asyncio.sleep(cancel_after)
            for read in reads:
                read.cancel()
            await asyncio.gather(*reads, return_exceptions=True)
        assert await transport.read(3) == b"{}"

    run_virtual(work, 100)


@as_background
def test_request_that_leaves_a_dial_names_the_unfinished_handshake(monkeypatch):
    monkeypatch.setattr(pool, "CONNECT_SECONDS", 60)
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        url = f"https://127.0.0.1:{frozen.getsockname()[1]}"
        endpoint = Endpoint(url)
        endpoint.context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        with pytest.raises(TimeoutError), endpoint.borrow(0.001):
            pass
        with frozen.accept()[0] as accepted:
            assert accepted.recv(1), "the handshake has begun"
            with pytest.raises(TimeoutError) as caught, endpoint.borrow(0.001):
                pass
    assert describe_error(caught.value).startswith("no response to the TLS handshake")


class BrokenTransport(SlowTransport):
    """Its first ``count`` dials to the first endpoint fail after ``seconds``."""

    def __init__(self, urls: list[str], error: type[OSError], seconds: float, count: int) -> None:
        super().__init__(urls, 0.03, call_seconds=0.03)
        self._error, self._seconds, self._count = error, seconds, count

    async def reconnect(self, endpoint: Any, seconds: float, handshake_seconds: float = 0.0) -> Any:
        if endpoint.url != URLS[0] or not self._count:
            return await super().reconnect(endpoint, seconds)
        self._count -= 1
        await asyncio.sleep(self._seconds)
        raise self._error

    async def burst(self) -> list[bytes | BaseException]:
        writes = [self.request("/", b"", safe=False, seconds=10) for _ in range(500)]
        return await asyncio.gather(*writes, return_exceptions=True)


@as_either
@pytest.mark.parametrize(
    ("error", "seconds"), [(ConnectionRefusedError, 0.03), (TimeoutError, dials.CONNECT_SECONDS)]
)
def test_burst_of_writes_leaves_an_unreachable_member(error, seconds):
    async def work(loop):
        began = loop.time()
        assert await BrokenTransport(URLS, error, seconds, 999).burst() == 500 * [b"{}"]
        assert loop.time() - began < 2 * seconds + 1

    run_virtual(work, 100)


def test_few_failed_dials_do_not_fail_the_queued_requests_of_a_caller():
    async def work(_):
        transport = BrokenTransport(URLS[:1], ConnectionResetError, 0.001, CONNECTIONS_MAX - 1)
        assert (await transport.burst()).count(b"{}") == 500 - (CONNECTIONS_MAX - 1)

    run_virtual(work, 100)


def test_blocking_request_that_was_queued_behind_failed_dials_does_not_dial(monkeypatch):
    endpoint, dial = Endpoint(URLS[0]), mock.Mock(side_effect=ConnectionRefusedError)
    monkeypatch.setattr(endpoint, "reconnect", dial)

    def fail_ahead(_: float) -> float:
        with mock.patch.object(endpoint, "_acquire_slot", return_value=0):
            for _ in range(CONNECTIONS_MAX):
                with pytest.raises(ConnectionRefusedError), endpoint.borrow(30):
                    pass
        return 0

    monkeypatch.setattr(endpoint, "_acquire_slot", fail_ahead)
    with pytest.raises(ConnectionRefusedError), endpoint.borrow(30):
        pass
    assert dial.call_count == CONNECTIONS_MAX


def test_caller_does_not_wait_for_the_dial_of_background_loops():
    async def work(_):
        transport = SlowTransport(URLS, 1.5)

        async def loop(_):
            await transport.read()

        for _ in range(3):
            transport.start(loop)
        await asyncio.sleep(0.1)
        assert len(transport.dialed) == 1
        reads = asyncio.gather(*[transport.read() for _ in range(6)])
        await asyncio.sleep(0.1)
        assert len(transport.dialed) == 1 + 6
        await reads

    run_virtual(work, 100)


def test_callback_on_a_background_thread_counts_as_the_caller():
    seen: list[bool] = []

    async def loop(_):
        run_callback(lambda: seen.append(background.is_background()))
        seen.append(background.is_background())

    Transport(URLS, 1).start(loop)
    wait_for("the loop has run", lambda: len(seen) == 2, 60)
    assert seen == [False, True]


@pytest.mark.parametrize("step", ["Endpoint.reconnect", "Dials.on_open"])
def test_interrupted_caller_leaves_the_pool_usable(monkeypatch, step):
    endpoint, connection = Endpoint(URLS[0]), mock.Mock(ip="")
    monkeypatch.setattr(Endpoint, "reconnect", mock.Mock(return_value=connection))
    monkeypatch.setattr(pool, "CONNECTIONS_MAX", 1)
    interruption = mock.patch(f"{pool.__name__}.{step}", side_effect=KeyboardInterrupt)
    with interruption, pytest.raises(KeyboardInterrupt), endpoint.borrow(30):
        pass
    with endpoint.borrow(30) as borrowed:
        assert borrowed is connection
