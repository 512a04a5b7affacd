"""Read scheduling: each loop iteration stops between frames and defers the rest."""

import asyncio
import gzip
from functools import partial

import h2.errors
import hypothesis.strategies as st
import pytest
from hypothesis import given, settings

from kvstore.errors import Code
from kvstore.shared.http.h2.frames import (
    END_HEADERS,
    END_STREAM,
    FRAME_BYTES_MAX,
    PING,
    SETTINGS,
    WINDOW_UPDATE,
    ErrorCode,
    frame,
)
from kvstore.shared.http.h2.read_scheduler import (
    BUDGET_CHECK_BYTES,
    PAUSE_ITERATIONS,
    ReadScheduler,
)
from kvstore.util.time_slicing import SLICES_PER_ITERATION, CountedBudget
from tests.kvstore.member.server.grpc.peers import Response, Rig, in_virtual_time, prefixed
from tests.kvstore.shared.http.h2.raw import REQUEST, Wire, data, last_data, reset, update

CALLS = 20
SIZE = FRAME_BYTES_MAX
FULL = bytes(SIZE)
"""The budget is checked before each frame of this size."""


# --- the connection -------------------------------------------------------------------------------


def test_budget_is_checked_by_bytes_and_frames():
    looks = []
    wire = Wire(is_spent=lambda: looks.append(1))
    wire.open(1)
    wire.say(data(1, bytes(BUDGET_CHECK_BYTES - 18)) + data(1))
    assert looks == []
    wire.say(data(1, bytes(BUDGET_CHECK_BYTES)) * 3)
    assert len(looks) == 3
    wire.say(data(1, b"x") * 2000)
    assert len(looks) == 5


def test_turn_ends_between_frames_and_resumes_later():
    is_spent = True
    wire = Wire(is_spent=lambda: is_spent)
    stream = wire.open(1)
    connection = wire.connection
    wire.say(b"".join(data(1, bytes([n]) * SIZE) for n in range(5)) + last_data(1, b"end")[:5])
    assert (connection.is_behind, stream.data) == (True, b"")
    for n in range(4):
        connection.resume_input(wire.now)
        assert connection.is_behind
        assert len(stream.data) == SIZE * (n + 1), "some of it, and no more than one"
    is_spent = False
    connection.resume_input(wire.now)
    assert not connection.is_behind
    wire.say(last_data(1, b"end")[5:])
    assert stream.last
    assert stream.data == b"".join(bytes([n]) * SIZE for n in range(5)) + b"end"
    connection.resume_input(wire.now)


def test_new_data_is_handled_after_deferred_data():
    wire = Wire(is_spent=lambda: True)
    stream = wire.open(1)
    wire.say(data(1, b"a" * SIZE) + data(1, b"b" * SIZE)[:100])
    wire.say(data(1, b"b" * SIZE)[100:] + last_data(1, b"c"))
    for _ in range(3):
        wire.connection.resume_input(wire.now)
    assert stream.data == b"a" * SIZE + b"b" * SIZE + b"c"
    assert not wire.connection.is_behind


def test_deferred_data_does_not_cause_timeouts():
    wire = Wire(is_spent=lambda: True, keepalive_interval_seconds=50.0)
    wire.open(1)
    wire.say(data(1, FULL) * 2 + data(1)[:3])
    connection = wire.connection
    wire.take()
    for _ in range(3):
        wire.now += 2000.0
        connection.tick(wire.now)
    assert wire.take() == []
    assert not connection.is_over
    connection.resume_input(wire.now)
    connection.resume_input(wire.now)
    assert not connection.is_behind
    connection.tick(wire.now)
    assert not connection.is_over
    wire.now += 10.0
    connection.tick(wire.now)
    assert connection.fault is not None, "the rest of the frame is late, from then on"


def test_pings_are_rate_limited_by_arrival_time():
    is_spent = True
    wire = Wire(is_spent=lambda: is_spent, keepalive_min_seconds=5.0)
    wire.open(1)
    ping = frame(PING, 0, 0, bytes(8))
    for _ in range(6):
        is_spent = True
        wire.say(data(1, FULL) + ping)
        assert wire.connection.is_behind
        wire.now += 4.9
        is_spent = False
        wire.connection.resume_input(wire.now)
        wire.now += 0.1
        wire.say(ping)
        wire.now += 5.0
    assert wire.fault is None


