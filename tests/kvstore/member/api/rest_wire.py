"""One HTTP exchange with a member's real request path, over a connection in memory."""

import asyncio
import time
from functools import partial
from types import SimpleNamespace
from typing import Any

from kvstore.member.api.limits import ApiLimits
from kvstore.member.node.replication.latency_trace import EntryTimes
from kvstore.member.server.server import ClientServer
from kvstore.member.server.slow_requests import SlowRequests
from kvstore.shared.http.server import Server
from kvstore.util.time_slicing import CountedBudget
from tests.e2e.sockets import CONNECTIONS, NO_CALLS


class _Transport(asyncio.Transport):
    def __init__(self, protocol, address):
        super().__init__({"peername": (address, 1)})
        self.protocol = protocol
        self.reader = asyncio.StreamReader()
        self._is_closing = False

    def set_protocol(self, protocol):
        self.protocol = protocol

    def feed(self, data):
        if data and not self._is_closing:
            self.protocol.data_received(data)

    def write(self, data):
        if not self._is_closing:
            self.reader.feed_data(data)

    def is_closing(self):
        return self._is_closing

    def close(self):
        if not self._is_closing:
            self._is_closing = True
            self.reader.feed_eof()
            asyncio.get_running_loop().call_soon(self.protocol.connection_lost, None)

    def ignore(self, *_):
        pass

    abort = close
    can_write_eof = pause_reading = resume_reading = set_write_buffer_limits = ignore

    def get_write_buffer_size(self):
        return 0


def server_of(service, router=None):
    """Create a server whose REST requests go to ``router``, if there is one."""
    server: Any = ClientServer(
        service,
        ApiLimits(),
        bytes,
        lambda: CountedBudget(1000),
        grpc=NO_CALLS,
        slow_requests=SlowRequests(3600.0, EntryTimes(time.monotonic)),
    )
    if router is not None:
        server._rest = server._routes._rest = router
    return server


async def exchange(server, caller, version, raw):
    """Send a request as ``caller``, and return the response."""
    server._shared.callers.identify = lambda *_: caller
    server.connection_limit.take()
    http = server._dispatcher(server._routes.clients, checks_access=True)
    protocol = Server(http, lambda: None, http2=partial(server._grpc, http), heads=http.heads)()
    transport = _Transport(protocol, caller.address)
    protocol.connection_made(transport)
    writer = SimpleNamespace(write=transport.feed, close=transport.close)
    connection = CONNECTIONS[version](transport.reader, writer)
    try:
        connection.send(raw)
        return await connection.read_response(raw.split()[0].decode())
    finally:
        connection.close()
