"""gRPC stream handlers: ordering, termination, limits and leader loss."""

import asyncio
from typing import Any

import pytest

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.api.grpc.encode import SLICE_RECORDS
from kvstore.member.api.grpc.handlers import Handlers
from kvstore.member.api.grpc.interfaces import Unary
from kvstore.member.api.grpc.keep_alive import (
    KEEP_ALIVES_MAX,
)
from kvstore.member.api.grpc.stream_calls import (
    EVENTS_PER_SLICE,
    WATCH_REQUESTS_PER_SLICE,
)
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.util.time_slicing import CountedBudget
from tests.kvstore.member.api.fake_service import FakeService
from tests.kvstore.member.api.grpc import oracle
from tests.kvstore.member.api.grpc.fake_exchange import ROWS, FakeExchange

WATCH = "/etcdserverpb.Watch/Watch"
KEEP_ALIVE = "/etcdserverpb.Lease/LeaseKeepAlive"
SNAPSHOT = "/etcdserverpb.Maintenance/Snapshot"
OBSERVE = "/v3electionpb.Election/Observe"
RANGE_STREAM = "/etcdserverpb.KV/RangeStream"


DEMANDING = CallContext(has_leader=True)
ALL = t.RangeRequest(b"\0", b"\0")


def converse(service, path, exchange, caller=ANONYMOUS_CALLER):
    async def run():
        try:
            await call(service, path, 100)(exchange, caller)
        except asyncio.CancelledError:
            if exchange.error is None:
                raise
        if exchange.error is not None:
            raise exchange.error

    exchange.task = asyncio.create_task(run())
    return exchange.task


def call(service, path, steps):
    result = Handlers(service, 500, lambda: CountedBudget(steps)).calls[path]
    assert not isinstance(result, Unary)
    return result


async def end(task):
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


async def raised(task):
    with pytest.raises(KvError) as caught:
        await asyncio.wait_for(task, 5)
    return caught.value


def create(**fields):
    return t.WatchRequest(create_request=t.WatchCreateRequest(**fields))


# --- watch ----------------------------------------------------------------------------------------


async def test_watch_outlives_half_close_and_ends_with_the_call(settle):
    service = FakeService()
    exchange = FakeExchange(create(key=b"a"))
    task = converse(service, WATCH, exchange)
    await settle()
    (watch,) = service.watches
    watch.event(b"a", b"1", 5)
    await settle()
    created, changed = exchange.received(WATCH)
    assert (created.created, changed.events[0].kv.mod_revision) == (True, 5)
    assert not task.done()
    await end(task)
    assert watch.closed


async def test_request_burst_yields_to_the_event_loop(settle):
    service = FakeService()
    count = 20 * WATCH_REQUESTS_PER_SLICE
    exchange = FakeExchange(*[create(key=b"a")] * count)
    task = converse(service, WATCH, exchange)
    await asyncio.sleep(0)
    (watch,) = service.watches
    while len(watch.requests) < count:
        before = len(watch.requests)
        await asyncio.sleep(0)
        assert 0 < len(watch.requests) - before <= WATCH_REQUESTS_PER_SLICE
    await settle(200)
    assert len(exchange.sent) == count
    await end(task)


async def test_response_burst_yields_to_the_event_loop(settle):
    service = FakeService()
    exchange = FakeExchange(create(key=b"a"))
    task = converse(service, WATCH, exchange)
    await settle()
    exchange.sent.clear()
    (watch,) = service.watches
    watch.at_once = 3 * EVENTS_PER_SLICE
    watch.push(*[t.WatchResponse(service.header(), n, created=True) for n in range(watch.at_once)])
    await settle(3)
    assert exchange.sent == []
    await settle()
    assert [response.watch_id for response in exchange.received(WATCH)] == list(
        range(watch.at_once)
    )
    await end(task)


async def test_events_stay_in_the_feed_until_the_client_reads(settle):
    service = FakeService()
    exchange = FakeExchange(create(key=b"a"))
    task = converse(service, WATCH, exchange)
    await settle()
    (watch,) = service.watches
    exchange.room.clear()
    for revision in range(2, 40):
        watch.event(b"a", b"1", revision)
    await settle(100)
    # One batch was already being taken when the client stopped reading.
    assert len(watch.waiting) >= 38 - watch.at_once
    exchange.room.set()
    await settle(100)
    assert len(exchange.received(WATCH)) == 39
    assert not exchange.claimed
    await end(task)


