"""Diverged members stop, and the others keep serving."""

import asyncio

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.errors import DivergedError, ErrorKind, StateError
from kvstore.health.models import ClusterHealth
from kvstore.member.node.maintenance.corruption import HashVerdict, judge
from kvstore.member.node.state_hashes import NOTE_EVERY, NOTES_MAX, StateHashes
from kvstore.member.node.transport.peers import CallReply
from kvstore.types import AlarmMember, AlarmType, PutRequest
from tests.kvstore.member.node.maintenance.support import CHECKED, plant
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario


def test_state_hashes_keep_only_the_newest():
    hashes = StateHashes()
    for number in range(NOTES_MAX + 10):
        hashes.note(number * NOTE_EVERY, number)
    assert len(hashes.notes) == NOTES_MAX
    assert min(hashes.notes) == 10 * NOTE_EVERY
    hashes.latest = {7: 7}
    hashes.clear()
    assert not hashes.notes
    assert not hashes.latest


def test_members_are_compared_at_the_newest_index_that_they_share():
    notes = {1: {64: 5, 128: 6, 192: 7}, 2: {64: 5, 128: 6}, 3: {128: 6, 192: 7}}
    assert judge(notes, 3) == HashVerdict(128, 6)


def test_lagging_member_does_not_prevent_a_comparison():
    notes = {1: {640: 5}, 2: {640: 6}, 3: {64: 1}}
    assert judge(notes, 3) == HashVerdict(640, None)


def test_member_that_differs_from_the_majority_is_identified():
    assert judge({1: {64: 5}, 2: {64: 6}, 3: {64: 5}}, 3) == HashVerdict(64, 5, (2,))
    five = {1: {64: 9}, 2: {64: 5}, 3: {64: 5}, 4: {64: 8}, 5: {64: 5}}
    assert judge(five, 5) == HashVerdict(64, 5, (1, 4))


def test_no_member_is_blamed_without_a_majority():
    assert judge({1: {64: 5}, 2: {64: 6}}, 2).undecided
    assert judge({1: {64: 5}, 2: {64: 6}}, 3).undecided
    assert judge({1: {64: 5}, 2: {64: 6}, 3: {64: 7}}, 3).undecided
    assert judge({1: {64: 5}, 2: {64: 5}, 3: {64: 6}}, 5).undecided


def test_single_member_is_not_compared():
    assert judge({1: {64: 5}}, 3) == HashVerdict(0, None)
    assert judge({1: {64: 5}, 2: {128: 6}}, 3) == HashVerdict(0, None)
    assert not judge({}, 3).undecided


@given(st.sets(st.integers(1, 9)), st.integers(1, 9), st.integers(0, 20))
def test_equal_members_are_never_reported_as_diverged(
    responding: set[int], members: int, lag: int
) -> None:
    notes = {
        member: {index: index * 31 for index in range(max(0, member * lag - 8), member * lag + 2)}
        for member in responding
    }
    verdict = judge(notes, members)
    assert not verdict.undecided
    assert verdict.differing == ()


async def write(cluster: Cluster, count: int) -> None:
    """Write ``count`` entries, or until writes fail or the leader stops."""
    leader = await cluster.wait_leader()
    for number in range(count):
        put = PutRequest(b"w%03d" % (number % 50), b"%d" % number)
        responded = leader.begin("put", put)
        await asyncio.wait({responded, leader.node.failed}, return_when=asyncio.FIRST_COMPLETED)
        if leader.node.failed.done():
            # A failed member no longer responds.
            responded.cancel()
            return
        error = responded.exception()
        assert error in (None, ErrorKind.CORRUPT.error())


