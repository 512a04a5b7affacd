"""The proxy asks an auth service about each request, and acts on its response."""

import asyncio
import contextlib
import gc
import json
import re
from base64 import b64encode
from pathlib import Path

import pytest

from kvstore.gateway.proxy.auth_check import AuthCheck
from kvstore.gateway.proxy.auth_messages import DENIAL_BYTES_MAX
from kvstore.gateway.telemetry.access_log import line
from kvstore.gateway.telemetry.recorder import Recorder
from kvstore.gateway.telemetry.request_record import RequestOutcome
from kvstore.routes.callers.api_keys import hash_of_key
from kvstore.routes.callers.headers import ALWAYS_SET, PROXY_HEADERS
from kvstore.routes.headers.client_ip import read_networks
from kvstore.routes.table.routes import InvalidRoute
from tests.kvstore.gateway.delegated import (
    ADMITS,
    EMPTY,
    SSO,
    apply,
    delegated,
    register,
    route,
)
from tests.kvstore.gateway.messages import Fields, Message, RecordingInstance, call, encode
from tests.kvstore.gateway.support import FakeInstance, Gateway, Reader, Writer
from tests.kvstore.routes.callers.support import KEY, hashed, public_jwk, token
from tests.support.waiting import until

PROTOCOLS = pytest.mark.parametrize("protocol", ["http", "h2c"])
FORGED = [(name, b"forged") for name in (b"x-user", b"x_user", b"x.role", b"x-role")]
GRPC = (b"content-type", b"application/grpc")
COOKIE = (b"cookie", b"session=1")
OTHER_ORIGIN = (b"origin", b"https://other.test")


def verifier(response: Message = ADMITS) -> RecordingInstance:
    return RecordingInstance(response=response)


def basic(login: bytes) -> tuple[bytes, bytes]:
    return b"authorization", b"Basic " + b64encode(login)


async def get(front: Gateway, *headers: tuple[bytes, bytes], path: bytes = b"/") -> Message:
    return await call(front, "http", Message(b"GET " + path, list(headers)))


class Held(FakeInstance):
    """An auth service that admits a request once ``release`` is set."""

    def __init__(self) -> None:
        super().__init__(self._admit)
        self.release = asyncio.Event()

    async def _admit(self, head: bytes, reader: Reader, writer: Writer) -> None:
        await self.release.wait()
        writer.write(encode(ADMITS))


@pytest.fixture
def outcomes(monkeypatch: pytest.MonkeyPatch) -> list[RequestOutcome]:
    """The requests that the proxy records."""
    recorded: list[RequestOutcome] = []
    monkeypatch.setattr(Recorder, "end", lambda _, outcome: recorded.append(outcome))
    return recorded


# --- The check ------------------------------------------------------------------------------------


@PROTOCOLS
async def test_check_describes_the_request_without_its_body(protocol: str) -> None:
    auth, backend = verifier(), RecordingInstance()
    untrusted = b"x-forwarded-uri x_forwarded_method x-forwarded-for x-original-url x-real-ip "
    untrusted += b"x-auth-request-redirect forwarded x-consumer if-none-match range"
    headers = [COOKIE, *FORGED, *((name, b"forged") for name in untrusted.split())]
    request = Message(b"PUT /a/../%61pi//x?q=%2f", [*headers, (b"content-length", b"4")], b"data")
    fields = "path: /api/*\nrewrite: {path: /v1/*, remove_headers: [cookie]}"
    async with delegated(auth, fields=fields, backend=backend) as front:
        assert (await call(front, protocol, request)).start == b"200"
    ((check,), (forwarded,)) = auth.requests, backend.requests
    assert (check.start, check.body) == (b"GET /verify", b"")
    assert dict(check.headers) == {
        b"host": b"verifier",
        b"cookie": b"session=1",
        b"x-forwarded-method": b"PUT",
        b"x-forwarded-proto": b"http",
        b"x-forwarded-host": b"web",
        b"x-forwarded-uri": b"/api/x?q=%2f",
        b"x-forwarded-for": b"127.0.0.1",
        b"x-request-id": forwarded.values(b"x-request-id")[0],
        b"traceparent": check.values(b"traceparent")[0],
    }
    assert len(check.headers) == len(dict(check.headers))
    assert (forwarded.start, forwarded.body) == (b"PUT /v1/x?q=%2f", b"data")


