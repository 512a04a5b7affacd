"""A member reports ready only when it votes and its peers can reach it."""

import asyncio
import socket

import msgspec
import pytest

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member import metrics
from kvstore.member.start_notice import LINK_WAIT_SECONDS, wait_started
from kvstore.resolver import RESOLVER, DnsUnavailableError
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.operator import Operator
from tests.support.readiness import failed_checks
from tests.support.scenario import run_scenario, scenario

MOVED = ("http://moved:2380",)
SETTLE_SECONDS = 20.0


async def restart_elsewhere(host: Host) -> None:
    await host.stop()
    host.config = msgspec.structs.replace(
        host.config, listen_peer_urls=MOVED, initial_advertise_peer_urls=MOVED
    )
    await host.start()


@scenario(1, 2, size=1)
async def test_new_learner_is_not_ready_at_its_first_probe(cluster: Cluster) -> None:
    learner = cluster.new_host()
    urls = list(learner.config.initial_advertise_peer_urls)
    await cluster[0].call("member_add", t.MemberAddRequest(urls, True))
    await learner.join()
    assert await failed_checks(learner, "non_learner") == {
        "non_learner": "this member has not joined the cluster yet"
    }
    assert (await failed_checks(learner))["non_learner"] == "not supported for learner"
    await Operator(cluster).promote(learner)
    await cluster.wait_equal()
    assert await failed_checks(learner) == {}


