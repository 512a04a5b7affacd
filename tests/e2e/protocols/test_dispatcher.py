"""Tests of the dispatcher over sockets: what it serves, pipelining and backpressure."""

import asyncio
import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.member.server.cors import AccessRules
from kvstore.shared.http.server_connection import AHEAD_BYTES_MAX
from kvstore.types import KeyValue
from tests.e2e.protocols.sample_calls import PUT, STREAM, UNARY
from tests.e2e.sockets import KIB, post, request, serving
from tests.support.waiting import until

pytestmark = pytest.mark.both_loops


GET = post("/v3/kv/range", b'{"key":"YQ=="}')
REQUESTS = [
    PUT,
    GET,
    post("/v3/kv/range", b'{"key":"AA==","range_end":"AA=="}', "Accept: */*"),
    post("/v3beta/kv/put", b'{"key":"Yg==","value":"' + b"YWJj" * 8000 + b'"}'),
    post("/v3/kv/deleterange", b'{"key":"YQ==","prev_kv":true}', "Authorization: t"),
    post("/v3/kv/txn", b'{"success":[{"request_put":{"key":"Yw==","value":"Yw=="}}]}'),
    post("/v3/kv/range", b"{"),
    post("/v3/kv/put", b""),
    post("/v3/kv/put", b'{"key":"YQ=="}', "Grpc-Timeout: 5S"),
    post("/v3/lease/keepalive", b'{"ID":"7"}'),
    post("/v3/lease/keepalive", b'{"ID":7}'),
    post("/v3/lease/keepalive", b'{"ID":"9223372036854775807"}'),
    post("/v3/lease/keepalive", b'{"ID":"9223372036854775808"}'),
    post("/v3/kv/put", b'{"key":"YQ==","lease":"9223372036854775807"}'),
    post("/v3/kv/put", b'{"key":"YQ==","lease":"9223372036854775808"}'),
    post("/v3/lease/keepalive", b'{"ID":"7"}{"ID":8}'),
    post("/v3/lease/keepalive", b'{"ID":"07"}'),
    post("/v3/lease/keepalive", b'{"ID":"7","ID":"8"}'),
    post("/v3/lease/keepalive", b'{"ID":-7}'),
    post("/v3/lease/keepalive", b"{}"),
    post("/v3/lease/timetolive", b'{"ID":7}', "X-Unheard-Of: 1"),
    post("http://localhost/v3/kv/range", b'{"key":"YQ=="}'),
    post("//v3/kv/range", b'{"key":"YQ=="}', "Authorization: t \t"),
    post("/v3/kv/range", b'{"key":"YQ=="}', "Authorization: t \t"),
    request("GET", "https://localhost:2379//version"),
    request("GET", "/v1/kv/a"),
    request("PUT", "/v1/kv/a", b"value"),
    request("GET", "/version"),
    request("POST", "/v3/kv/nothing", b"{}"),
]


async def conversation(chunks, count):
    async with serving() as rig:
        connection = await rig.connect()
        for chunk in chunks:
            connection.send(chunk)
            await connection.writer.drain()
            await asyncio.sleep(0)
        responses = []
        for _ in range(count):
            response = await connection.read_response()
            del response.headers["date"]
            responses.append((response.status, response.headers, response.body))
        assert rig.counters.internal_errors == 0
        return responses, rig.service.calls, rig.service.callers, call_counters(rig.counters)


def call_counters(counters):
    """Return the counters of each called method, excluding durations."""
    return {
        path: (it.in_flight, it.handled, it.received, it.sent, it.received_bytes, it.sent_bytes)
        for path, it in counters.json_calls.items()
        if any(it.handled)
    }


@pytest.mark.long
@settings(max_examples=60, deadline=None)
@given(
    st.lists(st.sampled_from(REQUESTS), min_size=1, max_size=6),
    st.lists(st.integers(1, 400), max_size=12),
)
def test_responses_do_not_depend_on_how_requests_are_split(requests, cuts):
    raw = b"".join(requests)
    chunks = []
    for cut in cuts:
        chunks.append(raw[:cut])
        raw = raw[cut:]
    chunks = [chunk for chunk in [*chunks, raw] if chunk]
    actual = asyncio.run(conversation(chunks, len(requests)))
    expected = asyncio.run(conversation(requests, len(requests)))
    assert actual[0] == expected[0]
    assert actual[1] == expected[1]
    assert actual[3] == expected[3]
    # The remaining deadline depends on timing.
    assert [caller.token for caller in actual[2]] == [caller.token for caller in expected[2]]


async def test_unary_requests_are_served_without_aiohttp():
    async with serving(AccessRules(hosts="localhost", origins="http://other")) as rig:
        for name, (raw, status) in UNARY.items():
            await rig.fetch(PUT)
            assert (await rig.fetch(raw)).status == status, name
            assert rig.counters.relayed == 0, name


