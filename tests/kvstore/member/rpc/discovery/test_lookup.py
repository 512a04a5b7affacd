"""Own checks and kept instances in the lookups of a three-member cluster."""

import asyncio
import json
from unittest.mock import patch

import pytest

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.rpc.discovery import health_reports
from kvstore.member.rpc.records.health import MARGIN_SECONDS
from tests.kvstore.member.api.rest_client import RestClient
from tests.support.cluster import Cluster
from tests.support.scenario import run_scenario, scenario

WEB, KEY = "/v1/services/web", "services/web/1"
VALUE = b'{"address":"a:1","health":"/"}'


async def selected(cluster: Cluster, query: str = "?passing") -> dict[str, str]:
    """Return the statuses by instance, on which all members must agree."""
    first, *others = [
        (await RestClient(h)("GET", WEB + query)).json["instances"] for h in cluster.up
    ]
    assert all(each == first for each in others)
    return {each["instance"]: each["status"] for each in first}


async def register(cluster: Cluster, ttl: int) -> int:
    await RestClient(cluster[0])("PUT", f"{WEB}/1?ttl={ttl}", VALUE)
    return (await cluster[0].range(KEY.encode())).kvs[0].lease


async def gateway(cluster: Cluster, ttl: int = 600, **fields: object) -> int:
    """Publish the record of a gateway that has applied all changes."""
    client = RestClient(cluster[0])
    applied = {"services/": (await client("GET", WEB)).revision}
    record = json.dumps({"revisions": applied, "expired": {}, **fields}).encode()
    return (await client("PUT", f"/v1/kv/gateway/members/a/1?ttl={ttl}", record)).revision


@scenario()
async def test_own_result_applies_only_to_its_registration(cluster: Cluster) -> None:
    lease, written = await register(cluster, 600), 0
    before = await cluster[0].range(b"services/", b"services0")
    for status in ("passing", "failing"):
        report = t.HealthReportRequest(KEY.encode(), lease, status == "failing")
        written = (await cluster[1].call("health_report", report)).header.revision
        assert await selected(cluster, "") == {"1": status}
        assert (await RestClient(cluster[2])("GET", f"{WEB}/1")).json["status"] == status
        assert (await cluster[2].call("health_report", report)).header.revision == written
    assert await cluster[0].get(b"__kvstore/health/services/web/1\0%d" % lease) == b"failing"
    assert (await cluster[0].range(b"services/", b"services0")).kvs == before.kvs
    watch = f"{WEB}?watch&passing&revision={written - 1}"
    assert await RestClient(cluster[2]).events(watch, 1) == [f"delete {written}"]
    await register(cluster, 500)
    assert await selected(cluster) == {"1": "unchecked"}


@scenario()
async def test_result_that_is_not_renewed_expires(cluster: Cluster) -> None:
    report = t.HealthReportRequest(KEY.encode(), await register(cluster, 10))
    await cluster[0].call("health_report", report)
    assert await selected(cluster) == {"1": "passing"}
    for _ in range(9):
        await asyncio.sleep(5)
        await register(cluster, 10)
    assert await selected(cluster) == {"1": "unchecked"}


@scenario()
async def test_requests_are_bounded(cluster: Cluster) -> None:
    lease, longest = await register(cluster, 600), KEY.encode().ljust(t.INSTANCE_KEY_BYTES_MAX)
    with patch.object(health_reports, "SERVICE_SURPLUS_MAX", 0):
        await cluster[0].call("health_report", t.HealthReportRequest(longest, lease))
        for key, number, message in (
            (b"config/a", lease, "must start with services/"),
            (b"services/web", lease, "must start with services/SERVICE/"),
            (longest + b"x", lease, "at most 1024 bytes"),
            (longest, 1, "lease not found"),
            (KEY.encode(), lease, "too many health results"),
        ):
            with pytest.raises(KvError, match=message):
                await cluster[0].call("health_report", t.HealthReportRequest(key, number))
    missing = [t.MissingInstance()] * (t.KEPT_MAX + 1)
    with pytest.raises(KvError, match="at most 1000"):
        await cluster[0].call("expiries", t.ExpiriesRequest(b"services/", missing))


