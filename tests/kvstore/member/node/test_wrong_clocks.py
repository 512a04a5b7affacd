"""A wrong clock neither dates writes in the future nor deletes retained history."""

import asyncio
import re

import pytest

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.backup.replay import ReplayBound, replay
from kvstore.member.node.replication import steady_clock
from kvstore.member.node.transport.peers import CallReply
from kvstore.store.commands import decode
from kvstore.store.mvcc.history import versions_of
from raft.types import Index
from tests.kvstore.member.node.support import add_replica
from tests.kvstore.store.apply.support import Rig
from tests.support.cluster import Cluster
from tests.support.host import EPOCH_SECONDS, Host
from tests.support.scenario import run_scenario, scenario

KEY = b"config/a"
DAY = 86_400
WRONG = 400 * DAY
WRONG_TEXT = "(?:399|400) days"
"""A measured difference can be a moment shorter, and is rounded down."""
OTHER_POLICY = t.PolicySetRequest(t.Policy(b"other/", secret=True))


def now(cluster: Cluster) -> int:
    return int((EPOCH_SECONDS + cluster.loop.now) * 1000)


def history(host: Host) -> list[tuple[bytes, int]]:
    return [(each.record.value, each.time) for each in versions_of(host.machine.store, KEY, 0, 99)]


def values(host: Host) -> list[bytes]:
    return [value for value, _ in history(host)]


async def compact(host: Host) -> None:
    await host.call("compact", t.CompactionRequest(host.machine.store.revision))


async def retain_two_versions(host: Host) -> None:
    await host.call("policy_set", t.PolicySetRequest(t.Policy(b"config/", keep_seconds=90 * DAY)))
    for value in (b"1", b"2", b"3"):
        await host.put(KEY, value)
    await compact(host)


async def restart(host: Host, offset_seconds: float) -> None:
    await host.stop()
    host.wall_offset_seconds = offset_seconds
    await host.start()
    await host.cluster.wait(host.node.ready.is_set)


async def check_write(host: Host, value: bytes) -> None:
    """Write a value, and check that it has the true time and that a read as of now finds it."""
    cluster = host.cluster
    before = now(cluster)
    header = (await host.put(KEY, value)).header
    assert before - 10 <= history(host)[-1][1] <= now(cluster) + 10
    assert header is not None
    assert host.machine.store.revision_at(now(cluster) + 10) == header.revision


def report_no_clock(host: Host) -> None:
    """Make a member withhold its clock, and date commands by it."""
    del host.node.peers._handlers["clock.now"]
    host.node.proposals._wall_clock = host.node.wall_clock


@pytest.mark.parametrize("offset", [WRONG, -WRONG])
@pytest.mark.parametrize("role", ["leader", "follower", "replica"])
def test_one_wrong_clock_is_outvoted(
    role: str, offset: int, caplog: pytest.LogCaptureFixture
) -> None:
    async def run(cluster: Cluster) -> None:
        await retain_two_versions(cluster[0])
        wrong = await add_replica(cluster) if role == "replica" else (await cluster.followers())[0]
        await restart(wrong, offset)
        if role == "leader":
            leader = await cluster.wait_leader()
            await leader.call("move_leader", t.MoveLeaderRequest(wrong.member_id))
        await asyncio.sleep(0.1)
        await check_write(wrong, b"4")
        await wrong.call("policy_set", OTHER_POLICY)
        await compact(wrong)
        await check_write(cluster[0], b"5")
        await cluster.wait_equal()
        assert values(cluster[0]) == [b"1", b"2", b"3", b"4", b"5"]

    run_scenario(run, seed=1)
    side = "ahead of" if offset > 0 else "behind"
    assert caplog.text.count("this member's clock is") == 1
    assert re.search(f"this member's clock is {WRONG_TEXT} {side} the median", caplog.text)


@pytest.mark.parametrize("size", [2, 3])
def test_jump_of_the_leaders_clock_has_no_effect(size: int) -> None:
    async def run(cluster: Cluster) -> None:
        leader = await cluster.wait_leader()
        await retain_two_versions(leader)
        leader.wall_offset_seconds = WRONG
        await check_write(leader, b"4")
        await compact(leader)
        assert values(leader) == [b"1", b"2", b"3", b"4"]

    run_scenario(run, seed=1, size=size)


