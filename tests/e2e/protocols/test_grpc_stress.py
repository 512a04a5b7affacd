"""gRPC stress tests on real nodes: thousands of streams, tiny windows and cancellations."""

import asyncio
import re
import shutil
import struct
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path

import grpc.aio
import pytest

from kvstore.member.api.grpc.encode import encode
from kvstore.types import PutRequest, RangeRequest, Record, WatchCreateRequest, WatchRequest
from tests.e2e.cluster import Cluster
from tests.e2e.processes import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.long]

H2LOAD = shutil.which("h2load")
CALLS = 12_000
STREAMS = 3_000
VALUE_BYTES = 3_000
CANCELLED = 400
END_SECONDS = 20.0


def framed(path: Path, request: Record) -> Path:
    message = encode(request)
    path.write_bytes(struct.pack(">BI", 0, len(message)) + message)
    return path


@pytest.mark.skipif(H2LOAD is None, reason="h2load is not installed (nghttp2-client)")
@pytest.mark.parametrize("window_bits", [10, 16, 30])
def test_h2load_with_thousands_of_streams(
    shared_cluster: Cluster, tmp_path: Path, window_bits: int
) -> None:
    """With a 1 KB stream window, a 3 KB response is sent in three parts."""
    assert H2LOAD is not None
    member = shared_cluster.members[1]
    with member.client() as client:
        client.put(b"stress/large", bytes(VALUE_BYTES))
    body = framed(tmp_path / "body", RangeRequest(b"stress/large"))
    rejected = member.metrics()["kvstore_http2_broken_connections_total"]
    output = subprocess.run(
        [
            *(H2LOAD, f"-n{CALLS}", "-c2", f"-m{STREAMS}", f"-w{window_bits}", f"-W{window_bits}"),
            *(f"-d{body}", "-Hcontent-type: application/grpc", "-Hte: trailers"),
            f"{member.client_url}/etcdserverpb.KV/Range",
        ],
        capture_output=True,
        text=True,
        timeout=120.0,
        check=True,
    ).stdout
    assert re.search(rf"{CALLS} done, {CALLS} succeeded, 0 failed, 0 errored, 0 timeout", output), (
        output
    )
    after = member.metrics()
    assert after["kvstore_http2_broken_connections_total"] == rejected
    assert after['kvstore_grpc_responses_total{code="0"}'] >= CALLS


async def test_canceled_calls_do_not_affect_others(shared_cluster: Cluster) -> None:
    """A canceled put may or may not be applied, and watches on the same connection continue."""
    member = shared_cluster.members[2]
    broken = member.metrics()["kvstore_http2_broken_connections_total"]
    channel = grpc.aio.insecure_channel(f"127.0.0.1:{member.node.client_port}")
    responses: list[bytes] = []

    async def requests() -> AsyncIterator[bytes]:
        create = WatchCreateRequest(key=b"stress/last")
        yield encode(WatchRequest(create_request=create))
        await asyncio.Event().wait()

    async def listen() -> None:
        async for response in channel.stream_stream("/etcdserverpb.Watch/Watch")(requests()):
            responses.append(response)  # noqa: PERF401 - the test reads it concurrently

    put = channel.unary_unary("/etcdserverpb.KV/Put")
    async with asyncio.timeout(60.0):
        listening = asyncio.create_task(listen())
        while not responses:  # The first one confirms the watch.
            assert not listening.done(), listening.exception()
            await asyncio.sleep(0.02)
        calls = []
        for number in range(CANCELLED):
            calls.append(put(encode(PutRequest(b"stress/%d" % number, bytes(VALUE_BYTES)))))
            if number % 3 == 0:
                await asyncio.sleep(0)
            calls[number // 2].cancel()
        for call in calls:
            call.cancel()
        await put(encode(PutRequest(b"stress/last", b"there")))
        while not any(b"stress/last" in response for response in responses):
            assert not listening.done(), listening.exception()
            await asyncio.sleep(0.02)
        listening.cancel()
        await asyncio.gather(listening, return_exceptions=True)
        await channel.close()
    streams = "kvstore_http_streams_open"
    await asyncio.to_thread(
        wait_for, "no stream is left", lambda: not member.metrics()[streams], END_SECONDS
    )
    assert member.metrics()["kvstore_http2_broken_connections_total"] == broken
