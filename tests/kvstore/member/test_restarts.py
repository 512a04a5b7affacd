"""A finding that rests on a member's memory outlasts the restart of each member in turn.

Each row causes a condition, and returns a function that observes it through one member.
``tests/e2e/monitoring/test_restarts.py`` adds real processes, gateways, agents and an upgrade.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from kvstore import types as t
from kvstore.health import cluster_checks, member_checks, setup_warnings
from kvstore.health.models import ClusterHealth
from kvstore.member.metrics import services
from kvstore.member.metrics.definition import families
from kvstore.member.node.peer_notes import PULL_SECONDS
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.api.rest_readers import define
from tests.kvstore.member.rpc.credentials.support import create, set_up
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.restarts import restart, snapshot_everywhere
from tests.support.scenario import run_scenario

type Observer = Callable[[Host], Awaitable[object]]
URL = "/v1/config?prefix=base/&prefix=prod/&required&format=json"
LIMIT_SECONDS = 30.0
"""Replaces the limits of a day or more. No member runs this long between two restarts."""


async def findings(host: Host, caller: CallContext = ANONYMOUS_CALLER) -> set[str]:
    health: ClusterHealth = await host.call("cluster_health", t.StatusRequest(), caller)
    return {each.id for each in (*health.problems, *health.warnings)}


def has_finding(name: str, caller: CallContext = ANONYMOUS_CALLER) -> Observer:
    async def observe(host: Host) -> bool:
        return name in await findings(host, caller)

    return observe


async def read_once(cluster: Cluster) -> None:
    client = RestClient(cluster[0])
    await client("PATCH", "/v1/config?prefix=base/", b'{"port": 1}')
    await client("PATCH", "/v1/config?prefix=prod/", b'{"host": "db1"}')
    await client(
        "PUT", "/v1/policies/base/", b'{"schema": {"properties": {"port": {"type": "integer"}}}}'
    )
    await RestClient(cluster[0], replace(ANONYMOUS_CALLER, address="10.0.0.7"))("GET", URL)


async def defined_service(cluster: Cluster) -> Observer:
    await read_once(cluster)
    await define(cluster[0], "shop")

    async def observe(host: Host) -> list[str]:
        target = "/v1/config?prefix=prod/&dry_run&force"
        response = await RestClient(host)("PATCH", target, b'{"port": "many"}')
        return [each.partition(":")[0] for each in response.json["warnings"]]

    return observe


async def age_of_read(cluster: Cluster) -> Observer:
    await read_once(cluster)
    (before,) = (await cluster[0].call("config_readers", t.ConfigReadersRequest())).readers

    async def observe(host: Host) -> bool:
        (reader,) = (await host.call("config_readers", t.ConfigReadersRequest())).readers
        is_as_old = -500 < reader.time - before.time < 50
        return is_as_old and replace(reader, time=before.time) == before

    return observe


async def backup(cluster: Cluster) -> Observer:
    async def download() -> None:
        async for _ in cluster[0].node.storage.exports.stream():
            pass

    await cluster[0].running.finish(download())
    return has_finding("no-backup")


async def lack_of_backups(cluster: Cluster) -> Observer:
    await asyncio.sleep(LIMIT_SECONDS)
    return has_finding("backup-old")


async def recent_compaction(cluster: Cluster) -> Observer:
    await cluster[0].put(b"k", b"v")
    await cluster[0].call("compact", t.CompactionRequest(cluster[0].machine.store.revision))
    return has_finding("no-compaction")


async def old_compaction(cluster: Cluster) -> Observer:
    """The compaction follows the last snapshot, so each start applies it again."""
    await recent_compaction(cluster)
    compacted_at = cluster.loop.now

    async def observe(host: Host) -> bool:
        health: ClusterHealth = await host.call("cluster_health", t.StatusRequest())
        ages = [each.compaction_age_seconds for each in health.members]
        return ages == pytest.approx([cluster.loop.now - compacted_at] * 3, abs=1)

    return observe


async def waiting_learner(cluster: Cluster) -> Observer:
    await asyncio.sleep(6)
    await cluster[0].call("member_add", t.MemberAddRequest(["http://m3:2380"], isLearner=True))
    await cluster.new_host().join()
    await asyncio.sleep(LIMIT_SECONDS + 6)

    async def observe(host: Host) -> bool:
        # A start does not wait for its link with a learner.
        await cluster.wait(lambda: host.node.view.is_linked(cluster[3].member_id))
        return "learner-waits" in await findings(host)

    return observe


async def expiring_token(cluster: Cluster) -> Observer:
    root = await set_up(cluster)
    web = await create(cluster[0], root, "web", ttl=86_400)
    await cluster[0].call("range", t.RangeRequest(b"app/k"), web)
    return has_finding("token-expires", root)


async def down_services(host: Host) -> object:
    verdicts = (await host.call("service_health", t.ServiceHealthRequest())).services
    (family,) = families(services.METRICS, host.service.handlers.dead_services)
    return [each.reason for each in verdicts], [count for _, count in family.samples]


async def crashed_service(cluster: Cluster) -> Observer:
    report = t.HealthReportRequest(b"services/web/a", failure="crash")
    await cluster[0].call("health_report", report)
    return down_services


async def expired_service(cluster: Cluster) -> Observer:
    lease = (await cluster[0].grant(5)).ID
    for key in (b"services/web/a", b"services/web/b"):
        await cluster[0].put(key, b"host:80", lease=lease)
    await asyncio.sleep(10)
    return down_services


class Condition(NamedTuple):
    """A row of the table.

    Attributes:
        in_snapshot: Whether the members take a snapshot, and so cannot learn it from their logs.
    """

    cause: Callable[[Cluster], Awaitable[Observer]]
    expected: object
    in_snapshot: bool = True


CONDITIONS = (
    Condition(defined_service, ["service shop reads base/ + prod/ in json format"]),
    Condition(age_of_read, True),
    Condition(backup, False),
    Condition(lack_of_backups, True),
    Condition(recent_compaction, False),
    Condition(old_compaction, True, in_snapshot=False),
    Condition(waiting_learner, True),
    Condition(expiring_token, True),
    Condition(crashed_service, (["no instances, a failed: crash"], [1])),
    Condition(expired_service, (["none serving, 2 expired"], [1])),
)


@pytest.mark.parametrize("is_graceful", [True, pytest.param(False, marks=pytest.mark.release)])
@pytest.mark.parametrize("condition", CONDITIONS, ids=lambda each: each.cause.__name__)
def test_finding_outlasts_a_rolling_restart(
    condition: Condition, is_graceful: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(member_checks, "LEARNER_SECONDS", LIMIT_SECONDS)
    if condition.cause is lack_of_backups:
        for module in (setup_warnings, cluster_checks):
            monkeypatch.setattr(module, "BACKUP_CRITICAL_SECONDS", LIMIT_SECONDS)

    async def work(cluster: Cluster) -> None:
        voters = list(cluster.hosts)
        await cluster.wait(lambda: all(each.machine.state_format >= 8 for each in voters))
        observe = await condition.cause(cluster)
        if condition.in_snapshot:
            await snapshot_everywhere(cluster)
        if not is_graceful:
            await asyncio.sleep(PULL_SECONDS + 1)
        for host in voters:
            assert await observe(host) == condition.expected
            await restart(cluster, host, is_graceful=is_graceful)
            assert await observe(host) == condition.expected
        for host in voters:
            assert await observe(host) == condition.expected

    run_scenario(work, 1, auto_compaction_retention="0", auto_compaction_near_quota=False)
