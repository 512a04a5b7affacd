"""JWTs from trusted issuers on a cluster: mappings, expiry and key rotation."""

import asyncio
import errno
import json
import os
from typing import Any
from unittest.mock import patch

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from jwt.algorithms import ECAlgorithm

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member import metrics
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.member.rpc.credentials import issuer_changes, issuers
from kvstore.shared.issuers import jwks_fetch
from kvstore.shared.issuers.jwks_cache import COOLDOWN_SECONDS
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.credentials.support import (
    DENIED,
    FAILED,
    INVALID,
    ISS,
    assert_ended,
    assert_rejected,
    error_of,
    jwt,
    key_set,
    open_watches,
    set_up,
    trust,
)
from tests.kvstore.routes.callers.support import private_key, public_jwk
from tests.support.cluster import Cluster
from tests.support.scenario import scenario


@scenario(1, 2)
async def test_jwt_is_checked_by_every_member_and_ends_with_its_mapping(cluster: Cluster) -> None:
    root, host = await set_up(cluster), cluster[0]
    await trust(host, root)
    ada = jwt(host)
    for member in cluster.up:
        await member.put(b"app/k", b"v", caller=ada)
    login = await host.call("authenticate", t.AuthenticateRequest("ci", ada.token or ""))
    assert host.service.user_of(CallContext(login.token)) == "ci:ada"
    as_root = t.AuthenticateRequest("root", ada.token or "")
    assert await error_of(host, "authenticate", as_root, ANONYMOUS_CALLER) == FAILED
    await assert_rejected(cluster, ada, DENIED, b"other")
    await assert_rejected(cluster, jwt(host, sub="eve"), DENIED)
    for wrong in (
        jwt(host, aud="other"),
        jwt(host, iss="https://other.test/"),
        jwt(host, exp=None),
        jwt(host, -1),
        jwt(host, number=1, header={"kid": "ES256-0"}),
        jwt(host, sub="ada\0"),
    ):
        assert await error_of(host, "put", t.PutRequest(b"app/k"), wrong) == INVALID

    streams = await open_watches(cluster, ada)
    brief = jwt(host, 2)
    brief_streams = await open_watches(cluster, brief)
    await trust(host, root, t.RoleMapping("bob", [], ["root"]), t.RoleMapping("a*", [], ["app"]))
    await asyncio.sleep(2)
    await host.put(b"app/k", b"seen", caller=ada)
    for stream in streams:
        assert (await stream.wait_responses(2))[1].events
    assert_ended(brief_streams)
    await assert_rejected(cluster, brief, INVALID)
    assert await error_of(host, "issuer_list", t.IssuerListRequest(), ada) == DENIED
    assert (await host.call("token_list", t.TokenListRequest(), ada)).tokens == []

    await trust(host, root, t.RoleMapping("bob", [], ["app"]))
    await assert_rejected(cluster, ada, DENIED)
    assert_ended(streams, DENIED)
    bob = jwt(host, sub="bob")
    streams = await open_watches(cluster, bob)
    await host.call("issuer_delete", t.IssuerDeleteRequest("ci"), root)
    await assert_rejected(cluster, bob, INVALID)
    assert_ended(streams)


@scenario(1)
async def test_member_without_descriptors_learns_of_an_issuer_later(cluster: Cluster) -> None:
    root = await set_up(cluster)
    leader, starved = await cluster.wait_leader(), (await cluster.followers())[0]

    def cannot_import(_: t.TrustedIssuer) -> None:
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE), "cryptography/__init__.py")

    starved.pause(0.5)
    await trust(leader, root)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(issuers, "settings_of", cannot_import)
        await asyncio.sleep(2.0)
    await starved.put(b"app/k", b"v", caller=jwt(starved))