def test_deferred_calls_are_accepted_while_draining():
    wire = Wire(is_spent=lambda: True)
    wire.open(1)
    connection = wire.connection
    wire.say(data(1, FULL) + wire.request(3))
    connection.drain(wire.now)
    wire.now += 10.0
    connection.tick(wire.now)
    connection.resume_input(wire.now)
    assert set(wire.heard) == {1, 3}
    assert not connection.is_behind
    connection.tick(wire.now)
    wire.say(wire.request(5))
    assert set(wire.heard) == {1, 3}


def test_deferred_data_is_dropped_when_the_connection_fails():
    for end in ("lose", "break"):
        wire = Wire(is_spent=lambda: True)
        stream = wire.open(1)
        connection = wire.connection
        wire.say(frame(SETTINGS, 0, 1) * (end == "break") + data(1, FULL) * 3)
        if end == "lose":
            connection.lose()
        connection.resume_input(wire.now)
        assert (connection.is_over, connection.is_behind) == (True, False)
        assert (stream.data, stream.gone) == (b"", 1)


STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("data"), st.integers(0, 3), st.integers(0, FRAME_BYTES_MAX)),
        st.tuples(st.just("last"), st.integers(0, 3), st.integers(0, 3000)),
        st.tuples(st.just("reset"), st.integers(0, 3), st.just(0)),
        st.tuples(st.just("update"), st.integers(0, 3), st.integers(1, 9000)),
        st.tuples(st.just("ping"), st.just(0), st.integers(0, 255)),
        st.tuples(st.just("odd"), st.just(0), st.just(0)),
    ),
    max_size=30,
)


@given(STEPS, st.lists(st.floats(0, 1), max_size=8), st.lists(st.booleans(), max_size=60))
@settings(max_examples=150, deadline=None)
def test_output_is_independent_of_turns_and_chunking(steps, cuts, spent):
    whole, cut = Wire(), Wire(is_spent=lambda: bool(spent and spent.pop()))
    raw = b"".join(whole.request(1 + 2 * n) for n in range(4))
    for kind, number, size in steps:
        stream_id = 1 + 2 * number
        raw += {
            "data": data(stream_id, b"d" * size),
            "last": last_data(stream_id, b"l" * size),
            "reset": reset(stream_id),
            "update": update(stream_id, max(size, 1)),
            "ping": frame(PING, 0, 0, bytes([size % 256]) * 8),
            "odd": frame(WINDOW_UPDATE, 0, 0, b"odd"),
        }[kind]
    expected = whole.exchange(raw)
    output = []
    before = 0
    for rig in [*sorted(int(share * len(raw)) for share in cuts), len(raw)]:
        cut.say(raw[before:rig])
        before = rig
        output += cut.take()
        while cut.connection.is_behind:
            cut.connection.resume_input(cut.now)
            output += cut.take()
    assert output == expected
    assert cut.fault == whole.fault
    for stream_id, heard in whole.heard.items():
        other = cut.heard[stream_id]
        assert (other.data, other.last, other.gone) == (heard.data, heard.last, heard.gone)
    assert cut.connection._held == whole.connection._held
    assert cut.connection.streams.keys() == whole.connection.streams.keys()


# --- the scheduler --------------------------------------------------------------------------------


class Soon:
    """Callbacks scheduled for the next loop iteration."""

    def __init__(self):
        self.due = []

    def turn(self):
        due, self.due = self.due, []
        for work in due:
            work()


def test_queue_runs_until_the_budget_is_spent():
    soon = Soon()
    done: list[int] = []
    scheduler = ReadScheduler(lambda work: soon.due.append(work), CountedBudget(3))
    for n in range(7):
        scheduler.call_soon(partial(done.append, n))
    for expected in (3, 6, 7):
        soon.turn()
        assert done == list(range(expected))
        for _ in range(PAUSE_ITERATIONS if expected < 7 else 0):
            assert scheduler.is_spent(), "no budget is left for other work"
            soon.turn()
            assert done == list(range(expected))
    soon.turn()
    assert soon.due == [], "it rests when no work waits"


def test_turn_is_bounded_even_with_an_unlimited_budget():
    soon = Soon()
    done: list[int] = []
    scheduler = ReadScheduler(lambda work: soon.due.append(work), CountedBudget(10**6))
    for n in range(SLICES_PER_ITERATION + 1):
        scheduler.call_soon(partial(done.append, n))
    soon.turn()
    assert len(done) == SLICES_PER_ITERATION


