"""The gateway's own responses."""

import re

import pytest

from tests.kvstore.gateway.support import FakeInstance, echo_request, gateway


@pytest.mark.parametrize(
    ("start", "status"),
    [
        (b"GET /nothing HTTP/1.1", b"404"),
        (b"HEAD /nothing HTTP/1.1", b"404"),
        (b"GET /web HTTP/1.1\r\nAccept: text/html\r\nSec-Fetch-Mode: navigate", b"30"),
        (b"GET / HTTP/1.1\r\nContent-Length: x", b"400"),
    ],
)
async def test_own_response_has_a_date(start: bytes, status: bytes) -> None:
    async with gateway(await FakeInstance(echo_request).start()) as front:
        response = await front.send(start + b"\r\nHost: x\r\nConnection: close\r\n\r\n")
    assert response.startswith(b"HTTP/1.1 " + status)
    assert re.search(rb"\r\nDate: \w{3}, \d\d \w{3} \d{4} [\d:]{8} GMT\r\n", response)
