"""A watch delivers each event once and in order, even if its streams fail."""

import json
import threading

import pytest

from kvstore.client import Client, Watch, WatchCanceledError
from kvstore.client.transport.pool import BlockingConnection
from kvstore.client.transport.sync_bridge import run
from kvstore.client.watch.watcher import ResumingWatch
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.types import WatchCreateRequest

A = "http://a:1"
B = "http://b:1"


def created(revision: int) -> str:
    return json.dumps({"result": {"header": {"revision": str(revision)}, "created": True}})


def event(revision: int, header_revision: int | None = None) -> str:
    kv = {"key": "aw==", "mod_revision": str(revision), "value": "dg=="}
    header = {"revision": str(header_revision or revision)}
    return json.dumps({"result": {"header": header, "events": [{"kv": kv}]}})


def start_revisions(script):
    bodies = [body.decode() for _, _, body in script.requests]
    found = [json.JSONDecoder().raw_decode(body)[0] for body in bodies]
    return [each["create_request"].get("start_revision") for each in found]


@pytest.fixture
def client(script):
    with Client([A, B], timeout=5) as found:
        yield found


def revisions(watch, count):
    found = []
    for response in watch:
        found += [each.kv.mod_revision for each in response.events]
        if len(found) >= count:
            return found
    raise AssertionError("the watch ended")


def test_lost_stream_resumes_on_another_member_after_the_last_event(client, script, stream):
    script.on(A, stream(created(4), event(5), event(6)))
    script.on(B, stream(created(9), event(7, 9), event(9)), script.silence)
    with client.watch(b"k") as watch:
        assert revisions(watch, 4) == [5, 6, 7, 9]
        assert watch.next_revision == 10
    assert start_revisions(script) == [None, 7]


def test_resume_point_follows_events_not_the_header_while_catching_up(client, script, stream):
    script.on(A, stream(created(50), event(5, 50)))
    script.on(B, stream(created(50), event(6, 50)), script.silence)
    with client.watch(b"k", start_revision=2) as watch:
        assert revisions(watch, 2) == [5, 6]
    assert start_revisions(script) == [2, 6]


def test_progress_notification_advances_the_resume_point(client, script, stream):
    progress = json.dumps({"result": {"header": {"revision": "40"}}})
    script.on(A, stream(created(4), progress))
    script.on(B, stream(created(40), event(41)), script.silence)
    with client.watch(b"k", progress_notify=True) as watch:
        assert revisions(watch, 1) == [41]
    assert start_revisions(script) == [None, 41]


def test_idle_watch_advances_and_avoids_compaction(client, script, stream):
    # Each stream requests progress. Some etcd versions respond before sending the events.
    asked = json.dumps({"result": {"header": {"revision": "40"}, "watch_id": "-1"}})
    script.on(A, stream(created(4), asked, event(5)))
    script.on(B, stream(created(40), asked), script.silence)
    script.on(A, stream(created(41), event(41)), script.silence)
    with client.watch(b"k", idle_seconds=0.2) as watch:
        assert revisions(watch, 2) == [5, 41]
    assert start_revisions(script) == [None, 6, 41]
    assert script.requests[0][2].endswith(b'{"progress_request":{}}')


def test_idle_watch_can_report_its_position(client, script, stream):
    asked = json.dumps({"result": {"header": {"revision": "40"}, "watch_id": "-1"}})
    script.on(A, stream(created(4), asked), script.silence)
    with client.watch(b"k", idle_seconds=0.2, reports_idle=True) as watch:
        assert next(iter(watch)).events == []
        assert watch.next_revision == 41


def test_no_write_after_creation_is_missed(client, script, stream):
    script.on(A, stream(created(4)))
    script.on(B, stream(created(6), event(5, 6)), script.silence)
    with client.watch(b"k") as watch:
        assert revisions(watch, 1) == [5]
    assert start_revisions(script) == [None, 5]


def test_idle_stream_is_reopened(client, script, stream):
    script.on(A, stream(created(4)), script.silence)
    script.on(B, stream(created(4), event(5)), script.silence)
    with client.watch(b"k", idle_seconds=0.05) as watch:
        assert revisions(watch, 1) == [5]


