"""A fleet's reports share transactions, and its background requests share quorum rounds."""

import asyncio
from contextlib import AbstractContextManager
from typing import Any
from unittest import mock

import pytest

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.api.rest.request import RestRequest
from kvstore.member.node.sliced_task import DeliveryQueue
from kvstore.member.rpc.checks.verdicts import Verdicts
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.renewal_batches import UNBATCHED_BURST, RenewalBatches
from kvstore.member.rpc.rollouts import report_writer
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.store.watch.hub import WatchHub
from tests.kvstore.member.api import rest_client
from tests.kvstore.member.api.rest_readers import define
from tests.kvstore.member.node.support import stall
from tests.kvstore.member.rpc.rollouts.support import (
    ID,
    SHOP,
    report,
    status,
    upgraded,
    values_of,
    view,
)
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario
from tests.support.virtual_loop import run_virtual

Client = rest_client.RestClient
FLEET = [t.Reporter([b"shop/"], f"i{number:02}", "first") for number in range(40)]
DOCUMENT = "/v1/config?prefix=shop/&optional=shop/&format=json"


def overloaded() -> AbstractContextManager[Any]:
    return mock.patch.object(SystemAccess, "is_overloaded", True)


def batched() -> AbstractContextManager[Any]:
    return mock.patch.object(RenewalBatches, "add", autospec=True, side_effect=RenewalBatches.add)


def begin_batching(host: Host) -> None:
    for _ in range(UNBATCHED_BURST):
        host.run(host.service.renewal_batches.add, lambda _: None)


async def report_all(host: Host, fleet: list[t.Reporter] = FLEET, **fields: Any) -> None:
    await asyncio.gather(*(report(host, each, ttl=60, **fields) for each in fleet))


async def started(cluster: Cluster) -> Host:
    """Return a follower, through which the fleet has reported revision 1."""
    await upgraded(cluster)
    host, _ = await cluster.followers()
    await report_all(host, revision=1)
    await cluster.wait_equal()
    return host


async def revisions(host: Host) -> list[int]:
    return [each.revision for each in (await status(host)).instances]


@scenario()
async def test_changed_reports_share_transactions(cluster: Cluster) -> None:
    host = await started(cluster)
    for revision, error in ((2, ""), (3, "bad port")):
        before = host.machine.store.revision
        await report_all(host, revision=revision, error=error)
        assert await revisions(host) == [revision] * len(FLEET)
        assert host.machine.store.revision - before <= 4


@scenario()
async def test_busy_member_defers_only_routine_reports(cluster: Cluster) -> None:
    host = await started(cluster)
    with mock.patch.object(DeliveryQueue, "has_backlog", True):
        await report_all(host, revision=2)
        await report_all(host, FLEET[:1], revision=3, error="bad port")
        await report_all(host, FLEET[1:2], revision=3, rollout=ID)
        await report_all(host, FLEET[2:3], revision=3, unready="no database")
        assert await revisions(host) == [3] * 3 + [1] * 37
    await asyncio.sleep(1)
    assert await revisions(host) == [3] * 3 + [2] * 37


@scenario()
async def test_repeated_reports_are_written_once_even_if_overload_lasts(cluster: Cluster) -> None:
    host = await started(cluster)
    before = host.machine.store.revision
    with overloaded():
        for member in cluster.hosts * 2:
            await report_all(member, revision=2)
        await asyncio.sleep(report_writer.DEFER_SECONDS_MAX + 1)
        assert await revisions(host) == [2] * len(FLEET)
    assert host.machine.store.revision == before + 1


async def abandon(host: Host, reporter: t.Reporter, **fields: Any) -> None:
    """Send a report, and disconnect before the member has renewed its lease."""
    host.begin("config_report", t.ConfigReportRequest(reporter, ttl=60, **fields)).cancel()
    await asyncio.sleep(0.5)


