"""A change of the documents ends the streams that it would reject or move, and no others."""

import asyncio
import json
from base64 import b64encode
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, closing

import grpc
import pytest

from kvstore.gateway.proxy import dispatcher, rechecks
from kvstore.gateway.proxy.rechecks import Rechecks
from kvstore.gateway.proxy.relay import Relay
from kvstore.gateway.proxy.websocket import POLICY_VIOLATION
from kvstore.routes.callers.api_keys import hash_of_key
from tests.kvstore.gateway.delegated import ADMITS, SSO, apply, register, route
from tests.kvstore.gateway.messages import RecordingInstance
from tests.kvstore.gateway.support import FakeInstance, Gateway, Reader, Writer, gateway
from tests.kvstore.gateway.workers import running_gateways
from tests.kvstore.routes.callers.support import KEY, NOW, hashed, public_jwk, token
from tests.support.grpc_instance import GrpcInstance
from tests.support.waiting import until

ACME = {"groups": ["staff"], "keys": [{"sha256": hash_of_key(KEY)}], "password": hashed("secret")}
ISSUER = {"issuer": "https://id.test/", "audience": "shop", "keys": [public_jwk("ES256")]}
DOCUMENTS = {"consumers/acme": ACME, "issuers/id": ISSUER | {"groups": ["staff"]}}
ALLOW = "host: app.test\nallow: {groups: [staff]}\n"
ROUTE = ALLOW + "service: web"
CREDENTIALS = {
    "key": b"X-API-Key: %b\r\n" % KEY.encode(),
    "password": b"Authorization: Basic %b\r\n" % b64encode(b"acme:secret"),
    "token": b"Authorization: Bearer %b\r\n" % token(),
    "session": b"Cookie: session=1\r\n",
}
STARTS = {
    "websocket": b"GET /socket HTTP/1.1\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n",
    "tunnel": b"GET /tunnel HTTP/1.1\r\nUpgrade: tcp\r\nConnection: Upgrade\r\n",
    "events": b"GET /events HTTP/1.1\r\n",
    "posted events": b"POST /events HTTP/1.1\r\nContent-Length: 0\r\n",
    "download": b"GET /file HTTP/1.1\r\n",
}


@pytest.fixture(autouse=True)
def short_intervals(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rechecks, "SETTLE_SECONDS", 0)
    monkeypatch.setattr(dispatcher, "TICK_SECONDS", 0.01)
    monkeypatch.setattr("kvstore.gateway.worker.IDLE_GRACE_SECONDS", 0.01)


async def stream(head: bytes, reader: Reader, writer: Writer) -> None:
    """Begin a response, and stay silent until the gateway closes the connection."""
    if b"/socket" in head:
        writer.write(b"HTTP/1.1 101 OK\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\n")
    elif b"/tunnel" in head:
        writer.write(b"HTTP/1.1 101 OK\r\nUpgrade: tcp\r\nConnection: Upgrade\r\n\r\n")
    else:
        kind = b"text/event-stream" if b"/events" in head else b"text/plain"
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Type: %b\r\n\r\n" % kind)
    await reader.read()
    writer.close()


@asynccontextmanager
async def opened(port: int, kind: str, credential: str = "key") -> AsyncIterator[Reader]:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with closing(writer):
        writer.write(STARTS[kind] + CREDENTIALS[credential] + b"Host: app.test\r\n\r\n")
        assert (await reader.readuntil(b"\r\n\r\n")).split()[1] in (b"101", b"200")
        yield reader


async def rest_of(reader: Reader) -> bytes:
    try:
        return await asyncio.wait_for(reader.read(), 30)
    except ConnectionResetError:
        return b""


async def overdue_after_check(front: Gateway) -> list[bool]:
    """Check the requests in flight, and return whether each must end."""
    relays = [each for each in front.dispatcher.in_flight() if isinstance(each, Relay)]
    assert await Rechecks(front.registry, front.dispatcher)._check(relays) == []
    return [each.is_overdue(front.dispatcher.now()) for each in relays]


@pytest.mark.parametrize("kind", ["websocket", "tunnel", "events", "posted events"])
async def test_deleting_a_consumer_ends_its_stream(kind: str, monkeypatch) -> None:
    instance = await FakeInstance(stream).start()
    async with running_gateways(monkeypatch) as gateways:
        await gateways.put("services/web/1", f"127.0.0.1:{instance.port}")
        await gateways.put("gateway/consumers/acme", json.dumps(ACME))
        await gateways.put("gateway/routes/app", ROUTE)
        worker = await gateways.start()
        async with opened(worker._port, kind) as reader:
            await gateways.db.delete("gateway/consumers/acme")
            assert await rest_of(reader) == (POLICY_VIOLATION if kind == "websocket" else b"")
    await instance.stop()


