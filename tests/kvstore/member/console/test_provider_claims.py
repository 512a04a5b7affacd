"""Single sign-on with the claims and failures of real providers."""

from typing import Any

import pytest

from kvstore import types as t
from kvstore.shared.issuers import jwks_fetch
from tests.kvstore.member.console import single_sign_on
from tests.kvstore.member.console.page import Page
from tests.kvstore.member.console.single_sign_on import CLIENT, Provider, post, rejection, start
from tests.kvstore.member.rpc.credentials.support import DENIED, error_of, jwt, set_up, trust
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

ADA = {"email": "ada@example.org"}
BY_ADDRESS = t.RoleMapping("", [t.ClaimMatch("email", "*@example.org")], ["app"])
BY_GROUP = t.RoleMapping("", [t.ClaimMatch("groups", "ops")], ["root"])


@pytest.fixture(autouse=True)
def _provider(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(single_sign_on, "provider", Provider())
    monkeypatch.setattr(jwks_fetch, "fetch_keys", single_sign_on.provider.fetch)


@scenario(size=1)
async def test_address_that_is_unverified_anywhere_gets_no_role(cluster: Cluster) -> None:
    root, host, provider = await set_up(cluster), cluster[0], single_sign_on.provider
    await trust(host, root, BY_ADDRESS, sign_in=CLIENT)
    for flag in ("email_verified", "emailVerified", "verified_email", "xms_edov"):
        no: dict[str, Any] = {flag: False}
        yes = {flag: True}
        claims: dict[str, Any] = {**ADA, **no}
        assert await error_of(host, "put", t.PutRequest(b"app/k"), jwt(host, **claims)) == DENIED
        for provider.claims, user_info in (
            ({}, ADA | no),
            (ADA, no),
            (ADA | yes, ADA | no),
            (yes, ADA | no),
            (ADA | no, ADA | yes),
        ):
            provider.user_info, page = {"sub": "ada", **user_info}, Page(host)
            assert "has not verified" in await rejection(page, state=await start(page), code="c")
        provider.claims, provider.user_info, page = ADA, {"sub": "ada", **yes}, Page(host)
        assert (await post(page, state=await start(page), code="c"))["roles"] == ["app"]


@scenario(size=1)
async def test_only_verified_addresses_count_when_user_info_fails(cluster: Cluster) -> None:
    root, host, provider = await set_up(cluster), cluster[0], single_sign_on.provider
    await trust(host, root, BY_ADDRESS, BY_GROUP, sign_in=CLIENT)
    provider.is_user_info_down = True
    for provider.user_info_seconds, problem in ((0, "status 503"), (60, "UserInfo timed out")):
        provider.claims, page = {}, Page(host)
        assert problem in await rejection(page, state=await start(page), code="c")
        provider.claims = ADA
        assert problem in await rejection(page, state=await start(page), code="c")
        provider.claims = ADA | {"groups": ["ops"]}
        assert (await post(page, state=await start(page), code="c"))["roles"] == ["root"]
        provider.claims = ADA | {"email_verified": True}
        assert (await post(page, state=await start(page), code="c"))["roles"] == ["app"]


@scenario(size=1)
async def test_rejection_shows_the_mapped_claims(cluster: Cluster) -> None:
    root, host, provider = await set_up(cluster), cluster[0], single_sign_on.provider
    await trust(host, root, BY_GROUP, sign_in=CLIENT)
    cases: list[tuple[dict[str, Any], str]] = [
        ({"groups": ["/ops"]}, "sent 'groups' as ['/ops']."),
        ({"groups": "x" * 1000}, f"sent 'groups' as '{'x' * 299}…."),
        ({"_claim_names": {"groups": "src1"}}, "omitted 'groups' as too large"),
        ({"hasgroups": True}, "omitted 'groups' as too large"),
        ({}, "sent no 'groups'."),
    ]
    page = Page(host)
    for provider.claims, expected in cases:
        assert expected in await rejection(page, state=await start(page), code="c")


@scenario(size=1)
async def test_scope_that_the_provider_does_not_list_is_reported(cluster: Cluster) -> None:
    root, host, provider = await set_up(cluster), cluster[0], single_sign_on.provider
    client = t.SignIn("console", "", ["email", "groups"])
    assert (await trust(host, root, sign_in=client)).warning == ""
    provider.metadata = {"scopes_supported": ["openid", "email", "groups"]}
    assert (await trust(host, root, sign_in=client)).warning == ""
    provider.metadata = {"scopes_supported": ["openid", "email"]}
    assert "does not list the scope groups," in (await trust(host, root, sign_in=client)).warning
