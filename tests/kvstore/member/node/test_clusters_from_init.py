"""Clusters from ``kvstore init`` retain the gateway's history, and admit only their own hosts."""

import asyncio
import random
from typing import Any

import pytest

from kvstore import types as t
from kvstore.member.config.tls import TlsConfig
from kvstore.member.node.gateway_history import POLICY
from kvstore.member.node.transport.handshake import Handshake
from kvstore.member.node.transport.http import HttpNetwork
from kvstore.shared.http.addresses import host_and_port
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.http_member import SILENCE_SECONDS, Member
from tests.support.operator import Operator
from tests.support.scenario import run_scenario

ROUTE = b"gateway/routes/shop"
STRANGER = 1


def pretend_init(monkeypatch: pytest.MonkeyPatch) -> None:
    """Run all members as if ``kvstore init`` had made them. The virtual network has no TLS."""
    start = Host.start

    async def serve(host: Host) -> None:
        await start(host)
        assert host._opening is not None
        host.running.spawn(host._opening.watch_blank(host.node))

    monkeypatch.setattr(TlsConfig, "is_from_init", True)
    monkeypatch.setattr(Host, "start", serve)


@pytest.fixture
def _from_init(monkeypatch: pytest.MonkeyPatch) -> None:
    pretend_init(monkeypatch)


@pytest.mark.usefixtures("_from_init")
@pytest.mark.parametrize("size", [1, 3])
def test_route_history_outlasts_compaction(size: int) -> None:
    async def check(cluster: Cluster) -> None:
        host = cluster.hosts[-1]
        for key in (ROUTE, b"gateway/members/a", b"other"):
            await host.put(key, b"1")
            await host.call("delete_range", t.DeleteRangeRequest(key))
        await host.call("compact", t.CompactionRequest(host.machine.store.revision))
        await cluster.wait_equal()
        for each in cluster.hosts:
            assert list(each.machine.policies) == [POLICY]
            kept = [row for batch in each.machine.store.retained.view() for row in batch]
            assert {row.record.key for row in kept} == {ROUTE}

    run_scenario(check, 1, size=size)


@pytest.mark.usefixtures("_from_init")
def test_deleted_policy_does_not_return() -> None:
    async def check(cluster: Cluster) -> None:
        await cluster[0].call("policy_delete", t.PolicyDeleteRequest(POLICY.prefix))
        await asyncio.sleep(5.0)
        assert not list(cluster[0].machine.policies)

    run_scenario(check, 1, size=1)


def test_other_clusters_get_no_policy() -> None:
    async def check(cluster: Cluster) -> None:
        await asyncio.sleep(5.0)
        assert cluster[0].machine.policies.revision == 0

    run_scenario(check, 1, size=1)


class Certificates:
    """Gives each dialer a certificate: a member that of its own host, by default."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.hosts: dict[int, str] = {}
        monkeypatch.setattr(Handshake, "certificate", property(self._of))

    def issue(self, *hosts: Host) -> None:
        for host in hosts:
            self.hosts[host.known_id] = host_and_port(host.config.own_peer_urls[0])[0]

    def _of(self, handshake: Handshake) -> dict[str, Any] | None:
        host = self.hosts.get(int(handshake.headers.get("kvstore-from", "0"), 16))
        kind = "IP Address" if host and host[0].isdigit() else "DNS"
        return {"subjectAltName": [(kind, host)]} if host else None


async def dial(cluster: Cluster, target: Host) -> Member:
    """Connect as a member that has just been added would."""
    stranger = Member(cluster.loop, STRANGER)
    stranger.network = HttpNetwork(
        target.node.cluster_id,
        STRANGER,
        (),
        random.Random(1),
        SILENCE_SECONDS,
        listen=cluster.loop.wire.listen,
    )
    await stranger.start()
    stranger.network.set_peers({target.member_id: target.config.listen_peer_urls})
    await asyncio.sleep(5.0)
    return stranger


async def is_admitted(cluster: Cluster, target: Host) -> bool:
    stranger = await dial(cluster, target)
    await stranger.network.stop()
    return bool(stranger.links)


@pytest.mark.parametrize("is_from_init", [True, False])
def test_removed_members_certificate_is_rejected_only_in_a_cluster_from_init(
    monkeypatch: pytest.MonkeyPatch, *, is_from_init: bool
) -> None:
    certificates = Certificates(monkeypatch)
    if is_from_init:
        pretend_init(monkeypatch)

    async def check(cluster: Cluster) -> None:
        *staying, leaving = cluster.hosts
        certificates.issue(*cluster.hosts)
        certificates.hosts[STRANGER] = certificates.hosts[leaving.member_id]
        assert await is_admitted(cluster, staying[0])

        await leaving.stop()
        await asyncio.sleep(10.0)
        await staying[0].call("member_remove", t.MemberRemoveRequest(leaving.known_id))
        await asyncio.sleep(1.0)
        for host in staying:
            assert await is_admitted(cluster, host) != is_from_init
        # It still learns that it was removed.
        await leaving.start()
        assert "was removed" in str(await leaving.node.failed)

    run_scenario(check, 1, size=3)


@pytest.mark.usefixtures("_from_init")
def test_link_from_a_time_without_a_leader_is_checked_once_there_is_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    certificates = Certificates(monkeypatch)

    async def check(cluster: Cluster) -> None:
        target, *others = cluster.hosts
        certificates.issue(*cluster.hosts)
        certificates.hosts[STRANGER] = "former.example"
        for host in others:
            host.crash()
        await asyncio.sleep(10.0)
        stranger = await dial(cluster, target)
        assert stranger.network.is_up(target.member_id)
        for host in others:
            await host.start()
        await asyncio.sleep(20.0)
        assert not stranger.network.is_up(target.member_id)
        assert "no current member's host" in stranger.network.link_error(target.member_id)
        assert all(target.node.view.is_linked(host.member_id) for host in others)
        await stranger.network.stop()

    run_scenario(check, 1, size=3)


@pytest.mark.usefixtures("_from_init")
def test_member_that_missed_an_addition_gets_a_snapshot_from_the_new_member(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    certificates = Certificates(monkeypatch)

    async def check(cluster: Cluster) -> None:
        operator, replica = Operator(cluster), cluster.new_host()
        await operator.add(replica, replica=True)
        await replica.stop()
        new = cluster.new_host()
        await operator.add(new)
        certificates.issue(*cluster.hosts)
        leader = await cluster.wait_leader()
        await leader.call("move_leader", t.MoveLeaderRequest(new.member_id))
        for _ in range(200):
            await new.put(b"key", b"value")
        await replica.start()
        await cluster.wait_equal()
        assert new.node.view.leads
        assert replica.machine.store.get(b"key") is not None

    run_scenario(check, 1, size=3, snapshot_count=20, snapshot_catchup_entries=5)