async def test_check_has_only_the_resolved_address_and_the_routed_host() -> None:
    auth = verifier()
    async with delegated(auth) as front:
        front.proxy.trusted_proxies = read_networks(["127.0.0.1"])
        await front.send(
            b"GET / HTTP/1.1\r\nHost: Admin.Test.:8443\r\nX-Forwarded-Host: public.test\r\n"
            b"X-Forwarded-For: 10.0.0.1, 192.0.2.7\r\nX-Forwarded-Proto: https\r\n"
            b"Connection: close\r\n\r\n"
        )
    names = b"x-forwarded-for", b"x-forwarded-host", b"x-forwarded-proto"
    values = [auth.requests[0].values(name) for name in names]
    assert values == [[b"192.0.2.7"], [b"admin.test:8443"], [b"https"]]


async def test_auth_service_may_use_http2() -> None:
    auth, backend = await RecordingInstance("h2c", ADMITS).start(), RecordingInstance()
    async with delegated(backend=backend) as front:
        register(front, "verifier", auth, protocol="h2c")
        await get(front, COOKIE)
        await auth.stop()
    assert auth.requests[0].values(b"cookie") == [COOKIE[1]]
    assert backend.requests[0].values(b"x-user") == [b"ada"]


async def test_check_is_balanced_and_retried_for_any_method() -> None:
    async def hang_up(head: bytes, reader: Reader, writer: Writer) -> None:
        writer.close()

    first, second, broken = verifier(), verifier(), FakeInstance(hang_up)
    async with delegated(first, second, broken) as front:
        for _ in range(12):
            assert (await call(front, "http", Message(b"POST /", [EMPTY]))).start == b"200"
    assert all(each.heads for each in (first, second, broken))


async def test_check_is_logged_and_traced_as_a_child(outcomes: list[RequestOutcome]) -> None:
    auth = verifier()
    async with delegated(auth) as front:
        await get(front)
    check, request = outcomes
    entries = [
        (it.route, it.service, it.path, it.status, it.consumer) for it in map(line, outcomes)
    ]
    assert entries == [
        ("issuers/sso", "verifier", "/verify", 200, ""),
        ("app", "web", "/", 200, "sso:ada"),
    ]
    assert check.context.trace_id == request.context.trace_id
    assert check.context.parent_id == request.context.span_id
    assert check.context.span_id in auth.requests[0].values(b"traceparent")[0]


async def test_client_that_leaves_cancels_its_check(outcomes: list[RequestOutcome]) -> None:
    auth = Held()
    async with delegated(auth) as front:
        _, writer = await front.open()
        writer.write(b"GET / HTTP/1.1\r\nHost: web\r\n\r\n")
        await until(lambda: bool(auth.heads))
        writer.transport.abort()
        await until(lambda: len(outcomes) == 2)
        auth.release.set()
    assert [(it.route, it.error) for it in outcomes] == [
        ("issuers/sso", "client_lost"),
        ("app", "client_lost"),
    ]


@pytest.mark.parametrize("response", [ADMITS, Message(b"401", [EMPTY]), None])
async def test_check_leaves_no_reference_cycle(response: Message | None) -> None:
    def checks() -> int:
        return sum(type(each) is AuthCheck for each in gc.get_objects())

    gc.disable()
    try:
        async with delegated(*([verifier(response)] if response else [])) as front:
            before = checks()
            await get(front)
            assert checks() == before
    finally:
        gc.enable()


# --- Admission ------------------------------------------------------------------------------------


