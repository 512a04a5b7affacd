"""Writes are applied once however often they are sent, and a member's load is bounded."""

import asyncio
from typing import Any

import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError, UnknownOutcomeError
from kvstore.member.node.replication.batching import PROPOSAL_ITERATIONS_MAX, WAIT_SECONDS_MAX
from kvstore.member.rpc.context import CallContext
from kvstore.store import commands
from kvstore.store.commands import RUN_COMMANDS_MAX
from raft.events import Propose
from raft.types import Proposal
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario

MIB = 1024 * 1024


async def version_of(host: Host, key: bytes) -> int:
    kvs = (await host.range(key)).kvs
    return kvs[0].version if kvs else 0


@scenario(1, 2)
async def test_resent_proposal_is_applied_once(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    follower = (await cluster.followers())[0]
    cluster.wire.slow(leader.member_id, follower.member_id, 1.3)
    started = leader.machine.applied_index
    # It gets no outcome for an election timeout, and resends.
    responded = follower.begin("put", t.PutRequest(b"k", b"v"))
    await cluster.wait(lambda: leader.machine.applied_index >= started + 2)
    cluster.wire.heal()
    assert (await responded).header.revision == 2
    assert follower.node.proposals.resent_total >= 1
    for host in cluster.hosts:
        assert await version_of(host, b"k") == 1
    await cluster.wait_equal()


@scenario(1)
async def test_forwarded_proposal_survives_a_leader_crash(
    cluster: Cluster,
) -> None:
    leader = await cluster.wait_leader()
    follower = (await cluster.followers())[0]
    cluster.wire.cut(leader.member_id, follower.member_id)
    responded = follower.begin("put", t.PutRequest(b"k", b"v"))
    await asyncio.sleep(0.05)
    leader.crash()
    cluster.wire.heal()
    assert (await responded).header.revision == 2
    for host in cluster.up:
        assert await version_of(host, b"k") == 1
    await leader.start()
    await cluster.wait_equal()


async def batches_of(host: Host, sizes: list[int]) -> list[int]:
    """Submit ``sizes[i]`` writes in iteration ``i``, and return the batch sizes."""
    proposals = host.node.proposals
    take_unsent = proposals.take_unsent
    batches: list[int] = []

    def taken() -> list[Proposal]:
        if proposals.unsent_count:
            batches.append(proposals.unsent_count)
        return take_unsent()

    proposals.take_unsent = taken  # type: ignore[method-assign]
    responses: list[asyncio.Future[Any]] = []
    for size in sizes:
        responses += [host.begin("put", t.PutRequest(b"k", b"v")) for _ in range(size)]
        await asyncio.sleep(0)
    await asyncio.gather(*responses)
    del proposals.take_unsent
    return batches


@scenario(1, size=1)
async def test_consecutive_writes_form_one_batch(cluster: Cluster) -> None:
    await cluster.wait_leader()
    assert await batches_of(cluster[0], [15, 10, 6]) == [31]


@scenario(1, size=1)
async def test_full_batch_is_sent_immediately(cluster: Cluster) -> None:
    await cluster.wait_leader()
    assert await batches_of(cluster[0], [RUN_COMMANDS_MAX, 20, 4]) == [RUN_COMMANDS_MAX, 24]


@scenario(1, size=1)
async def test_batch_wait_is_bounded(cluster: Cluster) -> None:
    await cluster.wait_leader()
    batches = await batches_of(cluster[0], [2, *[1] * 40])
    assert max(batches) == PROPOSAL_ITERATIONS_MAX + 2
    assert sum(batches) == 42


@scenario(1, size=1)
async def test_single_write_is_sent_immediately(cluster: Cluster) -> None:
    await cluster.wait_leader()
    assert await batches_of(cluster[0], [1, 1]) == [1, 1]


@scenario(1)
async def test_remote_members_send_writes_in_two_halves(
    cluster: Cluster,
) -> None:
    leader = await cluster.wait_leader()
    await cluster.wait(lambda: not leader.node.proposals)
    assert await batches_of(leader, [8, 8]) == [16]
    for follower in await cluster.followers():
        cluster.wire.slow(leader.member_id, follower.member_id, 0.01)
    await asyncio.sleep(2)  # Virtual time for a few heartbeats.
    earlier = leader.begin("put", t.PutRequest(b"k", b"v"))
    await asyncio.sleep(0)
    assert await batches_of(leader, [8, 8]) == [8, 8]
    await earlier


@scenario(1)
async def test_follower_batches_writes_while_one_is_in_flight(
    cluster: Cluster,
) -> None:
    await cluster.wait_leader()
    follower = (await cluster.followers())[0]
    assert await batches_of(follower, [1, 1, 1, 1]) == [1, 3]


@scenario(1)
async def test_leader_writes_wait_for_earlier_ones_only_with_pending_reads(
    cluster: Cluster,
) -> None:
    leader = await cluster.wait_leader()
    await cluster.wait(lambda: not leader.node.proposals)
    assert await batches_of(leader, [1, 1, 1, 1]) == [1, 1, 1, 1]
    read = leader.begin("range", t.RangeRequest(b"k"))
    assert await batches_of(leader, [1, 1, 1, 1]) == [1, 3]
    assert (await read).count <= 1


@scenario(1)
async def test_follower_write_does_not_wait_for_a_lost_one(
    cluster: Cluster,
) -> None:
    leader = await cluster.wait_leader()
    follower = (await cluster.followers())[0]
    cluster.wire.slow(leader.member_id, follower.member_id, 0.5)
    await asyncio.sleep(1)  # Virtual time for the startup traffic to end.
    first = follower.begin("put", t.PutRequest(b"k", b"v"))
    await asyncio.sleep(0)
    second = follower.begin("put", t.PutRequest(b"l", b"v"))
    await asyncio.sleep(10 * WAIT_SECONDS_MAX)
    assert await version_of(leader, b"l") == 1
    assert not first.done()
    await asyncio.gather(first, second)


@scenario(1)
async def test_forwarded_writes_before_a_commit_form_one_batch(
    cluster: Cluster,
) -> None:
    leader = await cluster.wait_leader()
    followers = await cluster.followers()
    for number, follower in enumerate(followers):
        cluster.wire.slow(leader.member_id, follower.member_id, 0.0005)
        cluster.wire.slow(follower.member_id, leader.member_id, 0.0005 + number * 0.0001)
    await asyncio.sleep(1)  # Virtual time for the startup traffic to end.
    syncs = leader.disk.syncs
    await asyncio.gather(
        *[host.begin("put", t.PutRequest(b"k", b"v")) for host in (leader, *followers)]
    )
    assert await version_of(leader, b"k") == 3
    assert leader.disk.syncs - syncs == 2


@scenario(1, size=1)
async def test_write_with_a_lost_response_has_an_unknown_outcome(cluster: Cluster) -> None:
    """Its command was already applied, so the awaited entry is a duplicate."""
    host = cluster[0]
    await cluster.wait(lambda: not len(host.node.proposals))
    responded = host.begin("put", t.PutRequest(b"k", b"v"))
    (proposal,) = host.node.proposals.take_unsent()
    command = commands.decode(proposal.data)
    host.machine.origins.admit(
        command.member, command.incarnation, command.sequence, command.low_watermark
    )
    host.run(host.node.driver.step, Propose([proposal]))
    await cluster.wait(responded.done, seconds_max=1.0)
    assert responded.exception() == ErrorKind.TIMEOUT.error()
    assert isinstance(responded.exception(), UnknownOutcomeError)


@scenario(1)
async def test_write_without_a_quorum_times_out_as_unknown(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    for follower in await cluster.followers():
        follower.crash()
    started = cluster.loop.now
    with pytest.raises(UnknownOutcomeError):
        await leader.put(b"k", b"v")
    assert 6.9 < cluster.loop.now - started < 7.3
    # The member has stepped down, so a write that enters no log fails definitely.
    with pytest.raises(KvError) as raised:
        await leader.put(b"never", b"v", caller=CallContext(timeout_seconds=0.5))
    assert raised.value == ErrorKind.DEADLINE_EXCEEDED.error()
    assert not isinstance(raised.value, UnknownOutcomeError)
    await cluster.start()
    assert await leader.get(b"never") is None


@scenario(1, max_inflight_proposals=20)
async def test_excess_writes_get_a_retryable_error(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    # Internal commands count toward the total.
    await cluster.wait(lambda: not leader.node.proposals)
    calls = [leader.begin("put", t.PutRequest(b"%d" % number, b"")) for number in range(30)]
    responses = await asyncio.gather(*calls, return_exceptions=True)
    rejected = [response for response in responses if isinstance(response, KvError)]
    assert responses[-10:] == rejected == [ErrorKind.TOO_MANY_REQUESTS.error()] * 10
    assert rejected[0].retryable
    assert not isinstance(rejected[0], UnknownOutcomeError)
    assert leader.node.proposals.rejected_total == 10
    assert leader.node.proposals.bytes_waiting == 0
    await leader.put(b"again", b"")


@scenario(1, max_inflight_bytes=MIB)
async def test_excess_write_bytes_are_rejected(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    value = bytes(300_000)
    calls = [leader.begin("put", t.PutRequest(b"%d" % number, value)) for number in range(6)]
    responses = await asyncio.gather(*calls, return_exceptions=True)
    # The limit is checked first, so one write may exceed it but the next may not.
    assert [isinstance(response, KvError) for response in responses] == [False] * 4 + [True] * 2
    assert responses[-1] == ErrorKind.TOO_MANY_REQUESTS.error()


@scenario(1, max_inflight_proposals=5)
async def test_lease_expiry_bypasses_client_limits(cluster: Cluster) -> None:
    """A member that is saturated by clients still expires leases."""
    leader = await cluster.wait_leader()
    lease = (await leader.grant(2)).ID
    await leader.put(b"leased", b"", lease=lease)
    until = cluster.loop.now + 4.0
    while cluster.loop.now < until:
        await asyncio.sleep(0.01)
        calls = [leader.begin("put", t.PutRequest(b"%d" % number, b"")) for number in range(20)]
        await asyncio.gather(*calls, return_exceptions=True)
    assert await leader.get(b"leased") is None


@scenario(1)
async def test_request_size_limit_is_exact(
    cluster: Cluster,
) -> None:
    leader = await cluster.wait_leader()
    limit = leader.config.max_request_bytes
    room = limit - 17 - 3 - 4
    await leader.put(b"k", bytes(room))
    with pytest.raises(KvError) as raised:
        await leader.put(b"k", bytes(room + 1))
    assert raised.value == ErrorKind.REQUEST_TOO_LARGE.error()
    assert not isinstance(raised.value, UnknownOutcomeError)


@scenario(1, max_txn_ops=3)
async def test_transaction_operation_limit_is_exact(
    cluster: Cluster,
) -> None:
    puts = [t.RequestOp(request_put=t.PutRequest(b"%d" % number)) for number in range(4)]
    await cluster[0].call("txn", t.TxnRequest(success=puts[:3]))
    with pytest.raises(KvError) as raised:
        await cluster[0].call("txn", t.TxnRequest(success=puts))
    assert raised.value == ErrorKind.TOO_MANY_OPS.error()


@scenario(1, quota_backend_bytes=100_000)
async def test_quota_alarm_allows_freeing_space(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    follower = (await cluster.followers())[0]
    for number in range(9):
        await leader.put(b"k%d" % number, bytes(10_000))
    await cluster.wait_equal()
    with pytest.raises(KvError) as raised:
        await follower.put(b"k", bytes(10_000))
    assert raised.value == ErrorKind.NO_SPACE.error()
    alarm = t.AlarmMember(follower.member_id, t.AlarmType.NOSPACE)
    await cluster.wait(lambda: all(host.machine.alarms == (alarm,) for host in cluster.hosts))
    with pytest.raises(KvError) as raised:
        await leader.put(b"small", b"")
    assert raised.value == ErrorKind.NO_SPACE.error()
    deleted = await leader.delete(b"k", b"l")
    assert deleted.deleted == 9
    await leader.delete(b"small")
    assert deleted.header is not None
    await leader.call("compact", t.CompactionRequest(deleted.header.revision, physical=True))
    await leader.call(
        "alarm", t.AlarmRequest(t.AlarmAction.DEACTIVATE, follower.member_id, t.AlarmType.NOSPACE)
    )
    await leader.put(b"k", bytes(10_000))
    await cluster.wait_equal()


@scenario(1)
async def test_shutdown_transfers_leadership_and_fails_no_call(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    calls = [leader.begin("put", t.PutRequest(b"%d" % number, b"")) for number in range(50)]
    started = cluster.loop.now
    await leader.stop()
    assert not any(isinstance(responded.exception(), KvError) for responded in calls)
    new = await cluster.wait_leader(other_than=leader)
    assert cluster.loop.now - started < 0.5, "its successor had to wait for a timeout"
    assert len((await new.range(b"\0", b"\0")).kvs) == 50
    await leader.start()
    await cluster.wait_equal()


@scenario(1, size=1, wal_segment_bytes=4 * MIB)
async def test_committed_batches_are_applied_without_waiting_for_ticks(
    cluster: Cluster,
) -> None:
    """Raft hands out 4 MiB at a time to apply, and one sync commits all of these writes."""
    host = cluster[0]
    calls = [
        host.begin("put", t.PutRequest(b"%d" % number, bytes(1_400_000))) for number in range(24)
    ]
    await calls[0]
    first_response_at = cluster.loop.now
    assert not calls[-1].done(), "the writes fit in one batch"
    await asyncio.gather(*calls)
    tick_seconds = host.config.heartbeat_interval_ms / 1000
    assert cluster.loop.now - first_response_at < tick_seconds / 4


@scenario(1, 2)
async def test_stalled_leader_disk_does_not_delay_writes(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    release = leader.disk.hang("wal")
    for number in range(10):
        responded = leader.begin("put", t.PutRequest(b"%d" % number, b"v"))
        await cluster.wait(responded.done, seconds_max=0.1)
        assert responded.result().header.revision == number + 2
    assert leader.node.driver.raft.stable_index < leader.node.driver.raft.commit_index
    release()


@scenario(1)
async def test_follower_with_a_slow_disk_keeps_applying(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    slow = (await cluster.followers())[0]
    for host in cluster.hosts:
        host.disk_seconds = (0.009, 0.011) if host is slow else (0.0005, 0.0015)
    end = cluster.loop.now + 0.5

    async def write(key: bytes) -> None:
        while cluster.loop.now < end:
            await leader.put(key, b"v")

    lags = []
    writing = [asyncio.create_task(write(b"%d" % number)) for number in range(64)]
    while cluster.loop.now < end:
        await asyncio.sleep(0.01)
        lags.append(leader.machine.store.revision - slow.machine.store.revision)
    await asyncio.gather(*writing)
    assert max(lags) <= 4 * len(writing)