@scenario()
async def test_one_service_cannot_use_up_the_results_of_another(cluster: Cluster) -> None:
    lease = await register(cluster, 600)

    async def report(key: str) -> None:
        await cluster[0].call("health_report", t.HealthReportRequest(key.encode(), lease))

    with patch.multiple(health_reports, SERVICE_SURPLUS_MAX=2, CLUSTER_SURPLUS_MAX=2):
        for key in ("services/a/1", "services/a/2", "services/b/1"):
            await report(key)
        with pytest.raises(KvError, match="under 'services/a/'"):
            await report("services/a/3")
        with pytest.raises(KvError, match="under 'services/'"):
            await report("services/b/2")
        await report(KEY)
    assert await selected(cluster) == {"1": "passing"}


@scenario()
async def test_early_result_expires_unless_its_instance_registers(cluster: Cluster) -> None:
    lease = await register(cluster, 600)
    report = t.HealthReportRequest(b"services/web/2", lease, failing=True)
    await cluster[0].call("health_report", report)
    await cluster[0].call("health_report", t.HealthReportRequest(b"services/web/3", lease))
    await cluster[0].call("put", t.PutRequest(report.key, VALUE, lease))
    await cluster[0].call("health_report", report)
    await asyncio.sleep(MARGIN_SECONDS + 5)
    stored = await cluster[0].range(t.HEALTH_PREFIX + b"services/", t.HEALTH_PREFIX + b"services0")
    assert [each.value for each in stored.kvs] == [b"failing"]


@scenario()
async def test_expired_instance_is_kept_without_a_gap(cluster: Cluster) -> None:
    await register(cluster, 3)
    watch = f"{WEB}?watch&passing&revision={await gateway(cluster)}"
    events = asyncio.ensure_future(RestClient(cluster[1]).events(watch, 2))
    await asyncio.sleep(5)
    assert (await selected(cluster), await selected(cluster, "")) == ({"1": "kept"}, {})
    await gateway(cluster, expired={KEY: VALUE.decode()})
    await asyncio.sleep(1)
    assert await selected(cluster) == {"1": "kept"}
    dropped = await gateway(cluster)
    assert await selected(cluster) == {}
    assert await events == [f"put {dropped - 2}", f"delete {dropped}"]


@scenario()
async def test_kept_instance_survives_a_leader_change_and_a_restart(cluster: Cluster) -> None:
    await register(cluster, 3)
    await asyncio.sleep(5)
    assert await selected(cluster) == {}
    await gateway(cluster, expired={KEY: VALUE.decode()})
    (leader := await cluster.wait_leader()).crash()
    await cluster.wait_leader(other_than=leader)
    await leader.start()
    await cluster.wait_equal()
    assert await selected(cluster) == {"1": "kept"}


@pytest.mark.parametrize(
    ("method", "target", "body"),
    [
        ("DELETE", f"{WEB}/1", b""),
        ("DELETE", f"/v1/kv/{KEY}", b""),
        ("PUT", f"{WEB}/1?draining", b""),
        ("PUT", f"{WEB}/2?ttl=60", VALUE),
        ("PUT", f"{WEB}/2?ttl=60", b"b:2"),
    ],
)
def test_keeping_ends_without_waiting_for_the_gateway(
    method: str, target: str, body: bytes
) -> None:
    async def check(cluster: Cluster) -> None:
        await register(cluster, 3)
        await asyncio.sleep(5)
        await gateway(cluster, expired={KEY: VALUE.decode()})
        assert await selected(cluster) == {"1": "kept"}
        await RestClient(cluster[1])(method, target, body)
        assert "1" not in await selected(cluster)
        await register(cluster, 3)
        assert ((await selected(cluster, ""))["1"] == "draining") == ("draining" in target)

    run_scenario(check, 1)


@pytest.mark.long
@scenario()
async def test_failure_outlasts_the_gateway_for_a_minute(cluster: Cluster) -> None:
    await register(cluster, 3)
    await gateway(cluster, 5, unhealthy=[KEY])
    await asyncio.sleep(70)
    await register(cluster, 600)
    assert await selected(cluster, "") == {"1": "failing"}
    await asyncio.sleep(62)
    assert await selected(cluster) == {"1": "unchecked"}
