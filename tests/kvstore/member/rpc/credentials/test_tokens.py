"""Service tokens on a cluster: use, revocation, expiry and replication."""

import asyncio
import json

import msgspec
import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.peer_notes import PULL_SECONDS
from kvstore.member.rpc.audit_record import line
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.store.apply.snapshot_sections import SECTIONS
from kvstore.store.auth import service_accounts
from kvstore.store.auth.identity import Identity
from kvstore.store.commands import Kind, ServiceToken
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.credentials.support import (
    DENIED,
    FAILED,
    INVALID,
    assert_ended,
    assert_rejected,
    create,
    error_of,
    jwt,
    open_watches,
    set_up,
    trust,
)
from tests.kvstore.member.rpc.keyring import basic
from tests.kvstore.member.rpc.watch_stream import Stream
from tests.support.cluster import Cluster
from tests.support.scenario import scenario


@scenario(1, 2, 3)
async def test_token_works_on_every_member_within_its_roles_until_revoked(cluster: Cluster) -> None:
    root = await set_up(cluster)
    web = await create(cluster[0], root, "wéb")
    login = t.AuthenticateRequest("wéb", web.token or "")
    for host in cluster.up:
        await host.put(b"app/k", b"v", caller=web)
        session = CallContext((await host.call("authenticate", login)).token)
        assert (await host.call("range", t.RangeRequest(b"app/k"), session)).count == 1
        assert host.service.user_of(session) == "wéb"
    old_login = CallContext((await cluster[0].call("authenticate", login)).token)
    as_password = RestClient(cluster[1], basic("wéb", login.password))
    assert (await as_password("GET", "/v1/kv/app/k")).status == 200
    for name in ("root", "admin", "app"):
        other = t.AuthenticateRequest(name, login.password)
        assert await error_of(cluster[0], "authenticate", other, ANONYMOUS_CALLER) == FAILED
    await assert_rejected(cluster, web, DENIED, b"other")
    assert (await cluster[0].call("token_list", t.TokenListRequest(), web)).tokens == []

    streams = await open_watches(cluster, web)
    await cluster[0].call("user_add", t.AuthUserAddRequest("unrelated", "pw"), root)
    await cluster[1].put(b"app/k", b"seen", caller=web)
    for stream in streams:
        assert (await stream.wait_responses(2))[1].events
    await cluster[2].call("token_revoke", t.TokenRevokeRequest("wéb"), root)
    # A new token with the same name does not revive the old one.
    await create(cluster[0], root, "wéb")
    await cluster[0].put(b"app/k", b"unseen", caller=root)
    await cluster.wait_equal()
    assert_ended(streams)
    await assert_rejected(cluster, web, INVALID)
    await assert_rejected(cluster, old_login, INVALID)
    assert await error_of(cluster[0], "authenticate", login, ANONYMOUS_CALLER) == FAILED
    assert (await as_password("GET", "/v1/kv/app/k")).status == 401


@scenario(1)
async def test_expiry_ends_requests_logins_and_idle_watches(cluster: Cluster) -> None:
    root = await set_up(cluster)
    web = await create(cluster[0], root, "web", ttl=3)
    streams = await open_watches(cluster, web)
    await asyncio.sleep(1)
    woken = [stream.woken for stream in streams]
    await asyncio.sleep(4.5)
    assert all(stream.woken > before for stream, before in zip(streams, woken, strict=True))
    assert_ended(streams)
    await assert_rejected(cluster, web, INVALID)
    login = t.AuthenticateRequest("web", web.token or "")
    error = await error_of(cluster[1], "authenticate", login, ANONYMOUS_CALLER)
    assert (error, error.hint.startswith("The token expired at ")) == (FAILED, True)


@scenario(1, size=1)
async def test_watch_from_before_authentication_ends_with_its_token(cluster: Cluster) -> None:
    root, host = await set_up(cluster), cluster[0]
    web = await create(host, root, "web", ttl=3)
    await host.call("auth_disable", t.AuthDisableRequest(), root)
    stream = Stream(host, web)
    stream.create(b"app/k")
    await host.call("auth_enable", t.AuthEnableRequest())
    assert not (await stream.wait_responses(1))[0].canceled
    await asyncio.sleep(4)
    assert_ended([stream])


