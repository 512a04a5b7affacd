"""A member that stops applying writes ends its followers, and one that is only slow does not."""

import asyncio
from typing import Any

import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.maintenance.stall_detector import STALL_SECONDS
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.util.time_slicing import CountedBudget
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.node.revocations import READ_HERE, outcome, prepare
from tests.kvstore.member.node.support import LOG_HELD_SECONDS, SMALL, wait_log_gone
from tests.kvstore.member.rpc.rollouts.support import upgraded
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import run_scenario, scenario

pytestmark = pytest.mark.long

STALLED = ErrorKind.NOT_CAUGHT_UP.error()
KEY = b"services/web/1"
PATHS = (
    "/v1/kv/services/web/1?",
    "/v1/kv/services/?prefix&",
    "/v1/services/web?",
    "/v1/config?prefix=services/&format=json&",
)


class Followers:
    """Every kind of follower of ``KEY`` on one member. Each task ends with a change or an error."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._client = RestClient(host)
        self.tasks: list[asyncio.Future[Any]] = []

    async def start(self) -> None:
        for path in (*PATHS, "/v1/config?prefix=services/&"):
            revision = (await self._client("GET", path[:-1])).revision
            self.tasks.append(asyncio.ensure_future(self._poll(f"{path}revision={revision}")))
        self.tasks += [asyncio.ensure_future(self._stream(f"{path}watch")) for path in PATHS]
        self.tasks.append(asyncio.ensure_future(self._watch()))
        await asyncio.sleep(0.5)

    async def outcomes(self, seconds: float) -> set[str]:
        await asyncio.wait(self.tasks, timeout=seconds)
        return {task.result() if task.done() else "silent" for task in self.tasks}

    async def _poll(self, target: str) -> str:
        response = await self._client("GET", f"{target}&wait=10m")
        return "changed" if response.status == 200 else response.json["message"]

    async def _stream(self, target: str) -> str:
        try:
            await self._client.events(target, 1)
        except KvError as error:
            return error.message
        return "changed"

    async def _watch(self) -> str:
        """Follow as gRPC and WebSocket do, without requiring a leader."""
        host, ready = self._host, asyncio.Event()
        watch = host.run(host.service.open_watch, ANONYMOUS_CALLER, ready.set)
        host.run(watch.request, t.WatchRequest(create_request=t.WatchCreateRequest(KEY)))
        try:
            while not any(each.events for each in watch.take(CountedBudget(100), 1000)):
                await ready.wait()
                ready.clear()
        except KvError as error:
            return error.message
        finally:
            watch.close()
        return "changed"


async def followed(cluster: Cluster) -> tuple[Host, Host, Followers]:
    """Return the leader, another member, and the followers on that one."""
    await upgraded(cluster)
    leader, member = await cluster.wait_leader(), (await cluster.followers())[0]
    await member.put(KEY, b"old:1")
    followers = Followers(member)
    await followers.start()
    return leader, member, followers


@scenario(1)
async def test_hung_disk_ends_and_rejects_followers_until_it_recovers(cluster: Cluster) -> None:
    leader, member, followers = await followed(cluster)
    resume = member.disk.hang("wal")
    await leader.put(KEY, b"new:1")
    assert await followers.outcomes(30) == {STALLED.message}

    client = RestClient(member)
    for path in PATHS:
        for kind in ("wait=1s", "watch"):
            response = await client("GET", path + kind)
            assert (response.status, response.json["message"]) == (503, STALLED.message)
    with pytest.raises(KvError, match="not caught up"):
        member.run(member.service.open_watch, ANONYMOUS_CALLER, lambda: None)
    assert await member.get(KEY, serializable=True) == b"old:1"

    resume()
    await cluster.wait(lambda: not member.node.view.is_stalled, 2)
    assert (await client("GET", f"{PATHS[0]}wait=1s")).status == 304


async def stall(cluster: Cluster, member: Host, caller: CallContext = ANONYMOUS_CALLER) -> None:
    """Stall a member for a further ten seconds."""
    resume = member.disk.hang("wal")
    await (await cluster.wait_leader()).call("put", t.PutRequest(b"other"), caller=caller)
    await cluster.wait(lambda: member.node.view.is_stalled, 30)
    cluster.loop.call_later(10, resume)


@scenario(1)
async def test_stalled_member_rejects_every_linearizable_read_immediately(cluster: Cluster) -> None:
    member = (await cluster.followers())[0]
    await stall(cluster, member)
    client, started = RestClient(member), cluster.loop.now
    for path in PATHS:
        response = await client("GET", path[:-1])
        assert (response.status, response.json["message"]) == (503, STALLED.message), path
    with pytest.raises(KvError, match="not caught up"):
        await member.get(KEY)
    assert cluster.loop.now - started < 1


@scenario(1)
async def test_stalled_member_does_not_wait_to_confirm_a_denial(cluster: Cluster) -> None:
    root, alice = await prepare(cluster)
    member = (await cluster.followers())[0]
    await stall(cluster, member, root)
    started = cluster.loop.now
    denied = await outcome(member, "range", t.RangeRequest(b"other", serializable=True), alice)
    assert denied == ErrorKind.RIGHTS_UNKNOWN.error()
    assert await outcome(member, "range", READ_HERE, alice) is None
    assert cluster.loop.now - started < 1


@pytest.mark.parametrize("path", ["kv/services/web/1", "services/web/1"])
def test_heartbeat_keeps_its_lease_while_it_waits_on_a_stalled_member(path: str) -> None:
    async def run(cluster: Cluster) -> None:
        leader, member = await cluster.wait_leader(), (await cluster.followers())[0]

        async def beat() -> None:
            while True:
                await RestClient(member)("PUT", f"/v1/{path}?ttl=3s", b"host:1")
                await asyncio.sleep(1)

        beating = asyncio.ensure_future(beat())
        await cluster.wait(lambda: member.machine.store.get(KEY))
        await stall(cluster, member)
        beating.cancel()
        waiting = asyncio.ensure_future(RestClient(member)("PUT", f"/v1/{path}?ttl=3s", b"host:1"))
        await asyncio.sleep(6)
        assert await leader.get(KEY) is not None
        assert (await waiting).status == 503

    run_scenario(run, 1)


@scenario(1)
async def test_poll_on_a_hung_disk_never_ends_with_304(cluster: Cluster) -> None:
    await upgraded(cluster)
    leader, member = await cluster.wait_leader(), (await cluster.followers())[0]
    await member.put(KEY, b"old:1")
    client, revision = RestClient(member), member.machine.store.revision
    resume = member.disk.hang("wal")
    await leader.put(KEY, b"new:1")
    polls = [client("GET", f"{path}wait=1s&revision={revision}") for path in PATHS]
    assert {each.status for each in await asyncio.gather(*polls)} == {503}

    polls = [client("GET", f"{path}wait=1s&revision={revision}") for path in PATHS]
    cluster.loop.call_later(3, resume)
    assert {each.status for each in await asyncio.gather(*polls)} == {200}


@scenario(1)
async def test_short_stalls_end_nothing(cluster: Cluster) -> None:
    leader, member, followers = await followed(cluster)
    client = RestClient(member)
    for _ in range(5):
        resume = member.disk.hang("wal")
        await leader.put(b"other", b"")
        cluster.loop.call_later(5, resume)
        assert (await client("GET", f"{PATHS[0]}wait=1s")).status == 304
    await leader.put(KEY, b"new:1")
    assert await followers.outcomes(1) == {"changed"}


@scenario(1)
async def test_idle_cluster_ends_nothing(cluster: Cluster) -> None:
    leader, _, followers = await followed(cluster)
    assert await followers.outcomes(2 * STALL_SECONDS) == {"silent"}
    await leader.put(KEY, b"new:1")
    assert await followers.outcomes(1) == {"changed"}


@scenario(1)
async def test_member_that_stays_behind_but_applies_ends_nothing(cluster: Cluster) -> None:
    leader, member, followers = await followed(cluster)
    resume = member.disk.hang("wal")
    for _ in range(3):
        await leader.put(b"other", b"")
        await asyncio.sleep(0.7 * STALL_SECONDS)
        applied = member.machine.applied_index
        resume()
        await cluster.wait(lambda: member.machine.applied_index > applied)  # noqa: B023
        resume = member.disk.hang("wal")
    await leader.put(KEY, b"new:1")
    resume()
    assert await followers.outcomes(1) == {"changed"}


async def needing_a_snapshot(cluster: Cluster) -> Host:
    """Return an isolated member that the log can no longer bring up to date."""
    leader, member = await cluster.wait_leader(), (await cluster.followers())[0]
    cluster.wire.isolate(member.member_id)
    await asyncio.sleep(LOG_HELD_SECONDS)
    for number in range(100):
        await leader.put(b"%d" % number, bytes(3000))
    await wait_log_gone(cluster, member.node.driver.raft.last_index)
    return member


@scenario(1, **SMALL)
async def test_slow_snapshot_transfer_is_no_stall(cluster: Cluster) -> None:
    member = await needing_a_snapshot(cluster)
    snapshots, started = member.node.storage.snapshots, cluster.loop.now
    cluster.wire.heal()
    await cluster.wait(lambda: snapshots.receive_progress)
    for _ in range(5):
        progress, resume = snapshots.receive_progress, member.disk.hang("snapshots")
        await asyncio.sleep(STALL_SECONDS / 4)
        assert not member.node.view.is_stalled
        assert not snapshots.installed_total
        resume()
        while snapshots.receive_progress == progress:  # noqa: ASYNC110 - there is no event
            await asyncio.sleep(0.0001)
    assert cluster.loop.now - started > STALL_SECONDS
    await cluster.wait_equal()


@scenario(1, **SMALL)
async def test_disk_that_hangs_during_a_snapshot_transfer_is_a_stall(cluster: Cluster) -> None:
    member = await needing_a_snapshot(cluster)
    resume = member.disk.hang("snapshots")
    cluster.wire.heal()
    await cluster.wait(lambda: member.node.view.is_stalled, 30)
    resume()
    await cluster.wait(lambda: not member.node.view.is_stalled)
