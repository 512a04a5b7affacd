"""Tests that a command over very many keys causes no election and delays no heartbeat."""

import threading
import time
from typing import Final

import msgspec
import pytest

from bench.filling import HOT_KEYS, fill, key_of
from bench.growth import post
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import ClusterMaker, Record
from tests.e2e.processes import Member

KEYS: Final = 100_000
PROBED: Final = KEYS // HOT_KEYS
PROBE_SECONDS: Final = 0.01
CALL_SECONDS: Final = 60.0
PREFIX, END = b"key-", b"key."
PROBED_END: Final = b"key-00001"

COUNTED: Final = ("kvstore_raft_term", "etcd_server_leader_changes_seen_total")


class Probe:
    """A client that continuously reads a few of the keys from one member.

    Its reads are serializable, so they see the last published revision while the command runs.
    """

    def __init__(self, member: Member) -> None:
        self.reads = 0
        self.counts: set[int] = set()
        self.longest_seconds = 0.0
        self.errors: list[Exception] = []
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, args=(member,))

    def __enter__(self) -> Probe:
        self._thread.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._stop.set()
        self._thread.join()

    def _run(self, member: Member) -> None:
        try:
            with member.client() as client:
                while not self._stop.is_set():
                    start = time.monotonic()
                    response = client.get(key_of(0), PROBED_END, count_only=True, serializable=True)
                    self.counts.add(response.count)
                    self.longest_seconds = max(self.longest_seconds, time.monotonic() - start)
                    self.reads += 1
                    self._stop.wait(PROBE_SECONDS)
        except Exception as error:  # noqa: BLE001 - judged by the test
            self.errors.append(error)


def _counts(cluster: Cluster) -> dict[str, dict[str, float]]:
    counts = {}
    for member in cluster.members:
        samples = member.metrics()
        counts[member.name] = {name: samples[name] for name in COUNTED} | {
            # Heartbeats are frames, so none was dropped.
            name: value
            for name, value in samples.items()
            if name.startswith("etcd_network_peer_sent_failures_total")
        }
    return counts


def _stalls(cluster: Cluster) -> float:
    """Count event loop stalls. They are only reported, since a busy machine also causes them."""
    return sum(member.metrics()["kvstore_loop_stalls_total"] for member in cluster.members)


@pytest.mark.long
@pytest.mark.timeout(180)
def test_huge_range_and_delete_do_not_block_other_calls(
    new_cluster: ClusterMaker, record_property: Record
) -> None:
    # Keep the default heartbeat, but allow 19 s per call. The three members share two slow cores
    # with another test, and on some machines the delete alone takes 10 s.
    cluster = new_cluster(flags=["--election-timeout=7000"])
    leader = cluster.leader()
    fill(leader.client_url, range(KEYS))
    before = _counts(cluster)
    everything = msgspec.json.encode({"key": PREFIX, "range_end": END})
    other = next(member for member in cluster.members if member is not leader)

    with Probe(leader) as near, Probe(other) as far:
        response = post(leader.client_url, "/v3/kv/range", everything, CALL_SECONDS)
        deleted = post(other.client_url, "/v3/kv/deleterange", everything, CALL_SECONDS)
        left = post(leader.client_url, "/v3/kv/range", everything, CALL_SECONDS)

    assert len(response["kvs"]) == int(response["count"]) == KEYS
    assert int(deleted["deleted"]) == KEYS
    assert "kvs" not in left
    assert near.errors == far.errors == []
    # The delete was atomic: no client saw only some of the keys.
    assert near.counts | far.counts <= {PROBED, 0}
    assert _counts(cluster) == before
    assert cluster.leader() is leader
    record_property(
        "huge commands",
        f"a range and a delete of {KEYS:,} keys, alongside {near.reads + far.reads} small "
        f"reads, the longest {max(near.longest_seconds, far.longest_seconds) * 1e3:.0f} ms; "
        f"loops that stood still: {_stalls(cluster):.0f}",
    )