async def test_no_response_is_generated_until_the_client_reads(settle):
    service = FakeService()
    asked = []

    async def snapshot(request, caller):
        for number in range(3):
            asked.append(number)
            yield t.SnapshotResponse(remaining_bytes=number)

    service.snapshot = snapshot  # type: ignore[method-assign]
    exchange = FakeExchange(t.SnapshotRequest())
    exchange.room.clear()
    task = converse(service, SNAPSHOT, exchange)
    await settle()
    assert asked == []
    exchange.room.set()
    await asyncio.wait_for(task, 5)
    assert (asked, len(exchange.sent)) == ([0, 1, 2], 3)


async def test_requests_are_read_while_responses_are_written(settle):
    service = FakeService()
    exchange = FakeExchange(create(key=b"a"), ends=False)
    exchange.room.clear()
    task = converse(service, WATCH, exchange)
    await settle()
    exchange.say(t.WatchRequest(cancel_request=t.WatchCancelRequest(3)))
    exchange.say(t.WatchRequest(progress_request=t.WatchProgressRequest()))
    await settle()
    assert len(service.watches[0].requests) == 3
    await end(task)


async def test_thousands_of_watches_share_a_stream(settle):
    service = FakeService()
    exchange = FakeExchange(*[create(key=b"k", watch_id=n) for n in range(1, 2001)])
    task = converse(service, WATCH, exchange)
    await settle(3000)
    (watch,) = service.watches
    assert len(exchange.sent) == 2000
    exchange.sent.clear()
    event = t.Event(t.EventType.PUT, t.KeyValue(b"k", 2, 2, 1, b"v"))
    watch.at_once = 2000
    watch.push(*[t.WatchResponse(service.header(), n, events=[event]) for n in range(1, 2001)])
    await settle(100)
    assert [response.watch_id for response in exchange.received(WATCH)] == list(range(1, 2001))
    assert {response.events[0] for response in exchange.received(WATCH)} == {event}
    await end(task)


async def test_long_response_is_one_message_encoded_in_slices(settle):
    service = FakeService()
    exchange = FakeExchange(create(key=b"k"))
    task = converse(service, WATCH, exchange)
    await settle()
    events = [
        t.Event(t.EventType.DELETE, t.KeyValue(b"%d" % n, mod_revision=2))
        for n in range(EVENTS_PER_SLICE * 5)
    ]
    exchange.sent.clear()
    service.watches[0].push(
        t.WatchResponse(service.header(), 1, events=events, fragment=True),
        t.WatchResponse(service.header(), -1),
    )
    await settle(4)
    assert exchange.sent == []
    await settle()
    assert exchange.received(WATCH) == [
        t.WatchResponse(service.header(), 1, events=events, fragment=True),
        t.WatchResponse(service.header(), -1),
    ]
    await end(task)


async def test_failure_to_open_a_watch_is_raised():
    service = FakeService()
    service.fails_with = ErrorKind.TOO_MANY_REQUESTS.error()
    task = converse(service, WATCH, FakeExchange(create()))
    assert await raised(task) is service.fails_with


@pytest.mark.parametrize("path", [WATCH, KEEP_ALIVE, SNAPSHOT, OBSERVE, RANGE_STREAM])
async def test_malformed_message_ends_stream_with_grpc_error(path):
    service = FakeService()
    error = await raised(converse(service, path, FakeExchange(b"\x0a\x05a")))
    assert error.code == Code.INTERNAL
    assert error.message.startswith("grpc: failed to unmarshal the received message: ")
    assert all(watch.closed for watch in service.watches)


async def test_rejected_watch_request_ends_the_stream():
    service = FakeService()
    exchange = FakeExchange(create(), create(), ends=False)

    def reject(request):
        raise ErrorKind.TOO_MANY_REQUESTS.error()

    task = converse(service, WATCH, exchange)
    await asyncio.sleep(0)
    service.watches[0].request = reject
    assert await raised(task) == ErrorKind.TOO_MANY_REQUESTS.error()


