"""Read replicas serve all requests, never vote, and cannot harm the voters."""

import asyncio
import itertools

import msgspec
import pytest

from kvstore import types as t
from kvstore.errors import DivergedError, ErrorKind, KvError, StateError
from kvstore.health.models import ClusterHealth
from kvstore.member import metrics
from kvstore.member.backup.file import new_machine
from kvstore.member.backup.quorum_recovery import examine
from kvstore.member.node.membership.freshness import STALE_ELECTIONS
from kvstore.member.node.membership.reconfig_check import REPLICAS_MAX
from kvstore.member.node.state_hashes import NOTE_EVERY
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.store.apply.snapshot_sections import SECTIONS
from kvstore.util.time_slicing import CountedBudget
from tests.kvstore.member.backup.support import DATA, crash, recover
from tests.kvstore.member.node.maintenance.support import CHECKED, error_of, fill_disk, plant
from tests.kvstore.member.node.support import add_replica
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.losses import ALLOWED, lose, lose_directory
from tests.support.readiness import failed_checks
from tests.support.scenario import run_scenario, scenario
from tests.support.watching import Watching

STALE = ErrorKind.NOT_CAUGHT_UP.error()


def addition(number: int, *, replica: bool = True) -> t.MemberAddRequest:
    return t.MemberAddRequest([f"http://new{number}:2380"], not replica, replica)


async def write(host: Host, count: int) -> None:
    for number in range(count):
        await host.put(b"k", b"%d" % number)


async def health_of(host: Host) -> ClusterHealth:
    health: ClusterHealth = await host.call("cluster_health", t.StatusRequest())
    return health


@scenario(1, 2)
async def test_replica_serves_all_requests_across_a_failover(cluster: Cluster) -> None:
    replica = await add_replica(cluster)
    assert await failed_checks(replica) == {}
    watching = Watching(replica, t.WatchCreateRequest(b"k"))
    first = await replica.put(b"k", b"1")
    assert await replica.get(b"k", serializable=True) == b"1"
    leader = await cluster.wait_leader()
    leader.crash()
    last = await (await cluster.wait_leader(other_than=leader)).put(b"k", b"2")
    assert await replica.get(b"k") == b"2"
    lease = (await replica.grant(10)).ID
    assert await replica.keep_alive(lease) == 10
    held = await replica.call("lock", t.LockRequest(b"lock", lease))
    await replica.call("unlock", t.UnlockRequest(held.key))
    assert first.header is not None
    assert last.header is not None
    watching.check(first.header.revision, last.header.revision)
    watching.stop()

    await replica.call("user_add", t.AuthUserAddRequest("root", "secret"))
    await replica.call("role_add", t.AuthRoleAddRequest("root"))
    await replica.call("user_grant_role", t.AuthUserGrantRoleRequest("root", "root"))
    await replica.call("auth_enable", t.AuthEnableRequest())
    login = await replica.call("authenticate", t.AuthenticateRequest("root", "secret"))
    read = await replica.call("range", t.RangeRequest(b"k"), CallContext(login.token))
    assert read.kvs[0].value == b"2"


@scenario(1, size=1)
async def test_replicas_have_their_own_limit_and_are_never_promoted(cluster: Cluster) -> None:
    """The only voter keeps committing, although none of them ever starts."""
    [voter] = cluster.hosts
    responses = [await voter.call("member_add", addition(each)) for each in range(REPLICAS_MAX)]
    added = responses[-1].member
    assert (added.isLearner, added.isReplica) == (True, True)
    learner = (await voter.call("member_add", addition(100, replica=False))).member
    assert (learner.isLearner, learner.isReplica) == (True, False)
    for method, request, kind in (
        ("member_add", addition(101), ErrorKind.TOO_MANY_REPLICAS),
        ("member_add", addition(0), ErrorKind.PEER_URL_EXIST),
        ("member_promote", t.MemberPromoteRequest(added.ID), ErrorKind.REPLICA_NOT_PROMOTABLE),
    ):
        assert await error_of(voter.call(method, request)) == kind.error()
    await voter.call("member_update", t.MemberUpdateRequest(added.ID, ["http://moved:2380"]))
    assert voter.machine.roster.is_replica(added.ID)
    assert voter.node.driver.raft.configuration.voters == (voter.member_id,)


