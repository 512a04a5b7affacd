"""Single sign-on on in-process clusters, with a simulated provider."""

import asyncio
import json
from collections.abc import Iterator
from typing import Any

import pytest
from msgspec.structs import replace

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.console import sign_in
from kvstore.member.console.session import present_user_of
from kvstore.member.rpc.audit import AuditInterceptor
from kvstore.member.rpc.audit_record import AuditLine
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.credentials import sessions
from kvstore.member.rpc.rollouts.authors import author_of
from kvstore.shared.issuers import jwks_fetch
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.console.page import Page
from tests.kvstore.member.console.single_sign_on import (
    CLIENT,
    Provider,
    post,
    provider,
    rejection,
    signed_in,
    start,
)
from tests.kvstore.member.rpc.credentials.support import (
    INVALID,
    ISS,
    assert_ended,
    assert_rejected,
    create,
    key_set,
    open_watches,
    set_up,
    trust,
)
from tests.support.cluster import Cluster
from tests.support.scenario import scenario


@pytest.fixture(autouse=True)
def _provider(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(jwks_fetch, "fetch_keys", provider.fetch)
    yield
    vars(provider).update(vars(Provider()))


@scenario(1)
async def test_session_works_on_every_member_until_logout_or_a_change(cluster: Cluster) -> None:
    root, host = await set_up(cluster), cluster[0]
    await trust(host, root, sign_in=CLIENT)
    page = Page(host, "https://db:2379")
    assert page.describe()["sign_in_issuers"] == ["ci"]
    state = await start(page)
    assert provider.query["redirect_uri"] == "https://db:2379/ui/signin/ci"
    assert provider.query["scope"] == "openid email profile"
    page.host = cluster[1]
    await post(page, state=state, code="code")
    assert provider.secrets == ["console:s3cret"]
    caller = page.caller
    streams = await open_watches(cluster, caller)
    page.log_out()
    await asyncio.sleep(1)
    await assert_rejected(cluster, caller, INVALID)
    assert_ended(streams)

    caller = (await signed_in(host)).caller
    streams = await open_watches(cluster, caller)
    await trust(host, root, t.RoleMapping("bob", [], ["root"]), t.RoleMapping("ada", [], ["app"]))
    await assert_rejected(cluster, caller, INVALID)
    assert_ended(streams)


@scenario(1, size=1)
async def test_session_outlives_its_id_token_but_not_its_limits(cluster: Cluster) -> None:
    root, host = await set_up(cluster), cluster[0]
    await trust(host, root, sign_in=CLIENT)
    provider.claims = {"seconds": 5}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sessions, "IDLE_SECONDS", 60.0)
        patch.setattr(sessions, "LIFETIME_SECONDS_MAX", 150.0)
        patch.setattr(sessions, "SESSIONS_MAX", 2)
        evicted, idle, active = [await signed_in(host) for _ in range(3)]
        assert evicted.describe()["user"] is None
        for _ in range(3):
            await asyncio.sleep(45)
            assert active.describe()["user"] == "ci:ada"
        assert idle.describe()["user"] is None
        await asyncio.sleep(16)
        assert active.describe()["user"] is None


@scenario(1, size=1)
async def test_foreign_and_unmapped_sign_ins_get_no_session(cluster: Cluster) -> None:
    root, host = await set_up(cluster), cluster[0]
    await trust(host, root, sign_in=CLIENT)
    other = t.TrustedIssuer("other", ISS + "other", ["a"], keys=key_set(0), sign_in=CLIENT)
    await host.call("issuer_set", t.IssuerSetRequest(other), root)
    page = Page(host)
    state = await start(page)
    assert "did not start" in await rejection(Page(host), state=state, code="code")
    assert "did not start" in await rejection(page, state=state + "é", code="code")
    assert "did not start" in await rejection(page, "other", state=state, code="code")
    assert "another issuer" in await rejection(page, state=state, code="code", iss="other")
    assert "access_denied" in await rejection(page, state=state, error="access_denied")
    assert "--client-id" in await rejection(page, "unknown")
    assert not provider.secrets
    cases: list[tuple[dict[str, Any], str]] = [
        ({"nonce": "other"}, "nonce"),
        ({"nonce": None}, "nonce"),
        ({"aud": "shop"}, "Invalid audience"),
        ({"aud": ["console", "shop"], "azp": "shop"}, "another client"),
        ({"aud": ["console", "other"]}, "also has the audience 'other'"),
        ({"aud": ["console", "other"], "azp": "console"}, "also has the audience 'other'"),
        ({"aud": ["console", {}]}, "also has the audience {}"),
        ({"aud": ["console", "shop"], "sub": "eve"}, "No mapping"),
        ({"iat": None}, "no valid issue time"),
        ({"iat": "now"}, "no valid issue time"),
        ({"iat": page.host.node.wall_clock() - 400, "sub": "eve"}, "No mapping"),
        ({"iat": page.host.node.wall_clock() + 400}, "clock skew"),
        ({"iat": page.host.node.wall_clock() + 200, "sub": "eve"}, "No mapping"),
        ({"seconds": -60}, "expired"),
        ({"number": 1}, "signing key"),
        ({"sub": "eve"}, "No mapping of issuer ci matches eve"),
    ]
    for provider.claims, problem in cases:
        assert problem in await rejection(page, state=state, code="code")
    provider.metadata = {"authorization_endpoint": "javascript:alert(1)"}
    assert "authorization_endpoint: expected a URL" in await rejection(page)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sign_in, "IN_FLIGHT_MAX", 0)
        with pytest.raises(KvError, match="in flight"):
            await post(page)


