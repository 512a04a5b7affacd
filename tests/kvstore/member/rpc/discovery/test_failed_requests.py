"""The verdict on a service that fails its requests, its last change, and its traffic."""

import asyncio
from typing import Any
from unittest import mock

import msgspec

from kvstore import types as t
from kvstore.client.discovery.gateway_status import Gateway
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.discovery import releases
from kvstore.member.rpc.discovery.gateway_traffic import FAILURES_MIN
from kvstore.types.recent_traffic import TrafficWindow
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.keyring import READ, add_user, enable, log_in
from tests.kvstore.member.rpc.ownership.support import add_teams
from tests.kvstore.member.rpc.rollouts.support import report, upgraded
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario

KEY = "services/web/a"
FAILING = {KEY: (80, 80, 0, 0)}


async def publish(host: Host, name: str = "g", **fields: Any) -> None:
    record = msgspec.json.encode(Gateway(revisions={"services/": 10**6}, **fields))
    await host.put(f"gateway/members/{name}/1".encode(), record, lease=(await host.grant(900)).ID)


async def summary(rest: RestClient) -> Any:
    return (await rest("GET", "/v1/service-summaries?service=web")).json["services"][0]


@scenario(size=1)
async def test_only_enough_failures_degrade_a_service(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    rest = RestClient(host)
    await host.put(KEY.encode(), b"host:80")
    for requests, failures, health in (
        (FAILURES_MIN - 1, FAILURES_MIN - 1, "healthy"),
        (10_000, 300, "healthy"),
        (1000, 100, "degraded"),
        (FAILURES_MIN, FAILURES_MIN, "degraded"),
    ):
        await publish(host, errors={KEY: (requests, failures, 0, 0)})
        assert (await summary(rest))["health"] == health
    await publish(host, "other", errors=FAILING)
    assert "1 instance failed 100% of 100 requests" in (await summary(rest))["reason"]
    assert (await host.call("lookup", t.LookupRequest(KEY.encode()))).statuses == ["passing"]
    await host.put(b"services/web/b", b"other:80")
    await host.put(KEY.encode(), b'{"address": "host:80", "draining": true}')
    assert (await summary(rest))["health"] == "healthy"
    await host.delete(KEY.encode())
    assert (await summary(rest))["health"] == "healthy"


@scenario(size=1)
async def test_last_change_is_a_write_a_deletion_or_a_route(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    rest = RestClient(host)

    async def changed_key() -> str:
        return str((await summary(rest))["last_change"]["key"])

    await host.put(KEY.encode(), b"host:80")
    await publish(host, errors=FAILING)
    assert await changed_key() == KEY
    await report(host, t.Reporter([b"base/", b"web/"], "a", "1"), service="web/a", ttl=300)
    for key in (b"web/db", b"base/log", b"other/key"):
        await host.put(key, b"1")
    assert await changed_key() == "base/log"
    await host.delete(b"web/db")
    assert await changed_key() == "web/db"
    await host.put(b"gateway/routes/www", b"service: web")
    await host.put(b"gateway/routes/mail", b"{service: mail, host: mail.test}")
    await host.put(b"services/web/restarted", b"other:80")
    assert await changed_key() == "gateway/routes/www"


async def register(host: Host, name: str, version: str = "") -> int:
    """Stop an instance if it runs, start it, and return the revision of its registration."""
    key = f"services/web/{name}".encode()
    await host.delete(key)
    await host.put(key, msgspec.json.encode({"address": f"{name}:80", "version": version}))
    return host.machine.store.revision


async def break_web(host: Host) -> int:
    """Store a bad value that fails the requests of instance ``a``, and return its revision."""
    await report(host, t.Reporter([b"web/"], "a", "1"), service="web/a", ttl=300)
    await publish(host, errors=FAILING)
    await host.put(b"web/db", b"bad")
    return host.machine.store.revision


async def suspects(host: Host) -> list[int]:
    """Return the revisions that the verdict names. Alerts must have the first."""
    web = await summary(RestClient(host))
    (health,) = (await host.call("service_health", t.ServiceHealthRequest())).services
    assert health.last_change == web["last_change"]["revision"]
    return [web[name]["revision"] for name in ("last_change", "other_change") if web[name]]


@scenario(size=1)
async def test_late_restart_without_a_version_is_named_after_the_change(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await register(host, "a")
    broken = await break_web(host)
    assert await suspects(host) == [broken]
    await asyncio.sleep(200)
    await report(host, t.Reporter([b"web/"], "a", "2"), service="web/a", ttl=300)
    await asyncio.sleep(160)
    restarted = await register(host, "a")
    assert await suspects(host) == [broken, restarted]
    reason = (await summary(RestClient(host)))["reason"]
    assert f"to web/db, then a restart or release: revision {restarted} at " in reason


@scenario(size=1)
async def test_restarts_of_known_versions_are_no_change(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await register(host, "a", "1")
    await register(host, "canary", "2")
    broken = await break_web(host)
    for name, version in (("a", "1"), ("canary", "2"), ("added", "1")):
        await register(host, name, version)
        assert await suspects(host) == [broken]
    for name in ("canary", "added", "a"):
        await host.delete(f"services/web/{name}".encode())
    await register(host, "renamed", "1")
    await publish(host, errors={"services/web/renamed": FAILING[KEY]})
    assert await suspects(host) == [broken]


@scenario(size=1)
async def test_release_is_named_through_restarts(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await register(host, "a", "1")
    written = await break_web(host)
    released = await register(host, "a", "2")
    for name in ("a", "b"):
        await register(host, name, "2")
        assert await suspects(host) == [released, written]
    reason = (await summary(RestClient(host)))["reason"]
    assert f"to {KEY} (release of 2), previous change: revision {written} at " in reason
    await cluster.stop()
    await cluster.start()
    await publish(host, errors=FAILING)
    assert await suspects(host) == [released, written]
    rolled_back = await register(host, "a", "1")
    assert await suspects(host) == [rolled_back, written]


@scenario(size=1)
async def test_both_suspects_are_named_without_history(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await register(host, "a", "1")
    written = await break_web(host)
    released = await register(host, "a", "2")
    with mock.patch.object(releases, "RECORDS_MAX", 3):
        assert await suspects(host) == [released, written]
    with mock.patch.object(releases, "RECORDS_MAX", 2):
        assert await suspects(host) == [written, released]
    await host.call("compact", t.CompactionRequest(released))
    assert await suspects(host) == [written, released]


@scenario(size=1)
async def test_last_change_of_an_unreadable_key_has_only_its_revision(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    rest = RestClient(host)
    await host.put(KEY.encode(), b"host:80")
    await report(host, t.Reporter([b"private/"], "a", "1"), service="web/a", ttl=300)
    await host.put(b"private/db", b"1")
    revision = host.machine.store.revision
    await publish(host, errors=FAILING)
    await add_user(host, "ann", (READ, b"services/", b"services0"))
    await enable(host)
    rest.caller = await log_in(host, "ann")
    assert "private" not in str(await summary(rest))
    (web,) = (await host.call("service_health", t.ServiceHealthRequest(), rest.caller)).services
    assert (web.fails_requests, web.last_change) == (True, revision)
    assert f"last change: revision {revision} at " in web.reason


@scenario(size=1)
async def test_traffic_sums_the_gateways_and_is_partial_if_one_lacks_it(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    rest = RestClient(host)
    await host.put(KEY.encode(), b"host:80")
    assert (await summary(rest))["traffic"] is None
    for name, bucket in (("fast", 0), ("slow", 18)):
        window = TrafficWindow(60, 600, 60, bucket, (540,))
        await publish(host, name, recent={"web": window, KEY: window})
    expected = {"requests_per_second": 20, "error_share": 0.1, "median_ms": 0.8, "p95_ms": 388.3}
    assert (await summary(rest))["traffic"] == expected | {"is_partial": False}
    await publish(host, "old", rates={"web": (20.0, 2.0)})
    web = await summary(rest)
    assert web["traffic"] == expected | {"requests_per_second": 40, "is_partial": True}
    assert web["instance_traffic"] == {"a": expected | {"is_partial": True}}


@scenario(size=1)
async def test_report_counts_for_another_team_only_with_write_permission(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    root, shop, _ = await add_teams(host)
    reads = [t.Permission(READ, it + b"/", it + b"0") for it in (b"services", b"config/base")]
    token = await host.call("token_create", t.TokenCreateRequest("shop.ci", [], 0, reads), shop)
    rest = RestClient(host)
    rest.caller = root

    async def counted(caller: CallContext, session: str) -> list[str]:
        for service in ("shop.cart", "blog.web", "legacy"):
            reporter = t.Reporter([b"config/base/"], service, session)
            await report(host, reporter, caller, service=service, ttl=300)
        listed = (await rest("GET", "/v1/service-summaries")).json["services"]
        return [each["service"] for each in listed]

    assert await counted(CallContext(token.token), "1") == ["shop.cart"]
    assert await counted(shop, "2") == ["shop.cart"]
    write = t.Permission(t.PermissionType.READWRITE, b"services/blog.web/", b"services/blog.web0")
    await host.call("role_grant_permission", t.AuthRoleGrantPermissionRequest("shop", write), root)
    assert await counted(await log_in(host, "shop"), "3") == ["blog.web", "shop.cart"]
