"""The rotation of service tokens, and the warnings before they expire."""

import asyncio

import msgspec

from kvstore import types as t
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.credentials.tokens import IN_USE_SECONDS
from kvstore.store.apply.snapshot_sections import SECTIONS
from kvstore.store.auth.service_accounts import RETIRED_MAX
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.credentials.support import (
    DENIED,
    INVALID,
    assert_ended,
    assert_rejected,
    create,
    error_of,
    open_watches,
    set_up,
)
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario

DAY = 86_400


async def rotate(host: Host, root: CallContext, overlap: int, ttl: int = 0) -> CallContext:
    response = await host.call("token_rotate", t.TokenRotateRequest("web", overlap, ttl), root)
    return CallContext(response.token)


@scenario(1, 2)
async def test_old_secret_and_its_streams_end_with_the_overlap(cluster: Cluster) -> None:
    root = await set_up(cluster)
    old = await create(cluster[0], root, "web")
    streams = await open_watches(cluster, old)
    new = await rotate(cluster[1], root, 20)
    for host in cluster.up:
        for caller in (old, new):
            await host.put(b"app/k", b"v", caller=caller)
            assert host.service.user_of(caller) == "web"
    await assert_rejected(cluster, old, DENIED, b"other")
    await cluster.wait_equal()
    assert all(any(response.events for response in stream.take()) for stream in streams)
    _, listed = (await cluster[2].call("token_list", t.TokenListRequest(), root)).tokens
    assert (listed.roles, listed.expires_at) == (["app"], 0)
    assert listed.created_at <= listed.old_last_used_at < listed.overlap_ends_at

    await asyncio.sleep(22)
    await cluster[0].put(b"app/k", b"unseen", caller=new)
    await cluster.wait_equal()
    assert_ended(streams)
    await assert_rejected(cluster, old, INVALID)

    streams = await open_watches(cluster, new)
    newest = await rotate(cluster[2], root, 0)
    await assert_rejected(cluster, new, INVALID)
    await cluster[0].put(b"app/k", b"unseen", caller=newest)
    await cluster.wait_equal()
    assert_ended(streams)


@scenario(snapshot_count=5)
async def test_earlier_secrets_survive_restarts_and_end_on_revocation(cluster: Cluster) -> None:
    root = await set_up(cluster)
    secrets = [await create(cluster[0], root, "web")]
    secrets += [await rotate(cluster[0], root, 3600) for _ in range(RETIRED_MAX)]
    error = await error_of(cluster[0], "token_rotate", t.TokenRotateRequest("web", 60), root)
    assert "8 earlier secrets of this token still work" in error.message
    await cluster.wait_equal()
    for host in list(cluster.up):
        host.crash()
        await host.start()
    await cluster.wait_leader()
    await cluster.wait_equal()
    for secret in secrets:
        await cluster[1].put(b"app/k", b"v", caller=secret)
    await cluster[0].call("role_delete", t.AuthRoleDeleteRequest("app"), root)
    await assert_rejected(cluster, secrets[0], DENIED)
    await cluster[0].call("token_revoke", t.TokenRevokeRequest("web"), root)
    for secret in (secrets[0], secrets[-1]):
        await assert_rejected(cluster, secret, INVALID)


@scenario(size=1)
async def test_rotation_keeps_the_lifetime_and_never_extends_a_secret(cluster: Cluster) -> None:
    host, root = cluster[0], await set_up(cluster)
    await create(host, root, "web", 100)
    first = host.machine.auth.services.tokens["web"]
    await asyncio.sleep(10)
    response = await host.call("token_rotate", t.TokenRotateRequest("web", DAY), root)
    second = host.machine.auth.services.tokens["web"]
    assert response.expires_at == first.expires_at + second.created_at - first.created_at
    assert response.overlap_ends_at == first.expires_at

    rest = RestClient(host, root)
    rotated = await rest("PATCH", "/v1/tokens/web", b'{"overlap": 0, "ttl": 500}')
    assert (rotated.json["overlap_ends"], rotated.headers["Cache-Control"]) == (None, "no-store")
    await host.put(b"app/k", b"v", caller=CallContext(rotated.json["token"]))
    assert (await rest("PATCH", "/v1/tokens/web", b"{}")).json["overlap_ends"]
    assert (await rest("PATCH", "/v1/tokens/absent", b"{}")).status == 404
    for request, expected in (
        (t.TokenRotateRequest("web", -1), "overlap"),
        (t.TokenRotateRequest("web", 1 << 62), "overlap"),
        (t.TokenRotateRequest("web", 0, -1), "lifetime"),
        (t.TokenRotateRequest(response.token), "not its secret"),
    ):
        assert expected in (await error_of(host, "token_rotate", request, root)).message


@scenario(size=1)
async def test_rotated_token_has_golden_bytes(cluster: Cluster) -> None:
    state = cluster[0].machine
    data = b"\x91\x97\xa1n\xc4\x01\x01\x91\xa1r\x02\x03\xa1b\x91\x93\xc4\x01\x02\x04\xa1a"
    SECTIONS["tokens"].load(state, msgspec.msgpack.decode(data))
    assert msgspec.msgpack.encode(list(SECTIONS["tokens"].export(state))) == data
    assert list(state.auth.services.by_digest) == [b"\x01", b"\x02"]


@scenario(1)
async def test_health_reports_only_secrets_in_use_that_expire_soon(cluster: Cluster) -> None:
    root = await set_up(cluster)

    async def titles() -> list[str]:
        problems = (await RestClient(cluster[0], root)("GET", "/v1/cluster/health")).json[
            "problems"
        ]
        return [
            each["title"].partition(",")[0] for each in problems if each["id"] == "token-expires"
        ]

    old = await create(cluster[0], root, "web", 2 * DAY)
    await create(cluster[0], root, "unused", DAY)
    await cluster[1].put(b"app/k", b"v", caller=await create(cluster[0], root, "later", 15 * DAY))
    assert await titles() == []
    for host in (cluster[1], cluster[2]):
        await host.put(b"app/k", b"v", caller=old)
    assert await titles() == ["Token web was used recently"]

    new = await rotate(cluster[0], root, DAY, 90 * DAY)
    assert await titles() == ["The old secret of token web is still in use"]
    for host in cluster.up:
        await host.put(b"app/k", b"v", caller=new)
    assert await titles() == []
    await asyncio.sleep(2)
    await cluster[1].put(b"app/k", b"v", caller=old)
    assert await titles() == ["The old secret of token web is still in use"]

    authorizer = cluster[1].service.handlers.backend.authorizer
    times = authorizer.service_tokens.last_use.times
    times.update({digest: time - IN_USE_SECONDS for digest, time in times.items()})
    assert authorizer.token_expiries() == []
