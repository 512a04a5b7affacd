"""Tests for many gRPC watches and leases on one member during a leader failure."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path

import grpc.aio
import pytest

from kvstore.member.api.grpc.encode import encode
from kvstore.types import (
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
    PutRequest,
    WatchCreateRequest,
    WatchRequest,
    WatchResponse,
)
from tests.e2e.cluster import Cluster
from tests.e2e.processes import Member
from tests.kvstore.member.api.grpc.oracle import class_of
from tests.support.length import only_search

pytestmark = [pytest.mark.e2e, pytest.mark.long]

STREAMS = 20
MORE_STREAMS = 100
WATCHES = 50
"""Per stream."""
LEASES = 2_000
PUTS = 20
ALL_SECONDS = 120.0
GROWTH_BYTES_MAX = 192 * 1024 * 1024
"""The member's memory budget for 5,000 watches, 2,000 leases, 100 streams, and 40 revisions of
events per watch.
"""


def memory_bytes(member: Member) -> int:
    status = Path(f"/proc/{member.pid}/status").read_text()
    line = next(line for line in status.splitlines() if line.startswith("VmRSS"))
    return int(line.split()[1]) * 1024


class WatchStreams:
    """Watch streams with 50 watches each, and the event count of each watch."""

    def __init__(self, channel: grpc.aio.Channel, streams: int) -> None:
        self._rpc = channel.stream_stream("/etcdserverpb.Watch/Watch")
        self.watches = streams * WATCHES
        self.created = 0
        self.received: Counter[tuple[int, int]] = Counter()
        self.revisions: dict[tuple[int, int], int] = {}
        self.disorder = 0
        self.tasks = [asyncio.create_task(self._watch(number)) for number in range(streams)]

    async def _watch(self, number: int) -> None:
        async def requests() -> AsyncIterator[bytes]:
            for watch in range(WATCHES):
                create = WatchCreateRequest(
                    key=b"watched/", range_end=b"watched0", watch_id=watch + 1
                )
                yield encode(WatchRequest(create_request=create))
            await asyncio.Event().wait()

        response = class_of(WatchResponse)
        async for data in self._rpc(requests()):
            reply = response.FromString(data)
            assert not reply.canceled, reply
            self.created += reply.created
            for event in reply.events:
                watch = (number, reply.watch_id)
                self.received[watch] += 1
                self.disorder += event.kv.mod_revision <= self.revisions.get(watch, 0)
                self.revisions[watch] = event.kv.mod_revision

    async def until(self, events: int) -> None:
        """Wait until every watch has received this many events."""
        while len(self.received) < self.watches or min(self.received.values()) < events:
            ended = [task for task in self.tasks if task.done()]
            assert not ended, ended[0].exception()
            await asyncio.sleep(0.05)

    async def close(self) -> None:
        for task in self.tasks:
            task.cancel()
        await asyncio.gather(*self.tasks, return_exceptions=True)


async def keep_alive(channel: grpc.aio.Channel, leases: list[int]) -> list[int]:
    """Renew all leases over one stream and return their TTLs."""

    async def requests() -> AsyncIterator[bytes]:
        for lease in leases:
            yield encode(LeaseKeepAliveRequest(lease))

    rpc = channel.stream_stream("/etcdserverpb.Lease/LeaseKeepAlive")
    response = class_of(LeaseKeepAliveResponse)
    return [response.FromString(data).TTL async for data in rpc(requests())]


async def grant(channel: grpc.aio.Channel) -> list[int]:
    rpc = channel.unary_unary("/etcdserverpb.Lease/LeaseGrant")
    leases = list(range(1, LEASES + 1))
    await asyncio.gather(*[rpc(encode(LeaseGrantRequest(600, lease))) for lease in leases])
    return leases


async def put(channel: grpc.aio.Channel, first: int) -> None:
    rpc = channel.unary_unary("/etcdserverpb.KV/Put")
    for number in range(first, first + PUTS):
        await rpc(encode(PutRequest(b"watched/%d" % (number % 7), b"%d" % number)), timeout=30.0)


@pytest.mark.timeout(400)
@pytest.mark.parametrize("streams", [STREAMS, *only_search([MORE_STREAMS])])
async def test_thousands_of_watches_lose_no_event_on_leader_kill(
    cluster: Cluster, streams: int
) -> None:
    leader = await asyncio.to_thread(cluster.leader)
    member = next(one for one in cluster.members if one is not leader)
    before = memory_bytes(member)
    options = [("grpc.max_concurrent_streams", 1000)]
    async with (
        asyncio.timeout(ALL_SECONDS * 3),
        grpc.aio.insecure_channel(f"127.0.0.1:{member.node.client_port}", options) as channel,
    ):
        leases = await grant(channel)
        watches = WatchStreams(channel, streams)
        try:
            while watches.created < watches.watches:  # noqa: ASYNC110 - others count it
                await asyncio.sleep(0.05)
            await put(channel, 0)
            await watches.until(PUTS)
            assert await keep_alive(channel, leases) == [600] * LEASES
            await asyncio.to_thread(leader.kill)
            await put(channel, PUTS)
            await watches.until(2 * PUTS)
            renewed = await keep_alive(channel, leases)
        finally:
            await watches.close()
    assert set(watches.received.values()) == {2 * PUTS}
    assert watches.disorder == 0
    assert renewed == [600] * LEASES
    assert memory_bytes(member) - before < GROWTH_BYTES_MAX
