"""The asyncio client and real client servers on a cluster in virtual time."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any
from unittest import mock

from kvstore.client import AsyncStore
from kvstore.client.transport.aio import AsyncConnection, AsyncEndpoint, AsyncTransport
from kvstore.member.api.limits import ApiLimits
from kvstore.member.server import server
from kvstore.member.server.slow_requests import SlowRequests
from tests.support.cluster import Cluster
from tests.support.host import Host


class VirtualConnection(AsyncConnection):
    def is_idle(self) -> bool:
        return not (self._writer.is_closing() or self._reader.at_eof())


class VirtualTransport(AsyncTransport):
    """Connects over the cluster's in-memory network."""

    def __init__(self, hosts: list[Host]) -> None:
        urls = [f"http://{name_of(host)}:2379" for host in hosts]
        super().__init__(urls, 10.0, clock=asyncio.get_running_loop().time)

    async def reconnect(
        self, endpoint: AsyncEndpoint, seconds: float, handshake_seconds: float = 0.0
    ) -> AsyncConnection:
        loop = asyncio.get_running_loop()
        reader = asyncio.StreamReader()
        host = endpoint.host
        transport, protocol = await loop.create_connection(
            lambda: asyncio.StreamReaderProtocol(reader), host, endpoint.port
        )
        return VirtualConnection(
            reader, asyncio.StreamWriter(transport, protocol, reader, loop), host
        )


def name_of(host: Host) -> str:
    return f"client{host.member_id:x}"


async def serve(host: Host) -> None:
    """Open the client port of a running member."""

    async def start() -> None:
        clients = server.ClientServer(
            host.service,
            ApiLimits(),
            bytes,
            host.node.round_robin.new_budget,
            slow_requests=SlowRequests(60.0, host.node.replication.entry_times),
        )
        await clients.start([f"http://{name_of(host)}:2379"])

    with mock.patch.object(server, "open_listeners", host.cluster.wire.listen):
        await host.running.finish(start())


async def serve_all(cluster: Cluster) -> tuple[Host, Host, Host]:
    """Open all client ports. Return the two followers and the leader."""
    for host in cluster.hosts:
        await serve(host)
    first, second = await cluster.followers()
    return first, second, await cluster.wait_leader()


@contextlib.asynccontextmanager
async def store(*hosts: Host) -> AsyncIterator[Any]:
    """Connect to these members, in this order."""
    async with AsyncStore(VirtualTransport(list(hosts))) as db:
        yield db
    # Lets the tasks of closed watches end.
    await asyncio.sleep(0.1)