@PROTOCOLS
@pytest.mark.parametrize("status", [b"200", b"202", b"204"])
async def test_any_success_admits_with_the_listed_headers(protocol: str, status: bytes) -> None:
    cookies = [(b"set-cookie", b"a=1"), (b"set-cookie", b"b=2")]
    headers = [(b"x-user", "zoë".encode()), (b"x-other", b"1"), (b"x-consumer-groups", b"root")]
    backend = RecordingInstance(response=Message(b"200", [(b"set-cookie", b"own=1"), EMPTY]))
    auth = verifier(Message(status, [*headers, *cookies, EMPTY]))
    async with delegated(auth, backend=backend) as front:
        apply(front, {"consumers/zoe": {"tokens": [{"issuer": "sso", "subject": "zoë"}]}})
        response = await call(front, protocol, Message(b"POST /", FORGED, b"data", FORGED))
    assert response.values(b"set-cookie") == [b"own=1", b"a=1", b"b=2"]
    (request,) = backend.requests
    identity = [it for it in request.headers if not it[0].startswith((b"x-forw", b"x-request"))]
    assert [it for it in identity if it[0].startswith(b"x")] == [
        (b"x-consumer", b"sso:zo%C3%AB"),
        (b"x-consumer-groups", b"staff"),
        (b"x-user", "zoë".encode()),
    ]
    assert request.trailers == []


@pytest.mark.parametrize("sets_cookie", [True, False])
@pytest.mark.parametrize("fields", ["", "response_headers: {set: {Surrogate-Control: max-age=9}}"])
async def test_session_cookie_keeps_a_response_out_of_shared_caches(
    fields: str, sets_cookie: bool
) -> None:
    public = b"public, max-age=60"
    caching = [
        (b"cache-control", public),
        (b"cdn-cache-control", public),
        (b"x-accel-expires", b"60"),
    ]
    backend = RecordingInstance(response=Message(b"200", [*caching, EMPTY]))
    auth = verifier(Message(b"200", [(b"set-cookie", b"a=1"), EMPTY]) if sets_cookie else ADMITS)
    async with delegated(auth, backend=backend, fields=fields) as front:
        response = await get(front)
    for_cdns = response.values(b"cdn-cache-control") + response.values(b"surrogate-control")
    assert response.values(b"x-accel-expires") == ([] if sets_cookie else [b"60"])
    if sets_cookie:
        assert response.values(b"cache-control") == [public, b"private"]
        assert for_cdns == []
    else:
        assert response.values(b"cache-control") == [public]
        assert for_cdns == ([public, b"max-age=9"] if fields else [public])


@PROTOCOLS
@pytest.mark.parametrize("sets_cookie", [True, False])
@pytest.mark.parametrize(
    ("check", "status"), [(b"302", b"302"), (b"401", b"401"), (b"200", b"403")]
)
async def test_session_cookie_keeps_a_rejection_out_of_shared_caches(
    protocol: str, check: bytes, status: bytes, sets_cookie: bool
) -> None:
    cookies = [(b"set-cookie", b"a=1")] if sets_cookie else []
    auth = verifier(Message(check, [*cookies, (b"x-accel-expires", b"5"), EMPTY]))
    fields = "response_headers: {set: {Surrogate-Control: max-age=9}}"
    async with delegated(auth, fields=fields) as front:
        response = await call(front, protocol, Message(b"POST /", [COOKIE, OTHER_ORIGIN], b"data"))
    assert response.start == status
    assert response.values(b"cache-control") == ([b"private"] if sets_cookie else [])
    assert response.values(b"surrogate-control") == []
    is_unchanged_denial = check == status and not sets_cookie
    assert response.values(b"x-accel-expires") == ([b"5"] if is_unchanged_denial else [])


@pytest.mark.parametrize(
    ("target", "own", "is_same"),
    [
        (b"/", b"s=; Path=/app; Domain=a.test; Max-Age=0", True),
        (b"/", b"s =new ;domain=.A.test;PATH= /app", True),
        (b"/app/logout?next=/a/b", b"s=new; Domain=a.test", True),
        (b"/app/logout", b"s=new; Domain=a.test; Path=relative", True),
        (b"/app", b"s=new; Domain=a.test", False),
        (b"/", b"s=new; Path=/; Domain=a.test", False),
        (b"/", b"s=new; Path=/app; Domain=b.a.test", False),
        (b"/", b"s=new; Path=/app", False),
        (b"/", b"S=new; Path=/app; Domain=a.test", False),
    ],
)
async def test_instance_cookie_replaces_only_the_same_cookie_of_the_auth_service(
    target: bytes, own: bytes, is_same: bool
) -> None:
    renewed, other = b"s=old; Path=/app; Domain=a.test", b"csrf=1"
    auth = verifier(Message(b"200", [(b"set-cookie", renewed), (b"set-cookie", other), EMPTY]))
    backend = RecordingInstance(response=Message(b"200", [(b"set-cookie", own), EMPTY]))
    async with delegated(auth, backend=backend) as front:
        for protocol in ("http", "h2c"):
            response = await call(front, protocol, Message(b"GET " + target))
            expected = [own, other] if is_same else [own, renewed, other]
            assert response.values(b"set-cookie") == expected
            assert response.values(b"cache-control") == [b"private"]