@scenario(1)
async def test_leader_appends_nothing_until_it_has_sampled_a_majority(cluster: Cluster) -> None:
    leader, wrong = await cluster.wait_leader(), (await cluster.followers())[0]
    handlers = [host.node.peers._handlers for host in cluster.hosts if host is not wrong]
    originals = [each["clock.now"] for each in handlers]

    def ignore(_body: bytes, _reply: CallReply) -> None:
        pass

    for each in handlers:
        each["clock.now"] = ignore
    await restart(wrong, WRONG)
    await leader.call("move_leader", t.MoveLeaderRequest(wrong.member_id))
    write = wrong.begin("put", t.PutRequest(KEY, b"1"))
    await asyncio.sleep(1)
    assert not write.done()
    handlers[0]["clock.now"] = originals[0]
    await write
    assert history(wrong)[0][1] <= now(cluster) + 10


@pytest.mark.parametrize("offset", [WRONG, -WRONG])
def test_leader_corrects_the_times_of_a_proposer(
    offset: int, caplog: pytest.LogCaptureFixture
) -> None:
    async def run(cluster: Cluster) -> None:
        await retain_two_versions(cluster[0])
        await asyncio.sleep(5)
        old, other = await cluster.followers()
        report_no_clock(old)
        report_no_clock(other)
        old.wall_offset_seconds = offset
        await asyncio.sleep(2)
        await old.call("policy_set", OTHER_POLICY)
        await check_write(old, b"4")
        await asyncio.gather(*[old.put(b"run/%d" % number, b"") for number in range(20)])
        await cluster.wait_equal()
        assert old.machine.store.time <= now(cluster)
        assert values(old) == [b"1", b"2", b"3", b"4"]

    run_scenario(run, seed=1)
    assert caplog.text.count("corrected the time of a write from") == 1


@scenario(1, 2, size=1)
async def test_only_voter_recovers_from_a_start_with_its_clock_ahead(cluster: Cluster) -> None:
    [host] = cluster.hosts
    await retain_two_versions(host)
    earlier = history(host)
    await restart(host, WRONG)
    await host.put(KEY, b"4")
    await host.call("policy_set", OTHER_POLICY)
    await compact(host)
    await restart(host, 0)
    await host.call("repair_times", t.RepairTimesRequest())
    await check_write(host, b"5")
    await compact(host)
    assert history(host)[:3] == earlier
    assert values(host) == [b"1", b"2", b"3", b"4", b"5"]
    assert history(host)[3][1] <= history(host)[4][1]


def set_clocks(cluster: Cluster, offset_seconds: float) -> None:
    for host in cluster.hosts:
        host.wall_offset_seconds = offset_seconds