@scenario(1, size=1)
async def test_mapping_needs_all_of_its_claims(cluster: Cluster) -> None:
    root, host = await set_up(cluster), cluster[0]
    wanted = {"kubernetes.io.namespace": "shop-*", "groups": "dev", "protected": "true"}
    mapping = t.RoleMapping("", [t.ClaimMatch(*pair) for pair in wanted.items()], ["app"])
    public = private_key("ES256", 0).public_key()
    pem = public.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
    await trust(host, root, mapping, keys=pem * 2, subject_claim="email")
    claims: dict[str, Any] = {
        "kubernetes.io": {"namespace": "shop-eu"},
        "groups": ["ops", "dev"],
        "protected": True,
        "email": "zoë@id.test",
    }
    await host.put(b"app/k", b"v", caller=jwt(host, **claims))
    assert host.service.user_of(jwt(host, **claims)) == "ci:zoë@id.test"
    changes: list[dict[str, Any]] = [
        {"groups": ["ops"]},
        {"protected": None},
        {"kubernetes.io": "shop-eu"},
    ]
    for change in changes:
        caller = jwt(host, **claims | change)
        assert await error_of(host, "put", t.PutRequest(b"app/k"), caller) == DENIED


@scenario(1, size=1)
async def test_unsafe_issuers_are_rejected(cluster: Cluster) -> None:
    root, host = await set_up(cluster), cluster[0]
    for mapping in (
        t.RoleMapping("", [], ["app"]),
        t.RoleMapping("**", [t.ClaimMatch("aud", "shop"), t.ClaimMatch("ref", "*")], ["app"]),
    ):
        with pytest.raises(KvError, match="would match every JWT"):
            await trust(host, root, mapping)
    with pytest.raises(KvError, match='role name not found: "typo"'):
        await trust(host, root, t.RoleMapping("ada", [], ["typo"]))
    private = ECAlgorithm.to_jwk(private_key("ES256", 1), as_dict=True)
    with pytest.raises(KvError, match="private key"):
        await trust(host, root, keys=json.dumps({"keys": [public_jwk("ES256"), private]}))
    with pytest.raises(KvError, match="use https"):
        await trust(host, root, keys="", keys_url="http://id.test/keys")
    with pytest.raises(KvError, match="limited to"):
        await trust(host, root, *[t.RoleMapping("ada", [], ["app"])] * 1001)
    await trust(host, root)
    for issuer, problem in (
        (t.TrustedIssuer("other", "iss", [], keys=key_set(0)), "an audience is required"),
        (
            t.TrustedIssuer("other", ISS, ["shop"], keys=key_set(0)),
            "give each signer its own 'iss'",
        ),
    ):
        assert (
            problem
            in (await error_of(host, "issuer_set", t.IssuerSetRequest(issuer), root)).message
        )


@scenario(1)
async def test_requests_wait_for_rotated_keys_and_withdrawn_keys_end_streams(
    cluster: Cluster,
) -> None:
    root, host = await set_up(cluster), cluster[0]
    published: list[int] = []

    async def fetch(url: str) -> bytes:
        await asyncio.sleep(0.2)
        if not published:
            raise OSError("connection reset")
        if url.endswith("/openid-configuration"):
            return json.dumps({"issuer": ISS, "jwks_uri": f"{ISS}keys"}).encode()
        return key_set(*published).encode()

    async def inline(function: Any, *arguments: Any) -> Any:
        return function(*arguments)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(jwks_fetch, "fetch_keys", fetch)
        patch.setattr(asyncio, "to_thread", inline)
        assert "connection reset" in (await trust(host, root, keys="")).warning
        error = await error_of(host, "put", t.PutRequest(b"app/k"), jwt(host))
        assert (error, error.retryable) == (ErrorKind.ISSUER_KEYS_UNAVAILABLE.error(), True)
        assert b"\nkvstore_issuers_failing 1" in metrics.of_node(host.node).render()
        (failure,) = host.node.storage.health_sampler.now().issuer_failures
        assert (failure.issuer, failure.error, failure.has_keys) == (
            "ci",
            "connection reset",
            False,
        )

        published[:] = [0]
        await asyncio.sleep(COOLDOWN_SECONDS + 1)
        old = jwt(host)
        streams = await open_watches(cluster, old)
        assert b"\nkvstore_issuers_failing 0" in metrics.of_node(host.node).render()
        published[:] = [1]
        assert await error_of(host, "put", t.PutRequest(b"app/k"), jwt(host, number=1)) == INVALID
        await asyncio.sleep(COOLDOWN_SECONDS + 1)
        new = jwt(host, number=1)
        await cluster[0].put(b"app/other", b"v", caller=new)
        assert (await RestClient(cluster[1], new)("GET", "/v1/kv/app/other")).status == 200
        await cluster[2].call("authenticate", t.AuthenticateRequest("ci", new.token or ""))
        assert_ended(streams)
        await assert_rejected(cluster, old, INVALID)


