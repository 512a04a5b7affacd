"""Tests for server shutdown."""

import asyncio
from unittest.mock import Mock

from kvstore.shared.http.server import Server
from kvstore.shared.http.server_state import HTTP2_BEGIN


class Connected(asyncio.Transport):
    """A connection to a client."""

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        """Do nothing: no more data arrives."""


async def test_shutdown_ignores_handed_over_connections() -> None:
    server = Server(Mock(), lambda: None, http2=asyncio.Protocol)
    connection = server()
    connection.connection_made(Connected())
    stopped = asyncio.create_task(server.close(3600))
    await asyncio.sleep(0)
    assert not stopped.done()
    connection.data_received(HTTP2_BEGIN)
    await asyncio.wait_for(stopped, 5)
