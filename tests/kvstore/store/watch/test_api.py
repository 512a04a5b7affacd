"""Tests for etcd's watch semantics."""

import pytest

from kvstore.store.watch.limits import WatchLimits
from kvstore.types import EventType, FilterType
from tests.kvstore.store.watch.client import Client, revision, revisions


def test_create_response_has_the_id_and_current_revision():
    client = Client()
    client.put(b"a")
    client.create(b"a")
    client.create(b"a")
    first, second = client.take()
    assert (first.watch_id, first.created, first.canceled, revision(first)) == (0, True, False, 2)
    assert second.watch_id == 1
    assert client.take() == []


def test_automatic_ids_skip_used_ones_and_explicit_ids_may_be_negative():
    client = Client()
    client.create(b"a", watch_id=1)
    client.create(b"a", watch_id=-5)
    client.create(b"a")
    client.create(b"a")
    assert [response.watch_id for response in client.take()] == [1, -5, 0, 2]


def test_duplicate_id_is_rejected_without_closing_the_stream():
    client = Client()
    client.create(b"a", watch_id=1)
    client.create(b"b", watch_id=1)
    rejected = client.take()[1]
    assert rejected.watch_id == -1
    assert rejected.created
    assert rejected.canceled
    assert rejected.cancel_reason == "mvcc: duplicate watch ID provided on the WatchStream"
    client.put(b"a")
    assert revisions(client.take()[0]) == [2]


@pytest.mark.parametrize(("key", "range_end"), [(b"b", b"a"), (b"b", b"b"), (b"b", b"a\xff")])
def test_empty_range_is_rejected(key, range_end):
    client = Client()
    client.create(key, range_end)
    (rejected,) = client.take()
    assert (rejected.watch_id, rejected.created, rejected.canceled) == (-1, True, True)
    assert rejected.cancel_reason == "mvcc: watcher range is empty"
    assert client.hub.watchers == 0


def test_negative_start_revision_is_rejected_as_compacted():
    client = Client()
    client.create(b"a", start_revision=-1)
    (rejected,) = client.take()
    assert rejected.canceled
    assert rejected.cancel_reason == "etcdserver: mvcc: required revision has been compacted"


def test_an_empty_key_is_the_lowest_key():
    client = Client()
    client.create(b"", b"\0")
    client.create(b"")
    client.take()
    client.put(b"\0")
    assert sorted(response.watch_id for response in client.take()) == [0, 1]
    client.put(b"z")
    assert [response.watch_id for response in client.take()] == [0]


def test_live_events_arrive_one_revision_per_response():
    client = Client()
    client.create(b"a", b"c")
    client.take()
    client.write((b"a", b"1"), (b"b", b"2"))
    client.put(b"a")
    two, one = client.take()
    assert (revision(two), revisions(two)) == (2, [2, 2])
    assert (revision(one), revisions(one)) == (3, [3])


def test_historical_events_are_batched_with_the_current_revision():
    client = Client()
    for _ in range(300):
        client.put(b"a")
    client.create(b"a", b"b", start_revision=2)
    responses = [response for response in client.take() if response.events]
    # A block's last revision is held back, because it may continue in the next block.
    assert [len(response.events) for response in responses] == [255, 45]
    assert [revision(response) for response in responses] == [256, 301]


def test_client_that_resumes_after_each_header_misses_nothing():
    client = Client()
    changes = []
    for number in range(10):
        client.put(b"a%d" % number)
        changes.append(client.store.revision)
        for _ in range(60):
            client.put(b"unrelated")
    received, position = [], 1
    while position < changes[-1]:
        client.stream = client.open()
        client.create(b"a", b"b", start_revision=position + 1)
        first = next(response for response in client.take() if response.events)
        received += revisions(first)
        position = revision(first)
    assert received == changes


def test_revoked_watcher_is_canceled_below_its_undelivered_events():
    client = Client()
    for _ in range(3):
        client.put(b"a")
    client.create(b"a")
    client.create(b"b")
    client.create(b"a", start_revision=3)
    client.put(b"a")
    for watcher in client.stream.open_watchers():
        client.stream.revoke(watcher, "permission denied")
    assert [revision(response) for response in client.take() if response.canceled] == [4, 5, 2]


