"""Tests that kills, pauses and corruption lose no acknowledged write and no event."""

import signal
import threading
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

import pytest

from kvstore.client import Client, Watch
from kvstore.types import EventType, KeyValue, PutRequest, RequestOp
from tests.e2e.cluster import Cluster
from tests.e2e.commands import log_is_clean
from tests.e2e.conftest import ClusterMaker, Record
from tests.e2e.processes import Member, wait_for
from tests.e2e.recorder import Recorder, check_everywhere
from tests.support.writes import Writes, check_writes

FIRST_REVISION = 2
"""A fresh store is at revision 1."""
RECONNECT_SECONDS = 30.0
SECONDS = 20.0
PREFIX, END = b"w/", b"w0"
REBUILT = "kvstore_rebuilt_total"

Fault = Callable[[Cluster, Recorder], None]


def kill_leader(cluster: Cluster, recorder: Recorder) -> None:
    """Kill the leader and restart it after the other two make progress."""
    victim = cluster.leader()
    victim.kill()
    recorder.wait_progress()
    victim.start()
    victim.wait_ready()


def kill_all(cluster: Cluster, recorder: Recorder) -> None:
    """Kill all three members simultaneously, so that only data on disk survives."""
    for member in cluster.members:
        member.send_signal(signal.SIGKILL)
    for member in cluster.members:
        member.wait_end()
    cluster.start()
    recorder.wait_progress()


def pause_leader(cluster: Cluster, recorder: Recorder) -> None:
    """Pause the leader while the other two make progress, then resume it as a stale leader."""
    victim = cluster.leader()
    victim.pause()
    try:
        # The followers acknowledge nothing until they elect a new leader.
        recorder.wait_progress()
    finally:
        victim.resume()
    recorder.wait_progress()


def stop_leader(cluster: Cluster, recorder: Recorder) -> None:
    """Stop the leader under load. It must transfer leadership and close its log cleanly."""
    leader = cluster.leader()
    assert leader.stop() == 0
    assert log_is_clean(leader.data_dir)
    recorder.wait_progress()
    leader.start()
    leader.wait_ready()


def damage_log(cluster: Cluster, recorder: Recorder) -> None:
    """Corrupt a sector of a stopped follower's log, which is then rebuilt under load."""
    victim = cluster.followers()[0]
    victim.kill()
    path = victim.segments()[0]
    content = bytearray(path.read_bytes())
    content[20480:20992] = bytes(range(256)) * 2
    path.write_bytes(content)
    victim.start()
    victim.wait_ready(SECONDS)
    assert victim.metrics()[REBUILT] == 1
    recorder.wait_progress()
    cluster.wait_caught_up(victim)
    assert "This member will not vote" in victim.log(1000)
    assert "this member is participating again" in victim.log(1000)
    wait_for("the damaged file is gone", lambda: not path.exists(), SECONDS)


FAULTS: tuple[Fault, ...] = (kill_leader, damage_log, kill_all, pause_leader, stop_leader)


class ObservedEvent(NamedTuple):
    """An observed watch event."""

    revision: int
    type: EventType
    key: bytes
    value: bytes


def _write_history(client: Client) -> list[ObservedEvent]:
    """Write puts, overwrites, deletes and transactions, and return the expected events."""
    events = []
    for number in range(60):
        key, value = b"w/old/%d" % (number % 7), b"%d" % number
        if number % 5 == 4:
            response = client.delete(b"w/old/", b"w/old0")
            assert response.header is not None
            gone = sorted({b"w/old/%d" % (step % 7) for step in range(number - 4, number)})
            assert response.deleted == len(gone)
            events += [
                ObservedEvent(response.header.revision, EventType.DELETE, one, b"") for one in gone
            ]
        elif number % 5 == 3:
            ops = [
                RequestOp(request_put=PutRequest(one, value)) for one in (b"w/both/1", b"w/both/2")
            ]
            header = client.txn([], [*ops, RequestOp(request_put=PutRequest(key, value))]).header
            assert header is not None
            events += [
                ObservedEvent(header.revision, EventType.PUT, one, value)
                for one in (b"w/both/1", b"w/both/2", key)
            ]
        else:
            header = client.put(key, value).header
            assert header is not None
            events.append(ObservedEvent(header.revision, EventType.PUT, key, value))
    return events


