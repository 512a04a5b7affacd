"""Tests for the HTTP/2 client."""

from typing import Any

import pytest

from kvstore.shared.http.bodies import CHUNKED
from kvstore.shared.http.h2.client import SENT_BYTES_MAX
from kvstore.shared.http.h2.frames import (
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    GOAWAY,
    HEADERS,
    MAX_CONCURRENT_STREAMS,
    PING,
    RST_STREAM,
    WINDOW_BYTES_DEFAULT,
    WINDOW_UPDATE,
    ErrorCode,
    frame,
)
from kvstore.shared.http.h2.limits import WINDOW_IN_BYTES
from kvstore.shared.http.h2.proxy_stream import FULL_WINDOWS_MAX, WINDOW_BYTES
from tests.kvstore.shared.http.h2.client_wire import (
    GET,
    OK,
    POST,
    Wire,
)
from tests.kvstore.shared.http.h2.raw import data, last_data, reset, setting, update


async def test_request_and_response_are_converted() -> None:
    wire = Wire()
    _, asker = wire.ask()
    [(kind, flags, stream_id, block)] = wire.take()
    assert (kind, flags, stream_id) == (HEADERS, END_HEADERS | END_STREAM, 1)
    assert wire.fields(block) == [
        (":method", "GET"),
        (":scheme", "http"),
        (":path", "/a?b"),
        (":authority", "web:80"),
        ("x-mine", "1"),
        ("te", "trailers"),
    ]
    wire.say(wire.head(1, [(":status", "103")]) + wire.head(1, OK) + data(1, b"hel"))
    assert asker.head is not None
    assert (asker.head.status, asker.head.length) == (200, CHUNKED)
    assert asker.head.headers == [(b"x-theirs", b"2")]
    trailers = [("content-length", "9"), ("x-last", "3")]
    wire.say(data(1, b"lo") + wire.head(1, trailers, END_STREAM))
    assert (asker.body, asker.trailers, asker.is_done) == (b"hello", b"x-last: 3\r\n", True)
    assert wire.protocol.connection.streams == {}


async def test_request_bodies_respect_flow_control() -> None:
    wire = Wire()
    body = bytes(3 * WINDOW_BYTES_DEFAULT)
    stream, asker = wire.ask(POST, len(body), body[:-1], is_whole=False)
    sent = sum(len(payload) for kind, _, _, payload in wire.take() if kind == DATA)
    assert (sent, asker.slow) == (WINDOW_BYTES_DEFAULT, [True])
    wire.say(update(0, 1 << 20) + update(1, 1 << 20))
    assert (
        sum(len(payload) for kind, _, _, payload in wire.take() if kind == DATA)
        == len(body) - 1 - sent
    )
    assert asker.slow == [True, False]
    stream.write(b"x", is_last=True)
    assert wire.take() == [(DATA, END_STREAM, 1, b"x")]


async def test_paused_response_gets_no_more_window() -> None:
    wire = Wire()
    stream, asker = wire.ask()
    wire.take()
    wire.say(wire.head(1, OK))
    stream.pause()
    for _ in range(3):
        wire.say(data(1, bytes(16_000)))
    assert not [each for each in wire.take() if each[0] == WINDOW_UPDATE and each[2] == 1]
    stream.resume()
    assert [each[2] for each in wire.take() if each[0] == WINDOW_UPDATE] == [1]
    assert len(asker.body) == 48_000


