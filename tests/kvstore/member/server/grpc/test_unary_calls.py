"""Unary calls follow the gRPC specification, from metadata to trailers."""

import asyncio
import gzip
import logging
from typing import Any

import pytest

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.member.server.grpc.responses import encoded_message
from kvstore.shared.http.write_coalescing import RESPONSES_HELD_MAX
from tests.kvstore.member.server.grpc.peers import Rig, in_virtual_time, prefixed

MESSAGE = prefixed(b"hello")


@in_virtual_time
async def test_headers_message_and_trailers_are_sent_in_one_write():
    rig = Rig()
    client = rig.connect()
    writes = client.transport.writes
    response = client.call("/a.B/Echo", MESSAGE)
    assert response.headers == {":status": "200", "content-type": "application/grpc"}
    assert (response.messages, response.trailers) == ([b"hello"], {"grpc-status": "0"})
    assert (response.ended, response.reset) == (True, None)
    assert client.transport.writes == writes + 1
    assert rig.counters.http2.responses[Code.OK] == 1


@in_virtual_time
async def test_responses_of_one_iteration_share_a_write():
    rig = Rig()
    client = rig.connect()
    responses = [client.call("/a.B/Later", prefixed(b"%d" % number)) for number in range(5)]
    writes = client.transport.writes
    for number, reply in enumerate(rig.table.replies):
        reply(b"result %d" % number)
    await client.settled()
    assert [response.messages for response in responses] == [[b"result %d" % n] for n in range(5)]
    assert client.transport.writes == writes + 1


@in_virtual_time
async def test_write_failure_does_not_affect_other_connections(caplog):
    rig = Rig()
    clients = [rig.connect() for _ in range(3)]
    responses = [client.call("/a.B/Later", MESSAGE) for client in clients]

    def write(_data):
        raise OSError("out of order")

    clients[1].transport.write = write
    for reply in rig.table.replies:
        reply(b"result")
    for client in (clients[0], clients[2]):
        await client.settled()
    assert [response.messages for response in responses] == [[b"result"], [], [b"result"]]
    assert "failed to write to a connection" in caplog.text


@pytest.mark.parametrize(("response", "held"), [(b"result", RESPONSES_HELD_MAX), (bytes(4096), 4)])
@in_virtual_time
async def test_early_responses_are_flushed_before_later_ones(response, held):
    rig = Rig()
    client = rig.connect()
    count = 2 * held + 1
    responses = [client.call("/a.B/Later", prefixed(b"%d" % number)) for number in range(count)]
    writes = client.transport.writes
    for number, reply in enumerate(rig.table.replies, start=1):
        reply(response)
        assert client.transport.writes == writes + number // held
    await client.settled()
    assert [each.messages for each in responses] == [[response]] * count
    assert client.transport.writes == writes + 3


@pytest.mark.parametrize("cut", range(1, 10))
@in_virtual_time
async def test_message_can_arrive_in_chunks(cut):
    client = Rig().connect()
    stream_id = client.begin("/a.B/Echo")
    client.send(stream_id, MESSAGE[:cut])
    client.send(stream_id, MESSAGE[cut:])
    assert not client.responses[stream_id].ended
    client.send(stream_id, b"", end=True)
    assert client.responses[stream_id].messages == [b"hello"]


@in_virtual_time
async def test_message_in_too_many_chunks_is_rejected():
    client = Rig().connect()
    for size, chunk, is_taken in ((66, 1, True), (67, 1, False), (40_000, 250, True)):
        raw = prefixed(b"x" * (size - 5))
        stream_id = client.begin("/a.B/Echo")
        for at in range(0, len(raw), chunk):
            client.send(stream_id, raw[at : at + chunk])
        client.send(stream_id, b"", end=not client.responses[stream_id].ended)
        status, text = client.responses[stream_id].status
        assert status is (Code.OK if is_taken else Code.RESOURCE_EXHAUSTED)
        assert is_taken or "too many chunks" in text
    # The count restarts for the next message.
    stream_id = client.begin("/a.B/Chat")
    for byte in prefixed(b"x" * 50) * 5:
        client.send(stream_id, bytes([byte]))
    await client.settled()
    assert client.responses[stream_id].messages == [b"x" * 50] * 5