def test_failing_job_does_not_block_later_ones():
    soon, done = Soon(), []
    scheduler = ReadScheduler(lambda work: soon.due.append(work), CountedBudget(100))
    scheduler.call_soon(lambda: done.append(1 // 0))
    scheduler.call_soon(lambda: done.append(2))
    with pytest.raises(ZeroDivisionError):
        soon.turn()
    soon.turn()
    assert done == [2]


def test_all_work_of_a_turn_shares_its_budget():
    soon = Soon()
    scheduler = ReadScheduler(lambda work: soon.due.append(work), CountedBudget(3))
    assert [scheduler.is_spent() for _ in range(4)] == [False, False, True, True]
    soon.turn()
    assert [scheduler.is_spent() for _ in range(3)] == [False, False, True]
    soon.turn()
    assert scheduler.has_room(10**6, is_compressed=False)
    scheduler.call_soon(lambda: scheduler.end())
    soon.turn()
    assert scheduler.is_spent()
    assert not scheduler.has_room(1, is_compressed=True)
    assert scheduler.has_room(1, is_compressed=False), "what is short is counted together"


# --- calls ----------------------------------------------------------------------------------------


def packed(message):
    # Omit the gzip timestamp, because these bytes are part of the test IDs.
    return prefixed(gzip.compress(message, mtime=0), 1)


def say(client, messages, path="/a.B/Echo"):
    """Send several calls in one read, and return their stream IDs."""
    streams = []
    head = [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", path),
        (":authority", "here"),
        ("content-type", "application/grpc"),
        ("grpc-encoding", "gzip"),
        ("te", "trailers"),
    ]
    for message in messages:
        stream_id = client.h2.get_next_available_stream_id()
        client.h2.send_headers(stream_id, head)
        client.h2.send_data(stream_id, message, end_stream=True)
        client.responses[stream_id] = Response()
        streams.append(stream_id)
    client.protocol.data_received(client.h2.data_to_send())
    client.flush()
    return streams


def completed(client, streams):
    """Return how many calls have completed, asserting that they did so in order."""
    ended = [client.responses[stream_id].ended for stream_id in streams]
    assert ended == sorted(ended, reverse=True), "in order"
    return sum(ended)


async def turn(*clients):
    await asyncio.sleep(0)
    for client in clients:
        client.flush()


@in_virtual_time
async def test_pipelined_calls_run_in_order_across_turns():
    rig = Rig(steps=1)
    client = rig.connect()
    streams = say(client, [packed(b"%d" % n) for n in range(CALLS)])
    counts = [completed(client, streams)]
    while counts[-1] < CALLS:
        assert not client.transport.reading, "what is kept does not grow"
        await turn(client)
        counts.append(completed(client, streams))
        assert counts[-1] - counts[-2] <= 1
        assert len(counts) < 5 * CALLS * PAUSE_ITERATIONS
    for _ in range(9 * PAUSE_ITERATIONS):
        await turn(client)
    assert client.transport.reading
    assert [client.responses[it].messages for it in streams] == [[b"%d" % n] for n in range(CALLS)]


@in_virtual_time
async def test_connections_take_turns_and_short_calls_overtake():
    rig = Rig(steps=1)
    busy = [rig.connect() for _ in range(5)]
    streams = [say(client, [packed(b"x")] * CALLS) for client in busy]
    other = rig.connect()
    seen = 0
    while seen < 5 * CALLS:
        counts = [completed(client, its) for client, its in zip(busy, streams, strict=True)]
        assert max(counts) - min(counts) <= 1
        assert sum(counts) - seen <= 1, "all of them together have one budget a turn"
        seen = sum(counts)
        (short,) = say(other, [prefixed(b"short")])
        assert other.responses[short].ended, "it waits for no other call"
        await turn(*busy, other)


@in_virtual_time
async def test_long_chunked_message_waits_for_a_turn():
    rig = Rig(steps=1)
    client = rig.connect()
    message = prefixed(b"m" * 30_000)
    first, second = client.begin("/a.B/Echo"), client.begin("/a.B/Echo")
    for stream_id in (first, second):
        client.h2.send_data(stream_id, message[:15_000])
        client.h2.send_data(stream_id, message[15_000:], end_stream=True)
    client.protocol.data_received(client.h2.data_to_send())
    for _ in range(9 * PAUSE_ITERATIONS):
        await turn(client)
    assert [client.responses[it].messages for it in (first, second)] == [[b"m" * 30_000]] * 2


@in_virtual_time
async def test_deferred_call_can_be_canceled_fail_or_time_out():
    rig = Rig(steps=1)
    client = rig.connect()
    first, broken, late, last = say(
        client, [packed(b"1"), prefixed(b"no gzip", 1), packed(b"3"), packed(b"4")]
    )
    deferred = rig.server.connections.protocols[0]._connection._deferred
    assert deferred is not None
    assert deferred.id == first
    deferred.connection.reset(deferred, ErrorCode.CANCEL)
    for _ in range(9 * PAUSE_ITERATIONS):
        await turn(client)
    assert client.responses[first].reset == h2.errors.ErrorCodes.CANCEL
    assert client.responses[broken].status[0] == Code.INTERNAL
    assert [client.responses[it].messages for it in (late, last)] == [[b"3"], [b"4"]]


@in_virtual_time
async def test_shutdown_completes_deferred_calls():
    rig = Rig(steps=1)
    client = rig.connect()
    streams = say(client, [packed(b"x")] * CALLS)
    await turn(client)
    stopping = asyncio.ensure_future(rig.server.close(3.0))
    for _ in range(5 * CALLS * PAUSE_ITERATIONS):
        await turn(client)
    assert completed(client, streams) == CALLS
    await stopping
    assert client.transport.closed


@in_virtual_time
async def test_lost_connection_leaves_the_queue():
    rig = Rig(steps=1)
    one, other = rig.connect(), rig.connect()
    its = say(one, [packed(b"x")] * CALLS)
    others = say(other, [packed(b"x")] * CALLS)
    await turn(one, other)
    one.close()
    for _ in range(5 * CALLS * PAUSE_ITERATIONS):
        await turn(other)
    assert completed(other, others) == CALLS
    assert completed(one, its) < 3
    assert rig.lost == 1
    assert rig.counters.http2.connections_open == 1


@in_virtual_time
async def test_nothing_is_done_for_a_client_that_does_not_read():
    rig = Rig(steps=1)
    client = rig.connect()
    streams = say(client, [packed(b"x")] * CALLS)
    client.protocol.pause_writing()
    before = len(rig.table.callers)
    for _ in range(9 * PAUSE_ITERATIONS):
        await turn(client)
    assert len(rig.table.callers) == before
    assert not client.transport.reading
    client.protocol.resume_writing()
    client.protocol.resume_writing()
    for _ in range(5 * CALLS * PAUSE_ITERATIONS):
        await turn(client)
    assert completed(client, streams) == CALLS
    assert client.transport.reading


@in_virtual_time
async def test_protocol_error_in_deferred_data_is_reported_and_input_drained():
    rig = Rig(steps=1)
    client = rig.connect()
    say(client, [packed(b"x")] * 2)
    client.protocol.data_received(frame(WINDOW_UPDATE, 0, 0, b"odd"))
    for _ in range(9 * PAUSE_ITERATIONS):
        await turn(client)
    assert client.goaway is not None
    assert client.transport.eof
    assert client.transport.reading, "an unread rest would take the words back"
    await asyncio.sleep(10)
    assert client.transport.closed


@pytest.mark.parametrize("message", [packed(b"m"), prefixed(b"m" * 500)])
@in_virtual_time
async def test_stream_messages_also_wait_for_turns(message):
    rig = Rig(steps=1)
    client = rig.connect()
    streams = [client.begin("/a.B/Collect", ("grpc-encoding", "gzip")) for _ in range(4)]
    for stream_id in streams:
        client.send(stream_id, message * CALLS, end=True)
    for _ in range(20 * CALLS * PAUSE_ITERATIONS):
        await turn(client)
    parts = [b"".join(client.responses[stream_id].messages) for stream_id in streams]
    size = 1 if len(message) < 100 else 500
    assert parts == [b"m" * size * CALLS] * 4


@in_virtual_time
async def test_stream_waiting_for_a_turn_can_be_canceled():
    rig = Rig(steps=1)
    client = rig.connect()
    hang = client.begin("/a.B/Hang", ("grpc-encoding", "gzip"))
    chat = client.begin("/a.B/Chat", ("grpc-encoding", "gzip"))
    await turn(client)
    client.send(hang, packed(b"m"))
    client.send(chat, packed(b"m"))
    await turn(client)
    assert len(rig.server.connections.scheduler._waiting) == 2
    client.h2.reset_stream(hang, h2.errors.ErrorCodes.CANCEL)
    client.flush()
    for _ in range(9 * PAUSE_ITERATIONS):
        await turn(client)
    assert rig.table.ended == ["CancelledError"]
    assert client.responses[chat].messages == [b"m"]


def test_deferred_frame_opens_a_request():
    wire = Wire(is_spent=lambda: True)
    wire.open(1)
    flags = END_HEADERS | END_STREAM
    wire.say(data(1, FULL) + wire.request(3, REQUEST, flags))
    assert set(wire.heard) == {1}
    wire.connection.resume_input(wire.now)
    assert wire.heard[3].last