async def test_instance_cookie_that_the_route_removes_replaces_nothing() -> None:
    auth = verifier(Message(b"200", [(b"set-cookie", b"s=old"), EMPTY]))
    backend = RecordingInstance(response=Message(b"200", [(b"set-cookie", b"s=new"), EMPTY]))
    fields = "response_headers: {remove: [set-cookie]}"
    async with delegated(auth, backend=backend, fields=fields) as front:
        assert (await get(front)).values(b"set-cookie") == [b"s=old"]


async def test_identical_and_similar_requests_are_each_checked() -> None:
    responses = [
        Message(b"200", [(b"x-user", b"ada"), (b"x-role", b"a"), (b"set-cookie", b"a=1"), EMPTY]),
        Message(b"200", [(b"x-user", b"bob"), EMPTY]),
        Message(b"200", [EMPTY]),
        Message(b"401", [EMPTY]),
    ]
    script = iter(responses * 2)

    async def respond(head: bytes, reader: Reader, writer: Writer) -> None:
        writer.write(encode(next(script)))

    backend = RecordingInstance()
    async with delegated(FakeInstance(respond), backend=backend) as front:
        paths = [b"/"] * 4 + [b"/1", b"/2", b"/3", b"/4"]
        results = [await get(front, COOKIE, path=path) for path in paths]
    assert [(it.start, it.values(b"set-cookie")) for it in results] == 2 * [
        *((b"200", [b"a=1"]), (b"200", []), (b"200", []), (b"401", []))
    ]
    assert [(it.values(b"x-consumer"), it.values(b"x-role")) for it in backend.requests] == 2 * [
        *(([b"sso:ada"], [b"a"]), ([b"sso:bob"], []), ([b"sso:"], []))
    ]


async def test_new_auth_service_applies_to_a_cached_head() -> None:
    backend = RecordingInstance()
    async with delegated(verifier(), backend=backend) as front:
        route(front, public="service: web\npath: /public\nallow: anyone")
        apply(front, {"issuers/sso": None})
        await get(front, (b"x-user", b"root"), path=b"/public")
        apply(front, {"issuers/sso": SSO})
        await get(front, (b"x-user", b"root"), path=b"/public")
    assert [it.values(b"x-user") for it in backend.requests] == [[b"root"], []]


async def test_passed_headers_are_stripped_only_for_services_that_trust_them() -> None:
    auth, web, other = verifier(), RecordingInstance(), await RecordingInstance().start()
    sent: Fields = [(b"x-user", b"root"), COOKIE, (b"authorization", b"Bearer own")]
    passed = ["X-User", "Authorization", "Cookie"]
    async with delegated(auth, backend=web, headers=passed) as front:
        register(front, "other", other)
        route(
            front,
            public="service: web\npath: /public\nallow: anyone",
            other="host: web\nservice: other\npath: /other",
        )
        for path in (b"/", b"/public", b"/other"):
            await get(front, *sent, path=path)
        front.proxy.table = front.proxy.table.with_invalid(
            "broken", InvalidRoute(frozenset({"other", "staff"}), (), True, True)
        )
        await get(front, *sent, path=b"/other")
        await other.stop()
    requests = (*auth.requests, *web.requests, *other.requests)
    kept = [[field for field in each.headers if field in sent] for each in requests]
    assert kept == [sent[1:], [], sent[1:], sent, sent[1:]]


async def test_route_overrides_a_passed_header() -> None:
    backend = RecordingInstance()
    fields = "rewrite: {headers: {x-user: fixed}}"
    async with delegated(verifier(), fields=fields, backend=backend) as front:
        await get(front)
    assert backend.requests[0].values(b"x-user") == [b"fixed"]


