"""The member's part in judging by traffic: the services to count, their sums, and the options."""

import json
from typing import Any
from unittest import mock

import msgspec
import pytest

from kvstore import types as t
from kvstore.client.discovery.gateway_status import Gateway
from kvstore.errors import KvError
from kvstore.rollouts.machine import forecast
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.keyring import READ, add_user, enable, log_in
from tests.kvstore.member.rpc.rollouts.support import (
    ended,
    planned,
    report,
    start,
    status,
    target_all,
    update,
    upgraded,
)
from tests.support.cluster import Cluster
from tests.support.rollout_fleet import running
from tests.support.scenario import scenario

KEY = "services/shop/a"
CHANGE = {b"shop/rps": b"2"}


@scenario(size=1)
async def test_gateways_learn_the_readable_services_that_have_canaries(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await add_user(host, "gateway", (READ, b"services/shop/", b"services/shop0"))
    root, gateway = await enable(host), await log_in(host, "gateway")

    async def listed() -> list[tuple[str, bool, list[str]]]:
        request = t.RolloutServicesRequest(b"services/")
        services = (await host.call("rollout_services", request, gateway)).services
        return [(each.name, each.follows_rollback, each.canaries) for each in services]

    canaries = [
        t.Canary("1", "a", registration=KEY),
        t.Canary("2", "b", registration="services/x/b"),
    ]
    for is_retry in (False, True):
        await start(host, planned(host, CHANGE), root)
        assert await listed() == []
        await update(host, t.RolloutAction.STEP, root, step=1, canaries=canaries)
        assert await listed() == [("shop", is_retry, ["a"])]
        assert (await update(host, t.RolloutAction.ABORT, root)).exposed == ["a", "b"]
        assert await listed() == []


@scenario(size=1)
async def test_counts_are_summed_over_all_processes_unless_one_has_none(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await host.put(KEY.encode(), b'{"address":"host:80","health":"/"}')
    await report(host, service="shop")
    lease = (await host.grant(60)).ID

    async def publish(name: bytes, **fields: Any) -> t.InstanceHealth:
        record = Gateway(revisions={"services/": 100}, **fields)
        await host.put(b"gateway/members/" + name, msgspec.json.encode(record), lease=lease)
        return (await status(host)).instances[0].health or t.InstanceHealth()

    traffic = {KEY: (t.Traffic(4, 2, 1, [1]), t.Traffic(9))}
    first = await publish(b"g/1", traffic=traffic, counts_traffic=True, unhealthy=[KEY])
    both = await publish(b"h/1", traffic=traffic, counts_traffic=True)
    assert (both.traffic, both.earlier_traffic) == (t.Traffic(8, 4, 2, [2]), t.Traffic(18))
    assert first.source != both.source
    assert (first.state, both.state) == (t.HEALTH_FAILING, t.HEALTH_PASSING)
    last = {KEY: [(2, 1), (5, 1)]}
    await publish(b"g/1", last_traffic=last)
    both = await publish(b"h/1", last_traffic=last, counts_traffic=True)
    assert both.last_traffic == [t.Traffic(4, 2), t.Traffic(10, 2)]
    await publish(b"g/1", counts_traffic=True)
    assert (await publish(b"rejected/1")).traffic is None


@scenario(size=1)
async def test_listing_shows_which_instances_get_no_requests(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await report(host, service="shop")
    for field, is_drained in (
        ('"draining":true', True),
        ('"weight":0', True),
        ('"weight":1', False),
    ):
        await host.put(KEY.encode(), b'{"address":"host:80",%b}' % field.encode())
        assert (await status(host)).instances[0].is_drained == is_drained


@scenario(size=1)
async def test_record_warns_before_the_commit_unless_traffic_is_required(cluster: Cluster) -> None:
    async with running(cluster, 2) as fleet:
        host, driving = cluster[0], await fleet.begin(b"2")
        await cluster.wait(lambda: any("step 2" in line for line in fleet.lines))
        [current] = (await status(host)).rollouts
        assert (current.in_progress, [current.unjudged]) == (True, fleet.warnings)
        assert (await driving).verdict == "inconclusive"

        body = {"changes": [{"key": "shop/rps", "value": "3"}], "bake_ms": 0}
        options = {"ignore": ["latency"], "require_traffic": True}
        rest = RestClient(host)
        preview = await rest("POST", "/v1/rollouts/shop/?dry_run", json.dumps(body).encode())
        [warning] = preview.json["warnings"]
        assert warning.startswith("will not be judged by traffic: shop-0")
        rejected = await rest("POST", "/v1/rollouts/shop/", json.dumps(body | options).encode())
        assert "--require-traffic cannot be met" in rejected.json["message"]

        # The registrations may also disappear after the start.
        with mock.patch.object(forecast, "unjudged", return_value=[]):
            started = await rest("POST", "/v1/rollouts/shop/", json.dumps(body | options).encode())
        assert started.json | options == started.json
        result = await ended(host)
        assert (result.state_name, result.verdict) == ("rolled_back", "inconclusive")
        assert result.reason.endswith("(no registration is known), and --require-traffic is set")


@scenario(size=1)
async def test_every_rest_route_that_starts_a_rollout_returns_its_warnings(
    cluster: Cluster,
) -> None:
    host = await upgraded(cluster)
    await host.put(b"shop/rps", b"0")
    past = host.machine.store.revision
    await host.put(b"shop/rps", b"1")
    await host.put(KEY.encode(), b'{"address":"host:80","health":"/"}')
    await report(host, service="shop")
    rest, document = RestClient(host), "/v1/config?prefix=shop/&steps=1"
    for method, path, body in (
        ("POST", "/v1/rollouts/shop/", b'{"changes": [{"key": "shop/rps", "value": "2"}]}'),
        ("POST", f"/v1/revert/shop/?revision={past}&steps=1", b""),
        ("PUT", f"{document}&format=json", b'{"rps": 2}'),
        ("PATCH", document, b'{"rps": 2}'),
        ("PATCH", f"{document}&dry_run", b'{"rps": 2}'),
    ):
        warnings = (await rest(method, path, body)).json["warnings"]
        assert warnings == ["will not be judged by traffic: a (no gateway is running)"], path
        for each in (await status(host)).rollouts:
            if not each.in_progress:
                continue
            abort = json.dumps({"id": each.id, "action": "abort"}).encode()
            aborted = await rest("PATCH", "/v1/rollouts/shop/", abort)
            assert aborted.status == 200, aborted.body


@scenario(size=1)
async def test_invalid_options_and_verdicts_are_rejected(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    invalid: dict[str, dict[str, Any]] = {
        "unknown signal 'speed'": {"ignore": ["speed"]},
        "at least one signal": {"ignore": list(t.SIGNALS)},
        "cannot be used with --no-health": {"require_traffic": True, "no_health": True},
    }
    for message, options in invalid.items():
        with pytest.raises(KvError, match=message):
            await start(host, planned(host, CHANGE, **options))
    await start(host, planned(host, CHANGE, require_traffic=True))
    with pytest.raises(KvError, match="verdict must be one of"):
        await target_all(host, verdict="fine")


@scenario(size=1)
async def test_record_keeps_the_counts_of_a_step_and_of_the_commit(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await start(host, planned(host, CHANGE))
    assert (await update(host, t.RolloutAction.STEP, step=1, reason="0 of 9")).reason == "0 of 9"
    await update(host, t.RolloutAction.COMMIT, reason="1 of 40")
    assert (await ended(host)).reason == "1 of 40"


@scenario(size=1)
async def test_listing_marks_a_version_without_a_share_if_routes_are_readable(
    cluster: Cluster,
) -> None:
    host = await upgraded(cluster)
    await report(host, service="shop")
    await host.put(KEY.encode(), b'{"address":"host:80","version":"2"}')

    async def is_standby(**options: Any) -> bool:
        # Virtual time would not wait for the parser's thread.
        inline = mock.AsyncMock(side_effect=lambda work, *arguments: work(*arguments))
        with mock.patch("asyncio.to_thread", inline):
            [instance] = (await status(host, b"shop/", keys=[b"shop/a"], **options)).instances
        assert instance.health is not None
        return instance.health.is_standby

    assert not await is_standby()
    old, new = "{service: shop, version: 1}", "{service: shop, version: 2, weight: %d}"
    for targets, expected in (
        ("{service: mail}", False),
        (f"{old}, {new % 1}", False),
        (f"{{service: shop}}, {new % 0}", False),
        (old, True),
        (f"{old}, {new % 0}", True),
    ):
        await host.put(b"gateway/routes/shop", f"targets: [{targets}]".encode())
        assert await is_standby() == expected, targets
    await host.put(b"gateway/routes/preview", f"host: preview\ntargets: [{new % 1}]".encode())
    assert await is_standby()
    await add_user(host, "ann", (READ, b"s", b"t"))
    await enable(host)
    assert not await is_standby(caller=await log_in(host, "ann"))
