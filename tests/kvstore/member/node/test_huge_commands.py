"""A huge command runs in slices and does not delay other work."""

import asyncio

import pytest

from kvstore.member.node.replication.applier import SHARE_SECONDS_MAX, with_equal_share
from kvstore.types import (
    CompactionRequest,
    DeleteRangeRequest,
    LeaseRevokeRequest,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
)
from kvstore.util.time_slicing import CountedBudget, RoundRobin, Sliced
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import run_scenario, scenario
from tests.support.watching import Watching

KEYS = 8_000
KEYS_A_TXN = 4_000
SLOW_CLOCK_SECONDS = 0.00125
"""A clock that ends the slice at every reading, as if all work were slow."""
SETTINGS = {"max_txn_ops": KEYS_A_TXN, "snapshot_count": 0, "snapshot_catchup_entries": 5000}

ALL = RangeRequest(b"k", b"l")
READS = {"range": ALL, "txn": TxnRequest(success=[RequestOp(request_range=ALL)])}


async def fill(host: Host, lease: int = 0, keys: int = KEYS) -> None:
    for start in range(0, keys, KEYS_A_TXN):
        puts = [
            RequestOp(request_put=PutRequest(b"k%07d" % number, b"v", lease))
            for number in range(start, start + KEYS_A_TXN)
        ]
        await host.call("txn", TxnRequest(success=puts))


async def watch_the_members(cluster: Cluster, done: asyncio.Future[object]) -> int:
    """Check until ``done`` that every member has a leader and local reads see the last revision.

    Return the number of checks.
    """
    leader = cluster.leader()
    term = cluster[0].node.driver.raft.term
    looks = 0
    while not done.done():
        assert cluster.leader() is leader
        for host in cluster.hosts:
            assert host.node.driver.raft.term == term
            if not host.node.applier.busy:
                continue
            response = await host.range(b"k0000007", serializable=True)
            looks += len(response.kvs)
        await asyncio.sleep(0.02)
    return looks


@pytest.mark.parametrize("how", ["delete", "revoke"])
def test_huge_command_causes_no_election(how: str) -> None:
    async def work(cluster: Cluster) -> None:
        leader = await cluster.wait_leader()
        lease = (await leader.grant(3600)).ID
        await fill(leader, lease if how == "revoke" else 0)
        await cluster.wait_equal()
        cluster.loop.clock_cost_seconds = SLOW_CLOCK_SECONDS
        started = cluster.loop.now
        turns = leader.node.driver.iterations_total
        if how == "delete":
            done = leader.begin("delete_range", DeleteRangeRequest(b"k", b"l"))
        else:
            done = leader.begin("lease_revoke", LeaseRevokeRequest(lease))
        assert await watch_the_members(cluster, done) > 0, (
            "the command finished before the first check"
        )
        response = await done
        assert how == "revoke" or response.deleted == KEYS
        # This exceeds an election timeout, so a stalled leader would have been deposed.
        assert cluster.loop.now - started > 1.5
        assert leader.node.driver.iterations_total - turns > 10
        await cluster.wait_equal()
        for host in cluster.hosts:
            assert host.node.applier.huge_total >= 1
            assert (await host.range(b"k", b"l")).count == 0

    run_scenario(work, 1, **SETTINGS)