@pytest.mark.parametrize("change", ["route", "document"])
async def test_change_during_the_check_applies(change: str) -> None:
    auth, backend = Held(), RecordingInstance()
    async with delegated(auth, backend=backend) as front:
        pending = asyncio.create_task(get(front, *FORGED))
        await until(lambda: bool(auth.heads))
        if change == "route":
            route(front, app="service: web\nallow: {groups: [admins]}")
        else:
            apply(front, {"issuers/sso": SSO | {"headers": []}})
        auth.release.set()
        assert (await pending).start == (b"403" if change == "route" else b"200")
    assert not any(field in FORGED for each in backend.requests for field in each.headers)


@pytest.mark.parametrize("fields", ["", "buffer: true"])
async def test_upload_continues_after_one_check(fields: str) -> None:
    auth = verifier(Message(b"200", [(b"set-cookie", b"a=1"), EMPTY]))
    backend, body = RecordingInstance(), bytes(range(256)) * 4096
    async with delegated(auth, fields=fields, backend=backend) as front:
        request = Message(b"POST /", [(b"expect", b"100-continue")], body)
        response = await call(front, "http", request)
    assert response.values(b"set-cookie") == [b"a=1"]
    assert backend.requests[0].body == body
    (check,) = auth.requests
    assert not {b"expect", b"transfer-encoding", b"content-length"} & dict(check.headers).keys()


async def test_websocket_opens_after_the_check() -> None:
    async def switch(head: bytes, reader: Reader, writer: Writer) -> None:
        writer.write(b"HTTP/1.1 101 X\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\n")
        writer.write(await reader.readexactly(4))
        writer.close()

    auth, backend = verifier(), FakeInstance(switch)
    async with delegated(auth, backend=backend) as front:
        reader, writer = await front.open()
        with contextlib.closing(writer):
            writer.write(b"GET / HTTP/1.1\r\nHost: web\r\n")
            writer.write(b"Upgrade: websocket\r\nConnection: Upgrade\r\n\r\n")
            assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 101")
            writer.write(b"\x81\x02hi")
            assert await reader.readexactly(4) == b"\x81\x02hi"
    assert b"upgrade" not in auth.heads[0].lower()
    assert b"x-user: ada" in backend.heads[0]


@pytest.mark.parametrize(
    ("status", "code"),
    [(b"200", b"0"), (b"302", b"16"), (b"401", b"16"), (b"403", b"7"), (None, b"14")],
)
async def test_grpc_call_gets_a_grpc_status(status: bytes | None, code: bytes) -> None:
    backend = RecordingInstance("h2c", Message(b"200", [GRPC, (b"grpc-status", b"0")]))
    auth = [verifier(Message(status, ADMITS.headers))] if status else []
    async with delegated(*auth, backend=backend) as front:
        response = await call(front, "h2c", Message(b"POST /a.B/C", [GRPC], bytes(5)))
    assert response.values(b"grpc-status") == [code]
    assert [it.values(b"x-user") for it in backend.requests] == [[b"ada"]] * (code == b"0")


# --- Denials and failures -------------------------------------------------------------------------


@PROTOCOLS
@pytest.mark.parametrize("status", [b"302", b"401", b"403", b"500"])
async def test_other_responses_reach_the_client(protocol: str, status: bytes) -> None:
    headers = [
        (b"location", b"http://verifier/login?next=%2F"),
        (b"content-type", b"text/html"),
        (b"cache-control", b"no-store"),
        (b"www-authenticate", b'Basic realm="own"'),
        *((b"set-cookie", b"a=1"), (b"set-cookie", b"b=2")),
    ]
    backend = RecordingInstance()
    auth = verifier(Message(status, [*headers, (b"server", b"x")], b"<p>Sign in</p>"))
    fields = "response_headers: {set: {cache-control: public, server: edge}}"
    async with delegated(auth, fields=fields, backend=backend) as front:
        response = await call(front, protocol, Message(b"GET /"))
    assert (response.start, response.body) == (status, b"<p>Sign in</p>")
    framing = (b":status", b"content-length")
    received = [field for field in response.headers if field[0] not in framing]
    assert received == [*headers, (b"server", b"edge"), (b"cache-control", b"private")]
    assert not backend.heads


async def test_denial_of_a_head_request_has_no_body() -> None:
    async with delegated(verifier(Message(b"401", body=b"Sign in"))) as front:
        response = await front.send(b"HEAD / HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n")
    assert response.startswith(b"HTTP/1.1 401")
    assert response.endswith(b"\r\n\r\n")


