"""Status 304 and a quiet stream mean that the follower is current, and give it a position."""

import asyncio
from functools import partial
from itertools import permutations
from unittest import mock

import pytest

from kvstore.errors import ErrorKind
from kvstore.member.node.revocations import Revocations
from kvstore.store.mvcc.policy_timeline import CHANGES_MAX, PolicyTimeline
from kvstore.types import MoveLeaderRequest
from tests.kvstore.member.api.rest.document_layers import PORT, SHOP, put, set_schema
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.rollouts.support import upgraded
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

KEY = "/v1/kv/shop/port"
RIGHTS_UNKNOWN = ErrorKind.RIGHTS_UNKNOWN.error()
MISTAKE = {"properties": {"port": {"type": "boolean"}}}


@scenario(1, size=1)
async def test_key_poll_compares_its_etag(cluster: Cluster) -> None:
    client = RestClient(host := await upgraded(cluster))
    await put(host, shop_port="1")
    old = (await client("GET", KEY)).headers["ETag"]
    await put(host, shop_port="2")
    started = cluster.loop.now
    for position in ("", f"&revision={host.machine.store.revision}"):
        response = await client("GET", f"{KEY}?wait=1m{position}", If_None_Match=old)
        assert (response.status, response.body) == (200, b"2")
    assert cluster.loop.now - started < 1

    tag = (await client("GET", KEY)).headers["ETag"]
    quiet = await client("GET", f"{KEY}?wait=1s", If_None_Match=tag)
    assert (quiet.status, quiet.headers["ETag"]) == (304, tag)
    poll = asyncio.ensure_future(client("GET", f"{KEY}?wait=1m", If_None_Match=tag))
    await asyncio.sleep(1)
    await put(host, shop_port="3")
    assert (await poll).body == b"3"


@scenario(1, size=1)
async def test_poll_of_a_deleted_key_gets_404_and_then_waits(cluster: Cluster) -> None:
    client = RestClient(host := await upgraded(cluster))
    await put(host, shop_port="1")
    tag = (await client("GET", KEY)).headers["ETag"]
    await client("DELETE", KEY)
    gone = await client("GET", f"{KEY}?wait=1m", If_None_Match=tag)
    assert gone.status == 404
    started, position = cluster.loop.now, f"{KEY}?wait=2s&revision={gone.revision}"
    assert (await client("GET", position, If_None_Match=tag)).status == 404
    assert cluster.loop.now - started >= 2
    assert (await client("GET", position)).status == 304


@scenario(1, size=1)
async def test_every_304_has_the_position_for_the_next_poll(cluster: Cluster) -> None:
    client = RestClient(host := await upgraded(cluster))
    paths = ("kv/services/web/1?", "kv/?prefix&", "services?", "services/web?", "services/web/1?")
    for number, path in enumerate(paths):
        quiet = await client("GET", f"/v1/{path}wait=1s")
        assert quiet.status == 304
        await put(host, services_web_1=f"host:{number + 1}")
        assert (await client("GET", f"/v1/{path}wait=1s&revision={quiet.revision}")).status == 200


@scenario(1)
async def test_polls_that_end_during_a_handover_wait_for_it(cluster: Cluster) -> None:
    leader, (successor, member) = await cluster.wait_leader(), await cluster.followers()
    for sender, receiver in permutations(cluster.hosts, 2):
        cluster.wire.slow(sender.known_id, receiver.known_id, 0.02)
    polls = [
        asyncio.ensure_future(RestClient(host)("GET", f"{KEY}?wait={wait}ms"))
        for host in (leader, member)
        for wait in range(1000, 1200, 10)
    ]
    await asyncio.sleep(1)
    await leader.call("move_leader", MoveLeaderRequest(successor.member_id))
    assert {each.status for each in await asyncio.gather(*polls)} == {304}


@scenario(1, size=1)
async def test_poll_never_gets_304_while_changes_are_withheld(cluster: Cluster) -> None:
    client = RestClient(host := await upgraded(cluster))
    started = cluster.loop.now
    poll = asyncio.ensure_future(client("GET", f"{KEY}?wait=1s"))
    await asyncio.sleep(0.5)
    with mock.patch.object(Revocations, "_catch_up"):
        host.run(partial(host.node.coordination.revocations.on_link, host.member_id, up=True))
        response = await poll
    assert (response.status, response.json["message"]) == (503, RIGHTS_UNKNOWN.message)
    assert cluster.loop.now - started == pytest.approx(1 + host.node.view.timeout_seconds, abs=0.2)