@pytest.mark.parametrize("size", [1, 3])
def test_leap_expires_history_after_its_probation(
    size: int, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def run(cluster: Cluster) -> None:
        host = cluster[0]
        await retain_two_versions(host)
        await asyncio.sleep(6)
        set_clocks(cluster, WRONG)
        await asyncio.sleep(4)
        await host.call("policy_set", OTHER_POLICY)
        assert values(host) == [b"1", b"2", b"3"]
        await asyncio.sleep(3)
        await host.call("policy_set", OTHER_POLICY)
        assert values(host) == [b"3"]

    monkeypatch.setattr(steady_clock, "PROBATION_SECONDS", 5)
    run_scenario(run, seed=1, size=size)
    assert len(re.findall(f"clocks leaped forward by {WRONG_TEXT}", caplog.text)) == size


@pytest.mark.parametrize("starts_behind", [False, True])
def test_version_replaced_while_the_clocks_are_behind_is_kept_for_its_retention(
    starts_behind: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The last write is older than the retention, and another member leads afterward."""

    async def run(cluster: Cluster) -> None:
        await cluster[0].call("policy_set", t.PolicySetRequest(t.Policy(KEY, keep_seconds=12)))
        await cluster[0].put(KEY, b"1")
        for host in cluster.hosts:
            await host.stop()
        await asyncio.sleep(60)
        set_clocks(cluster, -WRONG if starts_behind else 0)
        for host in cluster.hosts:
            await host.start()
        leader = await cluster.wait_leader()
        set_clocks(cluster, -WRONG)
        await asyncio.sleep(2)
        await leader.put(KEY, b"2")
        await asyncio.sleep(0.2)
        set_clocks(cluster, 0)
        host = (await cluster.followers())[0]
        await leader.call("move_leader", t.MoveLeaderRequest(host.member_id))
        await asyncio.sleep(11)
        await compact(host)
        assert values(host) == [b"1", b"2"]
        await asyncio.sleep(3)
        await host.call("policy_set", OTHER_POLICY)
        assert values(host) == [b"2"]

    monkeypatch.setattr(steady_clock, "PROBATION_SECONDS", 6)
    run_scenario(run, seed=1)


@scenario(1, size=1)
async def test_replay_by_time_stops_before_a_backdated_command(cluster: Cluster) -> None:
    [host] = cluster.hosts
    await retain_two_versions(host)
    await asyncio.sleep(3)
    await restart(host, 0)
    await host.put(KEY, b"4")
    before = now(cluster)
    await asyncio.sleep(0.1)
    deletion = t.PolicyChangeRequest(t.PolicyAction.DELETE, t.Policy(b"config/"), force=True)
    await host.call("policy_change", deletion)
    log = host.node.driver.raft._core.log
    entries = log.slice(Index(1), log.last_index)
    assert decode(entries[-1].data).time < before
    for time, policy_count in ((before, 1), (now(cluster), 0)):
        machine = Rig().machine
        replay(machine, entries, ReplayBound(time=time))
        assert (machine.store.revision, len(machine.policies)) == (5, policy_count)


@pytest.mark.parametrize("offset", [WRONG, -WRONG])
def test_leap_of_all_clocks_deletes_no_history(offset: int) -> None:
    """The members restart twice, so that their logs end with wrong times."""

    async def run(cluster: Cluster) -> None:
        host = cluster[0]
        await retain_two_versions(host)
        earlier = history(host)
        set_clocks(cluster, offset)
        for value in (b"4", b"5", b"6"):
            await asyncio.sleep(1.5)
            await host.put(KEY, value)
            await asyncio.sleep(1.5)
            assert host.machine.store.compacted_revision == host.machine.store.revision
            for each in cluster.hosts:
                await restart(each, 0 if value == b"6" else offset)
        await asyncio.sleep(1.5)
        await host.call("repair_times", t.RepairTimesRequest())
        await check_write(host, b"7")
        await host.call("policy_set", OTHER_POLICY)
        assert history(host)[:3] == earlier
        assert len(history(host)) == 7

    run_scenario(run, seed=1, auto_compaction_retention="1s")


def test_writes_keep_the_true_time_after_a_backward_leap(monkeypatch: pytest.MonkeyPatch) -> None:
    async def run(cluster: Cluster) -> None:
        await retain_two_versions(cluster[0])
        await asyncio.sleep(5)
        set_clocks(cluster, -WRONG)
        await asyncio.sleep(2)
        await check_write(cluster[0], b"4")

    monkeypatch.setattr(steady_clock, "PROBATION_SECONDS", 4)
    run_scenario(run, seed=1)


@pytest.mark.parametrize(
    ("size", "behind", "offset"),
    [(1, 1, -WRONG), (2, 1, -WRONG), (3, 2, -WRONG), (3, 3, -EPOCH_SECONDS)],
)
def test_clock_that_is_behind_does_not_rewind_the_store(
    size: int, behind: int, offset: float
) -> None:
    async def run(cluster: Cluster) -> None:
        host = cluster[0]
        await retain_two_versions(host)
        earlier = history(host)
        for wrong in cluster.hosts[:behind]:
            await restart(wrong, offset)
        await asyncio.sleep(5)
        await host.put(KEY, b"4")
        await compact(host)
        for wrong in cluster.hosts[:behind]:
            await restart(wrong, 0)
        await asyncio.sleep(2)
        await check_write(host, b"5")
        await compact(host)
        assert history(host)[:3] == earlier
        assert values(host) == [b"1", b"2", b"3", b"4", b"5"]

    run_scenario(run, seed=1, size=size)


def test_only_an_operator_rewinds_the_store(monkeypatch: pytest.MonkeyPatch) -> None:
    async def run(cluster: Cluster) -> None:
        set_clocks(cluster, WRONG)
        await asyncio.sleep(6)
        host = (await cluster.followers())[0]
        await host.put(KEY, b"1")
        set_clocks(cluster, 0)
        await asyncio.sleep(2)
        preview = await host.call("repair_times", t.RepairTimesRequest(dry_run=True))
        assert preview.ahead_ms / 1000 == pytest.approx(WRONG, abs=5)
        assert history(host)[0][1] > now(cluster)
        await host.call("repair_times", t.RepairTimesRequest())
        await check_write(host, b"2")
        await (await cluster.wait_leader()).call("move_leader", t.MoveLeaderRequest(host.member_id))
        await check_write(host, b"3")
        assert (await host.call("repair_times", t.RepairTimesRequest())).ahead_ms == 0

    monkeypatch.setattr(steady_clock, "PROBATION_SECONDS", 4)
    run_scenario(run, seed=1)


@pytest.mark.parametrize("dry_run", [False, True])
def test_repair_is_rejected_while_one_clock_is_far_ahead_of_the_others(dry_run: bool) -> None:
    async def run(cluster: Cluster) -> None:
        await retain_two_versions(cluster[0])
        earlier = history(cluster[0])
        cluster[0].wall_offset_seconds = cluster[1].wall_offset_seconds = -WRONG
        await asyncio.sleep(2)
        for host in cluster.hosts:
            with pytest.raises(KvError, match=f"clocks differ by {WRONG_TEXT}"):
                await host.call("repair_times", t.RepairTimesRequest(dry_run=dry_run))
        assert history(cluster[0]) == earlier

    run_scenario(run, seed=1)


@pytest.mark.long
@pytest.mark.parametrize("seconds_behind", [2, 9])
def test_repair_by_clocks_that_are_behind_does_not_shorten_retention(
    seconds_behind: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The repair comes during or after the leap's probation, and another member leads afterward."""

    async def run(cluster: Cluster) -> None:
        leader = await cluster.wait_leader()
        await leader.call("policy_set", t.PolicySetRequest(t.Policy(KEY, keep_seconds=30)))
        for value in (b"1", b"2"):
            await leader.put(KEY, value)
        set_clocks(cluster, -WRONG)
        await asyncio.sleep(seconds_behind)
        await leader.call("repair_times", t.RepairTimesRequest())
        await asyncio.sleep(1)
        set_clocks(cluster, 0)
        host = (await cluster.followers())[0]
        await leader.call("move_leader", t.MoveLeaderRequest(host.member_id))
        await asyncio.sleep(15)
        await compact(host)
        assert values(host) == [b"1", b"2"]
        await asyncio.sleep(18)
        await host.call("policy_set", OTHER_POLICY)
        assert values(host) == [b"2"]

    monkeypatch.setattr(steady_clock, "PROBATION_SECONDS", 6)
    run_scenario(run, seed=1)


@pytest.mark.parametrize("size", [1, 3])
def test_cluster_that_is_dated_ahead_is_repaired(size: int) -> None:
    async def run(cluster: Cluster) -> None:
        host = cluster[0]
        for each in cluster.hosts:
            each.wall_offset_seconds = WRONG
        await asyncio.sleep(2)
        await retain_two_versions(host)
        for each in cluster.hosts:
            each.wall_offset_seconds = 0
        await asyncio.sleep(5)
        await host.put(KEY, b"4")
        assert min(time for _, time in history(host)) > now(cluster)

        await host.call("repair_times", t.RepairTimesRequest())
        await asyncio.sleep(1)
        await check_write(host, b"5")
        await compact(host)
        for each in cluster.hosts:
            await restart(each, 0)
        await cluster.wait_equal()
        assert values(host) == [b"1", b"2", b"3", b"4", b"5"]
        assert all(history(each) == history(host) for each in cluster.hosts)
        assert max(time for _, time in history(host)) <= now(cluster)

    run_scenario(run, 1, size=size)


@pytest.mark.parametrize("offset", [WRONG, -WRONG])
def test_one_wrong_clock_does_not_change_a_tokens_lifetime(offset: int) -> None:
    async def use(cluster: Cluster) -> None:
        wrong = cluster[0]
        await restart(wrong, offset)
        await asyncio.sleep(3)
        await wrong.call("token_create", t.TokenCreateRequest("web", ["root"], 3600))
        token = wrong.machine.auth.services.tokens["web"]
        assert token.expires_at == pytest.approx(now(cluster) / 1000 + 3600, abs=2)

    run_scenario(use, seed=1)