@scenario(1)
async def test_key_replaced_under_its_id_is_fetched_after_the_cooldown(cluster: Cluster) -> None:
    root, host = await set_up(cluster), cluster[0]
    published, put = [0], t.PutRequest(b"app/k")

    async def fetch(_: str) -> bytes:
        return json.dumps({"keys": [public_jwk("ES256", published[0], kid="main")]}).encode()

    async def inline(function: Any, *arguments: Any) -> Any:
        return function(*arguments)

    old, new, forged = (jwt(host, number=it, header={"kid": "main"}) for it in range(3))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(jwks_fetch, "fetch_keys", fetch)
        patch.setattr(asyncio, "to_thread", inline)
        await trust(host, root, keys="", keys_url=f"{ISS}keys")
        await host.call("put", put, old)
        await asyncio.sleep(COOLDOWN_SECONDS + 1)
        assert await error_of(host, "put", put, forged) == INVALID
        published[0] = 1
        assert await error_of(host, "put", put, new) == INVALID
        await asyncio.sleep(COOLDOWN_SECONDS + 1)
        await host.call("put", put, new)
        assert await error_of(host, "put", put, old) == INVALID


@scenario(1)
async def test_unverified_address_gets_no_roles(cluster: Cluster) -> None:
    root, host = await set_up(cluster), cluster[0]
    address, put = "ada@example.org", t.PutRequest(b"app/k")
    unverified = jwt(host, sub="eve", email=address, email_verified="false")
    await trust(host, root, t.RoleMapping(address, [], ["app"]), subject_claim="email")
    await host.call("put", put, jwt(host, email=address, email_verified=True))
    await assert_rejected(cluster, unverified, INVALID)

    by_address = t.RoleMapping("", [t.ClaimMatch("email", "*@example.org")], ["root"])
    await trust(host, root, by_address)
    await host.put(b"other", b"", caller=jwt(host, email=address))
    error = await error_of(host, "put", put, unverified)
    assert (error, "has not verified the token's 'email'" in error.hint) == (DENIED, True)

    await trust(host, root, by_address, t.RoleMapping("eve", [], ["app"]))
    await host.call("put", put, unverified)
    assert await error_of(host, "put", t.PutRequest(b"other"), unverified) == DENIED


@scenario(1)
async def test_stored_mapping_that_any_customer_can_meet_grants_nothing(cluster: Cluster) -> None:
    root, host = await set_up(cluster), cluster[0]
    github = "https://token.actions.githubusercontent.com"
    anyone = t.RoleMapping("", [t.ClaimMatch("ref", "main")], ["root"])
    own = t.RoleMapping("", [t.ClaimMatch("repository_id", "456")], ["app"])

    def request(*mappings: t.RoleMapping) -> t.IssuerSetRequest:
        issuer = t.TrustedIssuer("ci", github, ["shop"], keys=key_set(0), mappings=list(mappings))
        return t.IssuerSetRequest(issuer)

    assert "any customer of" in str(await error_of(host, "issuer_set", request(anyone), root))
    with patch.object(issuer_changes, "void_mappings", return_value=[]):
        await host.call("issuer_set", request(anyone), root)
    assert "cannot grant" in (await host.call("issuer_set", request(anyone, own), root)).warning
    await assert_rejected(cluster, jwt(host, iss=github, ref="main", repository_id="999"), DENIED)
    ours = jwt(host, iss=github, ref="main", repository_id="456")
    await host.put(b"app/k", b"v", caller=ours)
    await assert_rejected(cluster, ours, DENIED, b"other")
