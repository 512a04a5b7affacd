"""In-process servers on free loopback ports, and raw clients that see every byte.

Tests that use them are marked ``both_loops``; ``tests/e2e/conftest.py`` supplies the loops.
"""

import asyncio
import contextlib
import json
import socket
import time
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager
from types import SimpleNamespace
from typing import Any

import h2.config
import h2.connection
import h2.events

from kvstore.member.api.limits import ApiLimits
from kvstore.member.node.replication.latency_trace import EntryTimes
from kvstore.member.server.server import NO_RULES, ClientServer
from kvstore.member.server.slow_requests import SlowRequests
from kvstore.shared.http.bodies import CHUNKED, ChunkedBody
from kvstore.shared.http.connection_limit import ConnectionLimit
from kvstore.shared.http.h2.frames import GOAWAY
from kvstore.shared.http.listener import open_listeners
from kvstore.shared.http.tls.node_tls import Port
from kvstore.shared.http.tls.settings import TlsSettings
from kvstore.util.time_slicing import CountedBudget
from tests.kvstore.member.api.fake_service import FakeService
from tests.support.certificates import Authority
from tests.support.waiting import until

KIB = 1024
SECONDS = 10.0
"""Timeout for a single step."""
TEST_SECONDS = 60.0
"""Timeout for a whole test."""
NO_CALLS: Any = SimpleNamespace(calls={}, drain=lambda: None)
"""Enables HTTP/2, without any gRPC method."""


# --- The client-facing server, backed by a dict ---------------------------------------------------


class Rig:
    """A server and the connections to it."""

    def __init__(self, access, grpc, limits, version="1.1"):
        self.new_connection = CONNECTIONS[version]
        if grpc is None and version == "2":
            grpc = NO_CALLS
        self.service = FakeService()
        self.server = ClientServer(
            self.service,
            ApiLimits(**limits),
            lambda: b"# HELP up\nup 1\n",
            lambda: CountedBudget(1000),
            access,
            grpc=grpc,
            slow_requests=SlowRequests(1.0, EntryTimes(time.monotonic)),
        )
        self.counters = self.server.counters
        self.connection_limit = self.server.connection_limit
        self.port = 0
        self.connections = []

    @property
    def addresses(self):
        """The host and port of each TCP socket that the server listens on."""
        listeners = (*self.server._client_listeners, *self.server._metrics_listeners)
        sockets = [each for listener in listeners for each in listener.sockets]
        return [each.getsockname()[:2] for each in sockets if each.family != socket.AF_UNIX]

    async def connect(self):
        streams = await asyncio.open_connection("127.0.0.1", self.port)
        self.connections.append(self.new_connection(*streams))
        return self.connections[-1]

    async def fetch(self, raw):
        """Send one request on a new connection."""
        connection = await self.connect()
        connection.send(raw)
        response = await connection.read_response()
        connection.close()
        return response


@contextlib.asynccontextmanager
async def serving(access=NO_RULES, grpc=None, version="1.1", **limits):
    """Run a server and check that no connections remain afterward."""
    rig = Rig(access, grpc, limits, version)
    await rig.server.start(["http://localhost:0"])
    ((_, rig.port),) = rig.addresses
    try:
        async with asyncio.timeout(TEST_SECONDS):
            yield rig
    finally:
        for connection in rig.connections:
            connection.close()
            with contextlib.suppress(ConnectionError):
                await connection.writer.wait_closed()
        await rig.server.stop(0.2)
        await until(lambda: rig.connection_limit.open == 0)
        assert rig.counters.streams_open == 0


def request(method, path, body=None, *headers):
    lines = [f"{method} {path} HTTP/1.1", "Host: localhost", *headers]
    if body is not None:
        lines.append(f"Content-Length: {len(body)}")
    return "\r\n".join([*lines, "", ""]).encode() + (body or b"")


def post(path, body, *headers):
    return request("POST", path, body, *headers)


class Response:
    """A response head and, once read, its body."""

    def __init__(self, head):
        status_line, *lines = head.decode().removesuffix("\r\n\r\n").split("\r\n")
        self.lines = lines
        self.status = int(status_line.split(" ")[1])
        self.headers = {
            name.lower(): text for name, text in (line.split(": ", 1) for line in lines)
        }
        names = [line.partition(":")[0].lower() for line in lines]
        repeated = {name for name in names if names.count(name) > 1}
        lists = {"www-authenticate", "x-kvstore-warning", "x-kvstore-empty-prefix"}
        assert repeated <= lists, "duplicate header"
        self.body = b""

    @property
    def json(self):
        return json.loads(self.body)

    @property
    def error(self):
        body = self.json
        assert set(body) - {"kind", "title", "detail", "details"} == {"error", "message", "code"}
        return self.status, body["code"], body["message"]


class Connection:
    def __init__(self, reader, writer):
        self.reader = reader
        self.writer = writer
        self.send = writer.write
        self.close = writer.close

    async def head(self):
        return Response(await self.reader.readuntil(b"\r\n\r\n"))

    async def read_response(self, method="GET"):
        response = await self.head()
        if method == "HEAD" or response.status in (204, 304):
            return response
        if response.headers.get("transfer-encoding") == "chunked":
            response.body = b"".join([chunk async for chunk in self.chunks()])
        elif "content-length" in response.headers:
            response.body = await self.reader.readexactly(int(response.headers["content-length"]))
        else:
            response.body = await self.reader.read()
        return response

    async def chunk(self):
        size = int(await self.reader.readuntil(b"\r\n"), 16)
        data = await self.reader.readexactly(size + 2)
        assert data.endswith(b"\r\n")
        return data[:-2]

    async def chunks(self):
        while chunk := await self.chunk():
            yield chunk

    async def is_closed(self):
        return await self.reader.read() == b""