@scenario()
async def test_abandoned_routine_report_only_renews_its_lease(cluster: Cluster) -> None:
    host = await started(cluster)
    await asyncio.sleep(40)
    with overloaded():
        await abandon(host, FLEET[0], revision=2)
    await asyncio.sleep(30)
    assert await revisions(host) == [1]
    await report_all(host, FLEET[:1], revision=2)
    assert await revisions(host) == [2]


@scenario()
async def test_routine_report_that_timed_out_is_not_stored(cluster: Cluster) -> None:
    host, leader = await started(cluster), await cluster.wait_leader()
    leader.pause(0.5)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(report(host, FLEET[0], revision=2, ttl=60), 0.3)
    await asyncio.sleep(1)
    assert await revisions(host) == [1] * len(FLEET)


@scenario()
async def test_prompt_member_stores_a_report_whose_caller_does_not_wait(cluster: Cluster) -> None:
    host = await started(cluster)
    await abandon(host, FLEET[0], revision=2)
    assert await revisions(host) == [2] + [1] * 39


@scenario()
async def test_other_abandoned_reports_are_stored_even_in_an_overload(cluster: Cluster) -> None:
    host = await started(cluster)
    with overloaded():
        await abandon(host, FLEET[0], revision=2, error="bad port")
        await abandon(host, FLEET[1], revision=2, rollout=ID)
        await abandon(host, FLEET[2], remove=True)
        await abandon(host, t.Reporter([b"shop/"], "new", "first"), revision=2)
    assert await revisions(host) == [2, 2] + [1] * 37 + [2]


