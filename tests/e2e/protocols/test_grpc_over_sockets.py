"""Tests for gRPC alongside HTTP/1 on a real port, using third-party clients."""

import asyncio
import contextlib
import re

import grpc
import pytest

from kvstore.member.rpc.context import CallContext
from kvstore.shared.http.h2.frames import PREFACE, SETTINGS, frame
from tests.e2e.sockets import post, serving
from tests.kvstore.member.server.grpc.peers import Table, prefixed
from tests.support.tools import needs
from tests.support.waiting import until

pytestmark = pytest.mark.both_loops

SECONDS = 10.0


async def run(*command):
    """Run a program, check that it succeeds, and return its output."""
    process = await asyncio.create_subprocess_exec(
        *command, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
    )
    async with asyncio.timeout(60.0):
        output, _ = await process.communicate()
    assert process.returncode == 0, output.decode()
    return output.decode()


@contextlib.asynccontextmanager
async def served(**limits):
    """Serve a table of calls over gRPC."""
    table = Table()
    async with serving(grpc=table, **limits) as rig:
        yield rig, table


class Stub:
    """A blocking grpcio client. Calls run in threads to keep the server's loop free."""

    def __init__(self, target, **options):
        pairs = [("grpc.enable_retries", 0), *options.items()]
        self.channel = grpc.insecure_channel(target, pairs)

    async def unary(self, path, message, **arguments):
        call = self.channel.unary_unary(path)
        return await asyncio.to_thread(call, message, timeout=SECONDS, **arguments)

    async def stream(self, path, messages, **arguments):
        call = self.channel.stream_stream(path)
        arguments.setdefault("timeout", SECONDS)
        return await asyncio.to_thread(lambda: list(call(iter(messages), **arguments)))

    async def error(self, work):
        with pytest.raises(grpc.RpcError) as raised:
            await work
        return raised.value.code(), raised.value.details()


@contextlib.asynccontextmanager
async def stub(rig, **options):
    client = Stub(options.pop("target", f"127.0.0.1:{rig.port}"), **options)
    try:
        yield client
    finally:
        await asyncio.to_thread(client.channel.close)


async def test_http1_and_http2_share_one_port():
    async with served() as (rig, _), stub(rig) as client:
        assert (await rig.fetch(post("/v3/kv/range", b'{"key":"YQ=="}'))).status == 200
        assert await client.unary("/a.B/Echo", b"hello") == b"hello"
        assert rig.connection_limit.open >= 1
        assert rig.counters.http2.connections_open == 1


async def test_grpcio_client_makes_every_kind_of_call():
    async with served() as (rig, table), stub(rig) as client:
        assert await client.unary("/a.B/Echo", b"") == b""
        messages = [b"%d" % number for number in range(200)]
        assert await client.stream("/a.B/Chat", messages) == messages
        counted = await client.stream("/a.B/Count", [b"500"])
        assert counted[::2] == [b"%d" % number for number in range(500)]
        assert await client.stream("/a.B/Collect", messages) == [b"".join(messages)]
        metadata = [("token", "secret"), ("hasleader", "true")]
        await client.unary("/a.B/Echo", b"x", metadata=metadata)
        caller = table.callers[-1]
        assert caller == CallContext(
            "secret", caller.timeout_seconds, has_leader=True, address="127.0.0.1"
        )
        assert 0 < caller.timeout_seconds < SECONDS + 1


async def test_grpcio_client_understands_errors():
    async with served() as (rig, _), stub(rig) as client:
        details = "größer als 100 %\n"
        assert await client.error(client.unary("/a.B/Fail", details.encode())) == (
            grpc.StatusCode.NOT_FOUND,
            details,
        )
        assert await client.error(client.unary("/a.B/None", b"")) == (
            grpc.StatusCode.UNIMPLEMENTED,
            "unknown method None for service a.B",
        )
        rejected = grpc.StatusCode.PERMISSION_DENIED, "not for you"
        assert await client.error(client.stream("/a.B/Refuse", [])) == rejected
        assert await client.error(client.stream("/a.B/Refuse", [b"x"])) == rejected


async def test_large_messages_in_both_directions():
    options = {"grpc.max_receive_message_length": -1}
    async with (
        served(max_request_bytes=8 * 2**20) as (rig, _),
        stub(rig, **options) as client,
    ):
        large = bytes(range(256)) * 32 * 1024
        responses = await asyncio.gather(*(client.unary("/a.B/Echo", large) for _ in range(4)))
        assert [response == large for response in responses] == [True] * 4
        assert await client.stream("/a.B/Collect", [large, b"x", large]) == [large + b"x" + large]
        code, details = await client.error(client.unary("/a.B/Echo", bytes(9 * 2**20)))
        assert code is grpc.StatusCode.RESOURCE_EXHAUSTED
        assert details.startswith("grpc: received message larger than max (9437184 vs. ")