def test_watch_fails_over_from_a_stopped_or_frozen_member(client, script, stream, http_response):
    line = json.dumps({"error": {"code": 14, "message": ErrorKind.NO_LEADER.message}})
    body = json.dumps({"code": 14, "message": ErrorKind.STOPPED.message})
    script.on(A, stream(created(4), line))
    script.on(B, http_response(body, 503))
    script.on(A, stream(created(5), event(5)), script.silence)
    script.on(A, http_response('{"header":{"revision":"5"}}'))
    with client.watch(b"k") as watch:
        assert revisions(watch, 1) == [5]
    assert [url for url, _, _ in script.requests] == [A, B, A, A]
    assert script.requests[-1][1] == "/v3/kv/range", "recovery is confirmed by a linearizable read"
    assert script.headers[0]["Grpc-Metadata-Hasleader"] == "true"


def test_compacted_start_revision_raises_with_the_compact_revision(client, script, stream):
    line = json.dumps({"result": {"canceled": True, "compact_revision": "49"}})
    script.on(A, stream(created(60), line))
    with client.watch(b"k", start_revision=1) as watch, pytest.raises(WatchCanceledError) as caught:
        revisions(watch, 1)
    assert caught.value.compact_revision == 49
    assert caught.value.code is Code.OUT_OF_RANGE


def test_failed_creation_reports_the_reason(client, script, stream):
    line = json.dumps(
        {
            "result": {
                "created": True,
                "canceled": True,
                "watch_id": "-1",
                "cancel_reason": "mvcc: watcher range is empty",
            }
        }
    )
    script.on(A, stream(line))
    with pytest.raises(WatchCanceledError, match="watcher range is empty"):
        client.watch(b"k", b"a")


def test_rejected_request_is_not_retried(client, script, http_response):
    script.on(A, http_response('{"code":7,"message":"etcdserver: permission denied"}', 403))
    with pytest.raises(KvError, match="permission denied"):
        client.watch(b"k")


def test_close_from_another_thread_ends_the_iteration(client, script, stream):
    script.on(A, stream(created(4), event(5)), script.silence)
    watch = client.watch(b"k")
    closer = threading.Thread(target=watch.close)
    found = []
    for response in watch:
        found.append(response.events[0].kv.mod_revision)
        closer.start()
    closer.join()
    assert found == [5]


def test_watch_times_out_when_no_endpoint_is_reachable(script):
    now = [0.0]

    def pause(seconds):
        now[0] += seconds

    with Client([A, B], timeout=3) as client, pytest.raises(KvError, match="no endpoint"):
        Watch(client.transport, WatchCreateRequest(key=b"k"), clock=lambda: now[0], pause=pause)
    assert now[0] <= 3.5


def test_reconnects_pause_when_streams_close_immediately(script, stream):
    for _ in range(4):
        script.on(A, stream(created(4)))
    script.on(A, stream(created(4), event(5)), script.silence)
    pauses: list[float] = []
    request = WatchCreateRequest(key=b"k")
    with Client([A]) as client, Watch(client.transport, request, pause=pauses.append) as watch:
        assert revisions(watch, 1) == [5]
    assert len(pauses) == 3


def test_forked_child_does_not_close_the_parents_watch(client, script, stream):
    script.on(A, stream(created(4), event(5)), script.silence)
    watch = client.watch(b"k")
    wire = watch._watcher._connection
    assert isinstance(wire, BlockingConnection)
    client.transport.forget()
    script.on(A, stream(created(4), event(6)), script.silence)
    assert revisions(watch, 1) == [6]
    watch.close()
    assert stream(created(4), event(5)).endswith(run(wire.line(1000)) + b"\r\n")
    wire.close()


def test_deadline_applies_while_no_endpoint_accepts_the_watch(client):
    clock = client.transport.clock
    watcher = ResumingWatch(client.transport, WatchCreateRequest(key=b"k"))
    until = clock() + 0.01
    assert run(watcher.next(until)) is None
    assert until <= clock() < until + client.transport.timeout_seconds