@in_virtual_time
async def test_an_empty_message_is_a_message():
    client = Rig().connect()
    assert client.call("/a.B/Echo", prefixed(b"")).messages == [b""]


@pytest.mark.parametrize(
    ("raw", "code", "text"),
    [
        (b"", Code.UNIMPLEMENTED, "one request message for a unary call, got none"),
        (
            MESSAGE + MESSAGE,
            Code.UNIMPLEMENTED,
            "one request message for a unary call, got several",
        ),
        (MESSAGE + b"\0", Code.UNIMPLEMENTED, "got several"),
        (MESSAGE[:-1], Code.INTERNAL, "ends in the middle of a message"),
        (MESSAGE[:3], Code.INTERNAL, "ends in the middle of a message"),
        (prefixed(b"x", 2), Code.INTERNAL, "unexpected payload format 2"),
        (prefixed(b"x", 1), Code.INTERNAL, "compressed flag set with identity or empty encoding"),
    ],
)
@in_virtual_time
async def test_anything_but_one_message_is_an_error(raw, code, text):
    rig = Rig()
    client = rig.connect()
    response = client.call("/a.B/Echo", raw)
    assert response.status[0] is code
    assert text in response.status[1]
    assert (response.headers[":status"], response.body, response.ended) == ("200", b"", True)
    assert rig.counters.http2.responses[code] == 1
    assert client.call("/a.B/Echo", MESSAGE).messages == [b"hello"]


@in_virtual_time
async def test_message_size_limit():
    rig = Rig(max_request_bytes=100_000)
    limit = 100_000 + 512 * 1024
    client = rig.connect()
    assert client.call("/a.B/Echo", prefixed(b"x" * limit)).messages == [b"x" * limit]
    stream_id = client.begin("/a.B/Echo")
    client.send(stream_id, prefixed(b"x" * (limit + 1))[:100])
    response = client.responses[stream_id]
    text = f"grpc: received message larger than max ({limit + 1} vs. {limit})"
    assert response.status == (Code.RESOURCE_EXHAUSTED, text)
    assert response.ended
    assert client.protocol._connection.grants.granted_bytes == 0


@pytest.mark.long
@in_virtual_time
async def test_concurrent_large_messages_are_all_received():
    client = Rig(max_request_bytes=8 * 2**20).connect()
    streams = [client.begin("/a.B/Echo") for _ in range(5)]
    left = {stream_id: memoryview(prefixed(bytes(6 * 2**20))) for stream_id in streams}
    while left:
        for stream_id in list(left):
            raw = left[stream_id]
            room = min(client.h2.local_flow_control_window(stream_id), 16384, len(raw))
            if room:
                client.h2.send_data(stream_id, bytes(raw[:room]), end_stream=room == len(raw))
                client.flush()
                left[stream_id] = raw[room:]
                if not left[stream_id]:
                    del left[stream_id]
    assert [client.responses[n].messages == [bytes(6 * 2**20)] for n in streams] == [True] * 5


@in_virtual_time
async def test_errors_have_code_and_message():
    client = Rig().connect()
    response = client.call("/a.B/Fail", prefixed("größer als 100 %\n".encode()))
    assert response.status == (Code.NOT_FOUND, "gr%C3%B6%C3%9Fer als 100 %25%0A")
    assert response.headers["content-type"] == "application/grpc"
    assert response.ended