def test_future_start_revision_gets_no_earlier_events():
    client = Client()
    client.create(b"a", start_revision=4, progress_notify=True)
    client.take()
    client.put(b"a")
    client.put(b"a")
    client.hub.progress_tick()
    client.ask_progress()
    assert client.take() == []
    client.put(b"a")
    assert revisions(client.take()[0]) == [4]


def test_compacted_start_revision_is_created_then_canceled():
    client = Client()
    for _ in range(5):
        client.put(b"a")
    client.store.compact(4)
    client.create(b"a", start_revision=3)
    created, cancelled = client.take()
    assert created.created
    assert not created.canceled
    assert (cancelled.canceled, cancelled.compact_revision) == (True, 4)
    assert (cancelled.cancel_reason, revision(cancelled)) == ("", 0)
    # The ID stays reserved until the client cancels it.
    client.create(b"a", watch_id=7, start_revision=3)
    client.create(b"a", watch_id=7)
    assert [response.watch_id for response in client.take()] == [7, -1, 7]
    client.cancel(7)
    client.create(b"a", watch_id=7)
    assert [response.watch_id for response in client.take()] == [7, 7]


def test_start_at_the_compacted_revision_includes_deletes():
    client = Client()
    client.put(b"a")
    client.write((b"a", None))
    client.put(b"b")
    client.store.compact(3)
    client.create(b"a", start_revision=3)
    client.create(b"a", b"b", start_revision=3)
    for response in client.take()[2:]:
        assert [event.type for event in response.events] == [EventType.DELETE]


def test_compaction_does_not_affect_a_synced_watcher():
    client = Client()
    client.create(b"a")
    client.create(b"b")
    client.take()
    client.put(b"a")
    client.store.compact(2)
    assert [response.watch_id for response in client.take()] == [0]
    client.put(b"b")
    assert [response.watch_id for response in client.take()] == [1]


def test_watcher_that_falls_behind_a_compaction_is_canceled():
    client = Client(WatchLimits(pending_events_max=2))
    client.create(b"a")
    client.take()
    for _ in range(5):
        client.put(b"a")
    client.store.compact(6)
    *events, cancelled = client.take()
    assert [revisions(response) for response in events] == [[2], [3]]
    assert (cancelled.canceled, cancelled.compact_revision) == (True, 6)
    assert client.hub.watchers == 0
    assert client.hub.lagging == 0


def test_filters_drop_events_and_suppress_empty_responses():
    client = Client()
    for filters in ([FilterType.NOPUT], [FilterType.NODELETE], [0, 1], [9]):
        client.create(b"a", filters=filters)
    client.take()
    client.put(b"a")
    assert [response.watch_id for response in client.take()] == [1, 3]
    client.write((b"a", None))
    assert [response.watch_id for response in client.take()] == [0, 3]


def test_a_deletion_carries_only_key_and_revision():
    client = Client()
    client.put(b"a")
    client.create(b"a")
    client.create(b"a", prev_kv=True)
    client.take()
    client.write((b"a", None))
    plain, full = (response.events[0] for response in client.take())
    assert plain.kv is not None
    assert (plain.kv.key, plain.kv.mod_revision, plain.kv.version) == (b"a", 3, 0)
    assert plain.prev_kv is None
    assert full.prev_kv is not None
    assert full.prev_kv.value == b"v"


def test_prev_kv_is_absent_for_new_keys_and_after_compaction():
    client = Client()
    for value in (b"1", b"2", b"3"):
        client.put(b"a", value)
    client.store.compact(3)
    client.create(b"a", start_revision=3, prev_kv=True)
    client.create(b"b", prev_kv=True)
    client.put(b"b")
    events = [event for response in client.take() for event in response.events]
    previous = {event.kv.mod_revision: event.prev_kv for event in events if event.kv}
    assert previous[3] is None
    assert previous[4] is not None
    assert previous[4].value == b"2"
    assert previous[5] is None


