"""Any member reports the whole cluster's health, through failures and upgrades."""

import asyncio
import bisect
from typing import Any

import pytest

from kvstore import types as t
from kvstore.health.member_checks import SYNCS_MIN
from kvstore.health.models import Certificate, ClusterHealth, MemberHealth
from kvstore.health.setup_warnings import setup_warnings
from kvstore.member.node.maintenance.build import BUILD
from kvstore.member.node.maintenance.cluster_health import CALL_SECONDS_MAX
from kvstore.member.node.maintenance.member_health import (
    SAMPLE_SECONDS,
    SAMPLES_MAX,
    ClientStats,
    quantile,
)
from kvstore.tools.upgrade.progress import stop_obstacle
from tests.kvstore.member.node.maintenance.support import QUOTAS, fill_quota
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario
from wal.wal import SYNC_SECONDS_BOUNDS


async def ask(host: Host, **options: Any) -> ClusterHealth:
    health: ClusterHealth = await host.call("cluster_health", t.StatusRequest(), **options)
    return health


async def members(host: Host) -> dict[str, MemberHealth]:
    """Return the members by name, as ``host`` reports them."""
    return {member.name: member for member in (await ask(host)).members}


def ids(health: ClusterHealth) -> list[str]:
    return [problem.id for problem in health.problems]


