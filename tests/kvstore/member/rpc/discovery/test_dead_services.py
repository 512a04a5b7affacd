"""Members count the services that have crashed or expired, and agree on them after restarts."""

import asyncio
from collections.abc import Awaitable, Callable
from unittest import mock

import pytest

from kvstore import types as t
from kvstore.member.node.peer_notes import PULL_SECONDS
from kvstore.member.rpc.discovery.dead_services import COUNT_SECONDS, count_emptied
from kvstore.member.rpc.discovery.service_notes import ServiceNotes
from kvstore.store.apply import StateLimits, expiries, failures
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.restarts import restart, snapshot_everywhere
from tests.support.scenario import run_scenario, scenario

A, B = b"services/web/a", b"services/web/b"
DRAINING = b'{"address":"host:80","draining":true}'
TTL = 2


def dead(host: Host) -> int:
    return host.service.handlers.dead_services.count()


async def register(host: Host, key: bytes, ttl: int = 600) -> int:
    lease = (await host.grant(ttl)).ID
    await host.put(key, b"host:80", lease=lease)
    return int(lease)


async def revoke(host: Host, lease: int) -> None:
    await host.call("lease_revoke", t.LeaseRevokeRequest(lease))


async def expire(host: Host, key: bytes = A) -> None:
    await register(host, key, TTL)
    await asyncio.sleep(TTL + 2)


async def crash(host: Host) -> None:
    lease = await register(host, A)
    await revoke(host, lease)
    await host.call("health_report", t.HealthReportRequest(A, lease, failure="crash"))


async def other_service_leaves(host: Host) -> None:
    await expire(host)
    await revoke(host, await register(host, b"services/web2/a"))
    await host.delete(b"services/web2/", b"services/web20")


async def only_one_of_two_is_deregistered(host: Host) -> None:
    await asyncio.gather(expire(host, A), expire(host, B))
    await host.delete(A)


async def report_check(host: Host, key: bytes, *, is_failing: bool) -> int:
    lease = (await host.grant(600)).ID
    await host.put(key, b'{"address":"host:80","health":"/up"}', lease=lease)
    await host.call("health_report", t.HealthReportRequest(key, lease, is_failing))
    await asyncio.sleep(COUNT_SECONDS + 1)
    return int(lease)


async def crash_beside_a_sidecar(host: Host) -> None:
    await report_check(host, A, is_failing=True)


async def failing_program_is_given_up(host: Host) -> None:
    lease = await report_check(host, A, is_failing=True)
    await host.call("health_report", t.HealthReportRequest(A, lease, failure="crash"))
    await revoke(host, lease)


async def one_of_two_fails_its_check(host: Host) -> None:
    await report_check(host, A, is_failing=True)
    await report_check(host, B, is_failing=False)


async def failing_instance_recovers(host: Host) -> None:
    lease = await report_check(host, A, is_failing=True)
    await host.call("health_report", t.HealthReportRequest(A, lease))
    await asyncio.sleep(COUNT_SECONDS + 1)


async def drained_instance_fails_its_check(host: Host) -> None:
    lease = await report_check(host, A, is_failing=True)
    await host.put(A, DRAINING, lease=lease)
    await asyncio.sleep(COUNT_SECONDS + 1)
    assert dead(host) == 0
    await revoke(host, lease)


async def planned_stop(host: Host) -> None:
    await revoke(host, await register(host, A))


async def planned_stop_after_an_earlier_expiry(host: Host) -> None:
    lease = await register(host, B)
    await expire(host)
    await revoke(host, lease)


async def planned_stop_in_a_large_revision(host: Host) -> None:
    await expire(host)
    lease = await register(host, A)
    others = (b"other/%d" % number for number in range(StateLimits().watch_records_max))
    await asyncio.gather(*(host.put(key, b"", lease=lease) for key in others))
    await revoke(host, lease)


async def drained_instance_expires(host: Host) -> None:
    await host.put(A, DRAINING, lease=await register(host, A, TTL))
    await asyncio.sleep(TTL + 2)


async def drain_after_an_earlier_expiry(host: Host) -> None:
    lease = await register(host, B)
    await expire(host)
    await host.put(B, DRAINING, lease=lease)
    assert dead(host) == 0
    await revoke(host, lease)


