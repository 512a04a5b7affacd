"""The sessions and one-time codes of ``kvstore login``, on in-process clusters."""

import asyncio
import json
from collections.abc import Iterator
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import pytest
from multidict import CIMultiDict

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.console.command_login import CommandLogin
from kvstore.member.console.csrf import Claim
from kvstore.member.console.session import Browser, ConsoleSession
from kvstore.member.console.sign_in import ConsoleSignIn
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.member.rpc.credentials import sessions
from kvstore.shared.issuers import jwks_fetch
from kvstore.shared.issuers.command_login import challenge_of
from tests.kvstore.member.console.page import SETTINGS, Page
from tests.kvstore.member.console.single_sign_on import CLIENT, Provider, post, provider, start
from tests.kvstore.member.rpc.credentials.support import INVALID, assert_rejected, set_up, trust
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.scenario import scenario

VERIFIER = "the command's secret"
CHALLENGE = challenge_of(VERIFIER)


@pytest.fixture(autouse=True)
def _provider(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(jwks_fetch, "fetch_keys", provider.fetch)
    yield
    vars(provider).update(vars(Provider()))


async def command(host: Host, action: str, origin: str = "", **fields: str) -> Any:
    session = ConsoleSession(host.service, SETTINGS)
    sign_in = ConsoleSignIn(host.service, session)
    handlers = CommandLogin(host.service, session, sign_in, has_console=True)
    browser = Browser(CIMultiDict({"Origin": origin} if origin else {}), False, Claim())
    request = handlers.post(action, json.dumps(fields).encode(), browser, ANONYMOUS_CALLER)
    assert host.process is not None
    return json.loads((await host.process.spawn(request)).body)


async def new_code(host: Host) -> str:
    page, named = Page(host), {"challenge": CHALLENGE, "port": 4000}
    provider.host = host
    provider.query = dict(parse_qsl(urlsplit((await post(page, command=named))["url"]).query))
    result = await post(page, state=provider.query["state"], code="code")
    assert (result["user"], result["command"]) == ("ci:ada", named)
    assert page.describe()["user"] is None
    return str(result["code"])


def users(cluster: Cluster, token: str) -> set[str]:
    return {cluster[index].service.user_of(CallContext(token)) for index in range(3)}


@scenario(1)
async def test_code_works_once_at_any_member_and_only_for_its_command(cluster: Cluster) -> None:
    await trust(cluster[0], await set_up(cluster), sign_in=CLIENT)
    code = await new_code(cluster[0])
    for guess in ("", "another secret", CHALLENGE):
        with pytest.raises(KvError, match="invalid login code"):
            await command(cluster[1], "code", code=code, verifier=guess)
    for token in (code, code + CHALLENGE, "kvc_" + code):
        await assert_rejected(cluster, CallContext(token), INVALID)
    grant = await command(cluster[1], "code", code=code, verifier=VERIFIER)
    assert (grant["user"], grant["seconds"]) == ("ci:ada", 12 * 3600)
    assert users(cluster, grant["token"]) == {"ci:ada"}
    for index in range(3):
        with pytest.raises(KvError, match="invalid login code"):
            await command(cluster[index], "code", code=code, verifier=VERIFIER)
    await command(cluster[2], "end", token=grant["token"])
    await asyncio.sleep(1)
    await assert_rejected(cluster, CallContext(grant["token"]), INVALID)


@scenario(1, size=1)
async def test_code_ends_with_its_time_and_its_issuer(cluster: Cluster) -> None:
    root, host = await set_up(cluster), cluster[0]
    await trust(host, root, sign_in=CLIENT)
    code = await new_code(host)
    await asyncio.sleep(sessions.CODE_SECONDS)
    with pytest.raises(KvError, match="invalid login code"):
        await command(host, "code", code=code, verifier=VERIFIER)
    code = await new_code(host)
    await trust(host, root, t.RoleMapping("bob", [], ["root"]), sign_in=CLIENT)
    with pytest.raises(KvError, match="authentication failed"):
        await command(host, "code", code=code, verifier=VERIFIER)


@scenario(1, size=1)
async def test_console_sign_in_cannot_be_turned_into_a_code(cluster: Cluster) -> None:
    await trust(cluster[0], await set_up(cluster), sign_in=CLIENT)
    page = Page(cluster[0])
    state = await start(page)
    assert "code" not in await post(
        page, state=state, code="code", command={"challenge": CHALLENGE}
    )
    for named in ({"challenge": "a; Path=/"}, {"challenge": CHALLENGE, "port": 65536}):
        with pytest.raises(KvError, match="invalid sign-in"):
            await post(page, command=named)


@scenario(1, size=1)
async def test_idle_session_lasts_for_its_lifetime_and_no_longer(cluster: Cluster) -> None:
    root, host = await set_up(cluster), cluster[0]
    await trust(host, root, sign_in=CLIENT)
    await host.call("user_add", t.AuthUserAddRequest("dev", "sesame"), root)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sessions, "IDLE_SECONDS", 60.0)
        patch.setattr(sessions, "LIFETIME_SECONDS_MAX", 150.0)
        grants = [
            await command(host, "password", name="dev", password="sesame"),
            await command(host, "code", code=await new_code(host), verifier=VERIFIER),
        ]
        await asyncio.sleep(140)
        for grant in grants:
            assert host.service.user_of(CallContext(grant["token"])) == grant["user"]
            host.service.authorizer.sessions.use(grant["token"])
        await asyncio.sleep(11)
    for grant in grants:
        await assert_rejected(cluster, CallContext(grant["token"]), INVALID)


@scenario(1, size=1)
async def test_invalid_requests_get_no_session(cluster: Cluster) -> None:
    await set_up(cluster)
    with pytest.raises(KvError, match="authentication failed"):
        await command(cluster[0], "password", name="root", password="wrong")
    with pytest.raises(KvError, match="expected JSON with name and password"):
        await command(cluster[0], "password", name="root")
    with pytest.raises(KvError, match="cross-origin"):
        await command(cluster[0], "methods", "https://other.example")
    with pytest.raises(KvError, match="unknown action"):
        await command(cluster[0], "other")