@scenario(1)
async def test_revision_poll_gets_a_repaired_schema_from_any_member(cluster: Cluster) -> None:
    client = RestClient(host := await upgraded(cluster))
    await put(host, shop_port="80")
    await set_schema(client, MISTAKE)
    invalid = await client("GET", SHOP)
    assert invalid.status == 409
    await set_schema(client, PORT)
    poll = f"{SHOP}&wait=1s&revision="
    for member in cluster.hosts:
        assert (await RestClient(member)("GET", f"{poll}{invalid.revision}")).json == {"port": 80}

    await put(host, other="1")
    repeated = await client("GET", f"{poll}{invalid.revision}")
    assert repeated.status == 200
    assert (await client("GET", f"{poll}{repeated.revision}")).status == 304


@scenario(1, size=1)
async def test_repaired_schema_is_not_forgotten_in_a_snapshot(cluster: Cluster) -> None:
    client = RestClient(host := await upgraded(cluster))
    await put(host, shop_port="80")
    await set_schema(client, MISTAKE)
    invalid = await client("GET", SHOP)
    await set_schema(client, PORT)
    await host.run(host.node.storage.snapshots.take)
    await host.stop()
    await cluster.start()
    response = await RestClient(host)("GET", f"{SHOP}&wait=1s&revision={invalid.revision}")
    assert response.json == {"port": 80}


@scenario(1, size=1)
async def test_poll_without_a_format_gets_new_violations(cluster: Cluster) -> None:
    client = RestClient(host := await upgraded(cluster))
    await put(host, shop_host="a")
    view = await client("GET", "/v1/config?prefix=shop/")
    await set_schema(client, PORT)
    response = await client("GET", f"/v1/config?prefix=shop/&wait=1s&revision={view.revision}")
    assert [each["rule"] for each in response.json["violations"]] == ["required"]


@scenario(1, size=1)
async def test_earlier_and_unrelated_policies_leave_a_poll_quiet(cluster: Cluster) -> None:
    client = RestClient(host := await upgraded(cluster))
    await set_schema(client, PORT)
    await put(host, shop_port="80")
    assert (await client("PUT", "/v1/policies/mail/", b'{"secret": true}')).status < 300
    revision = (await client("GET", SHOP)).revision
    assert (await client("GET", f"{SHOP}&wait=1s&revision={revision}")).status == 304


@scenario(1, size=1)
async def test_poll_waits_on_the_etag_of_an_invalid_document(cluster: Cluster) -> None:
    client = RestClient(host := await upgraded(cluster))
    await put(host, shop_port="80")
    await set_schema(client, MISTAKE)
    tag, started = (await client("GET", SHOP)).headers["ETag"], cluster.loop.now
    assert (await client("GET", f"{SHOP}&wait=2s", If_None_Match=tag)).status == 409
    assert cluster.loop.now - started >= 2
    await set_schema(client, PORT)
    repaired = await client("GET", f"{SHOP}&wait=2s", If_None_Match=tag)
    assert repaired.json == {"port": 80}
    tag = repaired.headers["ETag"]
    assert (await client("GET", f"{SHOP}&wait=2s", If_None_Match=tag)).status == 304


@scenario(1, size=1)
async def test_reads_forbid_reuse_without_validation(cluster: Cluster) -> None:
    client = RestClient(host := await upgraded(cluster))
    await put(host, shop_port="80", services_web_1="host:1")
    tag = (await client("GET", KEY)).headers["ETag"]
    paths = (
        *("kv/shop/port", "kv/missing", "kv/?prefix", "kv/?children", "kv/shop/port?history"),
        *("kv/missing?wait=1s", "services", "services/web", "services/web/1", "services/web/2"),
        *("config?prefix=shop/", "config?prefix=shop/&format=json", "history/shop/", "cluster"),
        *("config?prefix=none/&format=json&required", "policies/", "rollouts/", "readers/"),
    )
    for path in paths:
        for headers in ({}, {"If_None_Match": tag}, {"Accept": "application/x-ndjson"}):
            response = await client("GET", f"/v1/{path}", b"", **headers)
            assert response.headers.getall("Cache-Control") == ["private, no-cache"], path


def test_timeline_treats_forgotten_changes_as_changes_of_every_prefix() -> None:
    timeline = PolicyTimeline()
    timeline.add(b"shop/", 5)
    for _ in range(CHANGES_MAX):
        timeline.add(b"mail/", 7)
    timeline.add(b"mail/", 9)
    assert timeline.has_changed([b"shop/"], 5)
    assert not timeline.has_changed([b"shop/"], 8)
    assert timeline.has_changed([b"shop/", b"mail/in/"], 9)
    assert not timeline.has_changed([b"mail/"], 10)
