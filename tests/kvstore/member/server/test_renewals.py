"""An overloaded member gives renewals priority in every protocol."""

import asyncio
from unittest import mock

import hpack

from kvstore.shared.http.h2 import frames
from kvstore.shared.http.intake import Intake, Priority
from kvstore.types import calls
from tests.kvstore.member.server.stampede import Channel, served
from tests.support.host import Host
from tests.support.scenario import scenario

HEARTBEAT = "/v1/services/web/1?zone=a&ttl=30s"
HTTP = [
    ("PUT", HEARTBEAT, Priority.RENEWAL),
    ("PUT", "/v1/instances/web-1?prefix=shop/", Priority.RENEWAL),
    ("POST", "/v3/config/report", Priority.RENEWAL),
    ("POST", "/v3beta/lease/keepalive", Priority.RENEWAL),
    ("PUT", "/v1/kv/ttl=30s", Priority.CALL),
    ("POST", "/v3/kv/put", Priority.CALL),
]
GRPC = [
    ("POST", calls.CONFIG_REPORT.rpc, Priority.RENEWAL),
    ("POST", calls.LEASE_KEEP_ALIVE.rpc, Priority.RENEWAL),
    ("POST", calls.PUT.rpc, Priority.CALL),
]


async def priority_of(host: Host, transport, *chunks: bytes) -> Priority:
    """Send chunks while the member has no time, and return the best queue that they reach."""
    intake = host.service.intake
    await asyncio.sleep(0.1)
    intake._credit = 0
    with (
        mock.patch.object(Intake, "_has_time", return_value=False),
        mock.patch.object(Intake, "_serve_all"),
    ):
        for chunk in chunks:
            transport.write(chunk)
            await asyncio.sleep(0.05)
        priority = min(each for each in Priority if intake.waiting(each))
    host.run(intake._serve_all)
    return priority


def headers(encoder: hpack.Encoder, stream_id: int, method: str, target: str) -> bytes:
    fields = {":method": method, ":scheme": "http", ":authority": "127.0.0.1", ":path": target}
    if not target.startswith("/v"):
        fields["content-type"] = "application/grpc"
    return frames.frame(
        frames.HEADERS, frames.END_HEADERS, stream_id, encoder.encode(fields.items())
    )


@scenario(size=1)
async def test_http1_head_and_separate_body_have_the_priority_of_their_request(cluster):
    host = await cluster.wait_leader()
    async with served(cluster):
        for method, target, expected in HTTP:
            address = f"client{host.number}"
            transport, _ = await cluster.loop.create_connection(asyncio.Protocol, address, 2379)
            head = f"{method} {target} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 2\r\n\r\n"
            for chunk in (head.encode(), b"{}"):
                assert await priority_of(host, transport, chunk) is expected, (target, chunk)


@scenario(size=1)
async def test_http2_headers_and_data_have_the_priority_of_their_request(cluster):
    host = await cluster.wait_leader()
    async with served(cluster):
        transport, encoder = (await Channel.connect(host)).transport, hpack.Encoder()
        # The second time, the headers are only references to the table.
        for number, (method, target, expected) in enumerate((HTTP + GRPC) * 2):
            stream_id = 2 * number + 1
            data = frames.frame(frames.DATA, frames.END_STREAM, stream_id, bytes(5))
            for chunk in (headers(encoder, stream_id, method, target), data):
                assert await priority_of(host, transport, chunk) is expected, (target, chunk)


@scenario(size=1)
async def test_heartbeat_is_recognized_behind_a_waiting_poll_that_shifts_the_table(cluster):
    host = await cluster.wait_leader()
    async with served(cluster):
        transport, encoder = (await Channel.connect(host)).transport, hpack.Encoder()
        for stream_id in (1, 5, 9):
            poll = headers(encoder, stream_id, "GET", f"/v1/config?prefix=a/&revision={stream_id}")
            heartbeat = headers(encoder, stream_id + 2, "PUT", HEARTBEAT)
            assert await priority_of(host, transport, poll, heartbeat) is Priority.RENEWAL
        invalid = frames.frame(frames.HEADERS, frames.END_HEADERS, 13, b"\xff\xff")
        assert await priority_of(host, transport, invalid) is Priority.CALL