@scenario(1, 2)
async def test_each_member_reports_all_members(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    await leader.put(b"k", b"v")
    await cluster.wait_equal()
    for host in cluster.hosts:
        health = await ask(host)
        assert health.problems == ()
        assert health.leader == f"{leader.member_id:x}"
        assert health.reporter_id == f"{host.member_id:x}"
        assert health.revision == 2
        by_name = {member.name: member for member in health.members}
        assert set(by_name) == {"m0", "m1", "m2"}
        for other in cluster.hosts:
            report = by_name[other.config.name]
            assert report.reachable
            assert report.id == f"{other.member_id:x}"
            assert report.role == ("leader" if other is leader else "follower")
            assert report.peer_urls == other.config.listen_peer_urls
            assert (report.lag, report.not_linked, report.alarms) == (0, (), ())
            assert report.term == leader.node.driver.raft.term
            assert report.db_size_bytes == other.machine.size_bytes
            assert report.disk_free_bytes
            assert report.build == BUILD
            assert 0 < (report.sync_seconds or 0) <= (report.sync_p99_seconds or 0)
            assert abs(report.clock_seconds or 0) < 0.1


@scenario(1, 2)
async def test_down_member_is_reported_with_its_downtime(cluster: Cluster) -> None:
    gone, other = await cluster.followers()
    gone.crash()
    await asyncio.sleep(8.0)
    began = cluster.loop.now
    health = await ask(other)
    assert cluster.loop.now - began <= CALL_SECONDS_MAX + 0.1
    down = {member.name: member for member in health.members}[gone.config.name]
    assert (down.reachable, down.role, down.version) == (False, "", "")
    assert 2.0 < (down.unreachable_seconds or 0) < 9.0
    assert ids(health) == ["quorum-at-risk", "member-down"]
    await gone.start()
    await cluster.wait(gone.node.ready.is_set)
    assert (await ask(other)).problems == ()


@scenario(1, 2)
async def test_slow_member_is_reachable_and_its_clock_is_not_blamed(cluster: Cluster) -> None:
    slow, other = await cluster.followers()
    slow.pause(3.0)
    health = await ask(other)
    assert all(member.reachable for member in health.members)
    assert [(each.id, each.severity, each.member) for each in health.problems] == [
        ("member-slow", "info", slow.config.name)
    ]


@scenario(1, 2)
async def test_frozen_member_delays_the_report_only_until_the_timeout(cluster: Cluster) -> None:
    hanging, other = await cluster.followers()
    hanging.pause(CALL_SECONDS_MAX + 2.0)
    began = cluster.loop.now
    responses = await asyncio.gather(*(ask(other) for _ in range(5)))
    assert cluster.loop.now - began <= CALL_SECONDS_MAX + 0.1
    assert len({id(response) for response in responses}) == 1, "the requests did not share a round"
    assert "member-down" in ids(responses[0])
    (frozen,) = [member for member in responses[0].members if not member.reachable]
    assert frozen.unreachable_seconds == CALL_SECONDS_MAX
    await asyncio.sleep(6.0)
    assert (await members(other))[hanging.config.name].reachable


@scenario(1, 2)
async def test_health_is_reported_without_a_quorum(cluster: Cluster) -> None:
    last = cluster[0]
    for host in cluster.hosts[1:]:
        host.crash()
    await asyncio.sleep(8.0)
    health = await ask(last)
    assert ids(health)[0] == "quorum-lost"
    assert "m1 and m2" in health.problems[0].advice
    assert health.leader == ""
    await cluster.start()


@scenario(1, 2, **QUOTAS)
async def test_every_member_reports_a_full_store(cluster: Cluster) -> None:
    full = (await cluster.followers())[0]
    await fill_quota(full)
    await cluster.wait(lambda: all(host.machine.alarms for host in cluster.hosts))
    for host in cluster.hosts:
        health = await ask(host)
        problems = [each for each in health.problems if each.id == "no-space"]
        assert [(each.severity, each.member) for each in problems] == [
            ("critical", full.config.name)
        ]


@scenario()
async def test_member_with_a_malformed_report_is_reported_partially(
    cluster: Cluster,
) -> None:
    old, new = await cluster.followers()
    old.node.peers.serve("health.told", lambda _, reply: reply(b"\xc0"))
    health = await ask(new)
    report = {member.name: member for member in health.members}[old.config.name]
    assert (report.reachable, report.version) == (True, "")
    assert ids(health) == ["versions-differ"]
    assert health.problems[0].severity == "info"


@scenario()
async def test_clock_skew_is_measured(cluster: Cluster) -> None:
    cluster[1].wall_offset_seconds = -90.0
    health = await ask(cluster[0])
    assert ids(health) == ["clocks-differ"]
    report = {member.name: member for member in health.members}["m1"]
    assert report.clock_seconds == pytest.approx(-90.0, abs=0.1)


@scenario()
async def test_learner_is_reported_and_flagged_if_never_promoted(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    await asyncio.sleep(6.0)
    add = t.MemberAddRequest(["http://m3:2380"], isLearner=True)
    await leader.call("member_add", add)
    assert "member-not-started" in ids(await ask(leader))
    new = cluster.new_host()
    await new.join()
    await cluster.wait(lambda: new.machine.roster.version)
    await asyncio.sleep(10.0)
    assert (await members(leader))["m3"].role == "learner"
    assert (await ask(leader)).problems == ()
    # A learner also serves the report.
    assert len((await ask(new)).members) == 4


@scenario()
async def test_history_is_bounded(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    gets = iter(range(0, 1_000_000, 50))
    for host in cluster.hosts:
        host.node.storage.health_sampler.clients = lambda: ClientStats(7, next(gets))
        host.node.storage.health_sampler.certificates = lambda: (
            Certificate(port="peer", seconds_left=9e9),
        )
    for number in range(40):
        await leader.put(b"k%d" % (number % 10), b"v")
        await asyncio.sleep(1.0)
    follower = next(host for host in cluster.hosts if host is not leader)
    report = (await members(follower))[follower.config.name]
    series = report.series
    assert series.interval_seconds == SAMPLE_SECONDS
    assert 7 <= len(series.puts_per_second) == len(series.db_size_bytes) <= 9
    assert max(series.puts_per_second) == pytest.approx(1.0, abs=0.3)
    assert max(series.gets_per_second) > 0
    assert max(series.lag) < 5
    assert (report.connections, report.certificates[0].port) == (7, "peer")
    kept = follower.node.storage.health_sampler._samples
    kept.extend(list(kept) * SAMPLES_MAX)
    series = (await members(follower))[follower.config.name].series
    assert len(series.puts_per_second) == SAMPLES_MAX - 1


@scenario()
async def test_backup_age_is_reported_by_the_member_that_served_it(cluster: Cluster) -> None:
    giver, other = await cluster.followers()
    assert (await members(other))[giver.config.name].backup_age_seconds is None

    async def fetch() -> None:
        async for _ in giver.node.storage.exports.stream():
            pass

    assert giver.process is not None
    await giver.process.spawn(fetch())
    await asyncio.sleep(20.0)
    age = (await members(other))[giver.config.name].backup_age_seconds
    assert age == pytest.approx(20.0, abs=1.0)


@scenario()
async def test_recent_elections_are_counted(cluster: Cluster) -> None:
    for _ in range(4):
        leader = await cluster.wait_leader()
        leader.pause(3.0)
        await asyncio.sleep(4.0)
    assert "leader-changes" in ids(await ask(cluster[0]))


@scenario(1, 2)
async def test_crash_counts_as_a_leader_change_but_a_restart_does_not(cluster: Cluster) -> None:
    async def counts() -> list[int]:
        await asyncio.sleep(3.0)
        return sorted(member.leader_changes for member in (await ask(cluster[0])).members)

    for _ in range(4):
        leader = await cluster.wait_leader()
        await leader.stop()
        await leader.start()
        assert await counts() == [0, 0, 0]
    leader = await cluster.wait_leader()
    leader.crash()
    await cluster.wait_leader(other_than=leader)
    await leader.start()
    assert await counts() == [1, 1, 1]


@scenario(auto_compaction_near_quota=False)
async def test_members_report_their_settings_and_compactions(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    warnings = [each.id for each in setup_warnings(await ask(leader))]
    exposed = ["no-tls", "no-peer-authentication"]
    assert warnings == [*exposed, "no-backup", "no-compaction"]
    await leader.put(b"k", b"v")
    await leader.call("compact", t.CompactionRequest(2))
    await asyncio.sleep(1.0)
    assert [each.id for each in setup_warnings(await ask(leader))] == [*exposed, "no-backup"]


@scenario(**QUOTAS)
async def test_alarm_of_a_stopped_member_is_reported(cluster: Cluster) -> None:
    full, other = await cluster.followers()
    await fill_quota(full)
    await cluster.wait(lambda: all(host.machine.alarms for host in cluster.hosts))
    full.crash()
    problem = (await ask(other)).problems[0]
    assert (problem.member, "NOSPACE" in problem.title) == (full.config.name, True)
    await full.start()


@scenario()
async def test_member_whose_readyz_fails_is_not_ready_in_any_report(cluster: Cluster) -> None:
    """It responds, knows the leader and lags by only one entry."""
    leader, (stuck, other) = await cluster.wait_leader(), await cluster.followers()
    await cluster.wait_equal()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(stuck.node.applier, "run", lambda: None)
        await leader.put(b"k", b"v")
        for host in cluster.hosts:
            health = await ask(host)
            [problem] = health.problems
            assert (problem.id, problem.member) == ("member-not-ready", stuck.config.name)
            by_name = {member.name: member for member in health.members}
            assert [name for name, it in by_name.items() if it.problem] == [stuck.config.name]
            assert "/readyz" in stop_obstacle(health.members, by_name[other.config.name])
    await leader.put(b"k", b"w")
    assert ids(await ask(other)) == []


@scenario()
async def test_lagging_member_reports_an_alarm_that_it_has_not_applied(cluster: Cluster) -> None:
    leader, (behind, _) = await cluster.wait_leader(), await cluster.followers()
    await cluster.wait_equal()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(behind.node.applier, "run", lambda: None)
        await leader.call("alarm", t.AlarmRequest(t.AlarmAction.ACTIVATE, 99, t.AlarmType.NOSPACE))
        assert ids(await ask(behind)) == ["no-space", "member-not-ready"]
        assert not behind.machine.alarms
    await leader.call("alarm", t.AlarmRequest(t.AlarmAction.DEACTIVATE, 99, t.AlarmType.NOSPACE))


@scenario()
async def test_alarm_of_an_unknown_member_is_reported(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    await leader.call("alarm", t.AlarmRequest(t.AlarmAction.ACTIVATE, 99, t.AlarmType.CORRUPT))
    assert ids(await ask(leader)) == ["members-differ"]


@scenario()
async def test_connection_error_reaches_the_report(cluster: Cluster) -> None:
    rejected, other = await cluster.followers()
    error, rejected_id = "certificate has expired", rejected.member_id
    other.node.view.link_error = lambda member: error if member == rejected_id else ""
    rejected.crash()
    await asyncio.sleep(8.0)
    problem = (await ask(await cluster.wait_leader())).problems[-1]
    assert (problem.id, problem.member) == ("member-rejected", rejected.config.name)
    assert f"{other.config.name} reports: {error}." in problem.advice
    await rejected.start()


@scenario(1)
async def test_free_space_is_current_after_one_sample(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    follower, _ = await cluster.followers()
    follower.disk.capacity_bytes = follower.disk.used_bytes() + 1_000_000
    await asyncio.sleep(SAMPLE_SECONDS + 1.0)
    assert ids(await ask(leader)) == ["disk-nearly-full"]
    follower.disk.capacity_bytes = None
    await asyncio.sleep(SAMPLE_SECONDS + 1.0)
    assert ids(await ask(leader)) == []


@scenario(1, 2)
async def test_disk_is_slow_only_after_its_second_slow_sync(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    slow, _ = await cluster.followers()
    for _ in range(2 * SYNCS_MIN):
        await leader.put(b"k", b"v")
        await asyncio.sleep(0.1)
    usual = slow.disk_seconds
    for expected in ([], ["disk-slow"]):
        slow.disk_seconds = (0.4, 0.5)
        await leader.put(b"k", b"v")
        await asyncio.sleep(0.2)
        slow.disk_seconds = usual
        await asyncio.sleep(1.0)
        assert (await members(leader))[slow.config.name].syncs in range(SYNCS_MIN, 100)
        assert ids(await ask(leader)) == expected


@scenario(1)
async def test_past_stall_of_a_quiet_disk_is_only_noted(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    slow, _ = await cluster.followers()
    for _ in range(2 * SYNCS_MIN):
        await leader.put(b"k", b"v")
        await asyncio.sleep(0.1)
    usual, slow.disk_seconds = slow.disk_seconds, (4.0, 4.0)
    await leader.put(b"k", b"v")
    await asyncio.sleep(0.2)
    slow.disk_seconds = usual
    await asyncio.sleep(6.0)
    assert (await members(leader))[slow.config.name].syncs in range(SYNCS_MIN, 100)
    assert ids(await ask(leader)) == ["disk-stalled"]


@pytest.mark.long
@scenario(1)
async def test_stall_of_a_busy_disk_is_noted_for_five_minutes(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    slow, _ = await cluster.followers()
    for _ in range(200):
        await leader.put(b"k", b"v")
        await asyncio.sleep(0.05)
    usual, slow.disk_seconds = slow.disk_seconds, (20.0, 20.0)
    await leader.put(b"k", b"v")
    await asyncio.sleep(0.2)
    slow.disk_seconds = usual
    for seconds in (22.0, 260.0):
        await asyncio.sleep(seconds)
        (problem,) = (await ask(leader)).problems
        assert problem.severity == "info"
        assert f"{slow.config.name} stalled for 20 seconds" in problem.title
    await asyncio.sleep(60.0)
    assert ids(await ask(leader)) == []


@pytest.mark.parametrize(
    ("seconds", "expected"), [(0.5, 0.384), (1.0, 0.768), (1.1, 1.536), (41.0, 8.192)]
)
def test_delay_among_few_syncs_counts_only_if_repeated(seconds: float, expected: float) -> None:
    counts = [0] * (len(SYNC_SECONDS_BOUNDS) + 1)
    counts[1] = 49
    bucket = bisect.bisect_left(SYNC_SECONDS_BOUNDS, seconds)
    counts[bucket] = 1
    assert quantile(counts, 0.99) == pytest.approx(0.002)
    counts[bucket] = 2
    assert quantile(counts, 0.99) == pytest.approx(expected)


def test_sync_quantiles_come_from_the_buckets() -> None:
    counts = [0] * (len(SYNC_SECONDS_BOUNDS) + 1)
    assert quantile(counts, 0.5) is None
    counts[1] = 1
    assert quantile(counts, 0.5) == pytest.approx(0.0015)
    counts[1] = 98  # From 1 to 2 ms.
    counts[9] = 2  # From 256 to 512 ms.
    assert quantile(counts, 0.5) == pytest.approx(0.0015, abs=0.0001)
    assert 0.256 < (quantile(counts, 0.99) or 0) < 0.512
    counts[-1] = 1000
    assert quantile(counts, 0.99) == SYNC_SECONDS_BOUNDS[-1]
