"""Tests of real clients at and just above the limits in docs/reference/limits.md."""

import asyncio
import base64
import contextlib
import io
import itertools
import json
import re
import shutil
import subprocess
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

import aiohttp
import etcd3gw
import grpc.aio
import pytest

from kvstore import connect
from kvstore import types as t
from kvstore.member.api.grpc.encode import encode
from kvstore.member.api.json.streams import BUFFERED_BYTES_MAX, EVENTS_PER_SLICE
from kvstore.member.api.limits import ApiLimits
from kvstore.shared.http.h2.frames import END_HEADERS, HEADERS, PREFACE, SETTINGS, frame
from kvstore.shared.http.h2.hpack_encode import request_block
from kvstore.shared.http.h2.limits import RESET_BURST
from kvstore.shared.http.head_parser import HEAD_BYTES_MAX, HEADERS_MAX
from kvstore.store.watch.limits import WatchLimits
from tests.e2e.cluster import HOST, Cluster
from tests.e2e.conftest import ClusterMaker, add_users
from tests.e2e.processes import Member, Program
from tests.kvstore.member.api.grpc.oracle import class_of
from tests.kvstore.shared.http.h2.raw import reset

pytestmark = [pytest.mark.timeout(300), pytest.mark.long]

LIMITS = ApiLimits()
SECONDS = 120.0
MIB = 1024 * 1024
WATCH = "/etcdserverpb.Watch/Watch"
KEEP_ALIVE = "/etcdserverpb.Lease/LeaseKeepAlive"


@pytest.fixture(scope="module")
def member(new_cluster_of_module: ClusterMaker) -> Member:
    """Start a member with the default limits."""
    return new_cluster_of_module(size=1).members[0]


@pytest.fixture
def strict(new_cluster: ClusterMaker) -> Member:
    """Start a member whose limits are cheap to reach, and whose log is new."""
    flags = {
        "max-request-bytes": 2 * MIB // 3,
        "response-bytes-max": MIB,
        "max-watch-streams": 2,
        "max-watchers-per-stream": 1,
        "max-concurrent-streams": 4,
    }
    arguments = [f"--{flag}={value}" for flag, value in flags.items()]
    return new_cluster(size=1, flags=arguments).members[0]


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def channel_to(member: Member) -> grpc.aio.Channel:
    return grpc.aio.insecure_channel(member.client_url.removeprefix("http://"))


async def open_stream(
    channel: grpc.aio.Channel, path: str, request: t.Record, response: type[t.Record]
) -> tuple[Any, Any]:
    """Start a streaming call, and return it with its first response."""
    call = channel.stream_stream(path, None, class_of(response).FromString)(timeout=SECONDS)
    await call.write(encode(request))
    return call, await call.read()


async def open_watch(channel: grpc.aio.Channel, key: bytes) -> Any:
    request = t.WatchRequest(create_request=t.WatchCreateRequest(key))
    call, response = await open_stream(channel, WATCH, request, t.WatchResponse)
    assert response.created
    return call


async def renew(channel: grpc.aio.Channel, lease: int) -> Any:
    request = t.LeaseKeepAliveRequest(lease)
    call, response = await open_stream(channel, KEEP_ALIVE, request, t.LeaseKeepAliveResponse)
    assert response.TTL > 0
    return call


async def repeat(count: int, start: Callable[[], Awaitable[Any]]) -> list[Any]:
    """Run calls a few hundred at a time, and return their results."""
    results: list[Any] = []
    while len(results) < count:
        results += await asyncio.gather(*[start() for _ in range(min(500, count - len(results)))])
    return results


# --- The same request on every protocol -----------------------------------------------------------


async def put_over_grpc(member: Member, values: list[bytes], headers: dict[str, str]) -> str:
    puts = [t.RequestOp(request_put=t.PutRequest(b"%d" % n, v)) for n, v in enumerate(values)]
    async with channel_to(member) as channel:
        call = channel.unary_unary("/etcdserverpb.KV/Txn")
        try:
            await call(encode(t.TxnRequest(success=puts)), metadata=tuple(headers.items()))
        except grpc.aio.AioRpcError as error:
            return str(error.details())
    return ""


def json_txn(values: list[bytes]) -> dict[str, Any]:
    puts = [{"key": b64(b"%d" % n), "value": b64(value)} for n, value in enumerate(values)]
    return {"success": [{"request_put": put} for put in puts]}


async def post(url: str, body: dict[str, Any], headers: dict[str, str]) -> str:
    data = json.dumps(body).encode()
    async with (
        aiohttp.ClientSession(headers=headers) as session,
        session.post(url, data=io.BytesIO(data)) as response,
    ):
        return "" if response.ok else await response.text()


async def put_over_json(member: Member, values: list[bytes], headers: dict[str, str]) -> str:
    return await post(member.client_url + "/v3/kv/txn", json_txn(values), headers)


async def put_over_rest(member: Member, values: list[bytes], headers: dict[str, str]) -> str:
    puts = [{"put": str(n), "value": value.decode()} for n, value in enumerate(values)]
    return await post(member.client_url + "/v1/txn", {"then": puts}, headers)