@pytest.mark.parametrize("path", [WATCH, KEEP_ALIVE])
async def test_client_disconnect_is_not_an_internal_error(path):
    service = FakeService()
    exchange = FakeExchange(ends=False)
    exchange.coming.put_nowait(ConnectionResetError())
    task = converse(service, path, exchange)
    with pytest.raises(ConnectionError):
        await asyncio.wait_for(task, 5)
    assert all(watch.closed for watch in service.watches)


# --- keep-alive -----------------------------------------------------------------------------------


async def test_keep_alives_respond_in_order_until_half_close():
    service = FakeService()
    exchange = FakeExchange(*[t.LeaseKeepAliveRequest(n) for n in (7, -1, 7)])
    await converse(service, KEEP_ALIVE, exchange)
    assert [(it.ID, it.TTL) for it in exchange.received(KEEP_ALIVE)] == [(7, 10), (-1, 10), (7, 10)]


async def test_keep_alives_run_concurrently_but_respond_in_order(settle):
    service = FakeService()
    service.held = []
    exchange = FakeExchange(*[t.LeaseKeepAliveRequest(n) for n in (1, 2, 3)])
    task = converse(service, KEEP_ALIVE, exchange)
    await settle()
    first, second, third = service.held
    third()
    second()
    await settle()
    assert exchange.sent == []
    first()
    await task
    assert [it.ID for it in exchange.received(KEEP_ALIVE)] == [1, 2, 3]


async def test_completed_response_waits_for_earlier_ones(settle):
    service = FakeService()
    service.held = []
    exchange = FakeExchange(*[t.LeaseKeepAliveRequest(n) for n in (1, 2, 3)])
    task = converse(service, KEEP_ALIVE, exchange)
    await settle()
    first, second, third = service.held
    first()
    third()
    await settle()
    assert [it.ID for it in exchange.received(KEEP_ALIVE)] == [1]
    second()
    await task
    assert [it.ID for it in exchange.received(KEEP_ALIVE)] == [1, 2, 3]


async def test_keep_alives_in_flight_are_bounded(settle):
    service = FakeService()
    service.held = []
    count = KEEP_ALIVES_MAX + 5
    exchange = FakeExchange(*[t.LeaseKeepAliveRequest(n) for n in range(1, count + 1)])
    task = converse(service, KEEP_ALIVE, exchange)
    await settle(count)
    assert len(service.held) == KEEP_ALIVES_MAX
    service.held[0]()
    await settle()
    assert len(service.held) == KEEP_ALIVES_MAX + 1
    for response in service.held[1:]:
        response()
    await settle()
    for response in service.held[KEEP_ALIVES_MAX + 1 :]:
        response()
    await task
    assert [it.ID for it in exchange.received(KEEP_ALIVE)] == list(range(1, count + 1))


async def test_failed_keep_alive_ends_stream_after_earlier_responses(settle):
    service = FakeService()
    service.held = []
    exchange = FakeExchange(*[t.LeaseKeepAliveRequest(n) for n in (1, 2)], ends=False)
    task = converse(service, KEEP_ALIVE, exchange)
    await settle()
    first, _ = service.held
    service.fails_with = ErrorKind.NO_LEADER.error()
    exchange.say(t.LeaseKeepAliveRequest(3))
    await settle()
    first()
    service.held[1]()
    assert await raised(task) is service.fails_with
    assert [it.ID for it in exchange.received(KEEP_ALIVE)] == [1, 2]


async def test_repeats_of_a_pending_keep_alive_share_one_later_renewal(settle):
    service = FakeService()
    service.held = []
    exchange = FakeExchange(*[t.LeaseKeepAliveRequest(7)] * 5)
    task = converse(service, KEEP_ALIVE, exchange)
    await settle()
    assert len(service.held) == 1
    service.held[0]()
    assert (len(exchange.sent), len(service.held)) == (1, 2)
    service.held[1]()
    await task
    assert [it.ID for it in exchange.received(KEEP_ALIVE)] == [7] * 5


async def test_requests_before_a_malformed_one_get_responses():
    service = FakeService()
    exchange = FakeExchange(t.LeaseKeepAliveRequest(1), b"\xff")
    error = await raised(converse(service, KEEP_ALIVE, exchange))
    assert error.code == Code.INTERNAL
    assert len(exchange.sent) == 1


# --- server streams -------------------------------------------------------------------------------


