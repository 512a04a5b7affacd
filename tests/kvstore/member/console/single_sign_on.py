"""A simulated identity provider, and the steps of signing in with it."""

import asyncio
import json
from base64 import b64decode
from hashlib import sha256
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import pytest

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.api.response import HttpResponse
from kvstore.member.console import sign_in
from kvstore.member.console.session import ConsoleSession
from kvstore.member.rpc.context import ANONYMOUS_CALLER
from tests.kvstore.member.console.page import SETTINGS, Page
from tests.kvstore.member.rpc.credentials.support import ISS, jwt
from tests.kvstore.routes.callers.support import encoded
from tests.support.host import Host

CLIENT = t.SignIn("console", "s3cret")


class Provider:
    """A provider that checks PKCE, and issues a five-minute ID token for ``ada``."""

    def __init__(self) -> None:
        self.host: Host
        self.query: dict[str, str] = {}
        self.claims: dict[str, Any] = {}
        self.user_info: dict[str, Any] = {"sub": "ada"}
        self.user_info_seconds = 0.0
        self.is_user_info_down = False
        self.metadata: dict[str, Any] = {}
        self.secrets: list[str] = []

    async def fetch(self, url: str, form: Any = None, headers: Any = None) -> bytes:
        await asyncio.sleep(0.01)
        if url.endswith("openid-configuration"):
            urls = {
                f"{name}_endpoint": ISS + name for name in ("authorization", "token", "userinfo")
            }
            return json.dumps({"issuer": ISS, "jwks_uri": ISS, **urls, **self.metadata}).encode()
        if url.endswith("userinfo"):
            await asyncio.sleep(self.user_info_seconds)
            if self.is_user_info_down:
                raise OSError("unexpected status 503")
            return json.dumps(self.user_info).encode()
        challenge = encoded(sha256(form["code_verifier"].encode()).digest()).decode()
        assert challenge == self.query["code_challenge"]
        assert form["redirect_uri"] == self.query["redirect_uri"]
        basic = b64decode(headers.get("Authorization", "").removeprefix("Basic ")).decode()
        self.secrets.append(basic or form.get("client_secret", ""))
        claims: dict[str, Any] = {"aud": "console", "nonce": self.query["nonce"]}
        claims |= {"iat": self.host.node.wall_clock(), **self.claims}
        return json.dumps(
            {"id_token": jwt(self.host, **claims).token, "access_token": "a"}
        ).encode()


provider = Provider()


async def post(page: Page, name: str = "ci", **fields: Any) -> Any:
    service = page.host.service
    handlers = sign_in.ConsoleSignIn(service, ConsoleSession(service, SETTINGS))
    request = handlers.post(
        name, json.dumps(fields).encode(), page.browser("POST"), ANONYMOUS_CALLER
    )
    assert page.host.process is not None
    response: HttpResponse = await page.host.process.spawn(request)
    for line in response.head.decode().split("\r\n"):
        if line.startswith("Set-Cookie: "):
            key, _, value = line.split()[1].removesuffix(";").partition("=")
            assert ("; HttpOnly; SameSite=Lax" in line) is ("signin" in key)
            page.cookies[key] = value
    return json.loads(response.body)


async def start(page: Page) -> str:
    provider.host = page.host
    provider.query = dict(parse_qsl(urlsplit((await post(page))["url"]).query))
    return provider.query["state"]


async def signed_in(host: Host) -> Page:
    page = Page(host)
    description = await post(page, state=await start(page), code="code")
    assert (description["user"], description["issuer"]) == ("ci:ada", "ci")
    return page


async def rejection(page: Page, name: str = "ci", **fields: str) -> str:
    with pytest.raises(KvError) as raised:
        await post(page, name, **fields)
    assert page.describe()["user"] is None
    return raised.value.hint
