"""An instance receives neither an identity that a client claims, nor a consumer's password."""

from base64 import b64encode

import pytest

from kvstore.routes.headers.client_ip import read_networks
from tests.kvstore.gateway.delegated import ADMITS, apply, delegated, route
from tests.kvstore.gateway.messages import Message, RecordingInstance, call
from tests.kvstore.gateway.support import gateway
from tests.kvstore.routes.callers.support import hashed

PROTECTED = "path: /app\nservice: web\nallow: {groups: [staff]}"
CLAIMS = b"x-forwarded-user x_forwarded_email x-auth-request-groups remote-user remote_user".split()


def claimed(request: Message) -> list[bytes]:
    return [name for name, value in (*request.headers, *request.trailers) if value == b"root"]


@pytest.mark.parametrize("protocol", ["http", "h2c"])
@pytest.mark.parametrize("path", [b"/app", b"/open"])
async def test_client_cannot_name_a_user(protocol: str, path: bytes) -> None:
    verifier, backend = RecordingInstance(response=ADMITS), RecordingInstance()
    fields = [(name, b"root") for name in (*CLAIMS, b"x-user", b"x-tenant")]
    async with delegated(verifier, backend=backend, headers=[]) as front:
        route(front, app=PROTECTED, health="path: /open\nservice: web")
        await call(front, protocol, Message(b"GET " + path, fields))
    assert len(backend.requests) == 1
    for request in (*verifier.requests, *backend.requests):
        assert claimed(request) == [b"x-tenant"]


@pytest.mark.parametrize(
    ("fields", "from_proxy"),
    [
        ("", [b"x-forwarded-user", b"x-login"]),
        ("rewrite: {remove_headers: [x-login]}", [b"x-forwarded-user"]),
    ],
)
async def test_listed_header_is_forwarded_only_from_a_trusted_proxy(
    fields: str, from_proxy: list[bytes]
) -> None:
    backend = await RecordingInstance().start()
    request = Message(b"GET /", [(name, b"root") for name in (*CLAIMS, b"x-login")])
    async with gateway(backend) as front:
        route(front, app=f"host: web\nservice: web\n{fields}")
        front.dispatcher.trusted_headers = frozenset({b"x-forwarded-user", b"x-login"})
        # The second request has the same bytes, so it reuses the first one's cached head.
        for network in ("127.0.0.1", "10.0.0.0/8"):
            front.proxy.trusted_proxies = read_networks([network])
            await call(front, "http", request)
    assert list(map(claimed, backend.requests)) == [from_proxy, []]


async def test_auth_service_overrides_a_trusted_proxy() -> None:
    backend = RecordingInstance()
    async with delegated(RecordingInstance(response=ADMITS), backend=backend) as front:
        front.dispatcher.trusted_headers = frozenset({b"x-user"})
        front.proxy.trusted_proxies = read_networks(["127.0.0.1"])
        await call(front, "http", Message(b"GET /", [(b"x-user", b"root")]))
    assert backend.requests[0].values(b"x-user") == [b"ada"]


async def test_open_route_drops_only_a_login_that_names_a_consumer_with_a_password() -> None:
    backend = await RecordingInstance().start()
    logins = [b"Basic " + b64encode(name + b":secret") for name in (b"ada", b"ci", b"other")]
    async with gateway(backend) as front:
        for documents in (
            {},
            {"consumers/ada": {"password": hashed("secret")}, "consumers/ci": {}},
        ):
            apply(front, documents)
            for login in logins:
                await call(front, "http", Message(b"GET /", [(b"authorization", login)]))
    received = [each.values(b"authorization") for each in backend.requests]
    before = [[login] for login in logins]
    assert received == [*before, [], *before[1:]]
