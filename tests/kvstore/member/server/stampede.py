"""A fleet that behaves like etcd's Go clients, on members that are charged for their CPU time."""

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator, Callable
from typing import Any
from unittest import mock

from kvstore import types as t
from kvstore.member.api.grpc.decode import decode
from kvstore.member.api.grpc.encode import encode
from kvstore.member.api.grpc.handlers import Handlers
from kvstore.member.api.limits import ApiLimits
from kvstore.member.server import server
from kvstore.member.server.dispatcher import Dispatcher
from kvstore.member.server.grpc.responses import PREFIX, PREFIX_BYTES
from kvstore.member.server.grpc.server import GrpcProtocol
from kvstore.member.server.slow_requests import SlowRequests
from kvstore.shared.http.h2 import frames
from kvstore.shared.http.h2.connection import Connection
from kvstore.shared.http.h2.hpack_encode import field
from kvstore.types import calls
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.virtual_loop import current_process

TTL_SECONDS = 10
TIMEOUT_SECONDS = 5
REPEAT_SECONDS = 0.5
"""How often the client repeats a renewal that has no response."""


class Costs:
    """The CPU seconds of a member's work: 50 times the real ones, so that few clients suffice."""

    def __init__(self) -> None:
        self.open = 0.02
        self.read = 0.003
        self.close = 0.005
        self.http_read = 0.0


@contextlib.asynccontextmanager
async def charged(cluster: Cluster) -> AsyncIterator[Costs]:
    """Open the client ports, and charge members for connections, reads and closes."""
    costs = Costs()

    def charging(owner: type, method: str, cost: str) -> Any:
        original = getattr(owner, method)

        def call(*arguments: Any) -> Any:
            process = current_process()
            assert process is not None, "only members use this class"
            process.spend(getattr(costs, cost))
            return original(*arguments)

        return mock.patch.object(owner, method, call)

    with (
        charging(GrpcProtocol, "connection_made", "open"),
        charging(Connection, "receive", "read"),
        charging(Connection, "lose", "close"),
        charging(Dispatcher, "on_request", "http_read"),
    ):
        async with served(cluster):
            try:
                yield costs
            finally:
                costs.open = costs.read = costs.close = costs.http_read = 0.0


@contextlib.asynccontextmanager
async def served(cluster: Cluster) -> AsyncIterator[list[server.ClientServer]]:
    """Open the client ports, and close all client connections afterward."""
    try:
        yield [await _serve(host) for host in cluster.hosts]
    finally:
        for client_end, _ in cluster.wire.connections:
            if client_end.process is None:
                client_end.close()
        # A process cannot be killed while its streams' tasks have cleaning up to do.
        await asyncio.sleep(5.0)


async def _serve(host: Host) -> server.ClientServer:
    """Open a member's client port, with gRPC."""

    async def start() -> server.ClientServer:
        limits, new_budget = ApiLimits(), host.node.round_robin.new_budget
        clients = server.ClientServer(
            host.service,
            limits,
            bytes,
            new_budget,
            grpc=Handlers(host.service, limits.watch_bytes_max, new_budget),
            slow_requests=SlowRequests(60.0, host.node.replication.entry_times),
        )
        await clients.start([f"http://client{host.number}:2379"])
        return clients

    with mock.patch.object(server, "open_listeners", host.cluster.wire.listen):
        return await host.running.finish(start())