@pytest.mark.parametrize(
    ("status", "size", "expected"),
    [
        (b"401", DENIAL_BYTES_MAX, b"401"),
        (b"401", DENIAL_BYTES_MAX + 1, b"503"),
        (b"200", 2 * DENIAL_BYTES_MAX, b"200"),
    ],
)
async def test_only_a_denial_has_a_size_limit(status: bytes, size: int, expected: bytes) -> None:
    async with delegated(verifier(Message(status, body=bytes(size)))) as front:
        response = await get(front)
    assert response.start == expected
    assert (len(response.body) == size) == (expected == b"401")


@pytest.mark.parametrize(
    ("fault", "reason"),
    [
        ("unregistered", "Service verifier has no available instances"),
        ("down", "Service verifier cannot be reached"),
        ("slow", "Service verifier did not respond in time"),
        ("cut", "Its response ended early"),
        ("upgrade", "Service verifier did not respond"),
    ],
)
async def test_failed_check_gets_503(fault: str, reason: str) -> None:
    held, backend = Held(), RecordingInstance()
    instances: dict[str, list[FakeInstance]] = {
        "unregistered": [],
        "cut": [verifier(Message(b"200", ADMITS.headers[:1], b"part", is_complete=False))],
        "upgrade": [verifier(Message(b"101", [(b"upgrade", b"x"), (b"connection", b"upgrade")]))],
    }
    timeout = "1ms" if fault == "slow" else "30s"
    async with delegated(*instances.get(fault, [held]), backend=backend, timeout=timeout) as front:
        if fault == "down":
            await held.stop()
        response = await get(front)
        held.release.set()
    problem = json.loads(response.body)
    assert (problem["status"], problem["title"]) == (503, "Auth service sso is unavailable")
    assert problem["detail"].startswith(reason) or fault == "slow"
    assert "127.0.0.1" not in problem["detail"]
    assert not backend.heads


async def test_two_auth_services_get_503_unless_a_key_passes() -> None:
    auth = verifier()
    async with delegated(auth) as front:
        ci = {"groups": ["staff"], "keys": [{"sha256": hash_of_key(KEY)}]}
        apply(front, {"issuers/other": SSO, "consumers/ci": ci})
        response = await get(front)
        assert response.start == b"503"
        assert b"granted by other and sso" in response.body
        assert (await get(front, (b"x-api-key", KEY.encode()))).start == b"200"
    assert not auth.heads


async def test_only_admitted_clients_learn_that_the_service_has_no_instances() -> None:
    for response, status in ((Message(b"401", [EMPTY]), b"401"), (ADMITS, b"503")):
        async with delegated(verifier(response)) as front:
            route(front, app="host: [web, '*.test']\nservice: absent\nallow: {groups: [staff]}")
            assert (await get(front)).start == status


# --- Credentials ----------------------------------------------------------------------------------

OWN_KEY = (b"x-api-key", KEY.encode())
FOREIGN_TOKEN = (b"authorization", b"Bearer theirs")


@pytest.mark.parametrize(
    ("group", "sent", "consumer", "forwarded"),
    [
        ("staff", [OWN_KEY], b"ci", []),
        ("staff", [basic(b"ci:right")], b"ci", []),
        ("staff", [OWN_KEY, FOREIGN_TOKEN], b"ci", [FOREIGN_TOKEN]),
        ("others", [OWN_KEY, FOREIGN_TOKEN], b"sso:ada", [FOREIGN_TOKEN]),
        ("others", [(b"authorization", b"Bearer " + KEY.encode())], b"sso:ada", []),
        ("others", [basic(b"ci:right"), COOKIE], b"sso:ada", [COOKIE]),
        ("staff", [(b"x-api-key", b"theirs")], b"sso:ada", [(b"x-api-key", b"theirs")]),
        ("staff", [basic(b"ada:theirs")], b"sso:ada", [basic(b"ada:theirs")]),
        ("staff", [basic(b"ci:theirs")], b"sso:ada", [basic(b"ci:theirs")]),
        ("staff", [(b"x-api-key", b"expired")], None, []),
        ("staff", [(b"x-api-key", b"shared")], None, []),
    ],
)
async def test_own_credentials_stay_in_the_gateway(
    group: str, sent: Fields, consumer: bytes | None, forwarded: Fields
) -> None:
    shared = {"sha256": hash_of_key("shared")}
    expired = {"sha256": hash_of_key("expired"), "expires": "2020-01-01"}
    keys = [{"sha256": hash_of_key(KEY)}, expired, shared]
    documents = {
        "consumers/ci": {"groups": [group], "password": hashed("right"), "keys": keys},
        "consumers/twin": {"keys": [shared]},
        "issuers/jwt": {"issuer": "id", "audience": "shop", "keys": [public_jwk("ES256")]},
    }
    auth, backend = verifier(), RecordingInstance()
    async with delegated(auth, backend=backend) as front:
        apply(front, documents)
        assert (await get(front, *sent)).start == (b"200" if consumer else b"401")
    assert [it.values(b"x-consumer") for it in backend.requests] == [[consumer]] * bool(consumer)
    assert len(auth.requests) == (consumer == b"sso:ada")
    for request in (*auth.requests, *backend.requests):
        assert [field for field in request.headers if field in sent] == forwarded


