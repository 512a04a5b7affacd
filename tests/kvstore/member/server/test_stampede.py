"""A cluster under a stampede, in virtual time: members pay CPU time for connections and reads."""

import asyncio

import pytest

from kvstore import types as t
from kvstore.types import calls
from tests.kvstore.member.server.stampede import TTL_SECONDS, Channel, Fleet, charged
from tests.support.scenario import scenario

CLIENTS = 450


async def count(host, prefix):
    return (await host.range(prefix + b"/", prefix + b"0")).count


@scenario()
async def test_fleet_starts_and_restarts_without_an_election_or_a_lost_lease(cluster):
    async with charged(cluster):
        leader = await cluster.wait_leader()
        term = leader.node.driver.raft.term
        # Members that all stall equally would not notice each other, so the leader gets half.
        hosts = [leader, *cluster.hosts]
        with Fleet(hosts, b"first", CLIENTS) as first:
            await cluster.wait(lambda: first.ready == CLIENTS, 40.0)
        with Fleet(hosts, b"second", CLIENTS) as second:
            await cluster.wait(lambda: second.ready == CLIENTS, 40.0)
            await asyncio.sleep(TTL_SECONDS + 2)

        assert [host.node.driver.raft.term for host in cluster.hosts] == [term] * 3
        assert [first.lost, first.given_up, second.lost, second.given_up] == [0] * 4
        assert [await count(leader, b"first"), await count(leader, b"second")] == [0, CLIENTS]


@pytest.mark.long
@scenario()
async def test_starved_members_keep_their_leader_and_leases_and_recover(cluster):
    async with charged(cluster) as costs:
        leader = await cluster.wait_leader()
        term = leader.node.driver.raft.term
        with Fleet(cluster.hosts, b"settled", CLIENTS // 3) as settled:
            await cluster.wait(lambda: settled.ready == CLIENTS // 3, 20.0)
            costs.open, costs.read = costs.open * 3, costs.read * 3
            with Fleet(cluster.hosts, b"late", CLIENTS) as late:
                await asyncio.sleep(2 * TTL_SECONDS)
                assert late.ready < CLIENTS
                costs.open, costs.read = costs.open / 3, costs.read / 3
                await cluster.wait(lambda: late.ready == CLIENTS, 30.0)

        assert [host.node.driver.raft.term for host in cluster.hosts] == [term] * 3
        assert [settled.lost, settled.given_up, late.lost] == [0] * 3
        assert await count(leader, b"settled") == CLIENTS // 3
        assert all(host.node.replication.overload.seconds_total > 5 for host in cluster.hosts)


def flood(host, connections):
    return [asyncio.create_task(Channel.connect(host)) for _ in range(connections)]


@scenario()
async def test_lease_outlives_the_wait_of_its_renewal_on_a_follower(cluster):
    async with charged(cluster) as costs:
        leader = await cluster.wait_leader()
        follower, _ = await cluster.followers()
        lease = (await leader.grant(2)).ID
        costs.open = 0.05
        began, others = cluster.loop.now, flood(follower, 75)
        holder = asyncio.create_task(Channel.connect(follower))
        others += flood(follower, 75)

        renewal = await (await holder).call(calls.LEASE_KEEP_ALIVE, t.LeaseKeepAliveRequest(lease))
        assert cluster.loop.now - began > 4, "the renewal must wait for longer than the TTL"
        assert renewal.TTL == 2
        # Once the follower has caught up, expiry is punctual again.
        await asyncio.gather(*others)
        await asyncio.sleep(3.0)
        lease = (await leader.grant(2)).ID
        await asyncio.sleep(2.5)
        assert await leader.time_to_live(lease) == -1


@scenario()
async def test_lasting_overload_delays_expiry_by_at_most_15_seconds(cluster):
    async with charged(cluster) as costs:
        leader = await cluster.wait_leader()
        follower, _ = await cluster.followers()
        lease = (await leader.grant(2)).ID
        costs.open = 0.1
        others = flood(follower, 220)

        await asyncio.sleep(2 + 14.5)
        assert await leader.time_to_live(lease) == 0
        await asyncio.sleep(1.0)
        assert await leader.time_to_live(lease) == -1
        assert not all(task.done() for task in others)
        await asyncio.gather(*others)


@scenario()
async def test_death_of_an_overloaded_follower_ends_the_extension(cluster):
    async with charged(cluster) as costs:
        leader = await cluster.wait_leader()
        follower, _ = await cluster.followers()
        lease = (await leader.grant(2)).ID
        costs.open = 0.1
        others = flood(follower, 100)
        await asyncio.sleep(4.0)
        assert await leader.time_to_live(lease) == 0

        follower.kill()
        await asyncio.sleep(0.5)
        assert await leader.time_to_live(lease) == -1
        await asyncio.gather(*others)


@scenario()
async def test_write_whose_deadline_passes_before_it_is_read_is_not_proposed(cluster):
    async with charged(cluster) as costs:
        leader = await cluster.wait_leader()
        channels = await asyncio.gather(*flood(leader, 150))
        intake = leader.node.replication.overload.intake
        await cluster.wait(lambda: not intake.delay_seconds(cluster.loop.now), 10.0)
        costs.read = 0.02
        began, successes = cluster.loop.now, []

        async def write(channel, key):
            if await channel.call(calls.PUT, t.PutRequest(key, b"value"), seconds=1):
                successes.append(cluster.loop.now - began)

        await asyncio.gather(*[write(each, b"key/%d" % n) for n, each in enumerate(channels)])
        # One second has time for 50 reads, and the intake checks the clock after each 16.
        assert 30 <= await count(leader, b"key") <= 50 + 2 * 16
        assert max(successes) < 2.0, "a write was executed long after its deadline"


@scenario()
async def test_http_heartbeat_overtakes_calls_and_late_writes_are_not_proposed(cluster):
    async with charged(cluster) as costs:
        leader = await cluster.wait_leader()
        loop, host = cluster.loop, f"client{leader.number}"
        ends = [await loop.create_connection(Responses, host, 2379) for _ in range(151)]
        await asyncio.sleep(1.0)
        costs.http_read = 0.02
        *writers, (heartbeat, renewed) = ends
        for number, (transport, _) in enumerate(writers):
            transport.write(put(b"key/%d" % number, b"Grpc-Timeout: 1S\r\n"))
        await asyncio.sleep(0.01)
        heartbeat.write(put(b"alive?ttl=10s"))

        assert await renewed.status == b"201"
        assert sum(response.status.done() for _, response in writers) < 100
        statuses = [await response.status for _, response in writers]
        assert set(statuses) == {b"201", b"504"}
        assert await count(leader, b"key") <= 50 + 2 * 16


def put(target, headers=b""):
    return b"PUT /v1/kv/%b HTTP/1.1\r\nHost: 127.0.0.1\r\n%bContent-Length: 1\r\n\r\nv" % (
        target,
        headers,
    )


class Responses(asyncio.Protocol):
    """Reports the status of the first HTTP/1 response."""

    def __init__(self):
        self.status = asyncio.get_running_loop().create_future()
        self._data = b""

    def data_received(self, data):
        self._data += data
        if b"\r\n" in self._data and not self.status.done():
            self.status.set_result(self._data.split()[1])
