"""When members raise and clear alarms, and which events the alarms survive."""

import asyncio

import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member import metrics
from kvstore.member.node.maintenance.alarms import CLEAR_SECONDS
from kvstore.store.apply import CommandOutcome
from kvstore.store.commands import Kind
from tests.kvstore.member.node.maintenance.support import LARGE, QUOTA, QUOTAS, fill_quota
from tests.kvstore.member.node.support import LOG_HELD_SECONDS, wait_caught_up, wait_log_gone
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.operator import HEALTHY_SECONDS, Operator
from tests.support.scenario import scenario


async def empty(host: Host) -> None:
    deleted = await host.delete(b"k", b"l")
    assert deleted.header is not None
    await host.call("compact", t.CompactionRequest(deleted.header.revision, physical=True))


def raised_everywhere(cluster: Cluster, *alarms: t.AlarmMember) -> bool:
    return all(host.machine.alarms == alarms for host in cluster.up)


async def error_of(host: Host, method: str, request: object) -> KvError:
    with pytest.raises(KvError) as raised:
        await host.call(method, request)
    return raised.value


@scenario(1, 2, **QUOTAS)
async def test_nospace_rejects_growth_and_allows_freeing_space(cluster: Cluster) -> None:
    host = (await cluster.followers())[0]
    await host.grant(60, 5)
    await host.put(b"k-leased", b"", lease=5)
    await fill_quota(host)
    await cluster.wait(
        lambda: raised_everywhere(cluster, t.AlarmMember(host.member_id, t.AlarmType.NOSPACE))
    )
    other = await cluster.wait_leader()
    put = t.RequestOp(request_put=t.PutRequest(b"small"))
    full = ErrorKind.NO_SPACE.error()
    assert await error_of(other, "put", t.PutRequest(b"small")) == full
    assert await error_of(other, "txn", t.TxnRequest(success=[put])) == full
    assert await error_of(other, "txn", t.TxnRequest(failure=[put])) == full
    nested = t.RequestOp(request_txn=t.TxnRequest(failure=[put]))
    assert await error_of(other, "txn", t.TxnRequest(success=[nested])) == full
    assert await error_of(other, "lease_grant", t.LeaseGrantRequest(60)) == full
    assert len((await other.range(b"k", b"l")).kvs) >= 9
    await other.call("lease_revoke", t.LeaseRevokeRequest(5))
    assert (await other.delete(b"k00")).deleted == 1
    await other.call("compact", t.CompactionRequest(3))


@scenario(1, 2, **QUOTAS)
async def test_nospace_clears_automatically_after_a_delay(cluster: Cluster) -> None:
    host = (await cluster.followers())[0]
    await fill_quota(host)
    alarm = t.AlarmMember(host.member_id, t.AlarmType.NOSPACE)
    await cluster.wait(lambda: raised_everywhere(cluster, alarm))
    await asyncio.sleep(2 * CLEAR_SECONDS)
    assert raised_everywhere(cluster, alarm), "the alarm was cleared without free space"
    await empty(host)
    await asyncio.sleep(CLEAR_SECONDS / 2)
    assert raised_everywhere(cluster, alarm), "the alarm was cleared too early"
    await cluster.wait(lambda: raised_everywhere(cluster), seconds_max=2 * CLEAR_SECONDS)
    await host.put(b"k", b"v")
    alarms = host.node.maintenance.alarms
    assert (alarms.raised_total, alarms.cleared_total) == (1, 1)
    await cluster.wait_equal()


@scenario(1, size=1, **QUOTAS)
async def test_alarm_does_not_flap_between_thresholds(cluster: Cluster) -> None:
    """At 95 % the alarm is not cleared, and writes that still fit do not raise it again."""
    host = cluster[0]
    await host.put(b"k-most", bytes(92_000))
    await host.put(b"k-more", bytes(2_500))
    await error_of(host, "put", t.PutRequest(b"k", LARGE))
    alarm = t.AlarmMember(host.member_id, t.AlarmType.NOSPACE)
    await cluster.wait(lambda: raised_everywhere(cluster, alarm))
    await asyncio.sleep(3 * CLEAR_SECONDS)
    alarms = host.node.maintenance.alarms
    assert (alarms.raised_total, alarms.cleared_total) == (1, 0)
    clear = t.AlarmRequest(t.AlarmAction.DEACTIVATE, host.member_id, t.AlarmType.NOSPACE)
    await host.call("alarm", clear)
    await host.put(b"k", b"small")
    await asyncio.sleep(CLEAR_SECONDS)
    assert host.machine.alarms == ()
    assert alarms.raised_total == 1


