"""One periodic call renews an instance's report, registration and health. All times are virtual."""

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace

from kvstore import types as t
from kvstore.client import AsyncStore
from kvstore.client.discovery import registry
from kvstore.client.discovery.probe import ProbeResult
from kvstore.client.settings.config_feed import ConfigFeed
from kvstore.client.settings.config_view import SLACK_SECONDS, WAIT_SECONDS
from kvstore.client.transport import tracker
from kvstore.client.transport.dials import LATE_TIMEOUT_SECONDS
from kvstore.errors import Code, KvError
from kvstore.member.api.rest.services import RestServices
from kvstore.member.rpc.rollouts.reports import Reports
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.shared.http.server_connection import ServerConnection
from kvstore.types.service_drain import draining, mark_draining
from tests.kvstore.client.virtual import VirtualConnection, serve_all, store
from tests.kvstore.member.rpc.rollouts.support import upgraded
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.memory_tcp import MemoryTransport
from tests.support.scenario import run_scenario, scenario

KEY = b"services/web/a"
REPORT, VIEW, KEEP_ALIVE = "/v3/config/report", "/v3/config/view", "/v3/lease/keepalive"
BEAT_SECONDS = 3.5
START: Any = Reports.start


@dataclass
class Instance:
    db: AsyncStore
    feed: ConfigFeed
    registration: registry.AsyncRegistration
    member: Host
    leader: Host
    probe: mock.AsyncMock
    on_lost: mock.Mock

    @property
    def record(self) -> t.KeyValue:
        record = self.leader.machine.store.get(KEY)
        assert record is not None
        return record

    async def delete(self) -> None:
        await self.leader.call("delete_range", t.DeleteRangeRequest(KEY))


@contextlib.asynccontextmanager
async def running(
    cluster: Cluster, ttl: int = 10, *, may_be_worker: bool = True
) -> AsyncIterator[Instance]:
    await upgraded(cluster)
    hosts = await serve_all(cluster)
    probe, on_lost = mock.AsyncMock(return_value=ProbeResult(200)), mock.Mock()
    with (
        mock.patch.object(registry, "send_async", probe),
        mock.patch.multiple(tracker, FIRST_MEMBERS_SECONDS=2, jittered=float),
    ):
        async with store(*hosts) as db:
            urls = tuple(each.url for each in db.transport.endpoints)
            settings = tracker.ConnectionSettings(urls, None, None, None, is_random=False)
            db.transport.follow(
                tracker.ClusterTracker(mock.Mock(settings=settings), db.transport.clock)
            )
            async with (
                ConfigFeed(
                    db.transport,
                    ["shop/"],
                    instance="a",
                    format_name="json",
                    may_be_worker=may_be_worker,
                ) as feed,
                db.register(
                    "web", "127.0.0.1:1", instance="a", ttl=ttl, health="/", on_lost=on_lost
                ) as registration,
            ):
                await asyncio.sleep(12)
                yield Instance(db, feed, registration, hosts[0], hosts[2], probe, on_lost)


async def messages(seconds: float) -> Counter[str]:
    """Count the client's requests by path, and its WebSocket frames."""
    kind = VirtualConnection
    with (
        mock.patch.object(kind, "send", autospec=True, side_effect=kind.send) as send,
        mock.patch.object(kind, "post", autospec=True, side_effect=kind.post) as post,
    ):
        await asyncio.sleep(seconds)
    return Counter(call.args[1] for call in send.mock_calls) + Counter(frames=post.call_count)


@scenario()
async def test_idle_instance_only_reports_and_polls(cluster: Cluster) -> None:
    async with running(cluster) as instance:
        revision = instance.leader.machine.store.revision
        assert await messages(60) == {REPORT: 18, VIEW: 6}
        assert instance.leader.machine.store.revision == revision, "nothing has expired"


@scenario()
async def test_reports_follow_a_shorter_ttl(cluster: Cluster) -> None:
    async with running(cluster, ttl=3) as instance:
        assert set(await messages(12)) == {REPORT, VIEW}
        instance.on_lost.assert_not_called()


