"""A consumer registry with a manual clock, and the tokens of its issuer."""

import asyncio
import json

from kvstore.gateway.consumer_registry import ConsumerRegistry
from kvstore.routes.callers.authenticator import KeyRefresh
from kvstore.routes.callers.consumer import Consumer
from kvstore.routes.callers.passwords import PasswordCheck
from kvstore.routes.errors import GatewayError
from kvstore.shared.http.request_head import RequestHead
from tests.kvstore.routes.callers.support import NOW, public_jwk, token

URL = "https://id.test/jwks"


class World:
    """A consumer registry with a manual clock and scripted issuer responses."""

    def __init__(self) -> None:
        self.now = 0.0
        self.responses: dict[str, bytes | OSError] = {URL: jwks(0)}
        self.fetched: list[str] = []
        self.registry = ConsumerRegistry(self.fetch, lambda: self.now, lambda: NOW)

    async def fetch(self, url: str) -> bytes:
        self.fetched.append(url)
        await asyncio.sleep(0)
        response = self.responses[url]
        if isinstance(response, OSError):
            raise response
        return response

    async def authenticate(self, authorization: bytes) -> object:
        head = RequestHead(b"GET", b"/", ((b"authorization", authorization),))
        result = self.registry.consumers.identify(head, (), NOW)
        if isinstance(result, PasswordCheck | KeyRefresh):
            result = await self.registry.complete(head, (), result)
        return Consumer(result.name, result.groups) if isinstance(result, Consumer) else result


def staff(keys: object) -> dict[bytes, bytes]:
    fields = {"issuer": "https://id.test/", "audience": "shop", "keys": keys}
    return {b"gateway/issuers/staff": json.dumps(fields).encode()}


def jwks(*numbers: int) -> bytes:
    return json.dumps({"keys": [public_jwk("ES256", number) for number in numbers]}).encode()


def bearer(number: int = 0) -> bytes:
    return b"Bearer " + token(number=number)


def status_of(result: object) -> int:
    if isinstance(result, GatewayError):
        return result.status
    assert isinstance(result, Consumer)
    return 200