async def test_small_windows_do_not_stall_responses():
    options = {"grpc.http2.lookahead_bytes": 1024, "grpc.http2.bdp_probe": 0}
    async with served() as (rig, _), stub(rig, **options) as client:
        assert await client.unary("/a.B/Big", b"3000000") == bytes(3_000_000)
        counted = await client.stream("/a.B/Count", [b"3000"])
        assert len(counted) == 6000


async def test_canceled_call_is_abandoned():
    async with served() as (rig, table), stub(rig) as client:
        future = client.channel.unary_unary("/a.B/Later").future(b"mine")
        await until(lambda: table.replies)
        future.cancel()
        await until(lambda: table.left == [b"mine"])
        call = client.channel.stream_stream("/a.B/Hang")(iter([b"x"]))
        await until(lambda: rig.counters.streams_open == 1)
        call.cancel()
        await until(lambda: table.ended == ["CancelledError"])
        assert rig.counters.http2.client_resets == 2


async def test_shutdown_is_reported_to_client():
    async with served() as (rig, _), stub(rig) as client:
        hanging = asyncio.ensure_future(client.error(client.stream("/a.B/Hang", [b"x"])))
        await until(lambda: rig.counters.streams_open == 1)
        await rig.server.stop(2.0)
        stopped = grpc.StatusCode.UNAVAILABLE, "etcdserver: server stopped"
        assert await hanging == stopped
        await until(lambda: rig.connection_limit.open == 0)


async def test_unix_socket_serves_http1_and_http2(tmp_path, monkeypatch):
    # Socket paths are limited to about 100 characters, so use a relative one.
    monkeypatch.chdir(tmp_path)
    async with served() as (rig, _):
        await rig.server.start(["unix://localhost:2379"])
        async with stub(rig, target="unix:localhost:2379") as client:
            assert await client.unary("/a.B/Echo", b"hello") == b"hello"
        reader, writer = await asyncio.open_unix_connection("localhost:2379")
        writer.write(post("/v3/kv/range", b'{"key":"YQ=="}'))
        assert (await reader.readline()).startswith(b"HTTP/1.1 200 ")
        writer.close()


async def test_http_only_urls_leave_other_urls_to_grpc():
    async with served() as (rig, _):
        await rig.server.start(["http://localhost:0"], (), ["http://localhost:0"])
        (_, both), (_, grpc_port), (_, http_port) = rig.addresses
        rig.port = grpc_port
        async with stub(rig) as client:
            assert await client.unary("/a.B/Echo", b"hello") == b"hello"
        rejected = await rig.fetch(post("/v3/kv/range", b"{}"))
        assert rejected.status == 421
        assert "--listen-client-http-urls" in rejected.json["message"]
        rig.port = http_port
        assert (await rig.fetch(post("/v3/kv/range", b'{"key":"YQ=="}'))).status == 200
        assert (await rig.fetch(PREFACE)).status == 505
        assert both


async def test_http1_and_http2_share_connection_limit():
    async with served(max_connections=1) as (rig, _):
        first = await rig.connect()
        first.send(PREFACE + frame(SETTINGS, 0, 0))
        await until(lambda: rig.counters.http2.connections_open == 1)
        assert (await rig.fetch(post("/v3/kv/range", b"{}"))).status == 503
        first.close()
        await until(lambda: rig.connection_limit.open == 0)
        assert (await rig.fetch(post("/v3/kv/range", b'{"key":"YQ=="}'))).status == 200


@needs("h2load")
async def test_h2load_with_many_streams(tmp_path):
    body = tmp_path / "body"
    body.write_bytes(prefixed(b"hello"))
    async with served() as (rig, _):
        output = await run(
            *("h2load", "-n", "4000", "-c", "4", "-m", "100", "-d", str(body)),
            *("-H", "content-type: application/grpc"),
            f"http://127.0.0.1:{rig.port}/a.B/Echo",
        )
        assert re.search(r"4000 succeeded, 0 failed, 0 errored, 0 timeout", output)
        await until(lambda: rig.counters.http2.connections_open == 0)
        assert rig.counters.http2.responses[0] == 4000
        assert rig.counters.http2.broken_connections == 0