@scenario()
async def test_change_of_health_members_or_policies_causes_one_call(cluster: Cluster) -> None:
    async with running(cluster) as instance:
        counting = asyncio.create_task(messages(30))
        instance.probe.return_value = ProbeResult(503)
        await instance.leader.call(
            "policy_set", t.PolicySetRequest(t.Policy(b"shop/", secret=True))
        )
        await instance.leader.call(
            "member_add", t.MemberAddRequest(["http://new:2380"], isLearner=True)
        )
        sent = await counting
        del sent[REPORT], sent[VIEW]
        assert sent == {
            "/v3/discovery/health": 1,
            "/v3/policy/list": 1,
            "/v3/cluster/member/list": 1,
        }


@scenario()
async def test_deleted_key_returns_with_its_drain_within_one_heartbeat(cluster: Cluster) -> None:
    async with running(cluster, may_be_worker=False) as instance:
        drained = draining(instance.record.value)
        await instance.leader.call("put", t.PutRequest(KEY, drained, ignore_lease=True))
        await instance.delete()
        await asyncio.sleep(BEAT_SECONDS)
        assert instance.record.value == drained


@scenario()
async def test_revoked_lease_is_replaced_and_renewed_by_reports(cluster: Cluster) -> None:
    async with running(cluster) as instance:
        await instance.leader.call("lease_revoke", t.LeaseRevokeRequest(instance.record.lease))
        await asyncio.sleep(BEAT_SECONDS + 2)
        assert instance.record.lease == instance.registration.id
        instance.on_lost.assert_called_once()
        await asyncio.sleep(15)
        assert set(await messages(20)) == {REPORT, VIEW}


@pytest.mark.parametrize("fault", ["older member", "rejected", "unanswered"])
def test_registration_does_not_depend_on_reports(fault: str) -> None:
    def start(self: Reports, request: t.ConfigReportRequest, caller: Any, reply: Any) -> None:
        if fault == "older member":
            plain = replace(request, renewal=None)
            START(self, plain, caller, lambda response: reply(replace(response, member_stamp=0)))
        elif fault == "rejected":
            reply(KvError(Code.PERMISSION_DENIED, "permission denied"))

    async def work(cluster: Cluster) -> None:
        async with running(cluster) as instance:
            record = instance.record
            with mock.patch.object(Reports, "start", start):
                assert {KEEP_ALIVE, "/v3/discovery/health"} <= set(await messages(25))
                assert instance.record == record
                await instance.delete()
                await asyncio.sleep(11 if fault == "unanswered" else 0.5)
                assert instance.record.lease == record.lease
            await asyncio.sleep(20)
            assert set(await messages(12)) == {REPORT, VIEW}
            instance.on_lost.assert_not_called()

    run_scenario(work, 1)


@scenario()
async def test_registration_outlasts_a_frozen_member_and_the_feed(cluster: Cluster) -> None:
    async with running(cluster) as instance:
        record = instance.record
        instance.member.pause(15)
        await asyncio.sleep(16)
        await instance.feed.close()
        await asyncio.sleep(15)
        assert instance.record == record
        instance.on_lost.assert_not_called()


@scenario()
async def test_instance_keeps_its_connection_to_an_overloaded_member(cluster: Cluster) -> None:
    def start_late(*arguments: Any) -> None:
        asyncio.get_running_loop().call_later(2.5, START, *arguments)

    with mock.patch.object(SystemAccess, "is_overloaded", True):
        async with running(cluster) as instance:
            with (
                mock.patch.object(Reports, "start", start_late),
                mock.patch.object(instance.db.transport, "reconnect", side_effect=OSError) as dial,
            ):
                assert set(await messages(30)) == {REPORT, VIEW}
            dial.assert_not_called()
            instance.on_lost.assert_not_called()
            await asyncio.sleep(3)