class Watcher:
    """A thread that watches through a single member and records the events."""

    def __init__(self, member: Member) -> None:
        self.name = member.name
        self.seen: list[ObservedEvent] = []
        self.errors: list[Exception] = []
        self._client = member.client(RECONNECT_SECONDS)
        self._watch: Watch = self._client.watch(PREFIX, END, start_revision=FIRST_REVISION)
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self) -> None:
        try:
            for response in self._watch:
                for event in response.events:
                    assert event.kv is not None
                    self.seen.append(
                        ObservedEvent(
                            event.kv.mod_revision, event.type, event.kv.key, event.kv.value
                        )
                    )
        except Exception as error:  # noqa: BLE001 - a watch that ends must not end unseen
            self.errors.append(error)

    def has_seen(self, event: ObservedEvent) -> bool:
        """Return whether ``event`` is the latest event seen, or the watch has failed."""
        return bool(self.errors) or self.seen[-1:] == [event]

    def close(self) -> None:
        """Stop the watch and its thread."""
        self._watch.close()
        self._thread.join(SECONDS)
        self._client.close()
        assert not self._thread.is_alive(), "the watch did not end"


@pytest.mark.long
def test_faults_lose_no_acknowledged_write_or_event(
    new_cluster: ClusterMaker, record_property: Record
) -> None:
    cluster = new_cluster(flags=["--wal-segment-bytes=65536"])
    with cluster.client() as client:
        expected = _write_history(client)
    watchers = [Watcher(member) for member in cluster.members]
    try:
        with Recorder(cluster.urls, b"w/new/") as recorder:
            enough = 600  # Enough to fill the segment that gets corrupted.
            wait_for("writes", lambda: len(recorder.acknowledged) >= enough, SECONDS)
            for fault in FAULTS:
                fault(cluster, recorder)
                recorder.wait_progress()
        check_everywhere(cluster, recorder)
        with cluster.client() as client:
            pairs = client.get(b"w/new/", b"w/new0").kvs
        expected += sorted(
            ObservedEvent(pair.mod_revision, EventType.PUT, pair.key, pair.value) for pair in pairs
        )
        for watcher in watchers:
            wait_for(
                f"{watcher.name}'s watch has seen revision {expected[-1].revision}",
                partial(watcher.has_seen, expected[-1]),
                SECONDS,
            )
            assert watcher.errors == []
            assert watcher.seen == expected, watcher.name
    finally:
        for watcher in watchers:
            watcher.close()
    record_property(
        "each fault once",
        f"{len(recorder.acknowledged)} writes acknowledged, none lost, "
        f"{len(recorder.unknown)} unknown, {len(recorder.rejected)} rejected; "
        f"{len(expected)} events, each once and in order on each node",
    )


def _writes() -> Writes:
    """Return a record with one acknowledged write and one unknown write."""
    writes = Writes()
    writes.acknowledged[b"x/1"] = b"one"
    writes.unknown[b"x/2"] = b"two"
    return writes


@pytest.mark.parametrize(
    ("kvs", "message"),
    [
        ([], "acknowledged writes lost"),
        ([KeyValue(b"x/1", 2, 2, 1, b"other")], "acknowledged writes lost"),
        ([KeyValue(b"x/1", 2, 3, 2, b"one")], "applied more than once"),
        ([KeyValue(b"x/1", 2, 2, 1, b"one"), KeyValue(b"x/3", 3, 3, 1, b"?")], "never made"),
    ],
)
def test_comparison_detects_mismatch(kvs: list[KeyValue], message: str) -> None:
    with pytest.raises(AssertionError, match=message):
        check_writes(kvs, [_writes()])


def test_comparison_accepts_either_outcome_of_unknown_write() -> None:
    one, two = KeyValue(b"x/1", 2, 2, 1, b"one"), KeyValue(b"x/2", 3, 3, 1, b"two")
    check_writes([one], [_writes()])
    check_writes([one, two], [_writes()])