def test_watchers_of_one_record_share_one_event():
    client = Client()
    for key, end in ((b"a", b""), (b"a", b"b"), (b"", b"\0")):
        client.create(key, end)
    client.create(b"a", b"b", prev_kv=True)
    client.create(b"a", b"c", prev_kv=True)
    client.take()
    client.put(b"a")
    events = {response.watch_id: response.events[0] for response in client.take()}
    assert events[0] is events[1] is events[2]
    assert events[3] is events[4]


def test_cancel_responds_once_and_ignores_unknown_ids():
    client = Client()
    client.create(b"a")
    client.take()
    client.put(b"a")
    client.cancel(0)
    client.cancel(0)
    client.cancel(77)
    (cancelled,) = client.take()
    assert (cancelled.watch_id, cancelled.canceled, cancelled.cancel_reason) == (0, True, "")
    assert revision(cancelled) == 2
    assert client.hub.watchers == 0


def test_idle_subscribed_watchers_get_progress_notifications():
    client = Client()
    client.create(b"a", progress_notify=True)
    client.create(b"b", progress_notify=True)
    client.create(b"c")
    client.take()
    client.put(b"b")
    client.take()
    client.hub.progress_tick()
    (idle,) = client.take()
    assert (idle.watch_id, idle.events, revision(idle)) == (0, [], 2)
    client.hub.progress_tick()
    assert [response.watch_id for response in client.take()] == [1, 0]


def test_progress_request_gets_one_response_after_pending_events():
    client = Client()
    client.ask_progress()
    assert client.take() == []
    client.create(b"a")
    client.take()
    client.put(b"a")
    client.ask_progress()
    event, progress = client.take()
    assert event.events
    assert (progress.watch_id, progress.events, revision(progress)) == (-1, [], 2)


def test_batched_revisions_are_delivered_separately():
    client = Client()
    client.create(b"a", prev_kv=True)
    client.create(b"b")
    client.take()
    for _ in range(2):
        written = []
        for key in (b"a", b"b", b"a", b"c"):
            client.store.put(key, b"v", 0)
            written.append(client.store.publish_last())
        client.hub.publish_each(written)
    heard = client.take()
    # One revision per response.
    assert [revisions(each) for each in heard if each.watch_id == 0] == [[2], [4], [6], [8]]
    assert [revisions(each) for each in heard if each.watch_id == 1] == [[3], [7]]
    before = [each.events[0].prev_kv for each in heard if each.watch_id == 0]
    assert [record and record.mod_revision for record in before] == [None, 2, 4, 6]


def test_large_response_is_fragmented_only_on_request():
    client = Client(WatchLimits(response_bytes_max=1000, pending_bytes_max=100_000))
    client.create(b"a", b"b", fragment=True)
    client.create(b"a", b"b")
    client.take()
    client.write(*((b"a%d" % number, bytes(300)) for number in range(7)))
    client.put(b"a0")
    chunks = []
    while client.ready:
        client.ready = 0
        chunks += client.take()
    split = [response for response in chunks if response.watch_id == 0]
    # The next revision is not interleaved with the fragments.
    assert [revisions(chunk) for chunk in split] == [[2, 2], [2, 2], [2, 2], [2], [3]]
    assert [chunk.fragment for chunk in split] == [True, True, True, False, False]
    assert [revision(chunk) for chunk in split] == [1, 1, 1, 2, 3]
    whole = [response for response in chunks if response.watch_id == 1]
    assert [(len(response.events), response.fragment) for response in whole] == [
        (7, False),
        (1, False),
    ]


def test_many_changes_to_one_key_in_a_transaction_arrive_together():
    client = Client(WatchLimits(block_records=2))
    store = client.store
    for _ in range(3):
        store.put(b"a", b"1", 0)
        store.delete(b"a")
    store.publish()
    client.hub.publish_range(store.revision)
    for _ in range(4):
        client.put(b"a")
    client.create(b"a", start_revision=2)
    responses = [response for response in client.take() if response.events]
    assert [revisions(response) for response in responses] == [[2] * 6 + [3, 4], [5, 6]]