def client_connections(cluster: Cluster) -> list[MemoryTransport]:
    """Return the instance's end of every connection that it has ever opened."""
    return [near for near, _ in cluster.wire.connections if not near.member]


def count_open(cluster: Cluster) -> int:
    return sum(not each.is_closing() for each in client_connections(cluster))


@scenario()
async def test_frozen_member_is_left_in_time_and_two_connections_remain(cluster: Cluster) -> None:
    async with running(cluster, may_be_worker=False) as instance:
        transport = instance.db.transport
        frozen = transport.ordered_endpoints()[0]
        await instance.feed.next()
        assert count_open(cluster) == 2
        instance.member.pause(60)
        await instance.leader.put(b"shop/a", b"1")
        change = asyncio.create_task(instance.feed.next(WAIT_SECONDS + SLACK_SECONDS + 0.2))
        await asyncio.sleep(BEAT_SECONDS + 10 / 2 / 3)
        assert transport.ordered_endpoints()[0] is not frozen
        assert await change
        await asyncio.sleep(LATE_TIMEOUT_SECONDS)
        assert count_open(cluster) == 2
        instance.on_lost.assert_not_called()
        await asyncio.sleep(20)


@pytest.mark.parametrize(("delay_seconds", "requests_max", "dials_max"), [(2.5, 24, 0), (5, 36, 1)])
def test_slow_members_get_no_storm_of_retries_or_dials(
    delay_seconds: float, requests_max: int, dials_max: int
) -> None:
    read = ServerConnection.read

    def read_late(*arguments: Any) -> None:
        asyncio.get_running_loop().call_later(delay_seconds, read, *arguments)

    async def work(cluster: Cluster) -> None:
        async with running(cluster, may_be_worker=False) as instance:
            lease = instance.record.lease
            with mock.patch.object(ServerConnection, "read", read_late):
                await asyncio.sleep(LATE_TIMEOUT_SECONDS)
                opened = len(client_connections(cluster))
                assert (await messages(60)).total() <= requests_max
                assert len(client_connections(cluster)) <= opened + dials_max
            await asyncio.sleep(LATE_TIMEOUT_SECONDS + 15)
            assert count_open(cluster) == 2
            assert instance.record.lease == lease

    run_scenario(work, 1)


@pytest.mark.parametrize("fault", ["slow", "too many requests"])
def test_poll_keeps_its_connection_to_a_busy_member(fault: str) -> None:
    status = VirtualConnection.status

    async def busy_status(self: VirtualConnection) -> int:
        if self is not polled[0]:
            return await status(self)
        if fault == "slow" and not polled[1:]:
            polled.append(self)
            await asyncio.sleep(WAIT_SECONDS + SLACK_SECONDS)
            raise TimeoutError
        code = await status(self)
        return code if fault == "slow" else 429

    polled: list[Any] = []

    async def work(cluster: Cluster) -> None:
        async with running(cluster, may_be_worker=False) as instance:
            reader: Any = instance.feed._reader
            polled.append(reader._connection)
            await instance.feed.next()
            with mock.patch.object(VirtualConnection, "status", busy_status):
                await asyncio.sleep(40)
            await asyncio.sleep(2 * WAIT_SECONDS)
            assert reader._connection is polled[0]
            await instance.leader.put(b"shop/a", b"1")
            assert await instance.feed.next(0.1)

    run_scenario(work, 1)


@scenario()
async def test_lease_that_the_cluster_has_kept_is_not_replaced(cluster: Cluster) -> None:
    async with running(cluster) as instance:
        before = instance.record
        for host in cluster.hosts:
            host.pause(12)
        await asyncio.sleep(30)
        instance.on_lost.assert_called_once()
        assert not instance.registration.lost
        assert instance.record.lease == before.lease
        assert instance.record.create_revision == before.create_revision


