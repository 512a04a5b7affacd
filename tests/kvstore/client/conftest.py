"""Fake members: socket pairs whose far ends are served by scripted threads."""

import asyncio
import contextlib
import math
import socket
import threading
from collections import defaultdict, deque
from typing import Any

import pytest

from kvstore import aconnect, connect
from kvstore.client.transport.aio import AsyncConnection, AsyncTransport
from kvstore.client.transport.pool import BlockingConnection, is_idle
from kvstore.client.transport.sync import Endpoint
from tests.support.async_adapter import AsyncAdapter

ENDPOINTS = "http://a:1,http://b:1"
NO_WEBSOCKETS = b"HTTP/1.1 501 Not Implemented\r\nContent-Length: 0\r\n\r\n"


class Script:
    """The scripted behavior of each endpoint's next connections, and a record of requests.

    Each connection has a list of steps, one per request: bytes are sent, ``close`` closes the
    connection, ``silence`` waits until the client disconnects, and a function is called to get one
    of these. The connection closes after the last step. An endpoint with no connections left
    rejects new ones. A first step with a ``serve`` method takes over the whole connection. Other
    connections reject WebSockets, so each watch uses a dedicated one.
    """

    close = object()
    silence = object()

    def __init__(self):
        self.connections = defaultdict(deque)
        self.requests = []
        self.headers = []
        self._threads = []
        self._sockets = []
        self._closing: dict[int, threading.Thread] = {}
        """The threads that are sending their last response, by the client's descriptor."""

    def on(self, url, *steps):
        self.connections[url].append(list(steps))

    def connect(self, endpoint, *_):
        if not self.connections[endpoint.url]:
            raise ConnectionRefusedError(111, "Connection refused")
        steps = self.connections[endpoint.url].popleft()
        near, far = socket.socketpair()
        self._sockets.append(far)
        self._closing.pop(near.fileno(), None)
        thread = threading.Thread(target=self._serve, args=(endpoint.url, far, steps, near))
        thread.start()
        self._threads.append(thread)
        return BlockingConnection(near, endpoint.host)

    def is_idle(self, near: socket.socket) -> bool:
        """Let a finished connection close before the client checks it, instead of just after."""
        if thread := self._closing.get(near.fileno()):
            thread.join()
        return is_idle(near)

    def _serve(self, url, far, steps, near):
        # A client that disconnects with unread data resets the connection.
        with far, far.makefile("rb") as reader, contextlib.suppress(ConnectionError):
            if steps and hasattr(steps[0], "serve"):
                steps[0].serve(far, reader)
                return
            for number, step in enumerate(steps, start=1):
                head = []
                while (line := reader.readline()) not in (b"\r\n", b""):
                    head.append(line)
                if not head:
                    return
                if head[0].startswith(b"GET"):
                    self.connections[url].appendleft(steps)
                    far.sendall(NO_WEBSOCKETS)
                    return
                length = next(
                    int(line.split(b":")[1])
                    for line in head
                    if line.lower().startswith(b"content-length")
                )
                path = head[0].split()[1].decode()
                lines = [line.decode().strip().partition(": ") for line in head[1:]]
                self.headers.append({name: value for name, _, value in lines})
                self.requests.append((url, path, reader.read(length)))
                if callable(step):
                    step = step()
                if step is self.close:
                    return
                if step is self.silence:
                    reader.read()
                    return
                if number == len(steps):
                    self._closing[near.fileno()] = threading.current_thread()
                far.sendall(step)

    def finish(self):
        for thread in self._threads:
            thread.join(5)
            assert not thread.is_alive(), "a connection was left open"


def encode_response(body: bytes | str, status: int = 200) -> bytes:
    data = body.encode() if isinstance(body, str) else body
    return b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%s" % (status, len(data), data)


def chunks(*lines: str) -> bytes:
    """Return the head of a chunked response and its first lines."""
    return b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n" + b"".join(
        b"%x\r\n%s\n\r\n" % (len(line) + 1, line.encode()) for line in lines
    )


@pytest.fixture
def script(monkeypatch):
    scripted = Script()
    before = threading.enumerate()
    monkeypatch.setattr(Endpoint, "reconnect", lambda *args: scripted.connect(*args))
    for module in ("aio", "pool"):
        monkeypatch.setattr(f"kvstore.client.transport.{module}.is_idle", scripted.is_idle)
    # A script has no responses for background requests.
    monkeypatch.setattr("kvstore.client.transport.tracker.FIRST_MEMBERS_SECONDS", math.inf)
    yield scripted
    for thread in threading.enumerate():
        if thread.daemon and thread not in before:
            # A leaked thread would connect to the next test's members.
            thread.join(5)
            assert not thread.is_alive(), f"{thread.name} is still running"
    scripted.finish()


@pytest.fixture
def http_response():
    return encode_response


@pytest.fixture
def stream():
    return chunks


@pytest.fixture(params=["threads", "asyncio"])
async def new_store(request, script, monkeypatch):
    """Return a factory for awaitable sync or asyncio stores at the endpoints A and B."""

    async def reconnect(transport, endpoint, seconds, handshake_seconds=0.0):
        near = script.connect(endpoint, seconds).socket
        reader, writer = await asyncio.open_connection(sock=near)
        return AsyncConnection(reader, writer, endpoint.host)

    monkeypatch.setattr(AsyncTransport, "reconnect", reconnect)
    stores: list[Any] = []

    def make(**options):
        if request.param == "threads":
            store = connect(ENDPOINTS, **options)
            stores.append(AsyncAdapter(lambda: store))
        else:
            stores.append(aconnect(ENDPOINTS, **options))
        return stores[-1]

    yield make
    for store in stores:
        await store.__aexit__(None, None, None)


@pytest.fixture
async def db(new_store):
    return new_store(timeout=5)