def test_long_error_message_is_truncated_between_characters():
    text = encoded_message("%" * 5000)
    assert text == b"%25" * (4096 // 3)
    assert encoded_message("a" * 5000) == b"a" * 4096
    assert encoded_message("\udcff") == b"?"


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("/a.B/Nothing", "unknown method Nothing for service a.B"),
        ("/x.Y/Echo", "unknown service x.Y"),
        ("nothing", 'malformed method name: "nothing"'),
    ],
)
@in_virtual_time
async def test_unknown_method_is_unimplemented(path, text):
    client = Rig().connect()
    stream_id = client.begin(path)
    response = client.responses[stream_id]
    assert (response.status, response.ended) == ((Code.UNIMPLEMENTED, text), True)
    assert response.reset is None or response.reset == 0


@in_virtual_time
async def test_only_grpc_by_post_is_served():
    client = Rig().connect()
    response = client.call("/a.B/Echo", MESSAGE, content_type="application/json")
    assert response.headers[":status"] == "415"
    assert response.status == (
        Code.INVALID_ARGUMENT,
        'invalid gRPC request content-type "application/json"',
    )
    for content_type in ("application/grpc-web", "", "application/grpcx"):
        response = client.call("/a.B/Echo", MESSAGE, content_type=content_type)
        assert response.headers[":status"] == "415"
    response = client.call("/a.B/Echo", MESSAGE, method="GET")
    assert response.headers[":status"] == "405"
    for content_type in ("application/grpc+proto", "application/grpc;x=y"):
        assert client.call("/a.B/Echo", MESSAGE, content_type=content_type).messages == [b"hello"]


@in_virtual_time
async def test_metadata_names_the_caller():
    rig = Rig()
    client = rig.connect()
    for fields in (
        [],
        [("token", "secret")],
        [("authorization", "Bearer secret")],
        [("token", "one"), ("authorization", "two")],
        [("hasleader", "true")],
        [("hasleader", "false")],
        [("token", "")],
        [("token", ""), ("authorization", "two")],
    ):
        assert client.call("/a.B/Echo", MESSAGE, *fields).messages == [b"hello"]
    assert rig.table.callers == [
        ANONYMOUS_CALLER,
        CallContext("secret"),
        CallContext("secret"),
        CallContext("one"),
        CallContext(has_leader=True),
        ANONYMOUS_CALLER,
        CallContext(""),
        CallContext(""),
    ]


@in_virtual_time
async def test_client_api_version_must_be_utf8():
    client = Rig().connect()
    assert client.call("/a.B/Echo", MESSAGE, ("client-api-version", "3.6")).messages == [b"hello"]
    response = client.call("/a.B/Echo", MESSAGE, (b"client-api-version", b"\xff"))
    kind = ErrorKind.INVALID_CLIENT_API_VERSION
    assert response.status == (kind.code, kind.message)


@pytest.mark.parametrize("text", ["", "1", "S", "1x", "-1S", "123456789S", "1.5S", "1 S"])
@in_virtual_time
async def test_malformed_timeout_is_rejected(text):
    client = Rig().connect()
    response = client.call("/a.B/Echo", MESSAGE, ("grpc-timeout", text))
    assert response.headers[":status"] == "400"
    assert response.status == (Code.INTERNAL, f'malformed grpc-timeout: "{text}"')


@in_virtual_time
async def test_upload_time_counts_against_the_deadline():
    rig = Rig()
    client = rig.connect()
    loop: Any = asyncio.get_running_loop()
    stream_id = client.begin("/a.B/Echo", ("grpc-timeout", "10S"))
    loop.now += 4.0
    client.send(stream_id, MESSAGE, end=True)
    assert rig.table.callers[0].timeout_seconds == pytest.approx(6.0, abs=0.01)
    stream_id = client.begin("/a.B/Echo", ("grpc-timeout", "10S"))
    loop.now += 10.0
    client.send(stream_id, MESSAGE, end=True)
    deadline = ErrorKind.DEADLINE_EXCEEDED
    assert client.responses[stream_id].status == (deadline.code, deadline.message)
    response = client.call("/a.B/Echo", MESSAGE, ("grpc-timeout", "0n"))
    assert response.status == (deadline.code, deadline.message)
    assert len(rig.table.callers) == 1