async def deploy_without_deregistration(host: Host) -> None:
    await asyncio.gather(expire(host), register(host, B))


async def job_succeeds_after_a_crash(host: Host) -> None:
    await crash(host)
    await planned_stop(host)


async def retired_before_many_other_deletions(host: Host) -> None:
    await expire(host)
    await host.delete(A)
    others = (b"services/mail/%d" % number for number in range(expiries.COMMANDS_MAX))
    await asyncio.gather(*map(host.delete, others))


async def retired_by_prefix(host: Host) -> None:
    await crash(host)
    await expire(host, B)
    await host.delete(b"services/web/", b"services/web0")


ACCIDENTS = (
    expire,
    crash,
    other_service_leaves,
    only_one_of_two_is_deregistered,
    crash_beside_a_sidecar,
    failing_program_is_given_up,
)
HARMLESS = (
    one_of_two_fails_its_check,
    failing_instance_recovers,
    drained_instance_fails_its_check,
    planned_stop,
    planned_stop_after_an_earlier_expiry,
    planned_stop_in_a_large_revision,
    drained_instance_expires,
    drain_after_an_earlier_expiry,
    deploy_without_deregistration,
    job_succeeds_after_a_crash,
    retired_before_many_other_deletions,
    retired_by_prefix,
)


@pytest.mark.parametrize("history", [*ACCIDENTS, *HARMLESS])
def test_only_accidents_count_and_they_are_listed_as_down(
    history: Callable[[Host], Awaitable[None]],
) -> None:
    async def work(cluster: Cluster) -> None:
        await history(host := cluster[0])
        verdicts = (await host.call("service_health", t.ServiceHealthRequest())).services
        assert dead(host) == (history in ACCIDENTS)
        assert dead(host) == sum(each.health == "down" for each in verdicts)
        assert count_emptied(host.machine, host.node.wall_clock() + 3601) == 0

    run_scenario(work, 1, size=1)


@scenario()
async def test_store_outage_leaves_no_service_dead(cluster: Cluster) -> None:
    lease = await register(cluster[0], A, 10)
    for host in cluster.hosts[1:]:
        host.crash()
    await asyncio.sleep(30)
    assert dead(cluster[0]) == 0
    await cluster.start()
    assert await cluster[0].keep_alive(lease) == 10
    assert [dead(host) for host in cluster.hosts] == [0, 0, 0]


@scenario()
async def test_copied_expiry_keeps_no_instance_but_can_be_deregistered(cluster: Cluster) -> None:
    await expire(host := cluster[0])
    await snapshot_everywhere(cluster)
    await restart(cluster, host)
    gone = await host.call("expiries", t.ExpiriesRequest(A))
    assert (dead(host), gone.expired, gone.kept, gone.failed) == (1, [], [], [A])
    await host.delete(A)
    await asyncio.sleep(2 * PULL_SECONDS)
    assert [dead(each) for each in cluster.hosts] == [0, 0, 0]


@scenario(snapshot_catchup_entries=1)
async def test_member_that_installs_a_snapshot_copies_the_notes(cluster: Cluster) -> None:
    leader, (host, _) = await cluster.wait_leader(), await cluster.followers()
    await host.stop()
    await crash(leader)
    await asyncio.sleep(5)
    for _ in range(3):
        await leader.put(b"k", bytes(100_000))
        await snapshot_everywhere(cluster)
    await host.start()
    await cluster.wait_equal()
    await asyncio.sleep(1)
    assert host.machine.expiries.since, "it has installed a snapshot"
    assert dead(host) == 1


@scenario(size=1)
async def test_note_of_a_peer_that_is_behind_does_not_undo_a_deregistration(
    cluster: Cluster,
) -> None:
    await crash(host := cluster[0])
    topic = ServiceNotes(host.node.view).topic()
    (note,) = topic.changed_since(float("-inf"))
    await host.delete(A)
    assert topic.merge(note, 0.0) is False
    assert dead(host) == 0


@scenario(size=1)
async def test_expiries_are_bounded(cluster: Cluster) -> None:
    with mock.patch.object(failures, "INSTANCES_MAX", 2):
        for name in b"abc":
            await expire(cluster[0], b"services/%c/a" % name)
    assert list(cluster[0].machine.failures.expired) == [b"services/b/a", b"services/c/a"]