async def put_over_websocket(member: Member, values: list[bytes], headers: dict[str, str]) -> str:
    async with aiohttp.ClientSession(headers=headers) as session:
        try:
            async with session.ws_connect(member.client_url + "/v3/kv/txn") as socket:
                await socket.send_json(json_txn(values))
                message = await socket.receive()
        except (aiohttp.WSServerHandshakeError, ConnectionError) as error:
            return str(error)
    return str(message.json().get("message", "") if isinstance(message.data, str) else message)


Put = Callable[[Member, list[bytes], dict[str, str]], Awaitable[str]]
"""Writes values in one transaction, and returns the error message or an empty string."""
PROTOCOLS = pytest.mark.parametrize(
    "put", [put_over_grpc, put_over_json, put_over_rest, put_over_websocket]
)


@PROTOCOLS
async def test_size_and_operation_limits_hold(member: Member, put: Put) -> None:
    largest = b"v" * (LIMITS.max_request_bytes - 64)
    assert await put(member, [largest], {}) == ""
    assert "request is too large" in await put(member, [largest + b"v" * 64], {})
    assert await put(member, [b"v"] * LIMITS.max_txn_ops, {}) == ""
    assert "too many operations" in await put(member, [b"v"] * (LIMITS.max_txn_ops + 1), {})
    assert "--max-txn-ops allows 128" in member.output()


@PROTOCOLS
async def test_header_limits_hold(member: Member, put: Put) -> None:
    assert await put(member, [b"v"], {"x-long": "v" * (HEAD_BYTES_MAX - 1024)}) == ""
    assert await put(member, [b"v"], {f"x-{n}": "v" for n in range(HEADERS_MAX - 20)}) == ""
    assert await put(member, [b"v"], {"x-long": "v" * HEAD_BYTES_MAX}) != ""


@PROTOCOLS
async def test_unread_oversized_request_is_logged_once(strict: Member, put: Put) -> None:
    for _ in range(2):
        with contextlib.suppress(aiohttp.ClientError):
            assert await put(strict, [b"v" * 2 * MIB], {}) != ""
    await asyncio.to_thread(strict.wait_output, "--max-request-bytes")
    assert strict.output().count("reached a limit") == 1


@pytest.mark.skipif(not shutil.which("curl"), reason="curl is not installed")
@pytest.mark.parametrize("version", ["--http1.1", "--http2-prior-knowledge"])
def test_curl_can_name_a_long_key(member: Member, version: str) -> None:
    url = f"{member.client_url}/v1/kv/{'k' * 20_000}"
    command = ["curl", "-fs", version, url]
    subprocess.run([*command, "-X", "PUT", "-d", version], capture_output=True, check=True)
    assert subprocess.check_output(command, text=True) == version


async def test_oversized_stream_message_is_an_error(member: Member) -> None:
    create = {"create_request": {"key": b64(bytes(LIMITS.json_body_bytes_max))}}
    assert "larger than max" in await post(member.client_url + "/v3/watch", create, {})


# --- Many calls on one connection -----------------------------------------------------------------


async def test_thousands_of_streams_leave_room_for_calls(member: Member) -> None:
    """Clients such as jetcd and Node's etcd3 open a stream per watch or lease."""
    with member.client() as client:
        lease = client.lease_grant(600).ID
    async with channel_to(member) as channel:
        streams_max = WatchLimits().streams_max
        watches = await repeat(streams_max, lambda: open_watch(channel, b"many"))
        renewals = await repeat(RESET_BURST + 1, lambda: renew(channel, lease))
        # Send no request: if a write races with the rejection, grpcio replaces the status.
        with pytest.raises(grpc.aio.AioRpcError, match="too many requests"):
            await channel.stream_stream(WATCH)(timeout=SECONDS).read()
        put = channel.unary_unary("/etcdserverpb.KV/Put")
        await put(encode(t.PutRequest(b"many", b"1")), timeout=SECONDS)
        for response in await asyncio.gather(*[call.read() for call in watches]):
            assert response.events[0].kv.value == b"1"
        assert not any(call.done() for call in renewals)
        for call in (*watches[1:], *renewals):
            call.cancel()
        await put(encode(t.PutRequest(b"many", b"2")), timeout=SECONDS)
        assert (await watches[0].read()).events[0].kv.value == b"2"
    assert f"--max-watch-streams allows {streams_max}" in member.output()


async def test_burst_of_writes_waits_instead_of_failing(member: Member) -> None:
    async with channel_to(member) as channel:
        grant = channel.unary_unary("/etcdserverpb.Lease/LeaseGrant")
        request = encode(t.LeaseGrantRequest(600))
        responses = await asyncio.gather(*[grant(request) for _ in range(7_000)])
    assert len(set(responses)) == 7_000


async def test_concurrent_large_reads_wait_instead_of_failing(member: Member) -> None:
    async with channel_to(member) as channel:
        await channel.unary_unary("/etcdserverpb.KV/Put")(encode(t.PutRequest(b"big", bytes(MIB))))
        get = channel.unary_unary("/etcdserverpb.KV/Range", None, len)
        count = 3 * LIMITS.unsent_bytes_max // MIB
        sizes = await asyncio.gather(*[get(encode(t.RangeRequest(b"big"))) for _ in range(count)])
    assert min(sizes) > MIB


