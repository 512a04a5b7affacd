"""The reasons that the agent gives when no member serves a request."""

import asyncio
import socket
import ssl

import pytest

from kvstore.agent.config_url.members import Members, Request, UnavailableError


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_stopped_member_is_described_briefly(scheme: str) -> None:
    async def read(url: str) -> None:
        members = Members([url], ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        try:
            await members.send(Request("GET", "/v1/config", {}))
        finally:
            await members.close()

    with socket.socket() as not_listening:
        not_listening.bind(("127.0.0.1", 0))
        url = f"{scheme}://127.0.0.1:{not_listening.getsockname()[1]}"
        with pytest.raises(UnavailableError) as raised:
            asyncio.run(read(url))
    assert str(raised.value) == f"{url}: connection refused"
