"""The summaries of services: their counts, their limits, and what they reveal."""

import asyncio
from typing import Any
from unittest import mock

from kvstore import types as t
from kvstore.member.rpc.discovery import summaries
from kvstore.member.rpc.rollouts import routed
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.keyring import READ, add_user, enable, log_in
from tests.kvstore.member.rpc.rollouts.support import report, upgraded
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

PATH = "/v1/service-summaries"
DRAINING = b'{"address":"host:80","draining":true}'


async def counts(rest: RestClient) -> dict[str, Any]:
    return {
        each["service"]: (each["serving"], each["not_serving"], each["needs_attention"])
        for each in (await rest("GET", PATH)).json["services"]
    }


@scenario(size=1)
async def test_outage_needs_attention_but_ordinary_maintenance_does_not(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    rest, lease = RestClient(host), (await host.grant(5)).ID
    await host.put(b"services/deploying/a", b"host:80")
    await host.put(b"services/deploying/b", DRAINING)
    await host.put(b"services/drained/a", DRAINING)
    for name in (b"deploying/replaced", b"crashed/a", b"crashed/b", b"retired/a"):
        await host.put(b"services/" + name, b"other:80", lease=lease)
    await rest("DELETE", "/v1/services/retired/a")
    await asyncio.sleep(15)
    await report(host, service="unregistered")
    assert await counts(rest) == {
        "unregistered": (0, {}, True),
        "crashed": (0, {"expired": 2}, True),
        "deploying": (1, {"draining": 1}, False),
        "drained": (0, {"draining": 1}, True),
    }
    with mock.patch.object(summaries, "EXPIRED_SECONDS", 1):
        assert "crashed" not in await counts(rest)
    for limit, more in ((3, False), (2, True)):
        with mock.patch.object(summaries, "INSTANCES_MAX", limit):
            assert (await rest("GET", PATH)).json["more"] == more


@scenario(size=1)
async def test_user_sees_only_readable_services_and_layers(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    rest = RestClient(host)
    await host.put(b"services/gone/a", b"host:80", lease=(await host.grant(5)).ID)
    await asyncio.sleep(15)
    for name in ("shop", "mail"):
        await host.put(f"services/{name}/a".encode(), b"host:80")
        reporter = t.Reporter([b"private/", b"shop/"], name, "1")
        await report(host, reporter, service=f"{name}/a", revision=1, error="invalid", ttl=300)
    await add_user(
        host, "ann", (READ, b"services/shop/", b"services/shop0"), (READ, b"shop/", b"shop0")
    )
    await enable(host)
    assert (await rest("GET", PATH)).status == 401
    rest.caller = await log_in(host, "ann")
    assert await counts(rest) == {"shop": (1, {}, True)}
    assert (await rest("GET", PATH)).json["is_restricted"]
    (shop,) = (await rest("GET", f"{PATH}?service=shop")).json["services"]
    assert (shop["rejecting"], shop["layers"]) == (1, [["(hidden)", "shop/"]])
    assert (await rest("GET", f"{PATH}?service=mail")).status == 403
    with mock.patch.object(summaries, "LAYER_LISTS_MAX", 0):
        assert (await rest("GET", f"{PATH}?service=shop")).json["more"]


@scenario(size=1)
async def test_team_gets_the_verdict_on_its_service_but_not_the_routes(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    rest = RestClient(host)
    await host.put(b"services/shop/a", b"host:80")
    for name, text in (("a", b"service: shop"), ("b", b"service: mail"), ("c", b"[invalid")):
        await host.put(f"gateway/routes/{name}".encode(), text)
    for limit, more in ((2, True), (3, False)):
        with mock.patch.object(routed, "ROUTES_MAX", limit):
            body = (await rest("GET", PATH)).json
        assert (body["more"], body["unserved_routes"]) == (more, 3)
    assert await counts(rest) == {"mail": (0, {}, True), "shop": (1, {}, True)}
    await add_user(host, "ann", (READ, b"services/", b"services0"))
    await enable(host)
    rest.caller = await log_in(host, "ann")
    assert await counts(rest) == {"shop": (1, {}, True)}
    assert (await rest("GET", PATH)).json["unserved_routes"] == 0


@scenario(size=1)
async def test_target_without_weight_is_listed_only_if_headers_select_it(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    targets = "{service: shop}, {service: beta, weight: 0, headers: {x-beta: 'on'}}"
    route = f"targets: [{targets}, {{service: old, weight: 0}}]"
    await host.put(b"gateway/routes/shop", route.encode())
    assert set(await counts(RestClient(host))) == {"shop", "beta"}


@scenario(size=1)
async def test_service_stays_down_after_its_access_is_revoked(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    rest = RestClient(host)
    await add_user(host, "ann", (t.PermissionType.READWRITE, b"services/", b"services0"))
    root = await enable(host)
    rest.caller = await log_in(host, "ann")
    await rest("PUT", "/v1/services/revoked/a?ttl=5s", b"host:80")
    rest.caller = root
    await rest("PUT", "/v1/services/drained/a?ttl=5s", DRAINING)
    assert list(await counts(rest)) == ["drained", "revoked"]
    await host.call("user_delete", t.AuthUserDeleteRequest("ann"), root)
    await asyncio.sleep(15)
    assert await counts(rest) == {"revoked": (0, {"expired": 1}, True)}
    await rest("DELETE", "/v1/services/revoked/a")
    assert await counts(rest) == {}
