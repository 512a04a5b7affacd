"""A proxy and scripted instances on loopback sockets."""

import asyncio
import random
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Protocol, Self

from kvstore.gateway.consumer_registry import ConsumerRegistry
from kvstore.gateway.proxy.dispatcher import Dispatcher
from kvstore.gateway.proxy.handler import Proxy
from kvstore.gateway.telemetry.recorder import Recorder
from kvstore.routes.services.instances import ServiceInstance
from kvstore.routes.table.table import RoutingTable
from kvstore.shared.http.server import Server
from kvstore.shared.tracing.sampling import sampler

Reader = asyncio.StreamReader
Writer = asyncio.StreamWriter
Responder = Callable[[bytes, Reader, Writer], Awaitable[None]]


async def echo_request(head: bytes, reader: Reader, writer: Writer) -> None:
    """Read the request body and echo the entire request."""
    length = int(head.lower().partition(b"content-length: ")[2].partition(b"\r\n")[0] or 0)
    body = await reader.readexactly(length)
    if b"chunked" in head.lower():
        body = await reader.readuntil(b"0\r\n\r\n")
    request = head + body
    writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(request), request))


async def _no_keys(url: str) -> bytes:
    raise OSError(f"tests must not fetch {url}")


class FakeInstance:
    """A scripted HTTP/1 service instance.

    Attributes:
        heads: The request heads it received.
        connections: The number of connections it accepted.
    """

    def __init__(self, respond: Responder, tls: ssl.SSLContext | None = None) -> None:
        self._respond = respond
        self._tls = tls
        self.heads: list[bytes] = []
        self.connections = 0
        self.port = 0

    async def start(self) -> Self:
        """Listen on a free port."""
        self._server = await asyncio.start_server(
            self._serve, "127.0.0.1", self.port, ssl=self._tls
        )
        self.port = self._server.sockets[0].getsockname()[1]
        return self

    async def stop(self) -> None:
        """Stop accepting connections."""
        # asyncio leaks a socket that it has accepted if the server closes in the same iteration.
        for each in self._server.sockets or ():
            asyncio.get_running_loop().remove_reader(each.fileno())
        await asyncio.sleep(0)
        self._server.close()

    async def _serve(self, reader: Reader, writer: Writer) -> None:
        self.connections += 1
        try:
            while not writer.is_closing():
                head = await reader.readuntil(b"\r\n\r\n")
                self.heads.append(head)
                await self._respond(head, reader, writer)
                await writer.drain()
        except asyncio.IncompleteReadError, ConnectionError:
            pass
        finally:
            writer.close()


class Listening(Protocol):
    """A test instance of any protocol."""

    @property
    def port(self) -> int:
        """The listening port."""

    async def stop(self) -> None:
        """Stop accepting connections."""


class Gateway:
    """A proxy on a free port."""

    def __init__(
        self,
        port: int,
        proxy: Proxy,
        dispatcher: Dispatcher,
        registry: ConsumerRegistry,
        server: Server,
    ) -> None:
        self.server = server
        self.port = port
        self.proxy = proxy
        self.dispatcher = dispatcher
        self.registry = registry

    async def open(self) -> tuple[Reader, Writer]:
        """Open a connection to the proxy."""
        return await asyncio.open_connection("127.0.0.1", self.port)

    async def send(self, request: bytes) -> bytes:
        """Send raw bytes and return everything received until the connection closes."""
        reader, writer = await self.open()
        writer.write(request)
        try:
            async with asyncio.timeout(10):
                return await reader.read()
        finally:
            writer.close()


@asynccontextmanager
async def gateway(*servers: Listening, protocol: str = "http") -> AsyncIterator[Gateway]:
    """Run a proxy with these servers as the instances of ``web``."""
    loop = asyncio.get_running_loop()
    registry = ConsumerRegistry(_no_keys, loop.time, lambda: 1.8e9)
    records = Recorder(sampler(1.0))
    dispatcher = Dispatcher(registry, records, random.Random(1), lambda: 1_800_000_000_000_000_000)
    proxy = Proxy(registry, dispatcher)
    entries = {
        b"services/web/%d" % number: ServiceInstance(
            "web", str(number), f"127.0.0.1:{fake.port}", protocol
        )
        for number, fake in enumerate(servers)
    }
    proxy.table = RoutingTable().with_instances(entries)
    server = Server(proxy, lambda: None)
    listening = await loop.create_server(server, "127.0.0.1", 0)
    try:
        yield Gateway(listening.sockets[0].getsockname()[1], proxy, dispatcher, registry, server)
    finally:
        listening.close()
        for connection in list(server.connections):
            connection.abort()
        dispatcher.close()
        registry.close()
        for fake in servers:
            await fake.stop()