class Http2Connection(Connection):
    """Sends requests that are written as HTTP/1 over HTTP/2, and reads the latest response."""

    def __init__(self, reader, writer):
        super().__init__(reader, writer)
        self.send = self._send_request
        self.h2 = h2.connection.H2Connection(h2.config.H2Configuration(client_side=True))
        self.h2.initiate_connection()
        self.stream = 0
        self._unsent = b""
        self._ends = False
        self._events = []

    def _send_request(self, raw):
        head, _, body = raw.partition(b"\r\n\r\n")
        first, *lines = head.split(b"\r\n")
        method, target, _ = first.split(b" ")
        fields = [line.split(b": ", 1) for line in lines]
        fields = [(name.lower(), text) for name, text in fields]
        named = dict(fields)
        pseudo = {b":method": method, b":scheme": b"http", b":path": target}
        pseudo[b":authority"] = named[b"host"]
        fields = [field for field in fields if field[0] not in (b"host", b"transfer-encoding")]
        length = int(named.get(b"content-length", 0))
        is_last = 0 < length == len(body)
        if b"transfer-encoding" in named:
            body, rest = ChunkedBody().take(body)
            length, is_last = CHUNKED, rest is not None
        self.stream = self.h2.get_next_available_stream_id()
        self.h2.send_headers(self.stream, [*pseudo.items(), *fields], end_stream=length == 0)
        self.send_body(body, is_last=is_last)

    def send_body(self, data, *, is_last=False):
        """Send more of the request body, as the window allows."""
        self._unsent += data
        self._ends |= is_last
        while self._unsent and (room := self.h2.local_flow_control_window(self.stream)):
            size = min(room, self.h2.max_outbound_frame_size)
            self.h2.send_data(self.stream, self._unsent[:size])
            self._unsent = self._unsent[size:]
        if self._ends and not self._unsent:
            self._ends = False
            self.h2.end_stream(self.stream)
        self.writer.write(self.h2.data_to_send())

    async def _next(self, *kinds):
        while True:
            while not self._events:
                header = await self.reader.readexactly(9)
                payload = await self.reader.readexactly(int.from_bytes(header[:3]))
                # h2 accepts nothing after GOAWAY, although streams in flight continue.
                if header[3] != GOAWAY:
                    self._events += self.h2.receive_data(header + payload)
                    self.send_body(b"")
            event = self._events.pop(0)
            if isinstance(event, h2.events.StreamReset) and event.error_code:
                raise ConnectionResetError(event.error_code)
            if isinstance(event, kinds) and event.stream_id == self.stream:
                return event

    async def head(self):
        kinds = h2.events.ResponseReceived, h2.events.InformationalResponseReceived
        (_, status), *fields = (await self._next(*kinds)).headers
        lines = [b"HTTP/2 " + status, *(b"%b: %b" % field for field in fields)]
        return Response(b"\r\n".join(lines))

    async def read_response(self, method="GET"):
        response = await self.head()
        response.body = b"".join([chunk async for chunk in self.chunks()])
        return response

    async def chunk(self):
        while True:
            event = await self._next(h2.events.DataReceived, h2.events.StreamEnded)
            if isinstance(event, h2.events.StreamEnded):
                return b""
            if event.data:
                self.h2.acknowledge_received_data(event.flow_controlled_length, self.stream)
                self.send_body(b"")
                return event.data


CONNECTIONS = {"1.1": Connection, "2": Http2Connection}
"""The raw clients by HTTP version."""


# --- An echo listener -----------------------------------------------------------------------------


class RecordingLimit(ConnectionLimit):
    def __init__(self, connections_max: int = 100) -> None:
        super().__init__(connections_max)
        self.failures: list[tuple[str, bool]] = []

    def count_failure(self, address: str, reason: str, *, is_tls: bool) -> None:
        assert address == "127.0.0.1"
        self.failures.append((reason, is_tls))


class Echo(asyncio.Protocol):
    def __init__(self, limit: ConnectionLimit) -> None:
        self.limit = limit

    def connection_lost(self, exc: Exception | None) -> None:
        self.limit.release()

    def connection_made(self, transport: Any) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self.transport.write(data)


@contextlib.asynccontextmanager
async def listening(
    limit: ConnectionLimit, *urls: str, tls: Port | None = None
) -> AsyncIterator[tuple[str, int]]:
    """Listen on the given URLs and yield the first address."""
    opened = await open_listeners(urls, lambda: Echo(limit), limit, tls)
    try:
        yield opened[0].sockets[0].getsockname()
    finally:
        for listener in opened:
            listener.close()
            await listener.wait_closed()
    assert limit.handshakes_open == 0
    assert not any(map(len, opened))


def listening_with_tls(
    authority: Authority, limit: ConnectionLimit, **more: Any
) -> AbstractAsyncContextManager[tuple[str, int]]:
    """Listen for TLS only, with any extra TLS settings."""
    cert, key = authority.pair("server")
    settings = TlsSettings(port="client", cert_file=cert, key_file=key, **more)
    url = "https://127.0.0.1:0"
    return listening(limit, url, tls=Port(settings, [url]))