@scenario(1, **CHECKED)
async def test_healthy_members_pass_repeated_checks(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    await write(cluster, 2 * NOTE_EVERY)
    await cluster.wait(lambda: leader.node.maintenance.corruption.compared_total)
    for host in cluster.hosts:
        assert host.node.maintenance.corruption.differences_total == 0
        assert host.machine.alarms == ()


@scenario(1, 2, **CHECKED)
async def test_diverged_follower_stops_and_the_others_continue(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    wrong, right = await cluster.followers()
    wrong.failure_expected = True
    plant(wrong)
    await write(cluster, 2 * NOTE_EVERY)
    await cluster.wait(wrong.node.failed.done, seconds_max=10.0)
    error = wrong.node.failed.result()
    assert isinstance(error, StateError)
    assert "differs from the majority's" in str(error)
    assert "Replace it" in str(error)
    wrong.crash()
    for _ in range(2):
        # It does not restart on that directory either.
        with pytest.raises(DivergedError, match=r"differs from the majority's.*Replace it"):
            await wrong.start()
    await leader.put(b"k", b"v")
    assert await right.get(b"k") == b"v"
    assert leader.machine.alarms == ()
    assert not leader.node.failed.done()


@scenario(1, 2, **CHECKED)
async def test_diverged_leader_stops_and_is_succeeded(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    leader.failure_expected = True
    plant(leader)
    await write(cluster, 2 * NOTE_EVERY)
    await cluster.wait(leader.node.failed.done, seconds_max=10.0)
    assert isinstance(leader.node.failed.result(), StateError)
    leader.crash()
    new = await cluster.wait_leader(other_than=leader)
    await new.put(b"k", b"v")
    assert new.machine.alarms == ()


@scenario(1, **CHECKED)
async def test_divergence_without_a_majority_blocks_all_writes(cluster: Cluster) -> None:
    for host in cluster.hosts:
        plant(host)
    await write(cluster, 2 * NOTE_EVERY)
    alarm = AlarmMember(0, AlarmType.CORRUPT)
    await cluster.wait(lambda: all(host.machine.alarms == (alarm,) for host in cluster.hosts))
    for host in cluster.hosts:
        assert not host.node.failed.done()
        reasons: list[dict[str, str]] = []
        host.run(host.service.checks, ("data_corruption",), reasons.append)
        assert reasons == [{"data_corruption": "alarm activated: CORRUPT"}]
        assert (await host.range(b"w000")).kvs, "reads continue"
    await asyncio.sleep(3.0)
    raised = [host.node.maintenance.alarms.raised_total for host in cluster.hosts]
    assert sum(raised) == 1


@pytest.mark.long
@scenario(1, corrupt_check_time_ms=0)
async def test_check_can_be_disabled(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    plant((await cluster.followers())[0])
    await write(cluster, 2 * NOTE_EVERY)
    await asyncio.sleep(30.0)
    assert leader.node.maintenance.corruption.checks_total == 0
    assert not any(host.node.failed.done() for host in cluster.hosts)


@scenario(1, **CHECKED)
async def test_verdict_on_a_replaced_state_is_ignored(cluster: Cluster) -> None:
    follower = (await cluster.followers())[0]
    await write(cluster, 2 * NOTE_EVERY)
    await cluster.wait(lambda: NOTE_EVERY in follower.node.applier.state_hashes.notes)
    follower.node.applier.replace(follower.machine)
    follower.node.maintenance.corruption._check_own_hash(NOTE_EVERY, 12345)
    assert not follower.node.failed.done()


@scenario(1, 2)
async def test_divergence_in_an_idle_store_is_found_and_reported(cluster: Cluster) -> None:
    wrong, right = await cluster.followers()
    await cluster.wait_equal()
    wrong.failure_expected = True
    plant(wrong)
    await cluster.wait(wrong.node.failed.done, seconds_max=11.0)
    assert wrong.machine.applied_index < NOTE_EVERY
    await wrong.stop()
    reports: list[ClusterHealth] = []
    right.run(right.node.coordination.cluster_health.ask, reports.append)
    await cluster.wait(lambda: reports)
    problem = reports[0].problems[0]
    assert (problem.id, problem.member) == ("members-differ", wrong.config.name)
    assert problem.command == f"kvstore member replace {wrong.config.name}"
    assert right.machine.alarms == ()


def report_only_regular_hashes(host: Host) -> None:
    """Respond to the leader's check like a member that always lags."""

    def respond(_: bytes, reply: CallReply) -> None:
        reply(msgspec.msgpack.encode(dict(host.node.applier.state_hashes.notes)))

    host.node.peers.serve("corruption.notes", respond)


@scenario(1, **CHECKED)
async def test_tie_raises_no_alarm_while_a_lagging_member_can_break_it(cluster: Cluster) -> None:
    wrong, lagging = await cluster.followers()
    report_only_regular_hashes(lagging)
    wrong.failure_expected = True
    plant(wrong)
    await asyncio.sleep(3.0)
    assert not wrong.node.failed.done()
    await write(cluster, NOTE_EVERY)
    await cluster.wait(wrong.node.failed.done, seconds_max=3.0)
    assert lagging.machine.alarms == ()


@scenario(1, **CHECKED)
async def test_lagging_member_is_still_compared_at_regular_indexes(cluster: Cluster) -> None:
    lagging, _ = await cluster.followers()
    report_only_regular_hashes(lagging)
    lagging.failure_expected = True
    plant(lagging)
    await write(cluster, NOTE_EVERY)
    await cluster.wait(lagging.node.failed.done, seconds_max=3.0)


@scenario(1, **CHECKED)
async def test_partially_applied_entry_is_not_a_difference(cluster: Cluster) -> None:
    leader, (follower, _) = await cluster.wait_leader(), await cluster.followers()
    await cluster.wait_equal()
    check, applier = leader.node.maintenance.corruption, follower.node.applier
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(applier, "_huge", object())
        patch.setattr(applier.machine, "effects_hash", 12345)
        compared = check.compared_total
        await cluster.wait(lambda: check.compared_total > compared + 1)
    assert check.differences_total == 0
