"""A simulated console page."""

import json
from typing import Any

from multidict import CIMultiDict

from kvstore.member.api.response import HttpResponse
from kvstore.member.console.csrf import CsrfPolicy
from kvstore.member.console.session import Browser, ConsoleSession, ConsoleSettings
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from tests.kvstore.member.rpc.keyring import password_of
from tests.support.host import Host

SETTINGS = ConsoleSettings(label="production", color="#b00020", member_name="m0")
JWT = "jwt,sign-method=HS256,priv-key=hmac.key,ttl=5m"
ORIGIN = "http://db:2379"


class Page:
    """A simulated console page with its own cookies."""

    def __init__(self, host: Host, origin: str = ORIGIN) -> None:
        self.host = host
        self.cookies: dict[str, str] = {}
        self.origin = origin
        self._browsers = CsrfPolicy()

    def browser(self, method: str) -> Browser:
        cookies = "; ".join(f"{name}={text}" for name, text in self.cookies.items())
        fields = {"Host": "db:2379", "Origin": self.origin, "Cookie": cookies}
        headers = CIMultiDict(fields)
        return Browser(headers, False, self._browsers.claim(method, headers))

    @property
    def caller(self) -> CallContext:
        return self._browsers.caller(self.browser("POST").claim, ANONYMOUS_CALLER)

    async def log_in(self, name: str, password: str | None = None) -> Any:
        """Log in and return the session description."""
        login = {"name": name, "password": password or password_of(name)}
        return await self.post(json.dumps(login).encode())

    async def post(self, body: bytes) -> Any:
        session = ConsoleSession(self.host.service, SETTINGS)
        assert self.host.process is not None
        request = session.log_in(body, self.browser("POST"), ANONYMOUS_CALLER)
        response: HttpResponse = await self.host.process.spawn(request)
        self._take(response)
        return json.loads(response.body)

    def log_out(self) -> None:
        response = ConsoleSession(self.host.service, SETTINGS).log_out(self.browser("DELETE"))
        assert response.status == 204
        self._take(response)

    def describe(self) -> Any:
        session = ConsoleSession(self.host.service, SETTINGS)
        return json.loads(session.read(self.caller).body)

    def _take(self, response: HttpResponse) -> None:
        (line,) = [each for each in response.head.split(b"\r\n") if each.startswith(b"Set-Cookie")]
        cookie, *attributes = line.decode().removeprefix("Set-Cookie: ").split("; ")
        assert attributes[:3] == ["Path=/", "HttpOnly", "SameSite=Strict"]
        assert ("Secure" in attributes) is self.origin.startswith("https:")
        name, _, text = cookie.partition("=")
        assert name.startswith("__Host-") is self.origin.startswith("https:")
        self.cookies[name] = text
        if "Max-Age=0" in attributes:
            del self.cookies[name]