@in_virtual_time
async def test_gzip_is_accepted_but_bombs_are_not():
    rig = Rig(max_request_bytes=100_000)
    client = rig.connect()
    field = ("grpc-encoding", "gzip")
    message = prefixed(gzip.compress(b"hello"), 1)
    assert client.call("/a.B/Echo", message, field).messages == [b"hello"]
    assert client.call("/a.B/Echo", MESSAGE, field).messages == [b"hello"]
    limit = 100_000 + 512 * 1024
    assert client.call("/a.B/Echo", prefixed(gzip.compress(bytes(limit)), 1), field).messages == [
        bytes(limit)
    ]
    for raw, code, text in (
        (gzip.compress(bytes(limit + 1)), Code.RESOURCE_EXHAUSTED, f"larger than max {limit}"),
        (gzip.compress(b"x")[:-1], Code.INTERNAL, "expected a single gzip stream"),
        (gzip.compress(b"x") + gzip.compress(b"y"), Code.INTERNAL, "expected a single gzip stream"),
        (b"no gzip", Code.INTERNAL, "failed to decompress"),
    ):
        response = client.call("/a.B/Echo", prefixed(raw, 1), field)
        assert response.status[0] is code
        assert text in response.status[1]


@in_virtual_time
async def test_unsupported_encoding_lists_the_supported_one():
    client = Rig().connect()
    response = client.call("/a.B/Echo", MESSAGE, ("grpc-encoding", "snappy"))
    text = 'grpc: Decompressor is not installed for grpc-encoding "snappy"'
    assert response.status == (Code.UNIMPLEMENTED, text)
    assert response.headers["grpc-accept-encoding"] == "gzip"


@in_virtual_time
async def test_call_is_canceled_on_disconnect():
    rig = Rig()
    client = rig.connect()
    stream_id = client.begin("/a.B/Later")
    client.send(stream_id, prefixed(b"one"), end=True)
    client.h2.reset_stream(stream_id)
    client.flush()
    assert rig.table.left == [b"one"]
    rig.table.replies[0](b"this is not sent")
    client.call("/a.B/Later", prefixed(b"two"))
    client.close()
    await client.settled()
    assert (rig.table.left, rig.lost) == ([b"one", b"two"], 1)
    rig.table.replies[1](KvError(Code.UNKNOWN, "nor this"))


@in_virtual_time
async def test_blocking_calls_end_on_timeout_or_reply():
    rig = Rig()
    client = rig.connect()
    late = client.call("/a.B/Blocking", prefixed(b"one"), ("grpc-timeout", "5S"))
    responded = client.call("/a.B/Blocking", prefixed(b"two"), ("grpc-timeout", "5S"))
    rig.table.replies[1](b"done")
    await client.settled()
    assert responded.messages == [b"done"]
    await asyncio.sleep(4.9)
    client.flush()
    assert not late.ended
    await asyncio.sleep(0.2)
    client.flush()
    assert late.status[0] is Code.DEADLINE_EXCEEDED
    assert rig.table.left == [b"one"]
    assert rig.server.connections.long_running == {}
    rig.table.replies[0](b"too late")


@pytest.mark.parametrize("path", ["/a.B/Broken", "/a.B/Raises"])
@in_virtual_time
async def test_handler_crash_is_an_internal_error(path, caplog):
    rig = Rig()
    client = rig.connect()
    with caplog.at_level(logging.CRITICAL, "kvstore.api"):
        response = client.call(path, MESSAGE)
    assert response.status == (Code.INTERNAL, "kvstore: internal error")
    assert rig.counters.internal_errors == 1
    assert client.call("/a.B/Echo", MESSAGE).messages == [b"hello"]


