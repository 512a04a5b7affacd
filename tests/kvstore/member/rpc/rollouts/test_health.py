"""Rollouts, lookups, commands and the console agree about the health of an instance."""

import asyncio
from itertools import combinations_with_replacement, product
from typing import Any
from unittest import mock

import msgspec

from kvstore import types as t
from kvstore.client.discovery.gateway_status import Gateway, instance_states
from kvstore.member.api.rest import service_states
from kvstore.routes.dry_run import unhealthy_instances
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.keyring import READ, add_user, enable, log_in
from tests.kvstore.member.rpc.rollouts.support import report, status, upgraded
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

NAME = "services/shop/a"
KEY, VALUE = NAME.encode(), b'{"address":"host:80","health":"/"}'
VIEWS: dict[str, dict[str, Any]] = {
    "passes": {},
    "starts": {"starting": [NAME]},
    "ejects": {"aside": [NAME]},
    "fails": {"aside": [NAME], "unhealthy": [NAME]},
}


@scenario(size=1)
async def test_every_reader_sees_the_same_state(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await report(host, service="shop")
    rest, seen = RestClient(host), set()
    fleets = [each for size in range(4) for each in combinations_with_replacement(VIEWS, size)]
    for views, own_fails in product(fleets, (None, False, True)):
        lease = (await host.grant(60)).ID
        await host.put(KEY, VALUE, lease=lease)
        if own_fails is not None:
            await host.call("health_report", t.HealthReportRequest(KEY, lease, own_fails))
        running = [
            Gateway(f"{number}/1", revisions={"services/": 10**6}, **VIEWS[v])
            for number, v in enumerate(views)
        ]
        for each in running:
            key = f"gateway/members/{each.name}".encode()
            await host.put(key, msgspec.json.encode(each), lease=lease)

        lookup = await host.call("lookup", t.LookupRequest(KEY))
        health = (await status(host)).instances[0].health
        assert health is not None
        state = health.state
        assert (state == "failing") == (lookup.statuses == ["failing"])
        assert health.has_gateway == bool(views)
        assert instance_states(running, lookup.kvs, {KEY: lookup.statuses[0]}) == {KEY: state}
        listed = (await rest("GET", "/v1/service-states?service=shop")).json["states"]
        assert listed.get(NAME, "passing") == (state or "unchecked")
        (summary,) = (await rest("GET", "/v1/service-summaries")).json["services"]
        assert summary["not_serving"] == ({} if state in ("", "passing") else {state: 1})
        if not own_fails:
            is_avoided = KEY in unhealthy_instances({KEY: VALUE}, running)
            assert is_avoided == (state not in ("", "passing"))
        seen.add(state)
        await host.call("lease_revoke", t.LeaseRevokeRequest(lease))
    assert seen == {"", "starting", "passing", "ejected", "failing"}


@scenario(size=1)
async def test_states_are_paginated_and_need_read_permission(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    for key in (b"services/mail/a", KEY, b"services/shop/b"):
        await host.put(key, VALUE)
    rest = RestClient(host)
    with mock.patch.object(service_states, "INSTANCES_MAX", 2):
        page = (await rest("GET", "/v1/service-states")).json
        assert (len(page["states"]), page["next"]) == (2, "services/shop/b")
        page = (await rest("GET", "/v1/service-states?start=services/shop/b")).json
        assert (page["states"], page["next"]) == ({"services/shop/b": "unchecked"}, "")
    await add_user(host, "ann", (READ, b"services/shop/", b"services/shop0"))
    await enable(host)
    rest.caller = await log_in(host, "ann")
    for query, code in (("?service=shop", 200), ("?service=mail", 403), ("", 403)):
        assert (await rest("GET", f"/v1/service-states{query}")).status == code


@scenario(size=1)
async def test_forked_worker_has_the_registration_of_its_instance(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await report(host, t.Reporter([b"shop/"], "shop-1-4711", "1", "", "program"), service="shop")
    assert [each.registration for each in (await status(host)).instances] == [
        "services/shop/shop-1"
    ]


@scenario(size=1)
async def test_services_that_share_a_prefix_each_keep_an_instance(cluster: Cluster) -> None:
    host = await upgraded(cluster)

    async def send(name: str, turn: str = "") -> None:
        fields: dict[str, Any] = {
            "reload": "restart",
            "program": name,
            "service": name[:4],
            "turn": turn,
        }
        await report(host, t.Reporter([b"shop/"], name, "1"), **fields)

    for name in ("shop-1", "shop-2", *(f"mail-{number}" for number in range(6))):
        await send(name)
    for name in ("shop-1", "shop-2", "mail-1") * 2:
        await send(name, t.TURN_WANTED)
    down = [each.name for each in (await status(host)).instances if each.turn == t.TURN_DOWN]
    assert down == ["mail-1", "shop-1"]


@scenario(size=1)
async def test_listing_reports_how_a_registration_ended(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await report(host, service="shop", ttl=300)
    assert (await status(host)).instances[0].departure == ""
    drained = b'{"address":"host:80","draining":true}'
    for value, departure in ((VALUE, "removed"), (drained, "drained"), (VALUE, "")):
        lease = (await host.grant(5)).ID
        await host.put(KEY, value, lease=lease)
        if departure:
            await host.call("lease_revoke", t.LeaseRevokeRequest(lease))
        await asyncio.sleep(10)
        [instance] = (await status(host)).instances
        assert (instance.health, instance.departure) == (None, departure)