@scenario(1, size=1)
async def test_names_roles_and_limits_are_checked(cluster: Cluster) -> None:
    root, host = await set_up(cluster), cluster[0]
    web = await create(host, root, "web")
    taken, invalid = ErrorKind.NAME_TAKEN, ErrorKind.INVALID_CREDENTIAL
    for method, request, kind in (
        ("token_create", t.TokenCreateRequest("app", ["app"]), taken),
        ("token_create", t.TokenCreateRequest("web", ["app"]), taken),
        ("user_add", t.AuthUserAddRequest("web", "pw"), taken),
        ("user_add", t.AuthUserAddRequest("ann", web.token or ""), invalid),
        ("token_create", t.TokenCreateRequest("a", ["typo"]), ErrorKind.ROLE_NOT_FOUND),
        ("token_create", t.TokenCreateRequest("a", []), invalid),
        ("token_create", t.TokenCreateRequest("a", ["app"], -1), invalid),
        ("token_create", t.TokenCreateRequest("a", ["app"], 2**63 - 1), invalid),
        ("token_create", t.TokenCreateRequest("ci:ada", ["app"]), invalid),
        ("token_create", t.TokenCreateRequest("a" * 129, ["app"]), invalid),
        ("token_revoke", t.TokenRevokeRequest("app"), ErrorKind.TOKEN_NOT_FOUND),
    ):
        assert kind.matches(await error_of(host, method, request, root)), request
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(service_accounts, "TOKENS_MAX", 2)
        with pytest.raises(KvError, match="revoke one first"):
            await create(host, root, "third")
    # A certificate or an old signed login with a token's name does not get its roles.
    assert host.machine.auth.account("admin") is None

    await host.call("role_delete", t.AuthRoleDeleteRequest("app"), root)
    await host.call("role_add", t.AuthRoleAddRequest("app"), root)
    everything = t.Permission(t.PermissionType.READWRITE, b"a", b"\0")
    await host.call(
        "role_grant_permission", t.AuthRoleGrantPermissionRequest("app", everything), root
    )
    await assert_rejected(cluster, web, DENIED)


@scenario(1, size=1)
async def test_no_user_login_or_certificate_names_a_principal(cluster: Cluster) -> None:
    root, host = await set_up(cluster), cluster[0]
    principal = service_accounts.token_principal("admin")
    error = await error_of(host, "user_add", t.AuthUserAddRequest(principal, "pw"), root)
    assert "cannot contain NUL" in error.message
    authorizer = host.service.handlers.backend.authorizer
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(authorizer, "_client_cert_auth", True)
        # As for a JWT that another holder of the --auth-token key has signed.
        patch.setattr(type(authorizer.tokens), "identify", lambda *_: Identity(principal, 99))
        for caller in (CallContext(common_name=principal), CallContext("login")):
            assert await error_of(host, "user_list", t.AuthUserListRequest(), caller) == INVALID


@scenario(1, size=1)
async def test_secret_given_as_a_name_is_neither_proposed_nor_audited(cluster: Cluster) -> None:
    root, host = await set_up(cluster), cluster[0]
    secret = (await create(host, root, "web")).token or ""
    index = host.machine.applied_index
    for method, request, message in (
        ("token_revoke", t.TokenRevokeRequest(secret), "not its secret"),
        ("token_create", t.TokenCreateRequest(secret, ["app"]), "not its secret"),
        ("authenticate", t.AuthenticateRequest(secret), "authentication failed"),
    ):
        error = await error_of(host, method, request, root)
        assert message in error.message
        assert line("", "", "", method, request, error).arguments["name"] == "(a token)"
    assert host.machine.applied_index == index


@scenario(1, size=1)
async def test_apply_checks_the_permissions_of_services(cluster: Cluster) -> None:
    root, host = await set_up(cluster), cluster[0]
    await trust(host, root)
    backend = host.service.handlers.backend

    async def apply(identity: Identity, key: bytes) -> object:
        results: list[object] = []
        request = t.PutRequest(key)
        host.run(
            lambda: backend.propose(
                Kind.PUT, request, root, results.append, identity=identity, admissions_left=0
            )
        )
        await cluster.wait(lambda: results)
        return results[0]

    for caller, method, request in (
        (await create(host, root, "web"), "token_revoke", t.TokenRevokeRequest("web")),
        (jwt(host), "issuer_delete", t.IssuerDeleteRequest("ci")),
    ):
        identity = backend.authorizer.identify(caller, host.machine.auth.revision)
        assert isinstance(await apply(identity, b"app/k"), t.PutResponse)
        assert await apply(identity, b"other") == DENIED
        await host.call(method, request, root)
        assert await apply(identity, b"app/k") == ErrorKind.AUTH_OLD_REVISION.error()
        assert await apply(Identity(identity.user, host.machine.auth.revision), b"app/k") == DENIED


@scenario(1, snapshot_count=5)
async def test_credentials_survive_snapshots_and_restarts_without_their_secrets(
    cluster: Cluster,
) -> None:
    root = await set_up(cluster)
    web = await create(cluster[0], root, "web")
    old = await create(cluster[0], root, "old")
    await trust(cluster[0], root, t.RoleMapping("a*", [t.ClaimMatch("sub", "*a")], ["app"]))
    await cluster.wait_equal()
    lagging, _ = await cluster.followers()
    lagging.crash()
    leader = await cluster.wait_leader()
    await leader.call("token_revoke", t.TokenRevokeRequest("old"), root)
    for _ in range(20):
        await leader.put(b"app/k", b"v", caller=web)
    state = b"".join((capture := leader.machine.capture()).chunks())
    capture.close()
    assert b"issuers" in state
    assert (web.token or "").encode() not in state
    leader.crash()
    await leader.start()
    await lagging.start()
    await cluster.wait_leader()
    await cluster.wait_equal()
    for host in cluster.up:
        await host.put(b"app/k", b"v", caller=web)
        await host.put(b"app/k", b"v", caller=jwt(host))
    await assert_rejected(cluster, old, INVALID)