@pytest.mark.parametrize(
    ("credential", "change", "ends"),
    [
        ("key", {"consumers/acme": ACME | {"groups": []}}, True),
        ("key", {"consumers/acme": ACME | {"keys": [{"sha256": "0" * 64}]}}, True),
        (
            "key",
            {
                "consumers/acme": ACME
                | {"keys": [{"sha256": hash_of_key(KEY), "expires": "2027-01-16"}]}
            },
            True,
        ),
        ("key", {"consumers/acme": ACME | {"groups": ["staff", "more"]}}, False),
        ("key", {"issuers/id": None, "issuers/sso": None}, False),
        ("key", "host: app.test\nallow: {groups: [admins]}\nservice: web", True),
        ("key", "host: other.test\nservice: web", True),
        ("key", ALLOW + "service: verifier", True),
        ("key", ALLOW + "service: absent", True),
        ("key", "host: app.test\nservice: web", False),
        ("key", ALLOW + "targets: [{service: verifier}, {service: web, weight: 0}]", False),
        ("key", ALLOW + "targets: [{service: web, version: absent}]", False),
        ("key", ROUTE + "\nrate_limit: {requests: 1, per: 1h}", False),
        (
            "password",
            {"consumers/acme": ACME | {"password": hashed("other")}, "issuers/sso": None},
            True,
        ),
        ("password", {"consumers/acme": ACME | {"password": hashed.__wrapped__("secret")}}, False),
        ("token", {"issuers/id": None}, True),
        ("token", {"issuers/id": ISSUER}, True),
        ("token", {"issuers/id": ISSUER | {"groups": ["staff"], "keys": []}}, True),
        ("token", {"consumers/ada": {"tokens": [{"issuer": "id", "subject": "ada"}]}}, True),
        ("token", {"consumers/acme": None}, False),
        ("session", {"issuers/sso": None}, True),
        ("session", {"issuers/sso": SSO | {"groups": ["guests"]}}, True),
        ("session", {"issuers/sso": SSO | {"path": "/admins"}}, True),
        ("session", {"issuers/sso": SSO | {"timeout": "1s"}, "consumers/acme": None}, False),
    ],
)
async def test_stream_ends_only_if_it_would_be_rejected_or_moved(
    credential: str, change: str | Mapping[str, object], ends: bool
) -> None:
    verifier = await RecordingInstance(response=ADMITS).start()
    async with gateway(await FakeInstance(stream).start()) as front:
        register(front, "verifier", verifier)
        apply(front, DOCUMENTS | {"issuers/sso": SSO})
        route(front, app=ROUTE)
        async with opened(front.port, "websocket", credential):
            # The token has expired since.
            front.dispatcher.wall_clock = lambda: int(NOW + 2 * 86_400) * 10**9
            if isinstance(change, str):
                route(front, app=change)
            else:
                apply(front, change)
            assert await overdue_after_check(front) == [ends]
    assert len(verifier.requests) == (credential == "session")
    await verifier.stop()


async def test_download_may_finish() -> None:
    async with gateway(await FakeInstance(stream).start()) as front:
        apply(front, DOCUMENTS)
        route(front, app=ROUTE)
        async with opened(front.port, "download"):
            apply(front, {"consumers/acme": None})
            assert await overdue_after_check(front) == [False]


async def test_token_has_no_verdict_until_the_keys_at_a_new_url_are_known() -> None:
    async with gateway(await FakeInstance(stream).start()) as front:
        apply(front, DOCUMENTS)
        route(front, app=ROUTE)
        async with opened(front.port, "events", "token"):
            apply(front, {"issuers/id": ISSUER | {"keys": "https://id.test/jwks"}})
            relays = [each for each in front.dispatcher.in_flight() if isinstance(each, Relay)]
            assert await Rechecks(front.registry, front.dispatcher)._check(relays) == relays
            await front.registry.keys.refresh("id")
            assert await overdue_after_check(front) == [True]


@pytest.mark.parametrize(
    ("method", "code"), [("Pause", "UNAVAILABLE"), ("Hang", "UNAUTHENTICATED")]
)
async def test_grpc_call_ends_before_or_after_its_first_message(method: str, code: str) -> None:
    instance = GrpcInstance()
    await instance.start()
    async with gateway(instance, protocol="grpc") as front:
        apply(front, DOCUMENTS)
        route(front, app=ROUTE.replace("app.test", "127.0.0.1"))
        async with grpc.aio.insecure_channel(f"127.0.0.1:{front.port}") as channel:
            call = channel.unary_stream(f"/test.Calls/{method}")(b"", metadata=[("x-api-key", KEY)])
            if method == "Pause":
                assert await call.read() == b"before"
            await until(front.dispatcher.in_flight)
            apply(front, {"consumers/acme": None})
            assert await overdue_after_check(front) == [True]
            assert (await call.code()).name == code