@scenario(1, size=1, snapshot_count=10, snapshot_catchup_entries=2)
async def test_role_survives_snapshots_and_restarts(cluster: Cluster) -> None:
    [voter] = cluster.hosts
    replica = await add_replica(cluster)
    await replica.stop()
    await write(voter, 30)
    await cluster.wait(voter.node.storage.snapshots.has_durable)
    await voter.stop()
    await replica.start()
    assert await error_of(replica.get(b"k", serializable=True)) == STALE
    await cluster.start()
    assert replica.node.storage.snapshots.installed_total == 1
    assert await replica.get(b"k", serializable=True) == b"29"
    assert [host.machine.roster.is_replica(replica.member_id) for host in cluster.up] == [True] * 2


@scenario(1, size=1)
async def test_joining_replica_does_not_serve_its_empty_store(cluster: Cluster) -> None:
    await cluster[0].put(b"k", b"v")
    new = cluster.new_host()
    urls = list(new.config.initial_advertise_peer_urls)
    await cluster[0].call("member_add", t.MemberAddRequest(urls, isReplica=True))
    cluster.on_node.append(lambda host: cluster.wire.isolate(host.member_id))
    await new.join()
    await asyncio.sleep(2)
    assert await error_of(new.get(b"k", serializable=True)) == STALE


@scenario(1, size=1)
async def test_partitioned_replica_rejects_reads_and_ends_watches(cluster: Cluster) -> None:
    [voter] = cluster.hosts
    replica = await add_replica(cluster)
    await replica.put(b"k", b"old")
    stream = replica.run(replica.service.open_watch, ANONYMOUS_CALLER, lambda: None)
    cluster.wire.isolate(replica.member_id)
    await voter.put(b"k", b"new")
    await asyncio.sleep(STALE_ELECTIONS - 2)
    assert await replica.get(b"k", serializable=True) == b"old"
    await asyncio.sleep(2.2)
    listing = t.RangeRequest(b"a", b"z", serializable=True)
    assert await error_of(replica.get(b"k", serializable=True)) == STALE
    assert await error_of(replica.call("range", listing)) == STALE
    txn = t.TxnRequest(success=[t.RequestOp(request_range=listing)])
    assert await error_of(replica.call("txn", txn)) == STALE
    with pytest.raises(KvError, match=STALE.message):
        replica.run(stream.take, CountedBudget(1), 1000)
    with pytest.raises(KvError, match=STALE.message):
        replica.run(replica.service.open_watch, ANONYMOUS_CALLER, lambda: None)
    assert STALE.message in (await replica.call("status", t.StatusRequest())).errors
    assert b"\nkvstore_replica_stale 1" in metrics.of_node(replica.node).render()
    assert "replica-stale" in [problem.id for problem in (await health_of(replica)).problems]
    assert list(await failed_checks(replica)) == ["linearizable_read"]
    cluster.wire.heal()
    await cluster.wait(lambda: not replica.node.view.is_stale)
    assert await replica.get(b"k", serializable=True) == b"new"
    assert await failed_checks(replica) == {}


@scenario(1, size=1, snapshot_count=10, snapshot_catchup_entries=2)
async def test_replica_that_cannot_catch_up_is_stale_and_rarely_retried(cluster: Cluster) -> None:
    """It has a leader, but every snapshot fails."""
    [voter] = cluster.hosts
    replica = await add_replica(cluster)
    offered_at: list[float] = []

    async def reject(_: object) -> str:
        offered_at.append(cluster.loop.now)
        return "out of memory"

    await replica.stop()
    await asyncio.sleep(3)
    await write(voter, 30)
    cluster.on_node.append(
        lambda host: setattr(host.node.coordination.peer_handler, "on_snapshot", reject),
    )
    await replica.start()
    await cluster.wait(lambda: len(offered_at) == 4)
    assert [round(b - a) for a, b in itertools.pairwise(offered_at)] == [1, 2, 4]
    assert replica.node.driver.leader == voter.member_id
    assert await error_of(replica.get(b"k", serializable=True)) == STALE