@scenario(1, size=1, **QUOTAS)
async def test_one_oversized_request_does_not_raise_the_alarm(cluster: Cluster) -> None:
    host = cluster[0]
    await host.put(b"k", bytes(QUOTA // 2))
    for _ in range(3):
        error = await error_of(host, "put", t.PutRequest(b"k2", bytes(QUOTA // 2)))
        assert error == ErrorKind.NO_SPACE.error()
    await asyncio.sleep(1.0)
    assert host.machine.alarms == ()
    await host.put(b"small", b"")


@scenario(1, size=1, **QUOTAS)
async def test_quota_warning_repeats_only_after_usage_drops(cluster: Cluster) -> None:
    host = cluster[0]
    alarms = host.node.maintenance.alarms
    await host.put(b"k", bytes(76_000))
    await asyncio.sleep(0.5)
    assert not alarms.warning
    await host.put(b"k2", bytes(5_000))
    await asyncio.sleep(0.5)
    assert (alarms.warning, alarms.warnings_total) == (True, 1)
    await host.delete(b"k2")
    await host.call("compact", t.CompactionRequest(host.machine.store.revision, physical=True))
    await host.put(b"k2", bytes(5_000))
    await asyncio.sleep(0.5)
    assert (alarms.warning, alarms.warnings_total) == (True, 1), "76 % does not rearm the warning"
    await empty(host)
    await asyncio.sleep(0.5)
    assert not alarms.warning
    await host.put(b"k", bytes(85_000))
    await asyncio.sleep(0.5)
    assert (alarms.warning, alarms.warnings_total) == (True, 2)
    shown = metrics.of_node(host.node).render().decode()
    assert "kvstore_quota_warnings_total 2.0" in shown
    assert "kvstore_quota_used_ratio 0.85" in shown
    assert 'kvstore_alarms{alarm="NOSPACE"} 0.0' in shown


@scenario(1)
async def test_manual_alarm_is_only_cleared_manually(cluster: Cluster) -> None:
    host = cluster[0]
    by_hand = t.AlarmMember(host.member_id, t.AlarmType.NOSPACE)
    # After a restart, a member treats its active alarm as its own.
    await asyncio.sleep(1.0)
    await host.call("alarm", t.AlarmRequest(t.AlarmAction.ACTIVATE, *_fields(by_hand)))
    await asyncio.sleep(3 * CLEAR_SECONDS)
    assert raised_everywhere(cluster, by_hand)
    await host.call("alarm", t.AlarmRequest(t.AlarmAction.DEACTIVATE, *_fields(by_hand)))
    await cluster.wait(lambda: raised_everywhere(cluster))


def _fields(alarm: t.AlarmMember) -> tuple[int, int]:
    return alarm.memberID, alarm.alarm


@scenario(1, 2, snapshot_count=60, snapshot_catchup_entries=20)
async def test_alarms_survive_restart_leader_change_and_snapshot_install(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    follower = (await cluster.followers())[0]
    held = follower.node.driver.raft.last_index
    follower.crash()
    await asyncio.sleep(LOG_HELD_SECONDS)
    corrupt = t.AlarmMember(7, t.AlarmType.CORRUPT)
    for number in range(60):
        await leader.put(b"w%03d" % number, b"")
    await leader.call("alarm", t.AlarmRequest(t.AlarmAction.ACTIVATE, *_fields(corrupt)))
    for _ in range(60):
        await error_of(leader, "put", t.PutRequest(b"k"))
    await wait_log_gone(cluster, held)
    await follower.start()
    await wait_caught_up(cluster, follower)
    assert follower.node.storage.snapshots.installed_total >= 1
    assert follower.machine.alarms == (corrupt,)
    leader.crash()
    new = await cluster.wait_leader(other_than=leader)
    assert await error_of(new, "put", t.PutRequest(b"k")) == ErrorKind.CORRUPT.error()
    await leader.start()
    for host in cluster.hosts:
        host.crash()
    for host in cluster.hosts:
        await host.start()
    await cluster.wait_leader()
    await cluster.wait(lambda: raised_everywhere(cluster, corrupt))
    await cluster.wait_equal()


@scenario(1, 2)
async def test_leader_clears_an_alarm_raised_for_a_removed_member(
    cluster: Cluster,
) -> None:
    """The member can no longer clear it."""
    await asyncio.sleep(HEALTHY_SECONDS)
    gone = (await cluster.followers())[0]
    own = gone.member_id
    await Operator(cluster).remove(gone)
    leader = await cluster.wait_leader()
    late = t.AlarmRequest(t.AlarmAction.ACTIVATE, own, t.AlarmType.NOSPACE)
    assert leader.process is not None
    raised = await leader.process.finish(
        leader.node.replication.internal_proposals.propose(Kind.ALARM, late)
    )
    assert isinstance(raised, CommandOutcome)
    assert isinstance(raised.response, t.AlarmResponse)
    assert raised.response.alarms == [t.AlarmMember(own, t.AlarmType.NOSPACE)]
    await cluster.wait(lambda: raised_everywhere(cluster), seconds_max=5.0)
    await leader.put(b"k", b"v")


@scenario(1, **QUOTAS)
async def test_member_clears_its_alarm_from_before_a_restart(cluster: Cluster) -> None:
    host = (await cluster.followers())[0]
    await fill_quota(host)
    await cluster.wait(
        lambda: raised_everywhere(cluster, t.AlarmMember(host.member_id, t.AlarmType.NOSPACE))
    )
    host.crash()
    await empty(await cluster.wait_leader())
    await host.start()
    await cluster.wait(lambda: raised_everywhere(cluster), seconds_max=3 * CLEAR_SECONDS)