@scenario(1, **SETTINGS)
async def test_huge_range_is_read_in_slices_at_one_revision(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    await fill(leader)
    term = leader.node.driver.raft.term
    cluster.loop.clock_cost_seconds = SLOW_CLOCK_SECONDS
    reading = leader.begin("range", RangeRequest(b"k", b"l"))
    revision = leader.machine.store.revision
    for number in range(5):
        await leader.put(b"k%07d" % (KEYS + number), b"later")
    response = await reading
    assert response.count >= KEYS
    later = [kv.mod_revision for kv in response.kvs if kv.mod_revision > revision]
    assert later == list(range(revision + 1, revision + 1 + len(later)))
    assert [kv.key for kv in response.kvs] == sorted(kv.key for kv in response.kvs)
    assert leader.node.driver.raft.term == term
    assert leader.leads


@pytest.mark.parametrize("how", READS)
def test_list_then_watch_misses_no_write_between_slices(how: str) -> None:
    """A list returns the revision that it was read at, so a watch can start after it."""
    keys = 3 * KEYS  # enough slices for several writes, whatever the timing

    async def work(cluster: Cluster) -> None:
        leader = await cluster.wait_leader()
        await fill(leader, keys=keys)
        cluster.loop.clock_cost_seconds = SLOW_CLOCK_SECONDS
        reading = leader.begin(how, READS[how])
        written: list[int] = []
        while not reading.done():
            key = b"k%07d" % (keys + len(written))
            header = (await leader.put(key, b"later")).header
            assert header is not None
            written.append(header.revision)
        response = await reading
        read_at = response.header.revision
        listed: RangeResponse
        listed = response if how == "range" else response.responses[0].response_range
        watching = Watching(leader, WatchCreateRequest(b"k", b"l", start_revision=read_at + 1))
        await cluster.wait(lambda: watching.revisions[-1:] == written[-1:])
        watched = [event.kv.key for event in watching.events if event.kv is not None]
        assert [kv.key for kv in listed.kvs] + watched == [
            b"k%07d" % number for number in range(keys + len(written))
        ]
        assert read_at < written[-2], "nothing was written between the slices"

    run_scenario(work, 1, **SETTINGS)


class CountingBudget(CountedBudget):
    """Counts the budget checks, and those that ended a slice."""

    __slots__ = ("ended", "looks")

    def __init__(self, steps: int) -> None:
        super().__init__(steps)
        self.looks = 0
        self.ended = 0

    def spent(self) -> bool:
        spent = super().spent()
        self.looks += 1
        self.ended += spent
        return spent


@pytest.mark.parametrize("how", READS)
def test_long_read_is_sliced_according_to_its_budget(how: str) -> None:
    """If the wrong budget were renewed, every step after the first slice would end a slice."""

    async def work(cluster: Cluster) -> None:
        host = cluster[0]
        await fill(host)
        budget = CountingBudget(8)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(RoundRobin, "new_budget", lambda _: budget)
            await host.call(how, READS[how])
        assert budget.looks > 5 * 8
        assert budget.ended == budget.looks // 8

    run_scenario(work, 1, size=1, **SETTINGS)


@scenario(1, **SETTINGS)
async def test_physical_compaction_responds_after_the_sweep(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    await fill(leader)
    await leader.delete(b"k", b"l")
    # Deletions at the compacted revision remain, for watches that start there.
    await leader.put(b"k", b"v")
    await cluster.wait_equal()
    size = leader.machine.store.size_bytes
    cluster.loop.clock_cost_seconds = SLOW_CLOCK_SECONDS
    revision = leader.machine.store.revision
    await leader.call("compact", CompactionRequest(revision, physical=True))
    assert leader.machine.store.size_bytes < size / 100
    assert not leader.machine.store.sweep_due


@scenario(1)
async def test_physical_compaction_does_not_wait_for_later_ones(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    store = leader.machine.store
    for number in range(3):
        await leader.put(b"k", b"%d" % number)
    early = store.pin()
    request = CompactionRequest(store.revision - 1, physical=True)
    response = asyncio.ensure_future(leader.call("compact", request))
    await cluster.wait(lambda: store.compacted_revision == request.revision)
    late = store.pin()
    await leader.call("compact", CompactionRequest(store.revision))
    assert not response.done()
    store.unpin(early)
    await response
    assert store.swept_revision == request.revision
    store.unpin(late)


@scenario(1, **SETTINGS)
async def test_watchers_see_a_huge_delete_as_one_revision(cluster: Cluster) -> None:
    follower = (await cluster.followers())[0]
    await fill(follower)
    watching = Watching(follower, WatchCreateRequest(b"k", b"l"))
    response = await follower.delete(b"k", b"l")
    assert response.header is not None
    await cluster.wait(lambda: len(watching.events) == KEYS)
    assert set(watching.revisions) == {response.header.revision}


@pytest.mark.parametrize(("other_slices", "slices"), [(0, 1), (3, 3), (1000, 8)])
def test_huge_command_gets_as_much_time_as_other_work(other_slices: int, slices: int) -> None:
    slice_seconds = SHARE_SECONDS_MAX / 7.5
    elapsed = 0.0
    done: list[None] = []

    def work() -> Sliced[None]:
        nonlocal elapsed
        while True:
            elapsed += slice_seconds * 1.01
            done.append(None)
            yield

    shared = with_equal_share(work(), CountedBudget(1), lambda: elapsed)
    next(shared)
    elapsed += other_slices * slice_seconds
    next(shared)
    assert len(done) == 1 + slices