@scenario(1, size=1)
async def test_full_replica_raises_no_alarm(cluster: Cluster) -> None:
    [voter] = cluster.hosts
    replica = await add_replica(cluster, quota_backend_bytes=1000)
    await voter.put(b"large", bytes(2000))
    await cluster.wait_equal()
    assert await error_of(replica.put(b"k", b"v")) == ErrorKind.NO_SPACE.error()
    await fill_disk(replica, voter)
    await cluster.wait(lambda: replica.node.view.is_out_of_space)
    await voter.put(b"k", b"v")
    assert voter.machine.alarms == ()


@pytest.mark.parametrize("voters", [1, 2])
def test_diverged_replicas_stop_and_cannot_outvote_the_voters(voters: int) -> None:
    async def diverge(cluster: Cluster) -> None:
        leader = await cluster.wait_leader()
        replicas = [await add_replica(cluster) for _ in range(2)]
        for replica in replicas:
            replica.failure_expected = True
            plant(replica)
        await write(leader, NOTE_EVERY)
        for replica in replicas:
            await cluster.wait(replica.node.failed.done)
            assert isinstance(replica.node.failed.result(), DivergedError)
            replica.crash()
        await leader.put(b"k", b"v")
        assert leader.machine.alarms == ()

    run_scenario(diverge, seed=1, size=voters, **CHECKED)


@scenario(1, size=1, **ALLOWED)
async def test_replaced_replica_stays_a_replica(cluster: Cluster) -> None:
    [voter] = cluster.hosts
    replica = await add_replica(cluster)
    old_id = replica.member_id
    manager = await lose(replica, lose_directory)
    await cluster.wait(lambda: replica.up and replica.node.ready.is_set())
    await asyncio.sleep(3)
    assert replica.member_id != old_id
    assert replica.node.view.is_replica
    assert voter.node.driver.raft.configuration.voters == (voter.member_id,)
    assert await failed_checks(replica) == {}
    await manager.end()


def test_replica_section_must_name_a_non_voting_member() -> None:
    voter = t.Member(1, "m1", ("http://m1:2380",))
    learner = t.Member(2, "m2", ("http://m2:2380",), isLearner=True)
    section, machine = SECTIONS["replicas"], new_machine([voter, learner])
    assert list(section.export(machine)) == []
    section.load(machine, [[2]])
    assert msgspec.msgpack.encode(list(section.export(machine))) == b"\x91\x91\x02"
    for member_id in (1, 3):
        with pytest.raises(StateError, match="not a non-voting member"):
            section.load(machine, [[member_id]])


@scenario(1, size=1)
async def test_reports_name_replicas(cluster: Cluster) -> None:
    [voter] = cluster.hosts
    replica = await add_replica(cluster)
    statuses = [await host.call("status", t.StatusRequest()) for host in (voter, replica)]
    assert [(each.isLearner, each.isReplica) for each in statuses] == [(False, False), (True, True)]
    lines = metrics.of_node(replica.node).render().decode().replace(".0\n", "\n").splitlines()
    assert {
        "kvstore_is_replica 1",
        "etcd_server_is_learner 0",
        'kvstore_members{role="learner"} 0',
        'kvstore_members{role="replica"} 1',
    } <= set(lines)
    replica.crash()
    health = await health_of(voter)
    roles = [(member.role, member.learner_seconds) for member in health.members]
    assert roles == [("leader", None), ("replica", None)]
    assert "quorum-lost" not in [problem.id for problem in health.problems]


@scenario(1, size=1)
async def test_replica_is_recovered_as_a_voter(cluster: Cluster) -> None:
    """It has only the writes that reached it."""
    [voter] = cluster.hosts
    replica = await add_replica(cluster)
    await replica.put(b"k", b"replicated")
    await asyncio.sleep(0.1)
    cluster.wire.isolate(replica.member_id)
    await voter.put(b"k", b"lost")
    crash(cluster)
    cluster.hosts.remove(voter)
    recover(replica, examine(replica.disk, DATA))
    await cluster.start()
    assert await replica.get(b"k") == b"replicated"
    await replica.put(b"k", b"new")
    assert [(row.isLearner, row.isReplica) for row in replica.machine.roster.listed()] == [
        (False, False)
    ]
