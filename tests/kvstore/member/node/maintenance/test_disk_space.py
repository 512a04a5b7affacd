"""A member whose disk is full steps out, or raises NOSPACE if the cluster depends on it."""

import asyncio

import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member import metrics
from kvstore.member.rpc.context import ANONYMOUS_CALLER
from kvstore.util.time_slicing import CountedBudget
from raft.events import PauseReplication
from tests.kvstore.member.node.maintenance.support import VALUE, error_of, fill_disk
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.operator import Operator
from tests.support.readiness import failed_checks
from tests.support.scenario import run_scenario, scenario
from wal.errors import DiskFullError

DISK_FULL = ErrorKind.DISK_FULL.error()
NO_SPACE = ErrorKind.NO_SPACE.error()


async def step_out(cluster: Cluster) -> tuple[Host, Host, Host]:
    """Return the leader, a follower that stepped out, and the other follower."""
    leader = await cluster.wait_leader()
    full, other, *_ = await cluster.followers()
    await fill_disk(full, leader)
    await cluster.wait(lambda: full.node.view.is_out_of_space)
    await asyncio.sleep(0.3)
    return leader, full, other


async def write(host: Host, count: int = 50) -> None:
    """Write; the default is more than the spare segments of a full member hold."""
    for number in range(count):
        await host.put(b"more%d" % number, VALUE)


def alarms(host: Host) -> set[int]:
    return {alarm.memberID for alarm in host.machine.alarms}


async def recover(cluster: Cluster, *hosts: Host) -> None:
    for host in hosts:
        host.disk.capacity_bytes = None
    await cluster.wait(lambda: not any(host.node.wal.disk_full for host in hosts))
    # A member resumes at its next tick.
    await cluster.wait(lambda: not any(host.node.view.is_out_of_space for host in hosts), 0.2)
    await cluster.wait(lambda: not any(alarms(host) for host in cluster.up))
    await cluster.wait_equal()
    for host in hosts:
        await host.put(b"recovered", b"")
        assert await failed_checks(host) == {}


@scenario(1, 2)
async def test_full_follower_steps_out_and_recovers(cluster: Cluster) -> None:
    leader, full, other = await step_out(cluster)
    last_index = full.node.driver.raft.last_index
    await write(other)
    assert full.node.driver.raft.last_index == last_index
    sent_bytes = leader.node.peers.sent_bytes_total[full.member_id]
    await asyncio.sleep(5.0)
    assert leader.node.peers.sent_bytes_total[full.member_id] - sent_bytes < 2 * len(VALUE)
    assert [host.node.maintenance.alarms.raised_total for host in cluster.up] == [0, 0, 0]
    assert await failed_checks(other) == {}
    await recover(cluster, full)


@scenario(1)
async def test_full_member_rejects_clients_and_reports_why(cluster: Cluster) -> None:
    leader, full, _ = await step_out(cluster)
    assert await error_of(full.put(b"rejected", b"")) == DISK_FULL
    assert await error_of(full.get(b"k0")) == DISK_FULL
    assert await leader.get(b"rejected") is None
    assert await full.get(b"k0", serializable=True) == VALUE
    assert set(await failed_checks(full)) == {"linearizable_read", "disk_space"}
    health: list[str] = []
    full.run(full.service.health, False, frozenset(), health.append)
    assert health == ["DISK FULL"]
    (error,) = (await full.call("status", t.StatusRequest())).errors
    assert "/data/member/wal has 0.0 MiB free" in error
    assert b"\nkvstore_disk_full 1" in metrics.of_node(full.node).render()