@scenario()
async def test_only_the_poll_leaves_a_member_that_accepts_no_new_connections(
    cluster: Cluster,
) -> None:
    async with running(cluster) as instance:
        transport, reader = instance.db.transport, instance.feed._reader
        stopping, dial = transport.ordered_endpoints()[0], transport.dial

        async def dial_others(endpoint: Any, *limits: float) -> Any:
            if endpoint is stopping:
                raise ConnectionRefusedError
            return await dial(endpoint, *limits)

        with mock.patch.object(transport, "dial", side_effect=dial_others) as attempts:
            assert reader is not None
            reader.disconnect()
            await asyncio.sleep(BEAT_SECONDS)
        assert attempts.call_count == 2
        assert transport.ordered_endpoints()[0] is stopping
        await instance.feed.next()
        await instance.leader.put(b"shop/a", b"1")
        assert await instance.feed.next(0.1)


@scenario()
async def test_change_arrives_without_waiting_for_a_heartbeat(cluster: Cluster) -> None:
    async with running(cluster) as instance:
        await instance.feed.next()
        for number in range(5):
            await instance.leader.put(b"shop/a", b"%d" % number)
            assert await instance.feed.next(0.1)


@pytest.mark.parametrize(("may_be_worker", "lifetime"), [(True, 0.1), (False, BEAT_SECONDS)])
def test_address_returns_as_soon_as_another_worker_exits(
    may_be_worker: bool, lifetime: float
) -> None:
    async def work(cluster: Cluster) -> None:
        async with (
            running(cluster, may_be_worker=may_be_worker) as instance,
            store(instance.leader) as other,
        ):
            for _ in range(3):
                async with other.register("web", "127.0.0.1:1", instance="a"):
                    await asyncio.sleep(lifetime)
                await asyncio.sleep(0.3)
                assert instance.record.lease == instance.registration.id

    run_scenario(work, 1)


@pytest.mark.parametrize("may_be_worker", [True, False])
def test_deregistration_ends_a_drain_that_a_plain_deletion_keeps(may_be_worker: bool) -> None:
    async def work(cluster: Cluster) -> None:
        async with running(cluster, may_be_worker=may_be_worker) as instance:
            value = instance.record.value
            drained = mark_draining(value)
            await instance.leader.call("put", t.PutRequest(KEY, drained, ignore_lease=True))
            await instance.delete()
            await asyncio.sleep(BEAT_SECONDS)
            assert instance.record.value == drained

            transport: Any = instance.db.transport
            with contextlib.closing(await transport.dial(transport.endpoints[0], 1)) as connection:
                connection.post(b"DELETE /v1/%b HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n" % KEY)
                assert await connection.status() == 204
            await asyncio.sleep(BEAT_SECONDS)
            assert instance.record.value == value

    run_scenario(work, 1)


@pytest.mark.parametrize(
    ("condition", "status"),
    [
        ('If-Match: "{revision}"', 204),
        ("If-Match: *", 204),
        ('If-None-Match: "1"', 204),
        ('If-Match: "1"', 412),
        ('If-None-Match: "{revision}"', 412),
    ],
)
def test_conditional_deregistration_ends_a_drain_if_it_succeeds(
    condition: str, status: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    # A write after the deletion has no effect if the registrant restores the key first.
    monkeypatch.setattr(RestServices, "_write_briefly", mock.AsyncMock(return_value=0))

    async def work(cluster: Cluster) -> None:
        async with running(cluster) as instance:
            value = instance.record.value
            drained = mark_draining(value)
            await instance.leader.call("put", t.PutRequest(KEY, drained, ignore_lease=True))
            await asyncio.sleep(BEAT_SECONDS)
            header = condition.format(revision=instance.record.mod_revision).encode()

            transport: Any = instance.db.transport
            with contextlib.closing(await transport.dial(transport.endpoints[0], 1)) as connection:
                connection.post(
                    b"DELETE /v1/%b HTTP/1.1\r\nHost: 127.0.0.1\r\n%b\r\n\r\n" % (KEY, header)
                )
                assert await connection.status() == status
            await asyncio.sleep(BEAT_SECONDS)
            assert instance.record.value == (value if status == 204 else drained)

    run_scenario(work, 1)