@scenario(1)
async def test_last_use_is_shared_between_members_without_a_proposal(cluster: Cluster) -> None:
    root = await set_up(cluster)
    web = await create(cluster[0], root, "web")
    await create(cluster[0], root, "unused")
    used, other = await cluster.followers()
    await cluster.wait_equal()
    index, now = used.machine.applied_index, used.node.wall_clock()
    await used.call("range", t.RangeRequest(b"app/k"), web)
    await used.call("authenticate", t.AuthenticateRequest("web", web.token or ""))

    async def last_use() -> dict[str, int]:
        listed = await cluster[0].call("token_list", t.TokenListRequest(), root)
        return {token.name: token.last_used_at for token in listed.tokens}

    times = await last_use()
    assert (abs(times["web"] - now) < 2, times["unused"]) == (True, 0)
    assert used.machine.applied_index == other.machine.applied_index == index
    await asyncio.sleep(PULL_SECONDS + 1)
    for host in {used: None, cluster[0]: None}:
        host.crash()
        await host.start()
    await cluster.wait_leader()
    assert (await last_use())["web"] == times["web"]


@scenario(1, size=1)
async def test_history_reports_and_rollouts_name_the_token_or_subject(cluster: Cluster) -> None:
    root, host = await set_up(cluster), cluster[0]
    await trust(host, root)
    await host.call("policy_set", t.PolicySetRequest(t.Policy(b"app/")), root)
    for name, caller in (("web", await create(host, root, "web")), ("ci:ada", jwt(host))):
        await host.put(b"app/k", b"v", caller=caller)
        history = await RestClient(host, caller)("GET", "/v1/kv/app/k?history")
        assert history.json["versions"][-1]["user"] == name
        reporter = t.Reporter(name="one", session="s", prefixes=[b"app/"])
        await host.call("config_report", t.ConfigReportRequest(reporter), caller)
        status = await host.call("rollout_status", t.RolloutStatusRequest(b"app/"), caller)
        assert name in [instance.user for instance in status.instances]


@scenario(1, size=1)
async def test_rest_manages_tokens_and_issuers(cluster: Cluster) -> None:
    host = cluster[0]
    root = await set_up(cluster)
    rest = RestClient(host, root)
    created = await rest("POST", "/v1/tokens", b'{"name": "web", "roles": ["app"], "ttl": 60}')
    assert (created.status, created.headers["Cache-Control"]) == (201, "no-store")
    await host.put(b"app/k", b"v", caller=CallContext(created.json["token"]))
    _, listed = (await rest("GET", "/v1/tokens")).json["tokens"]
    assert (listed["roles"], listed["expires"]) == (["app"], created.json["expires"])
    assert listed["last_used"]
    assert [(await rest("DELETE", "/v1/tokens/web")).status for _ in range(2)] == [204, 404]
    assert (await rest("POST", "/v1/tokens", b'{"name": "web"}')).status == 400

    await trust(host, root)
    issuer = (await rest("GET", "/v1/issuers/ci")).json
    issuer["mappings"] = [{"subject": "", "claims": {"team": "shop"}, "roles": ["app"]}]
    body = json.dumps(issuer).encode()
    assert [(await rest("PUT", "/v1/issuers/ci", body)).status for _ in range(2)] == [200, 409]
    assert (await rest("GET", "/v1/issuers")).json["issuers"][0]["mappings"] == issuer["mappings"]
    await host.put(b"app/k", b"v", caller=jwt(host, team="shop"))
    assert [(await rest("DELETE", "/v1/issuers/ci")).status for _ in range(2)] == [204, 404]


@scenario(1, size=1)
async def test_snapshot_rows_have_golden_bytes(cluster: Cluster) -> None:
    state = cluster[0].machine
    mapping = t.RoleMapping("s", [t.ClaimMatch("c", "p")], ["r"])
    issuer = t.TrustedIssuer("n", "i", ["a"], "", "k", "", "sub", [mapping], 7)
    token = ServiceToken("n", b"\x01", ["r"], 2, 3)
    golden = {
        "tokens": b"\x91\x95\xa1n\xc4\x01\x01\x91\xa1r\x02\x03",
        "issuers": b"\x91\x99\xa1n\xa1i\x91\xa1a\xa0\xa1k\xa0\xa3sub"
        b"\x91\x93\xa1s\x91\x92\xa1c\xa1p\x91\xa1r\x07",
    }
    for name, data in golden.items():
        SECTIONS[name].load(state, msgspec.msgpack.decode(data))
        assert msgspec.msgpack.encode(list(SECTIONS[name].export(state))) == data
    assert (state.auth.services.tokens, state.auth.services.issuers) == (
        {"n": token},
        {"n": issuer},
    )