@scenario(1, size=1)
async def test_rejected_person_is_audited_and_counted(cluster: Cluster) -> None:
    root, host = await set_up(cluster), cluster[0]
    await trust(host, root, sign_in=CLIENT)
    lines: list[AuditLine] = []
    audit = AuditInterceptor(host.service.user_of, lines.append, str, reads=False, writes=False)
    host.service.issuers.on_sign_in_rejected.append(audit.rejected_sign_in)
    page = Page(host)
    state = await start(page)
    await rejection(page, state=state, error="access_denied")
    for provider.claims in ({"sub": "eve"}, {"nonce": "other"}):
        await rejection(page, state=state, code="code")
    assert [(each.call, each.outcome, each.arguments) for each in lines] == [
        ("Auth/Authenticate", "refused", {"name": "ci"})
    ] * 2
    assert lines[0].reason == "No mapping of issuer ci matches eve."
    assert host.service.handlers.backend.authorizer.failed_logins.total == 2


@scenario(1, size=1)
async def test_user_info_completes_the_claims_and_tokens_count_as_the_person(
    cluster: Cluster,
) -> None:
    root, host = await set_up(cluster), cluster[0]
    await trust(
        host, root, t.RoleMapping("", [t.ClaimMatch("groups", "ops")], ["root"]), sign_in=CLIENT
    )
    await host.call("user_add", t.AuthUserAddRequest("ci", "sesame"), root)
    provider.metadata = {"token_endpoint_auth_methods_supported": ["client_secret_post"]}
    provider.user_info = {"sub": "eve", "groups": ["ops"]}
    page = Page(host)
    assert "another subject" in await rejection(page, state=await start(page), code="code")
    provider.user_info["sub"] = "ada"
    person = (await signed_in(host)).caller
    assert provider.secrets[-1] == "s3cret"
    for caller in (person, await create(host, person, "hers")):
        assert (
            author_of(host.machine.auth, present_user_of(host.service, caller)).person == "ci:ada"
        )


@scenario(1, size=1)
async def test_client_secret_is_kept_but_never_returned_or_redirected(cluster: Cluster) -> None:
    root, host = await set_up(cluster), cluster[0]

    async def store(issuer: t.TrustedIssuer, caller: CallContext = root) -> t.SignIn | None:
        await host.call("issuer_set", t.IssuerSetRequest(replace(issuer, revision=0)), caller)
        return host.machine.auth.services.issuers["ci"].sign_in

    await trust(host, root, sign_in=CLIENT)
    (listed,) = (await host.call("issuer_list", t.IssuerListRequest(), root)).issuers
    assert listed.sign_in == t.SignIn("console", "********")
    assert "s3cret" not in repr(CLIENT)
    document = (await RestClient(host, root)("GET", "/v1/issuers/ci")).body
    assert json.loads(document)["sign_in"]["client_secret"] == "********"
    assert (await RestClient(host, root)("PUT", "/v1/issuers/ci", document)).status == 200
    assert await store(listed) == CLIENT
    assert await store(replace(listed, sign_in=None)) == CLIENT
    for changed in (
        replace(listed, issuer="https://other.test/"),
        replace(listed, issuer="https://other.test/", sign_in=None),
        replace(listed, keys="", keys_url="https://other.test/.well-known/openid-configuration"),
        replace(listed, sign_in=t.SignIn("other", "********")),
    ):
        with pytest.raises(KvError, match="give the client secret again"):
            await store(changed)
    for client, problem in (
        (t.SignIn("", "secret"), "needs a client ID"),
        (t.SignIn("console", "two\nlines"), "one line"),
        (t.SignIn("console", "", ["a"] * 33), "at most 32 scopes"),
    ):
        with pytest.raises(KvError, match=problem):
            await store(replace(listed, sign_in=client))
    assert await store(replace(listed, sign_in=t.SignIn())) is None