@pytest.mark.parametrize("is_pipelined", [False, True])
@pytest.mark.parametrize(
    ("first", "relayed"), [(STREAM, 0), (request("GET", "/ui/"), 2)], ids=["stream", "console"]
)
async def test_connection_serves_requests_after_a_stream_or_aiohttp(first, relayed, is_pipelined):
    requests = [first, PUT, request("GET", "/v1/kv/a")] * 2
    async with serving() as rig:
        connection = await rig.connect()
        if is_pipelined:
            connection.send(b"".join(requests))
        responses = []
        for raw in requests:
            if not is_pipelined:
                connection.send(raw)
            responses.append(await connection.read_response())
        assert [response.status for response in responses] == [200] * 6
        assert responses[-1].body == b"b"
        assert (rig.counters.requests, rig.counters.relayed) == (6, relayed)


@pytest.mark.parametrize("headers", [(), ("Grpc-Timeout: 5S",)], ids=["plain", "with a timeout"])
async def test_rest_request_in_flight_has_no_task_and_responds_from_the_reply(headers):
    async with serving() as rig:
        connection = await rig.connect()
        connection.send(PUT)
        await connection.read_response()
        tasks = asyncio.all_tasks()
        rig.service.held = []
        connection.send(request("PUT", "/v1/kv/a", b"c", *headers))
        await until(lambda: rig.service.held)
        assert asyncio.all_tasks() <= tasks
        rig.service.held.pop()()
        assert rig.counters.responses[200] == 2
        assert (await connection.read_response()).status == 200


@pytest.mark.parametrize("end", ["disconnect", "shutdown"])
async def test_long_poll_has_no_task_and_releases_its_watch(end):
    async with serving() as rig:
        connection = await rig.connect()
        connection.send(PUT)
        await connection.read_response()
        tasks = asyncio.all_tasks()
        connection.send(request("GET", "/v1/kv/a?wait=600s"))
        await until(lambda: rig.service.watches)
        assert asyncio.all_tasks() <= tasks
        assert rig.counters.streams_open == 1
        if end == "disconnect":
            connection.close()
        else:
            await rig.server.stop(2.0)
            assert (await connection.read_response()).status == 503
        await until(lambda: rig.service.watches[0].closed and not rig.counters.streams_open)
        assert rig.counters.internal_errors == 0


async def test_requests_with_the_same_head_keep_their_own_tokens_and_keys():
    async with serving() as rig:
        connection = await rig.connect()
        sent = [(f"k{n % 3}", f"t{n % 2}") for n in range(12)]
        for n, (key, token) in enumerate(sent):
            headers = (f"X-Request-Id: {n}", f"Authorization: Bearer {token}")
            connection.send(request("PUT", f"/v1/kv/{key}", b"v", *headers))
            await connection.read_response()
        served = zip(rig.service.calls, rig.service.callers, strict=True)
        assert [(put.key.decode(), caller.token) for (_, put), caller in served] == sent


async def test_pipelined_requests_are_ordered_and_do_not_starve_others():
    async with serving() as rig:
        puts_count = 160
        pipelining = await rig.connect()
        other_client = await rig.connect()
        puts = [b'{"key":"%b"}' % json.dumps(f"{n:04}").encode()[1:-1] for n in range(puts_count)]
        pipelining.send(b"".join(post("/v3/kv/put", body) for body in puts))
        other_client.send(PUT)
        for _ in range(puts_count):
            assert (await pipelining.read_response()).status == 200
        assert (await other_client.read_response()).status == 200
        revisions = [call[1].key for call in rig.service.calls if call[1].key != b"a"]
        assert revisions == sorted(revisions)
        assert len(revisions) == puts_count


async def test_reading_is_bounded_behind_slow_call():
    async with serving() as rig:
        rig.service.held = []
        connection = await rig.connect()
        connection.send(PUT)
        await until(lambda: rig.service.held)
        respond = rig.service.held.pop()
        rig.service.held = None
        body = b'{"key":"YQ==","value":"%b"}' % (b"YWJj" * 10_000)
        ahead = 400 * AHEAD_BYTES_MAX // len(body)
        connection.send(post("/v3/kv/put", body) * ahead)
        with pytest.raises(TimeoutError):
            # Sending blocks once the kernel buffers are full.
            async with asyncio.timeout(0.3):
                await connection.writer.drain()
        respond()
        for _ in range(ahead + 1):
            assert (await connection.read_response()).status == 200


async def test_unread_large_response_blocks_pipelined_requests():
    async with serving() as rig:
        for number in range(2000):
            rig.service.items[b"%04d" % number] = record(b"%04d" % number, 4 * KIB)
        connection = await rig.connect()
        connection.send(post("/v3/kv/range", b'{"key":"AA==","range_end":"AA=="}') + GET)
        await until(lambda: rig.service.calls)
        await asyncio.sleep(0.05)
        # The client has read none of the 8 MB, so the next call has not started.
        assert [name for name, _ in rig.service.calls] == ["range"]
        assert len((await connection.read_response()).json["kvs"]) == 2000
        assert "kvs" not in (await connection.read_response()).json


def record(key, size):
    return KeyValue(key, 1, 1, 1, bytes(size))
