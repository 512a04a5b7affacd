"""A second process of a member is rejected only while the first responds."""

import asyncio
import random

import pytest

from kvstore.member.node.transport.http import HttpNetwork
from kvstore.member.node.transport.peers import PING_FRAME
from tests.support.cluster import Cluster
from tests.support.http_member import CLUSTER, SILENCE_SECONDS, Member, on_tcp, pair, url
from tests.support.scenario import scenario
from tests.support.virtual_loop import VirtualLoop, run_virtual

ELECTION_SECONDS = 1.0


def second_process(loop: VirtualLoop, member: int, cluster: int = CLUSTER, seed: int = 9) -> Member:
    copy = Member(loop, member)
    copy.network = HttpNetwork(
        cluster, member, (), random.Random(seed), SILENCE_SECONDS, listen=loop.wire.listen
    )
    return copy


def cut_power(loop: VirtualLoop) -> None:
    """Silence the dialer of the first connection, without closing it."""
    loop.wire.connections[0][0].member = 1
    loop.wire.isolate(1)


@scenario(1, 2)
async def test_copies_never_displace_a_running_member(cluster: Cluster) -> None:
    """The link between the followers is idle, so only a ping shows that they run."""
    await cluster.wait_equal()
    broken = [host.node.peers.broken_links_total.total() for host in cluster.hosts]
    copies = []
    for seed, host in enumerate(2 * cluster.hosts):
        copy = second_process(cluster.loop, host.member_id, host.node.cluster_id, seed)
        copy.log_id = host.node.coordination.peer_handler.log_id
        await copy.start()
        peers = [each for each in cluster.hosts if each is not host]
        copy.network.set_peers({each.member_id: each.config.listen_peer_urls for each in peers})
        copies.append(copy)
    await asyncio.sleep(20.0)
    for copy in copies:
        assert copy.links == []
        assert sum("another process" in each for each in copy.network._last_errors.values()) == 2
        await copy.network.stop()
    assert [host.node.peers.broken_links_total.total() for host in cluster.hosts] == broken


@pytest.mark.parametrize("sends_process_id", [True, False])
def test_restart_after_a_power_cut_is_accepted_in_time(*, sends_process_id: bool) -> None:
    async def work(loop: VirtualLoop) -> None:
        first, peer = await pair(loop)
        first.network.send(2, b"sent just before the power cut")
        await asyncio.sleep(0.01)
        cut_power(loop)
        restarted = second_process(loop, 1)
        if not sends_process_id:
            restarted.network._process_header = "User-Agent: 0.4.0"
        await restarted.start(2)
        await asyncio.sleep(ELECTION_SECONDS)
        assert restarted.links == [(2, True)]
        assert peer.links == [(1, True), (1, False), (1, True)]

    run_virtual(work, 300.0)


@on_tcp
async def test_member_removed_during_the_ping_is_rejected(loop: VirtualLoop) -> None:
    first, peer = await pair(loop)
    restarted = second_process(loop, 1)
    await restarted.start(2)
    await asyncio.sleep(0.05)
    assert first.frames == [(2, PING_FRAME)]
    cut_power(loop)
    peer.removed.add(1)
    await asyncio.sleep(ELECTION_SECONDS)
    assert restarted.links == []
    assert restarted.removal_senders


@on_tcp
async def test_only_a_copy_finds_another_process_at_its_url(loop: VirtualLoop) -> None:
    original, _ = await pair(loop)
    copy = second_process(loop, 1).network
    assert await copy.has_other_process((url(3), url(1)))
    assert not await copy.has_other_process((url(3), url(2)))
    assert not await original.network.has_other_process((url(1),))


def test_ping_has_golden_bytes() -> None:
    assert PING_FRAME == b"\x02\x93\x00\xa9peer.ping\xc4\x00"