@scenario(1, 2)
async def test_member_is_not_ready_until_its_new_url_is_registered(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    moved, other = await cluster.followers()
    await restart_elsewhere(moved)
    # The very first probe: the member can dial its peers, so its read succeeds.
    failed = await failed_checks(moved)
    assert list(failed) == ["peer_url"]
    assert f"registered peer URL http://{moved.config.name}:2380" in failed["peer_url"]
    assert f"kvstore member update {moved.member_id:x}" in failed["peer_url"]
    assert b"\nkvstore_peer_url_unreachable 1" in metrics.of_node(moved.node).render()
    await asyncio.sleep(SETTLE_SECONDS)
    assert await failed_checks(leader) == await failed_checks(other) == {}
    assert list(await failed_checks(moved)) == ["peer_url"]
    await leader.call("member_update", t.MemberUpdateRequest(moved.member_id, list(MOVED)))
    await cluster.wait(lambda: not moved.node.view.peer_url_error, 5.0)
    assert await failed_checks(moved) == {}


@scenario(1)
async def test_peer_port_that_becomes_unreachable_is_noticed(cluster: Cluster) -> None:
    host = (await cluster.followers())[0]
    cluster.wire.listeners[host.config.name, 2380].close()
    await cluster.wait(lambda: host.node.view.peer_url_error, SETTLE_SECONDS)


@scenario(1)
async def test_down_or_frozen_peer_leaves_the_others_ready(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    down, other = await cluster.followers()
    down.pause(SETTLE_SECONDS)
    for second in range(2 * int(SETTLE_SECONDS)):
        await asyncio.sleep(1.0)
        if second == SETTLE_SECONDS:
            down.crash()
        assert await failed_checks(leader) == await failed_checks(other) == {}
    down_id = down.known_id
    assert "Connection refused" in leader.node.view.link_error(down_id)
    await down.start()
    await cluster.wait(lambda: not leader.node.view.link_error(down_id))


def cut_between(one: Host, other: Host) -> None:
    one.cluster.wire.cut(one.member_id, other.member_id)
    one.cluster.wire.cut(other.member_id, one.member_id)


@scenario(1, 2)
async def test_restarted_member_is_ready_only_when_the_next_can_stop(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    restarted, other = await cluster.followers()
    cut_between(restarted, other)
    await restarted.stop()
    await restarted.start()
    await asyncio.sleep(SETTLE_SECONDS)
    failed = await failed_checks(restarted)
    assert list(failed) == ["peer_links"]
    assert other.config.name in failed["peer_links"]
    assert await failed_checks(leader) == await failed_checks(other) == {}
    cluster.wire.heal()
    await cluster.wait(lambda: restarted.node.view.is_linked(other.member_id))
    assert await failed_checks(restarted) == {}
    await leader.stop()
    await restarted.put(b"key", b"value")


@scenario(1, 2)
async def test_member_that_restarts_beside_a_dead_peer_is_and_stays_ready(cluster: Cluster) -> None:
    restarted, dead = await cluster.followers()
    cut_between(restarted, dead)
    dead.crash()
    await restarted.stop()
    await restarted.start()
    await cluster.wait_leader()
    assert await failed_checks(restarted) == {}
    await dead.start()
    await asyncio.sleep(SETTLE_SECONDS)
    assert await failed_checks(restarted) == {}
    assert list(await failed_checks(dead)) == ["peer_links"]


@scenario(1, 2)
async def test_member_is_ready_when_its_start_has_ended(cluster: Cluster) -> None:
    restarted, other = await cluster.followers()
    cut_between(restarted, other)
    await restarted.stop()
    await restarted.start()
    await restarted.node.ready.wait()
    assert await failed_checks(restarted, "peer_links")
    cluster.loop.call_later(0.5, cluster.wire.heal)
    await wait_started(restarted.node)
    assert await failed_checks(restarted, "peer_links") == {}


@pytest.mark.parametrize(("is_peer_dead", "seconds"), [(True, 0), (False, LINK_WAIT_SECONDS)])
def test_start_ends_without_a_link(is_peer_dead: bool, seconds: float, caplog) -> None:
    async def work(cluster: Cluster) -> None:
        restarted, other = await cluster.followers()
        cut_between(restarted, other)
        if is_peer_dead:
            other.crash()
        await restarted.stop()
        await restarted.start()
        await restarted.node.ready.wait()
        began = cluster.loop.time()
        await wait_started(restarted.node)
        assert round(cluster.loop.time() - began) == seconds
        warning = f"until /readyz passes: not connected to member {other.known_id:x}"
        assert (warning in caplog.text) != is_peer_dead

    run_scenario(work, 1)


@scenario(1)
async def test_silent_witness_does_not_prove_that_a_peer_is_down(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    restarted, other = await cluster.followers()
    cut_between(restarted, other)
    await restarted.stop()
    await restarted.start()
    await asyncio.sleep(SETTLE_SECONDS)
    leader.pause(SETTLE_SECONDS)
    assert await failed_checks(restarted, "peer_links")


@scenario(1)
async def test_peers_that_cannot_probe_prove_nothing(cluster: Cluster) -> None:
    """The member then dials its own URL if its flags name another one."""
    leader = await cluster.wait_leader()
    upgraded, other = await cluster.followers()
    for old in (leader, other):
        del old.node.peers._handlers["peer.probe"]
    await upgraded.stop()
    await upgraded.start()
    assert await failed_checks(upgraded) == {}
    await upgraded.stop()
    upgraded.config = msgspec.structs.replace(
        upgraded.config, initial_cluster={upgraded.config.name: MOVED}
    )
    await upgraded.start()
    await restart_elsewhere(upgraded)
    assert list(await failed_checks(upgraded)) == ["peer_url"]


@scenario(1)
async def test_leader_is_not_ready_while_writes_cannot_commit(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    followers = await cluster.followers()
    await cluster.wait_equal()
    resumes = [each.disk.hang("wal") for each in followers]
    with pytest.raises(KvError, match="timed out"):
        await leader.put(b"key", b"value")
    assert list(await failed_checks(leader)) == ["commits"]
    assert await failed_checks(leader, "serializable_read") == {}
    for each in followers:
        assert b"\nkvstore_wal_slow_disk_total 0" not in metrics.of_node(each.node).render()
    for resume in resumes:
        resume()
    await cluster.wait(lambda: not leader.node.view.commit_error)
    assert await failed_checks(leader) == {}


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "missing", "unready"),
    [(DnsUnavailableError, 3, 0), (socket.gaierror, 3, 0), (socket.gaierror, 1, 1)],
)
def test_dns_outage_leaves_members_ready_but_a_missing_name_does_not(
    monkeypatch, kind, missing, unready
) -> None:
    async def body(cluster: Cluster) -> None:
        async def fail(host: str, *_: object) -> list[str]:
            if host in [each.config.name for each in cluster.hosts[:missing]]:
                raise kind(0, f"cannot resolve {host}")
            return [host]

        leader = await cluster.wait_leader()
        await cluster.wait_equal()
        await asyncio.sleep(SETTLE_SECONDS)
        monkeypatch.setattr(RESOLVER, "resolve_async", fail)
        await asyncio.sleep(SETTLE_SECONDS)
        await leader.put(b"k", b"v")
        for host in cluster.hosts[:unready]:
            assert "check its DNS record" in (await failed_checks(host))["peer_url"]
        for host in cluster.hosts[unready:]:
            assert await failed_checks(host) == {}

    run_scenario(body, 1)


def test_member_rejoins_when_lookups_outlast_the_handshake_timeout(monkeypatch) -> None:
    async def body(cluster: Cluster) -> None:
        lookups: dict[str, float] = {}

        async def slowly(host: str, port: int, seconds: float = 30.0) -> list[str]:
            """Like the resolver, continue a lookup after its caller has timed out."""
            now = cluster.loop.time()
            remaining = max(0.0, lookups.setdefault(host, now + 7.0) - now)
            await asyncio.sleep(min(remaining, seconds))
            if remaining > seconds:
                raise DnsUnavailableError(0, f"cannot resolve {host}: DNS timed out")
            return [host]

        leader = await cluster.wait_leader()
        host = (await cluster.followers())[0]
        await host.stop()
        monkeypatch.setattr(RESOLVER, "resolve_async", slowly)
        await leader.put(b"k", b"v")
        await host.start()
        errors: set[str] = set()

        def is_linked() -> bool:
            errors.update(
                each.node.view.link_error(other.known_id)
                for each in cluster.hosts
                for other in cluster.hosts
                if other is not each
            )
            return host.node.ready.is_set()

        await cluster.wait(is_linked, SETTLE_SECONDS)
        assert await host.get(b"k") == b"v"
        assert any("DNS timed out" in error for error in errors)
        assert not any("no response in time" in error for error in errors)

    run_scenario(body, 1)