async def test_snapshot_chunks_report_remaining_bytes():
    exchange = FakeExchange(t.SnapshotRequest())
    await converse(FakeService(), SNAPSHOT, exchange)
    assert exchange.received(SNAPSHOT) == [
        t.SnapshotResponse(None, left, bytes([left]), "3.7.0") for left in (2, 1, 0)
    ]


async def test_range_chunks_merge_to_the_whole_range():
    service = FakeService()
    for n in range(4):
        service.items[b"%d" % n] = t.KeyValue(b"%d" % n, n + 2, n + 2, 1, b"v")
    exchange = FakeExchange(ALL)
    await converse(service, RANGE_STREAM, exchange)
    # Concatenating encoded messages merges them.
    merged = oracle.class_of(t.RangeStreamResponse).FromString(b"".join(exchange.sent))
    result = oracle.to_record(t.RangeStreamResponse, merged).range_response
    assert result == t.RangeResponse(service.header(), list(service.items.values()), False, 4)
    assert len(exchange.sent) == 4


async def test_long_chunks_are_encoded_in_slices(settle):
    service: Any = FakeService()
    kvs = [t.KeyValue(b"%d" % n, 2, 2, 1, b"v") for n in range(20 * SLICE_RECORDS)]
    chunk = t.RangeStreamResponse(t.RangeResponse(service.header(), kvs))

    async def chunks(request, caller):
        yield chunk

    service.range_stream = chunks
    exchange = FakeExchange(ALL)
    task = asyncio.create_task(call(service, RANGE_STREAM, 1)(exchange, ANONYMOUS_CALLER))
    await settle(10)
    assert exchange.sent == []
    await settle()
    assert exchange.received(RANGE_STREAM) == [chunk]
    await task


async def test_an_observer_is_sent_leaders_until_the_call_ends(settle):
    service = FakeService()
    service.held = []
    exchange = FakeExchange(t.LeaderRequest(b"e"))
    task = converse(service, OBSERVE, exchange)
    await settle()
    assert [it.kv.value for it in exchange.received(OBSERVE)] == [b"one", b"two"]
    await end(task)
    assert service.left == ["observe"]


@pytest.mark.parametrize("path", [SNAPSHOT, OBSERVE, RANGE_STREAM])
async def test_a_call_without_its_request_is_an_error(path):
    error = await raised(converse(FakeService(), path, FakeExchange()))
    assert error == KvError(Code.INTERNAL, "kvstore: stream closed before a request was received")


@pytest.mark.parametrize("path", [OBSERVE, RANGE_STREAM])
async def test_an_error_of_the_service_ends_the_stream(path):
    service = FakeService()
    service.fails_with = ErrorKind.COMPACTED.error()
    exchange = FakeExchange(ALL if path == RANGE_STREAM else t.LeaderRequest(b"e"))
    assert await raised(converse(service, path, exchange)) is service.fails_with


# --- hasleader ------------------------------------------------------------------------------------


@pytest.mark.parametrize("path", [KEEP_ALIVE, OBSERVE])
async def test_stream_requiring_a_leader_ends_without_one(path, settle):
    service = FakeService()
    service.held = []
    exchange = FakeExchange(ROWS[path].request(), ends=False)
    task = converse(service, path, exchange, DEMANDING)
    await settle()
    assert not task.done()
    (lost,) = service.waiting_for_leader
    lost(ErrorKind.NO_LEADER.error())
    assert await raised(task) == ErrorKind.NO_LEADER.error()
    assert service.waiting_for_leader == []
    assert service.left == (["observe"] if path == OBSERVE else [])


async def test_finished_stream_unsubscribes_from_leader_loss():
    service = FakeService()
    exchange = FakeExchange(t.LeaseKeepAliveRequest(1))
    await converse(service, KEEP_ALIVE, exchange, DEMANDING)
    assert len(exchange.sent) == 1
    assert service.waiting_for_leader == []
    service.fails_with = ErrorKind.COMPACTED.error()
    task = converse(service, RANGE_STREAM, FakeExchange(ALL), DEMANDING)
    assert await raised(task) is service.fails_with
    await converse(service, KEEP_ALIVE, FakeExchange(), ANONYMOUS_CALLER)
    assert service.waiting_for_leader == []