async def test_rapid_reset_flood_is_stopped_and_logged(strict: Member) -> None:
    block = request_block(b"POST /etcdserverpb.KV/Range HTTP/1.1\r\nHost: store", 0)
    block += b"\0\x0ccontent-type\x10application/grpc"
    flood = [frame(HEADERS, END_HEADERS, n, block) + reset(n) for n in range(1, 8 * RESET_BURST, 2)]
    reader, writer = await asyncio.open_connection(HOST, strict.node.client_port)
    with contextlib.closing(writer):
        writer.write(PREFACE + frame(SETTINGS, 0, 0) + b"".join(flood))
        await reader.readuntil(b"too many streams reset")
    await asyncio.to_thread(strict.wait_output, "reached a limit: too many streams reset")


async def test_log_names_the_flags_of_stream_and_response_limits(strict: Member) -> None:
    with strict.client() as client:
        lease = client.lease_grant(600).ID
        for key in (b"a", b"b"):
            client.put(key, bytes(3 * MIB // 5))
    async with channel_to(strict) as channel:
        with pytest.raises(grpc.aio.AioRpcError, match="RESOURCE_EXHAUSTED"):
            await channel.unary_unary("/etcdserverpb.KV/Range")(encode(t.RangeRequest(b"a", b"c")))
        watches = await repeat(2, lambda: open_watch(channel, b"a"))
        await watches[0].write(encode(t.WatchRequest(create_request=t.WatchCreateRequest(b"b"))))
        assert (await watches[0].read()).canceled
        idle = await renew(channel, lease)
        await renew(channel, lease)
        assert await idle.code() is grpc.StatusCode.UNAVAILABLE
        async with (
            aiohttp.ClientSession() as session,
            session.get(strict.client_url + "/v1/kv/a?watch") as response,
        ):
            assert "--max-watch-streams" in await response.text()
    for flag in (
        "response-bytes-max",
        "max-watchers-per-stream",
        "max-concurrent-streams",
        "max-watch-streams",
    ):
        assert strict.output().count(f" --{flag}") == 1, flag


# --- Watches above every chunk size ---------------------------------------------------------------

KEYS = [b"wide/%04d" % number for number in range(4 * EVENTS_PER_SLICE + 1)]


@pytest.fixture(scope="module")
def start_revision(member: Member) -> int:
    """Write more history than any buffer holds, and delete it in one revision."""
    value = b"v" * (3 * BUFFERED_BYTES_MAX // len(KEYS))
    with member.client() as client:
        for key in KEYS:
            client.put(key, value)
        first = client.get(KEYS[0]).kvs[0].mod_revision
        client.delete(b"wide/", b"wide0")
    return first


def take(events: Iterator[Any]) -> list[Any]:
    return list(itertools.islice(events, 2 * len(KEYS)))


def test_python_client_replays_a_large_history(member: Member, start_revision: int) -> None:
    with connect(member.client_url) as db, db.watch("wide/", after=start_revision - 1) as changes:
        assert [change.key.encode() for change in take(changes)] == KEYS * 2


def test_etcd3gw_replays_a_large_history(member: Member, start_revision: int) -> None:
    client = etcd3gw.client(host=HOST, port=member.node.client_port, api_path="/v3/")
    with client.session:
        events, cancel = client.watch_prefix("wide/", start_revision=start_revision, prev_kv=True)
        keys = [event["kv"]["key"] for event in take(events)]
        cancel()
    assert keys == KEYS * 2


@pytest.mark.parametrize("program", ["curl", "etcdctl"])
def test_command_replays_a_large_history(
    member: Member, start_revision: int, program: str, tmp_path: Path
) -> None:
    if not shutil.which(program):
        pytest.skip(f"{program} is not installed")
    url = member.client_url
    arguments = {
        "curl": ["-sN", f"{url}/v1/kv/wide/?prefix&watch&revision={start_revision - 1}"],
        "etcdctl": [f"--endpoints={url}", "watch", "--prefix", "wide/", f"--rev={start_revision}"],
    }
    watcher = Program(program, [program, *arguments[program]], tmp_path / "log")
    watcher.start()
    try:
        with member.client() as client:
            client.put(b"wide/last", program)
        watcher.wait_output(program + ('"' if program == "curl" else "\n"))
    finally:
        watcher.discard()
    assert re.findall(rb"wide/\d+", watcher.output().encode()) == KEYS * 2


def test_watch_with_credentials_resumes_when_auth_is_enabled(new_cluster: ClusterMaker) -> None:
    cluster: Cluster = new_cluster(flags=["--bcrypt-cost=4"])
    url = cluster.followers()[0].client_url
    with (
        connect(url, user="ann", password="ann-secret") as db,
        db.watch("a/") as changes,
        cluster.client() as admin,
    ):
        add_users(admin)
        db.put("a/1", "after")
        assert next(changes).key == "a/1"