class Channel(asyncio.Protocol):
    """A gRPC connection for a few small messages, which never fill a window."""

    def __init__(self) -> None:
        self.transport: Any = None
        self.is_ready = asyncio.Event()
        self._buffer = b""
        self._last_id = -1
        self._receivers: dict[int, Callable[[bytes | None], None]] = {}
        """Each stream's callback, which gets every message and then None."""

    @classmethod
    async def connect(cls, host: Host) -> Channel:
        """Connect, and wait for the member's settings."""
        loop = asyncio.get_running_loop()
        _, channel = await loop.create_connection(cls, f"client{host.number}", 2379)
        try:
            await channel.is_ready.wait()
        except asyncio.CancelledError:
            channel.transport.close()
            raise
        return channel

    def connection_made(self, transport: Any) -> None:
        self.transport = transport
        transport.write(frames.PREFACE + frames.settings({}))

    def connection_lost(self, exc: Exception | None) -> None:
        self.is_ready.set()
        for stream_id in list(self._receivers):
            self._receivers.pop(stream_id)(None)

    def data_received(self, data: bytes) -> None:
        self.is_ready.set()
        self._buffer += data
        while len(self._buffer) >= frames.HEADER_BYTES:
            word, flags, stream_id = frames.HEADER.unpack_from(self._buffer)
            kind, end = word & 255, frames.HEADER_BYTES + (word >> 8)
            if len(self._buffer) < end:
                return
            payload, self._buffer = self._buffer[frames.HEADER_BYTES : end], self._buffer[end:]
            if kind == frames.SETTINGS and not flags & frames.ACK:
                self._write(frames.frame(frames.SETTINGS, frames.ACK, 0))
            if stream_id not in self._receivers:
                continue
            while kind == frames.DATA and payload:
                size = PREFIX_BYTES + PREFIX.unpack_from(payload)[1]
                self._receivers[stream_id](payload[PREFIX_BYTES:size])
                payload = payload[size:]
            if kind == frames.HEADERS and flags & frames.END_STREAM:
                self._receivers.pop(stream_id)(None)

    def open(
        self, row: Any, request: Any, receive: Callable[[bytes | None], None], seconds: int = 0
    ) -> int:
        """Start a call, which is unary if it has a timeout, and return its stream ID."""
        self._last_id = stream_id = self._last_id + 2
        self._receivers[stream_id] = receive
        headers = {
            b":method": b"POST",
            b":scheme": b"http",
            b":path": row.rpc.encode(),
            b":authority": b"kv",
            b"content-type": b"application/grpc",
        }
        if seconds:
            headers[b"grpc-timeout"] = b"%dS" % seconds
        block = b"".join(field(name, value) for name, value in headers.items())
        head = frames.frame(frames.HEADERS, frames.END_HEADERS, stream_id, block)
        self._write(head + _data(stream_id, request, frames.END_STREAM if seconds else 0))
        return stream_id

    def is_open(self, stream_id: int) -> bool:
        return stream_id in self._receivers

    def send(self, stream_id: int, request: Any) -> None:
        self._write(_data(stream_id, request, 0))

    def _write(self, data: bytes) -> None:
        if not self.transport.is_closing():
            self.transport.write(data)

    async def call(self, row: Any, request: Any, seconds: int = TIMEOUT_SECONDS) -> Any:
        """Make a unary call. Return its response, or None if it failed."""
        responses: asyncio.Queue[bytes | None] = asyncio.Queue()
        self.open(row, request, responses.put_nowait, seconds)
        message = await responses.get()
        return None if message is None else decode(row.response, message)


def _data(stream_id: int, request: Any, flags: int) -> bytes:
    message = encode(request)
    return frames.frame(frames.DATA, flags, stream_id, PREFIX.pack(0, len(message)) + message)


class Fleet:
    """Programs that start together, watch a key, and keep a key of their own under a lease.

    Attributes:
        ready: The clients that are registered and have renewed.
        lost: The leases that a member reported as expired.
        given_up: The leases whose renewal got no response within the TTL.
    """

    def __init__(self, hosts: list[Host], name: bytes, size: int) -> None:
        self._name = name
        self._rng = random.Random(size)
        self._channels: list[Channel] = []
        self.ready = self.lost = self.given_up = 0
        self._tasks = [
            asyncio.create_task(self._run(hosts[number % len(hosts)], number))
            for number in range(size)
        ]

    def __enter__(self) -> Fleet:
        return self

    def __exit__(self, *_: object) -> None:
        """Kill all programs."""
        for task in self._tasks:
            task.cancel()
        for channel in self._channels:
            channel.transport.close()

    async def _run(self, host: Host, number: int) -> None:
        channel = await Channel.connect(host)
        self._channels.append(channel)
        watch = t.WatchRequest(create_request=t.WatchCreateRequest(b"bell"))
        created: asyncio.Queue[bytes | None] = asyncio.Queue()
        channel.open(calls.WATCH, watch, created.put_nowait)
        await created.get()
        while True:
            if lease := await self._register(channel, b"%b/%d" % (self._name, number)):
                await self._renew(channel, lease)
            else:
                await asyncio.sleep(self._rng.uniform(1.0, 2.0))

    async def _register(self, channel: Channel, key: bytes) -> int:
        """Return the lease of a new registration, or 0."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(TIMEOUT_SECONDS):
                grant = await channel.call(calls.LEASE_GRANT, t.LeaseGrantRequest(TTL_SECONDS))
                if grant and await channel.call(calls.PUT, t.PutRequest(key, b"up", grant.ID)):
                    return int(grant.ID)
        return 0

    async def _renew(self, channel: Channel, lease: int) -> None:
        """Renew a lease until it is lost."""
        loop, request = asyncio.get_running_loop(), t.LeaseKeepAliveRequest(lease)
        renewed_at, is_ready, is_lost = loop.time(), False, False

        def receive(message: bytes | None) -> None:
            nonlocal renewed_at, is_ready, is_lost
            if message is None or is_lost:
                return
            if decode(t.LeaseKeepAliveResponse, message).TTL:
                self.ready += not is_ready
                renewed_at, is_ready = loop.time(), True
            else:
                self.lost += 1
                is_lost = True

        stream_id = channel.open(calls.LEASE_KEEP_ALIVE, request, receive)
        while not is_lost:
            await asyncio.sleep(REPEAT_SECONDS)
            waited = loop.time() - renewed_at
            if waited > TTL_SECONDS:
                self.given_up += 1
                is_lost = True
            elif not channel.is_open(stream_id):
                stream_id = channel.open(calls.LEASE_KEEP_ALIVE, request, receive)
            elif waited > TTL_SECONDS / 3 or not is_ready:
                channel.send(stream_id, request)
        self.ready -= is_ready
