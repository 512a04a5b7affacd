"""Services that authenticate their own clients work behind the gateway."""

import json
from base64 import b64encode

import pytest

from kvstore.gateway import consumer_registry
from kvstore.routes.callers.api_keys import RANDOM_BYTES, hash_of_key, new_key
from kvstore.routes.callers.passwords import hash_of_password
from kvstore.routes.parsing.route_parser import read_route
from kvstore.util.password_gate import PasswordGate
from tests.kvstore.gateway.support import FakeInstance, Gateway, echo_request, gateway

KEY = new_key(b"k" * RANDOM_BYTES).encode()
THEIRS = b"Authorization: Basic " + b64encode(b"bob:of the service") + b"\r\n"
OURS = b"Authorization: Basic " + b64encode(b"ada:of the gateway") + b"\r\n"


def add_consumer(front: Gateway) -> None:
    """Add a consumer with a password and an API key."""
    document = {
        "password": hash_of_password("of the gateway", 4),
        "keys": [{"sha256": hash_of_key(KEY.decode())}],
    }
    front.registry.apply({b"gateway/consumers/ada": json.dumps(document).encode()})


async def ask(front: Gateway, *lines: bytes) -> int:
    """Return the status of a request with these headers."""
    head = b"GET /web/ HTTP/1.1\r\nHost: x\r\nConnection: close\r\n%b\r\n" % b"".join(lines)
    return int((await front.send(head)).split()[1])


async def test_open_service_gets_its_own_credentials_but_not_gateway_credentials() -> None:
    fake = await FakeInstance(echo_request).start()
    async with gateway(fake) as front:
        add_consumer(front)
        for _ in range(2):
            assert await ask(front, THEIRS) == 200
            assert await ask(front, b"X-API-Key: theirs\r\n") == 200
            assert await ask(front, THEIRS, b"X-API-Key: %b\r\n" % KEY) == 200
    for password, key, both in (fake.heads[:3], fake.heads[3:]):
        assert THEIRS.lower() in password.lower()
        assert b"x-api-key: theirs" in key
        assert b"x-consumer" not in password + key
        assert THEIRS.lower() in both.lower()
        assert b"x-consumer: ada" in both
        assert KEY not in both


async def test_protected_route_accepts_only_gateway_credentials() -> None:
    fake = await FakeInstance(echo_request).start()
    async with gateway(fake) as front:
        add_consumer(front)
        # The same head is sent again below, when its cached result must no longer apply.
        assert await ask(front, THEIRS) == 200
        route = read_route("web", b"path: /web/*\nservice: web\nallow: {consumers: [ada]}")
        front.proxy.table = front.proxy.table.with_routes({"web": route})
        assert await ask(front) == 401
        assert await ask(front, THEIRS) == 401
        assert await ask(front, OURS) == 200
    assert b"x-consumer: ada" in fake.heads[-1]
    assert b"authorization" not in fake.heads[-1].lower()


async def test_repeated_head_with_a_password_passes_the_gate_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    fake = await FakeInstance(echo_request).start()
    async with gateway(fake) as front:
        add_consumer(front)
        route = read_route("web", b"path: /web/*\nservice: web\nallow: {consumers: [ada]}")
        front.proxy.table = front.proxy.table.with_routes({"web": route})
        assert [await ask(front, OURS) for _ in range(2)] == [200, 200]
        monkeypatch.setattr(PasswordGate, "admits", lambda *_: False)
        monkeypatch.setattr(consumer_registry, "WINDOW_SECONDS", 0.0)
        assert await ask(front, OURS) == 503