async def test_paused_responses_leave_the_connection_window_open() -> None:
    wire = Wire()
    streams = [wire.ask()[0] for _ in range(2 * WINDOW_IN_BYTES // 60_000)]
    _, bystander = wire.ask()
    wire.take()
    for stream in streams:
        stream.pause()
        wire.say(wire.head(stream.id, OK))
        for _ in range(4):
            wire.say(data(stream.id, bytes(15_000)))
    assert {(kind, stream_id) for kind, _, stream_id, _ in wire.take()} == {(WINDOW_UPDATE, 0)}
    wire.say(wire.head(streams[-1].id + 2, OK) + last_data(streams[-1].id + 2, b"ok"))
    assert (bystander.body, bystander.is_done) == (b"ok", True)


@pytest.mark.parametrize(
    ("count", "window_bytes"),
    [
        (FULL_WINDOWS_MAX, WINDOW_BYTES),
        (2 * FULL_WINDOWS_MAX, WINDOW_BYTES // 2),
        (16 * FULL_WINDOWS_MAX, WINDOW_BYTES_DEFAULT),
    ],
)
async def test_many_streams_get_smaller_windows(count: int, window_bytes: int) -> None:
    wire = Wire()
    stream, *_ = (wire.ask()[0] for _ in range(count))
    wire.say(wire.head(1, OK) + 2 * data(1, bytes(16_384)))
    assert window_bytes - 16_384 <= stream.window_in <= window_bytes


async def test_pool_skips_a_connection_whose_window_an_upload_has_used_up() -> None:
    wire = Wire()
    wire.pool._connections.append(wire.protocol)
    wire.ask(POST, CHUNKED, bytes(WINDOW_BYTES_DEFAULT), is_whole=False)
    wire.take()
    assert wire.pool.take(0.0, is_repeatable=True) is None
    wire.say(update(0, 1))
    assert wire.pool.take(0.0, is_repeatable=True) is not None


@pytest.mark.parametrize("has_body", [False, True])
async def test_early_success_is_held_until_the_upload_is_sent(has_body: bool) -> None:
    wire = Wire()
    stream, asker = wire.ask(POST, CHUNKED, b"first", is_whole=False)
    wire.say(wire.head(1, OK) + last_data(1, b"ok") if has_body else wire.head(1, OK, END_STREAM))
    stream.write(bytes(WINDOW_BYTES_DEFAULT), is_last=True)
    frames = wire.take()
    assert not asker.is_done
    wire.say(update(0, 100) + update(1, 100))
    frames += wire.take()
    assert sum(len(each[3]) for each in frames if each[0] == DATA) == 5 + WINDOW_BYTES_DEFAULT
    assert (asker.is_done, wire.protocol.connection.streams) == (True, {})


@pytest.mark.parametrize("code", [ErrorCode.NO_ERROR, ErrorCode.INTERNAL_ERROR])
async def test_early_success_stands_only_if_the_server_declines_the_rest(code: ErrorCode) -> None:
    wire = Wire()
    _, asker = wire.ask(POST, CHUNKED, b"first", is_whole=False)
    wire.say(wire.head(1, OK, END_STREAM) + reset(1, code))
    assert asker.is_done == (asker.lost is None) == (code is ErrorCode.NO_ERROR)


@pytest.mark.parametrize(
    "fields", [[(":status", "413")], [*OK, ("content-type", "application/grpc")]]
)
async def test_early_error_or_grpc_status_ends_the_upload(fields: Any) -> None:
    wire = Wire()
    _, asker = wire.ask(POST, CHUNKED, b"first", is_whole=False)
    wire.say(wire.head(1, fields, END_STREAM))
    assert (asker.is_done, wire.take()[-1][0]) == (True, RST_STREAM)


async def test_full_connection_opens_no_stream() -> None:
    wire = Wire(setting(MAX_CONCURRENT_STREAMS, 2))
    first, _ = wire.ask()
    wire.ask()
    assert wire.protocol.new_stream() is None
    first.abort()
    assert (RST_STREAM, 0, 1, bytes([0, 0, 0, ErrorCode.CANCEL])) in wire.take()
    assert wire.protocol.new_stream() is not None


async def test_streams_unprocessed_at_goaway_can_be_retried() -> None:
    wire = Wire()
    _, begun = wire.ask(POST, 3, b"one")
    _, unread = wire.ask(POST, 3, b"two")
    _, long = wire.ask(POST, SENT_BYTES_MAX + 1, bytes(SENT_BYTES_MAX + 1))
    wire.say(frame(GOAWAY, 0, 0, bytes([0, 0, 0, 1, 0, 0, 0, 0])))
    assert begun.lost is None
    assert unread.lost is not None
    assert unread.lost[1:] == (False, b"two")
    assert long.lost is not None
    assert long.lost[1:] == (False, None)
    assert wire.protocol.new_stream() is None
    wire.say(wire.head(1, OK, END_STREAM))
    assert begun.is_done
    assert wire.protocol.connection.is_over


async def test_rejected_stream_is_unread_but_canceled_one_is_not() -> None:
    wire = Wire()
    _, rejected = wire.ask(POST, 3, b"one")
    _, cancelled = wire.ask(POST, 3, b"two")
    wire.say(reset(1, ErrorCode.REFUSED_STREAM) + reset(3))
    assert rejected.lost == ("the server reset the stream (REFUSED_STREAM)", False, b"one")
    assert cancelled.lost == ("the server reset the stream (CANCEL)", False, None)


@pytest.mark.parametrize(
    "fields",
    [
        [(":status", "20")],
        [(":status", "101")],
        [("x", "1"), (":status", "200")],
        [(":status", "200"), (":status", "200")],
        [(":status", "200"), ("connection", "close")],
        [(":status", "200"), ("X", "1")],
        [(":status", "200"), ("x", "1\r\ny: 2")],
        [(":status", "200"), ("content-length", "1"), ("content-length", "2")],
        [(":status", "200"), ("content-length", "+1")],
        [("x-last", "3")],
    ],
)
async def test_malformed_response_head_is_rejected(fields: Any) -> None:
    wire = Wire()
    _, asker = wire.ask()
    _, other = wire.ask()
    wire.say(wire.head(1, fields))
    assert asker.head is None
    assert asker.lost is not None
    wire.say(wire.head(3, OK, END_STREAM))
    assert other.is_done


async def test_body_length_mismatch_fails_the_response() -> None:
    wire = Wire()
    _, short = wire.ask()
    _, long = wire.ask()
    _, cut = wire.ask()
    _, absent = wire.ask()
    _, bare = wire.ask(b"HEAD" + GET[3:])
    wire.say(wire.head(9, [*OK, ("content-length", "3")], END_STREAM))
    assert bare.is_done
    wire.say(wire.head(1, [*OK, ("content-length", "3")]) + last_data(1, b"ab"))
    wire.say(wire.head(3, [*OK, ("content-length", "3")]) + data(3, b"abcd"))
    wire.say(wire.head(5, [*OK, ("content-length", "3")]) + data(5, b"ab"))
    wire.say(wire.head(5, [("x-last", "3")], END_STREAM))
    wire.say(wire.head(7, [*OK, ("content-length", "3")], END_STREAM))
    for asker in (short, long, cut, absent):
        assert asker.lost is not None
        assert not asker.is_done


@pytest.mark.parametrize(("request_head", "status"), [(b"HEAD" + GET[3:], "200"), (GET, "304")])
async def test_bodiless_response_has_no_body(request_head: bytes, status: str) -> None:
    wire = Wire()
    _, empty = wire.ask(request_head)
    _, filled = wire.ask(request_head)
    wire.say(wire.head(1, [(":status", status), ("content-length", "3")]) + last_data(1))
    wire.say(wire.head(3, [(":status", status), ("content-length", "3")]) + data(3, b"abc"))
    assert empty.is_done
    assert filled.lost is not None
    assert filled.body == b""


async def test_wrong_protocol_is_detected_before_any_request() -> None:
    wire = Wire(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n")
    assert wire.protocol.ready.done()
    assert wire.protocol.new_stream() is None


async def test_silent_server_is_pinged_only_with_open_streams() -> None:
    wire = Wire()
    connection = wire.protocol.connection
    now = wire.protocol.now()
    connection.tick(now + 200)
    assert wire.take() == []
    _, asker = wire.ask()
    wire.take()
    connection.tick(now + 201)
    assert [kind for kind, *_ in wire.take()] == [PING]
    connection.tick(now + 230)
    assert asker.lost == ("ping timed out", False, None)
    idle = Wire().protocol.connection
    idle.tick(now + 2000)
    assert idle.is_over


async def test_long_heads_use_continuation_frames() -> None:
    wire = Wire()
    wire.ask(GET + b"X-Long: %b\r\n" % (b"a" * 40_000))
    frames = wire.take()
    assert [kind for kind, *_ in frames] == [HEADERS, CONTINUATION, CONTINUATION]
    block = b"".join(payload for *_, payload in frames)
    assert ("x-long", "a" * 40_000) in wire.fields(block)