@in_virtual_time
async def test_large_response_waits_for_the_client():
    rig = Rig()
    client = rig.connect()
    client.takes = False
    response = client.call("/a.B/Big", prefixed(b"200000"))
    assert (len(response.body), response.ended) == (65_535, False)
    stream_id = next(iter(client.responses))
    # A blocked stream does not delay the others.
    client.h2.increment_flow_control_window(100_000)
    assert client.call("/a.B/Echo", MESSAGE).messages == [b"hello"]
    client.h2.increment_flow_control_window(100_000, stream_id)
    client.h2.increment_flow_control_window(100_000)
    client.flush()
    client.h2.increment_flow_control_window(100_000, stream_id)
    client.flush()
    assert response.messages == [bytes(200_000)]
    assert (response.status[0], response.ended) == (Code.OK, True)
    assert client.protocol._connection.outbox.pending_bytes == 0


@in_virtual_time
async def test_chunked_response_waits_for_a_slow_client_and_is_dropped_on_reset():
    client = Rig().connect()
    client.takes = False
    outbox = client.protocol._connection.outbox
    slow = client.call("/a.B/Long", prefixed(b"100000"))
    await client.settled()
    assert (len(slow.body), slow.ended) == (65_535, False)
    slow_id = next(iter(client.responses))
    for stream_id in (None, slow_id):
        client.h2.increment_flow_control_window(50_000, stream_id)
    client.flush()
    assert slow.messages == [bytes(100_000)]
    assert (slow.status[0], slow.ended) == (Code.OK, True)
    taken_back = client.call("/a.B/Long", prefixed(b"100000"))
    await client.settled()
    assert taken_back.body
    assert outbox.pending_bytes
    client.h2.reset_stream(max(client.responses))
    client.flush()
    assert outbox.pending_bytes == 0
    client.call("/a.B/Long", prefixed(b"100000"))
    await client.settled()
    assert outbox.pending_bytes
    client.close()
    await client.settled()
    assert outbox.pending_bytes == 0


@in_virtual_time
async def test_incomplete_request_times_out():
    rig = Rig(body_seconds=30.0)
    client = rig.connect()
    loop: Any = asyncio.get_running_loop()
    slow = client.begin("/a.B/Echo")
    client.send(slow, MESSAGE[:3])
    timed = client.begin("/a.B/Echo", ("grpc-timeout", "5S"))
    for _ in range(5):
        loop.now += 10.0
        client.h2.ping(bytes(8))
        await client.settled()
    assert client.responses[slow].status == (
        Code.DEADLINE_EXCEEDED,
        "kvstore: timed out reading the request",
    )
    assert client.responses[timed].status == (Code.DEADLINE_EXCEEDED, "context deadline exceeded")
    assert client.protocol._connection.streams == {}


@in_virtual_time
async def test_large_responses_are_encoded_serially_and_skipped_if_canceled(caplog):
    rig = Rig()
    client = rig.connect()
    responses = [client.call("/a.B/Long", prefixed(b"%d" % number)) for number in range(5)]
    failed = client.call("/a.B/Long", prefixed(b"no number"))
    last = client.call("/a.B/Long", prefixed(b"9"))
    other = rig.connect()
    beside = other.call("/a.B/Long", prefixed(b"7"))
    client.h2.reset_stream(3)
    client.flush()
    for _ in range(15):
        await asyncio.sleep(0)
    other.flush()
    # Other calls do not wait for it.
    assert beside.messages == [bytes(7)]
    await client.settled(100)
    taken = [response.messages for response in responses]
    assert taken == [[bytes(0)], [], [bytes(2)], [bytes(3)], [bytes(4)]]
    assert failed.status[0] is Code.INTERNAL
    assert rig.counters.internal_errors == 1
    assert "internal error while encoding" in caplog.text
    assert last.messages == [bytes(9)]
    assert rig.table.most_encoding == 2, "one for each connection"