@scenario()
async def test_repeated_first_report_grants_one_lease(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await report_all(host, [SHOP] * 5, revision=1)
    assert len((await host.call("lease_leases", t.LeaseLeasesRequest())).leases) == 1


@scenario()
async def test_deferred_report_never_undoes_a_later_one_elsewhere(cluster: Cluster) -> None:
    host, leader = await started(cluster), await cluster.wait_leader()
    with overloaded():
        await report_all(host, revision=2)
        await report_all(leader, FLEET[:1], revision=3, error="bad port")
        await report_all(leader, FLEET[1:2], remove=True)
    await asyncio.sleep(1)
    assert await revisions(host) == [3] + [2] * 38


@scenario()
async def test_renewal_stores_a_report_that_was_lost_with_the_leader(cluster: Cluster) -> None:
    host, leader = await started(cluster), await cluster.wait_leader()
    with overloaded():
        await report_all(leader, revision=2)
        leader.crash()
    await cluster.wait_leader(other_than=leader)
    assert await revisions(host) == [1] * len(FLEET)
    await report_all(host, revision=2)
    assert await revisions(host) == [2] * len(FLEET)


@scenario()
async def test_report_is_not_acknowledged_without_a_quorum(cluster: Cluster) -> None:
    host = await started(cluster)
    for other in cluster.hosts:
        if other is not host:
            other.crash()
    with overloaded(), pytest.raises(KvError):
        await report_all(host, FLEET[:1], revision=2)


@scenario()
async def test_queue_and_transactions_are_limited_in_size(cluster: Cluster) -> None:
    host = await started(cluster)
    before = host.machine.store.revision
    with mock.patch.multiple(report_writer, QUEUE_BYTES_MAX=1000, BATCH_BYTES=1):
        with overloaded():
            await report_all(host, revision=2)
            assert 1 < (await revisions(host)).count(1) < 10
        await asyncio.sleep(1)
    assert await revisions(host) == [2] * len(FLEET)
    assert host.machine.store.revision == before + len(FLEET)


@scenario(size=1)
async def test_batch_of_reports_does_not_make_watchers_read_the_log(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    count = report_writer.BATCH_REPORTS_MAX + 1
    fleet = [t.Reporter([b"s/"], f"{number}", "a") for number in range(count)]
    await report_all(host, fleet, revision=1)
    before = host.machine.store.revision
    with mock.patch.object(WatchHub, "publish_range") as publish_range:
        with overloaded():
            await report_all(host, fleet, revision=2)
        await asyncio.sleep(1)
    assert await revisions(host) == [2] * count
    assert not publish_range.called
    assert host.machine.store.revision == before + 2


@scenario()
async def test_only_background_requests_wait_for_a_batch(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    client = Client(host, CallContext(address="10.0.0.1"))

    async def renew_in_turn(address: bytes, revision: int) -> None:
        await asyncio.sleep(2)
        for each in FLEET[:5]:
            await client("PUT", f"/v1/services/web/{each.name}?ttl=60", address)
            await report(host, each, revision=revision, ttl=60)

    with batched() as add:
        await renew_in_turn(b"a:1", 1)
        await renew_in_turn(b"a:2", 2)
        first = await client("GET", f"{DOCUMENT}&wait=5s", If_None_Match='"other"')
        assert (first.status, add.call_count) == (200, 0)
        await renew_in_turn(b"a:2", 2)
        assert add.call_count == 2, "only the first heartbeat and the first report of a series"
        assert (await client("GET", f"{DOCUMENT}&wait=5s", If_None_Match="*")).status == 304
        assert add.call_count == 4, "the poll's start and its end"


@scenario()
async def test_waiting_heartbeat_does_not_undo_a_deregistration(cluster: Cluster) -> None:
    client = Client(host := await upgraded(cluster))
    await client("PUT", "/v1/services/web/a?ttl=60", b"a:1")
    await asyncio.sleep(2)
    begin_batching(host)
    heartbeat = asyncio.create_task(client("PUT", "/v1/services/web/a?ttl=60", b"a:1"))
    await asyncio.sleep(0.01)
    assert not heartbeat.done()
    await client("DELETE", "/v1/services/web/a")
    await heartbeat
    assert await host.get(b"services/web/a") is None


@scenario()
async def test_waiting_heartbeat_does_not_undo_a_write_at_another_member(cluster: Cluster) -> None:
    leader = await upgraded(cluster)
    host, other = await cluster.followers()
    path = "/v1/services/web/a"
    for later in (("DELETE", path, b""), ("PUT", f"{path}?ttl=60", b"a:2")):
        await Client(host)("PUT", f"{path}?ttl=60", b"a:1")
        await asyncio.sleep(2)
        begin_batching(host)
        heartbeat = asyncio.create_task(Client(host)("PUT", f"{path}?ttl=60", b"a:1"))
        await asyncio.sleep(0.01)
        await Client(other)(*later)
        written = await leader.get(b"services/web/a")
        assert not heartbeat.done()
        assert (await heartbeat).status == 200
        assert await leader.get(b"services/web/a") == written


@scenario()
async def test_member_that_missed_a_deregistration_registers_again(cluster: Cluster) -> None:
    leader = await upgraded(cluster)
    host, _ = await cluster.followers()
    await Client(host)("PUT", "/v1/services/web/a?ttl=60", b"a:1")
    await asyncio.sleep(2)
    cluster.wire.cut(leader.member_id, host.member_id)
    await Client(leader)("DELETE", "/v1/services/web/a")
    begin_batching(host)
    heartbeat = asyncio.create_task(Client(host)("PUT", "/v1/services/web/a?ttl=60", b"a:1"))
    await asyncio.sleep(0.01)
    assert host.machine.store.get(b"services/web/a") is not None
    cluster.wire.heal()
    await heartbeat
    assert await leader.get(b"services/web/a") is not None


@scenario()
async def test_batched_poll_sees_every_earlier_write(cluster: Cluster) -> None:
    leader = await upgraded(cluster)
    host, _ = await cluster.followers()
    known = await view(host)
    host.pause(0.5)
    for value in (b"1", b"2"):
        await leader.put(b"shop/a", value)
    poll = t.ConfigViewRequest(SHOP, known.revision, known.digest, 5000)
    assert values_of(await host.call("config_view", poll)) == {b"shop/a": b"2"}


@scenario(size=1)
async def test_forced_change_does_not_wait_long_for_the_check_of_its_readers(
    cluster: Cluster,
) -> None:
    client = Client(await upgraded(cluster))
    await client("PATCH", "/v1/config?prefix=shop/", b'{"a": 5}')
    await define(cluster[0], "shop", "shop/", formats=("dotnet",))

    async def endless_check(*_: object) -> None:
        await asyncio.sleep(60)

    with mock.patch.object(Verdicts, "of", endless_check):
        (warning,) = (await client("PATCH", "/v1/config?prefix=shop/&force", b'{"a": 2}')).json[
            "warnings"
        ]
    assert "the member is too busy" in warning
    assert (await client("GET", "/v1/config?prefix=shop/&format=json")).json == {"a": 2}


@scenario()
async def test_only_routine_reports_stop_waiting_for_a_slow_log(cluster: Cluster) -> None:
    host = await started(cluster)
    resume = await stall(cluster, [host], CallContext())
    rejection = asyncio.create_task(report_all(host, FLEET[:1], revision=2, error="bad port"))
    await report_all(host, FLEET[1:], revision=2)
    assert not rejection.done()
    resume()
    await rejection
    await asyncio.sleep(1)
    assert await revisions(host) == [2] * len(FLEET)


@pytest.mark.parametrize(("delay", "count"), [(0.09, 64), (0.1, 2)])
def test_deliveries_slow_down_while_renewals_are_late(delay: float, count: int) -> None:
    async def work(_: object) -> None:
        delivered: list[int] = []
        DeliveryQueue(lambda: delay).deliver([(delivered.append, each) for each in range(100)])
        assert len(delivered) == count
        await asyncio.sleep(1)
        assert delivered == list(range(100))

    run_virtual(work, 10)


@scenario(size=1)
async def test_write_lists_the_fleet_only_while_an_instance_rejects(cluster: Cluster) -> None:
    client = Client(host := await upgraded(cluster))
    spy = mock.patch.object(host.service, "rollout_status", wraps=host.service.rollout_status)
    for revision, error in enumerate(("", "bad port", ""), 1):
        await report(host, SHOP, revision=revision, error=error)
        with spy as listing:
            response = await client("PATCH", "/v1/config?prefix=shop/", b'{"a": %d}' % revision)
        assert listing.call_count == len(response.json["warnings"]) == bool(error)


@scenario(size=1)
async def test_time_in_which_a_poll_was_unread_counts_as_its_wait(cluster: Cluster) -> None:
    client, clock = Client(await upgraded(cluster)), asyncio.get_running_loop().time
    revision = (await client("GET", DOCUMENT)).revision
    for unread, rest in ((0, 30), (8, 22), (40, 0)):
        waited = mock.PropertyMock(return_value=unread)
        with mock.patch.object(RestRequest, "waited_seconds", waited):
            began = clock()
            assert (await client("GET", f"{DOCUMENT}&wait=30s&revision={revision}")).status == 304
        assert round(clock() - began) == rest


@scenario()
async def test_services_get_turns_concurrently_but_each_within_its_limit(cluster: Cluster) -> None:
    await upgraded(cluster)
    fields = {"revision": 1, "reload": "restart", "turn": "wanted", "max_down": "1"}
    for _ in range(2):
        await asyncio.gather(
            *(
                report(
                    host, t.Reporter([prefix], f"i{host.number}", "first"), CallContext(), **fields
                )
                for host in cluster.hosts
                for prefix in (b"a/", b"b/", b"c/")
            )
        )
    down = [it.prefixes for it in (await status(cluster[0])).instances if it.turn == t.TURN_DOWN]
    assert sorted(down) == [[b"a/"], [b"b/"], [b"c/"]]