@scenario(1)
async def test_watches_on_a_full_member_end(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    full = (await cluster.followers())[0]
    stream = full.run(full.service.open_watch, ANONYMOUS_CALLER, lambda: None)
    await fill_disk(full, leader)
    await cluster.wait(lambda: full.node.view.is_out_of_space)
    await asyncio.sleep(0.3)
    with pytest.raises(KvError, match=DISK_FULL.message):
        full.run(stream.take, CountedBudget(1), 1000)
    with pytest.raises(KvError, match=DISK_FULL.message):
        full.run(full.service.open_watch, ANONYMOUS_CALLER, lambda: None)


@scenario(1, 2)
async def test_full_leader_transfers_leadership(cluster: Cluster) -> None:
    old = await cluster.wait_leader()
    other = (await cluster.followers())[0]
    await fill_disk(old, other)
    await write(other)
    await cluster.wait(lambda: old.node.view.is_out_of_space)
    await write(other)
    assert not old.leads
    assert old.node.maintenance.alarms.raised_total == 0
    await recover(cluster, old)


@scenario(1, 2, snapshot_count=10, snapshot_catchup_entries=5)
async def test_full_leader_lets_another_voter_catch_up_a_follower(cluster: Cluster) -> None:
    old = await cluster.wait_leader()
    other, absent = await cluster.followers()
    absent.crash()
    await asyncio.sleep(3.0)
    await write(old)
    await fill_disk(old, other)
    await cluster.wait(lambda: other.leads and alarms(other) == {old.member_id})
    await absent.start()
    await cluster.wait(lambda: not alarms(other))
    await write(absent)
    assert absent.node.storage.snapshots.installed_total
    await recover(cluster, old)


async def fail_snapshots(cluster: Cluster, *, are_both_full: bool) -> tuple[Host, Host, Host]:
    """Start a follower that needs a new snapshot, after the disk of an idle leader has filled."""
    old = await cluster.wait_leader()
    other, absent = await cluster.followers()
    absent.crash()
    await asyncio.sleep(3.0)
    await write(old, 30)
    await asyncio.sleep(3.0)
    for host in (old, other) if are_both_full else (old,):
        host.node.storage.snapshots.latest = None
        host.disk.capacity_bytes = host.disk.used_bytes() + 100
    await absent.start()
    return old, other, absent


@scenario(1, 2, snapshot_count=10, snapshot_catchup_entries=5)
async def test_idle_leader_without_space_for_a_snapshot_steps_down(cluster: Cluster) -> None:
    old, other, absent = await fail_snapshots(cluster, are_both_full=False)
    await cluster.wait(lambda: absent.node.storage.snapshots.installed_total > 0)
    assert other.leads
    assert not old.node.wal.disk_full
    old.disk.capacity_bytes = None


@scenario(1, snapshot_count=10, snapshot_catchup_entries=5)
async def test_leadership_does_not_flap_if_no_voter_can_take_a_snapshot(cluster: Cluster) -> None:
    old, other, _ = await fail_snapshots(cluster, are_both_full=True)
    term = old.node.view.raft.term
    await asyncio.sleep(50.0)
    assert old.node.view.raft.term == term + 2
    old.disk.capacity_bytes = other.disk.capacity_bytes = None


@pytest.mark.parametrize(("size", "expected"), [(1, NO_SPACE), (3, DISK_FULL)])
def test_full_member_rejects_growing_writes_before_any_alarm(size: int, expected: KvError) -> None:
    async def body(cluster: Cluster) -> None:
        host = await cluster.wait_leader()
        await host.put(b"k", b"v")
        put, delete = t.PutRequest(b"k", VALUE), t.DeleteRangeRequest(b"k")
        host.node.wal.spares.full = DiskFullError("no space")
        growing = [
            host.begin("put", put),
            host.begin("txn", t.TxnRequest([], [t.RequestOp(request_put=put)])),
            host.begin("lease_grant", t.LeaseGrantRequest(60)),
        ]
        freeing = host.begin("txn", t.TxnRequest([], [t.RequestOp(request_delete_range=delete)]))
        assert [await error_of(call) for call in growing] == [expected] * 3
        assert (await freeing).succeeded

    run_scenario(body, 1, size=size)


@pytest.mark.parametrize(("room_bytes", "accepted"), [(None, 40), (1_600_000, 24), (400_000, 9)])
def test_pending_writes_are_limited_by_the_free_space(
    room_bytes: int | None, accepted: int
) -> None:
    async def body(cluster: Cluster) -> None:
        [host] = cluster.hosts
        if room_bytes is not None:
            host.disk.capacity_bytes = host.disk.used_bytes() + room_bytes
        # The member measures the space when it needs a new segment.
        await write(host, 20)
        calls = [host.begin("put", t.PutRequest(b"k", VALUE)) for _ in range(40)]
        results = await asyncio.gather(*calls, return_exceptions=True)
        assert all(isinstance(each, t.PutResponse) for each in results[:accepted])
        for error in results[accepted:]:
            assert isinstance(error, KvError)
            assert error == ErrorKind.TOO_MANY_REQUESTS.error()
            assert "the free disk space allows" in error.hint

    run_scenario(body, 1, size=1)


@scenario(1, size=1)
async def test_full_learner_never_raises_the_alarm(cluster: Cluster) -> None:
    leader, learner = cluster[0], cluster.new_host()
    await Operator(cluster).add(learner, learner=True)
    await fill_disk(learner, leader)
    await cluster.wait(lambda: learner.node.view.is_out_of_space)
    await write(leader)
    assert learner.node.maintenance.alarms.raised_total == 0
    learner.disk.capacity_bytes = None
    await cluster.wait_equal()


@scenario(1, size=2)
async def test_full_voter_of_two_raises_the_alarm(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    (full,) = await cluster.followers()
    await fill_disk(full, leader)
    await cluster.wait(lambda: alarms(leader) == {full.member_id})
    assert await error_of(leader.put(b"k", b"")) == NO_SPACE
    assert (await full.delete(b"k0")).deleted == 1
    await recover(cluster, full)


@scenario(1, size=2)
async def test_rejected_writes_leave_the_spare_segments_to_deletes(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    (full,) = await cluster.followers()
    await fill_disk(full, leader)
    await cluster.wait(lambda: all(alarms(host) for host in cluster.up))
    last_index = leader.node.driver.raft.last_index
    put = t.PutRequest(b"k", VALUE)
    calls = {
        "put": put,
        "txn": t.TxnRequest([], [t.RequestOp(request_put=put)]),
        "lease_grant": t.LeaseGrantRequest(60),
    }
    for _ in range(20):
        for host in cluster.up:
            for name, request in calls.items():
                assert await error_of(host.call(name, request)) == NO_SPACE
    assert leader.node.driver.raft.last_index == last_index
    delete = t.RequestOp(request_delete_range=t.DeleteRangeRequest(b"k0"))
    assert (await full.call("txn", t.TxnRequest([], [delete]))).succeeded
    assert await leader.get(b"k0") is None


@scenario(1, 2)
async def test_write_is_accepted_by_a_member_that_missed_the_disarm(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    behind = (await cluster.followers())[0]
    alarm = (leader.member_id, t.AlarmType.NOSPACE)
    await leader.call("alarm", t.AlarmRequest(t.AlarmAction.ACTIVATE, *alarm))
    await cluster.wait(lambda: alarms(behind) == {leader.member_id})
    behind.run(behind.node.driver.step, PauseReplication(True))
    await leader.call("alarm", t.AlarmRequest(t.AlarmAction.DEACTIVATE, *alarm))
    assert alarms(behind)
    written = behind.begin("put", t.PutRequest(b"k", b"v"))
    behind.run(behind.node.driver.step, PauseReplication(False))
    await written
    assert await leader.get(b"k") == b"v"


@scenario(1, 2)
async def test_second_full_member_raises_the_alarm_until_one_has_space(cluster: Cluster) -> None:
    leader, first, second = await step_out(cluster)
    await write(leader)
    await fill_disk(second, leader)
    await cluster.wait(lambda: alarms(leader) == {first.member_id, second.member_id})
    assert await error_of(leader.put(b"k", b"")) == NO_SPACE
    deleted = await leader.delete(b"k0")
    assert deleted.header is not None
    await leader.call("compact", t.CompactionRequest(deleted.header.revision))
    assert await second.get(b"k1") == VALUE
    second.disk.capacity_bytes = None
    # The first one is too far behind to ever apply its own alarm.
    await cluster.wait(lambda: not alarms(leader))
    await write(leader)
    assert first.node.view.is_out_of_space
    await recover(cluster, first)


@pytest.mark.long
@pytest.mark.parametrize("victim", ["leader", "follower", "follower's disk"])
def test_full_member_returns_while_a_second_member_is_down(victim: str) -> None:
    async def body(cluster: Cluster) -> None:
        leader, full, other = await step_out(cluster)
        await write(leader, 3)
        down, survivor = (leader, other) if victim == "leader" else (other, leader)
        resume = down.disk.hang("wal")
        if victim == "follower's disk":
            await survivor.put(b"waits", b"")
        else:
            down.crash()
        await cluster.wait(lambda: alarms(survivor) == {full.member_id}, 10.0)
        assert await error_of(survivor.put(b"k", b"")) == NO_SPACE
        assert (await full.delete(b"more0")).deleted == 1
        assert await full.get(b"more1") == VALUE
        if down.up:
            resume()
        else:
            await down.start()
        await cluster.wait(lambda: not alarms(survivor))
        await write(survivor)
        await recover(cluster, full)

    run_scenario(body, 1)


async def raise_alarm(cluster: Cluster, full: Host, survivor: Host, down: Host) -> None:
    """Fill a disk while another member is down, so that commits depend on it."""
    down.crash()
    await fill_disk(full, survivor)
    await cluster.wait(lambda: alarms(survivor) == {full.member_id}, 10.0)
    await asyncio.sleep(1.0)


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_alarm_of_a_stopped_member_ends_once_the_others_are_a_majority(role: str) -> None:
    async def body(cluster: Cluster) -> None:
        leader = await cluster.wait_leader()
        follower, down = await cluster.followers()
        full, survivor = (leader, follower) if role == "leader" else (follower, leader)
        await raise_alarm(cluster, full, survivor, down)
        full.crash()
        await asyncio.sleep(60.0)
        await down.start()
        await cluster.wait(lambda: not alarms(survivor))
        await write(survivor)

    run_scenario(body, 1)


@scenario(1, 2)
async def test_alarm_ends_under_a_leader_that_the_full_member_never_reached(
    cluster: Cluster,
) -> None:
    old = await cluster.wait_leader()
    full, new = await cluster.followers()
    link = (full.member_id, new.member_id)
    await raise_alarm(cluster, full, old, new)
    cluster.wire.cut(*link)
    cluster.wire.cut(*reversed(link))
    with pytest.MonkeyPatch.context() as patch:
        # Leadership changes before the old leader gets to clear the alarm.
        patch.setattr(old.node.maintenance.alarms, "clear_no_space", lambda _: None)
        patch.setattr(full.node.maintenance.disk_space, "_step_out", lambda: None)
        await new.start()
        await cluster.wait(lambda: alarms(new) == {full.member_id})
        await old.call("move_leader", t.MoveLeaderRequest(new.member_id))
    await cluster.wait(lambda: not alarms(new))
    await write(new, 3)
    raised_total = full.node.maintenance.alarms.raised_total
    cluster.wire.heal()
    await cluster.wait(lambda: full.node.view.is_out_of_space)
    assert full.node.maintenance.alarms.raised_total == raised_total
    await recover(cluster, full)


@scenario(1)
async def test_alarm_of_a_stopped_member_stays_while_it_is_needed(cluster: Cluster) -> None:
    leader, first, second = await step_out(cluster)
    await fill_disk(second, leader)
    both = {first.member_id, second.member_id}
    await cluster.wait(lambda: alarms(leader) == both)
    first.crash()
    await asyncio.sleep(30.0)
    assert alarms(leader) == both


@scenario(1)
async def test_alarm_of_a_stopped_member_stays_if_its_disk_is_not_the_cause(
    cluster: Cluster,
) -> None:
    leader = await cluster.wait_leader()
    stopped, down = await cluster.followers()
    member = stopped.member_id
    await raise_alarm(cluster, stopped, leader, down)
    await down.start()
    await recover(cluster, stopped)
    await asyncio.sleep(0.2)
    await leader.call("alarm", t.AlarmRequest(t.AlarmAction.ACTIVATE, member, t.AlarmType.NOSPACE))
    stopped.crash()
    await asyncio.sleep(30.0)
    assert alarms(leader) == {member}


@scenario(1, 2)
async def test_restart_with_a_full_disk_raises_no_alarm(cluster: Cluster) -> None:
    leader, full, _ = await step_out(cluster)
    await write(leader)
    last_index = full.node.driver.raft.last_index
    full.crash()
    await full.start()
    await cluster.wait(lambda: full.node.view.is_out_of_space)
    await write(leader)
    assert (full.node.maintenance.alarms.raised_total, full.node.driver.raft.last_index) == (
        0,
        last_index,
    )
    assert "disk_space" in await failed_checks(full)
    await recover(cluster, full)
    await cluster.wait(full.node.ready.is_set)


@scenario(1, snapshot_count=10, snapshot_catchup_entries=10)
async def test_member_with_a_small_volume_recovers_after_deletes(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    small = (await cluster.followers())[0]
    small.disk.capacity_bytes = 1_000_000
    for number in range(75):
        await leader.put(b"k%d" % number, 4 * VALUE)
        await asyncio.sleep(0.05)
    await asyncio.sleep(6.0)
    assert small.node.view.is_out_of_space
    deleted = await leader.delete(b"k", b"l")
    assert deleted.header is not None
    await leader.call("compact", t.CompactionRequest(deleted.header.revision, physical=True))
    await cluster.wait_equal()
    await cluster.wait(lambda: not small.node.wal.disk_full)