async def test_token_passes_without_a_check_and_unknown_one_is_rejected_elsewhere() -> None:
    issuer = {"issuer": "https://id.test/", "audience": "shop", "keys": [public_jwk("ES256")]}
    auth = verifier()
    async with delegated(auth) as front:
        apply(front, {"issuers/jwt": issuer | {"groups": ["staff"]}})
        route(front, any="service: web\npath: /any\nallow: {consumers: ['*']}")
        assert (await get(front, (b"authorization", b"Bearer " + token()))).start == b"200"
        assert (await get(front, FOREIGN_TOKEN, path=b"/any")).start == b"401"
        assert (await get(front, COOKIE, path=b"/any")).start == b"401"
    assert not auth.heads


@pytest.mark.parametrize(
    ("fields", "headers", "status"),
    [
        ("", [COOKIE, OTHER_ORIGIN], b"403"),
        ("", [basic(b"ada:theirs"), OTHER_ORIGIN], b"403"),
        ("", [COOKIE, FOREIGN_TOKEN, OTHER_ORIGIN], b"403"),
        ("", [FOREIGN_TOKEN, OTHER_ORIGIN], b"200"),
        ("", [COOKIE, (b"origin", b"http://web")], b"200"),
        ("cors: {origins: ['https://other.test']}", [COOKIE, OTHER_ORIGIN], b"200"),
    ],
)
async def test_cookie_or_basic_login_writes_only_from_trusted_origins(
    fields: str, headers: Fields, status: bytes
) -> None:
    auth = verifier(Message(b"200", [(b"set-cookie", b"a=1"), EMPTY]))
    async with delegated(auth, fields=fields) as front:
        response = await call(front, "http", Message(b"POST /", [*headers, EMPTY]))
    assert (response.start, response.values(b"set-cookie")) == (status, [b"a=1"])


@pytest.mark.parametrize(("by", "checks"), [("address", 2), ("consumer", 3)])
async def test_only_a_limit_by_address_precedes_the_check(by: str, checks: int) -> None:
    auth = verifier()
    async with delegated(auth, fields=f"rate_limit: {{requests: 2, per: 1h, by: {by}}}") as front:
        assert [(await get(front)).start for _ in range(3)] == [b"200", b"200", b"429"]
    assert len(auth.requests) == checks


async def test_reference_names_the_forwarded_headers_that_a_client_cannot_send() -> None:
    page = (Path(__file__).parents[4] / "docs/reference/gateway.md").read_bytes()
    table = page.partition(b"## Differences from nginx")[2].partition(b"Any other")[0]
    named = [each.lower() for each in re.findall(rb"`(X-Forwarded-[^`]+)`", table)]
    sent = {*named, *ALWAYS_SET, *PROXY_HEADERS, b"x-forwarded-tenant"}
    backend = RecordingInstance()
    async with delegated(verifier(), backend=backend) as front:
        await get(front, *((name, b"forged") for name in sorted(sent)))
    forged = {name for name, value in backend.requests[0].headers if b"forged" in value}
    assert forged == {b"x-forwarded-tenant"}
    assert set(named) == {name for name in sent - forged if name.startswith(b"x-forwarded-")}
