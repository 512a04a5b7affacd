"""A report renews a registration with exactly the permissions of the separate calls."""

import asyncio
from unittest import mock

import pytest

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.api.json import report_decoder
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.member.rpc.rollouts import known_reports
from kvstore.member.rpc.rollouts.reports import Reports
from tests.kvstore.member.rpc.keyring import READ, READWRITE, WRITE, add_user, enable, log_in
from tests.kvstore.member.rpc.rollouts.support import SHOP, report, status, upgraded
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario

KEY = b"services/web/a"
CONFIG = READ, b"shop/", b"shop0"


async def register(host: Host, key: bytes = KEY) -> t.Renewal:
    lease = (await host.call("lease_grant", t.LeaseGrantRequest(10))).ID
    await host.call("put", t.PutRequest(key, b"a:1", lease))
    return t.Renewal(key, lease)


async def renew(
    host: Host, renewal: t.Renewal, caller: CallContext = ANONYMOUS_CALLER
) -> t.RenewalResult | None:
    request = t.ConfigReportRequest(SHOP, renewal=renewal)
    response: t.ConfigReportResponse = await host.call("config_report", request, caller)
    return response.renewal


def test_only_small_and_recent_requests_stay_decoded() -> None:
    times = [0.0]
    decode = report_decoder.ReportDecoder(100, lambda: times[-1]).decode
    body = b"{}".ljust(report_decoder.BODY_BYTES_MAX)
    first = decode(body)
    assert decode(body + b" ") is not decode(body + b" ")
    for repeated in (body, body, b"{}", b"{}"):
        times.append(times[-1] + report_decoder.GENERATION_SECONDS)
        assert (decode(repeated) is first) == (repeated is body)
    assert decode(body) is not first


def test_requests_of_a_large_fleet_stay_decoded_up_to_a_size() -> None:
    decode = report_decoder.ReportDecoder(100, lambda: 0.0).decode
    bodies = [(b'{"revision": %d}' % number).ljust(450) for number in range(12_000)]
    first = list(map(decode, bodies))
    assert all(decode(body) is request for body, request in zip(bodies, first, strict=True))
    with mock.patch.object(report_decoder, "GENERATION_BYTES_MAX", 1):
        decode(b"{}")
        assert decode(bodies[0]) is not first[0]


@scenario()
async def test_renewal_needs_permission_for_the_key_and_for_the_lease(cluster: Cluster) -> None:
    await upgraded(cluster)
    host, _ = await cluster.followers()
    for name, kind in (("reader", READ), ("writer", WRITE), ("owner", READWRITE)):
        await add_user(host, name, CONFIG, (kind, KEY, b""))
    own, foreign = await register(host), await register(host, b"services/db/a")
    await enable(host)
    for name in ("reader", "writer"):
        assert await renew(host, own, await log_in(host, name)) is None
    owner = await log_in(host, "owner")
    for _ in range(5):
        assert await renew(host, foreign, owner) is None
        result = await renew(host, t.Renewal(KEY, foreign.lease), owner)
        assert result is not None
        assert result.ttl == 0
        await renew(host, own, owner)
        await asyncio.sleep(3)
    assert host.machine.store.get(KEY) is not None
    assert host.machine.store.get(foreign.key) is None


@scenario(size=1)
async def test_rejected_report_still_renews_the_registration(cluster: Cluster) -> None:
    renewal = await register(host := await upgraded(cluster))
    for _ in range(5):
        with pytest.raises(KvError, match="revision"):
            await report(host, revision=-1, renewal=renewal)
        await asyncio.sleep(3)
    assert await host.get(KEY) is not None


@scenario(size=1)
async def test_only_the_stored_health_result_is_renewed(cluster: Cluster) -> None:
    lease = (await register(host := await upgraded(cluster))).lease
    await host.call("health_report", t.HealthReportRequest(KEY, lease, failing=True))
    for health in ("passing", "failing"):
        result = await renew(host, t.Renewal(KEY, lease, health))
        assert result is not None
        assert result.has_health == (health == "failing")


@scenario(size=1)
async def test_repeated_report_is_authorized_and_belongs_to_its_user(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    for name in ("first", "second"):
        await add_user(host, name, CONFIG)
    await add_user(host, "stranger")
    root = await enable(host)
    for name in ("first", "first", "second", "second"):
        await report(host, SHOP, await log_in(host, name))
    with pytest.raises(KvError, match="permission denied"):
        await report(host, SHOP, await log_in(host, "stranger"))
    instances = (await status(host, caller=root)).instances
    assert sorted(each.user for each in instances) == ["first", "second"]


@scenario(size=1)
async def test_repeated_reports_are_processed_only_beyond_the_limit(cluster: Cluster) -> None:
    host, other = await upgraded(cluster), t.Reporter([b"shop/"], "b", "first")
    with mock.patch.object(known_reports, "KNOWN_MAX", 1):
        for reporter in (SHOP, SHOP, other, other):
            await report(host, reporter)
        with mock.patch.object(Reports, "_fill", autospec=True, side_effect=Reports._fill) as fill:
            await report(host, SHOP)
            assert fill.call_count == 0
            await report(host, other)
            assert fill.call_count == 1
