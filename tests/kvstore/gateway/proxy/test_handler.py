"""Tests that a request gains nothing from a similar one that the gateway has admitted."""

import json

import pytest

from kvstore.gateway.proxy import handler
from kvstore.routes.callers.api_keys import hash_of_key
from kvstore.routes.callers.authenticator import Authenticator
from kvstore.routes.parsing.route_parser import read_route
from kvstore.shared.http.head_templates import ID_HEADERS
from tests.kvstore.gateway.support import FakeInstance, Gateway, echo_request, gateway
from tests.kvstore.routes.callers.support import KEY, NOW, issuer, token
from tests.kvstore.routes.table.support import ALLOW


def set_routes(front: Gateway, **documents: str) -> None:
    routes = {
        name: read_route(name, f"service: web\n{text}".encode()) for name, text in documents.items()
    }
    front.proxy.table = front.proxy.table.with_routes(routes)


async def get(front: Gateway, path: str, *headers: str) -> bytes:
    lines = (f"GET {path} HTTP/1.1", "Host: shop.test", "Connection: close", *headers, "", "")
    return await front.send("\r\n".join(lines).encode())


async def status(front: Gateway, path: str, *headers: str) -> int:
    return int((await get(front, path, *headers)).split()[1])


async def test_similar_request_is_forwarded_with_its_own_target_and_ids() -> None:
    async with gateway(await FakeInstance(echo_request).start()) as front:
        front.dispatcher.is_tracing = False
        await get(front, "/web/first", *(f"{name.decode()}: first" for name in ID_HEADERS))
        echo = await get(front, "/web/next", *(f"{name.decode()}: next" for name in ID_HEADERS))
    assert b"GET /next " in echo
    assert b"traceparent: next" in echo
    assert b"first" not in echo


@pytest.mark.parametrize("capacity", [1, handler.SIMILAR_HEADS_MAX])
async def test_similar_request_has_its_own_prefix(
    monkeypatch: pytest.MonkeyPatch, capacity: int
) -> None:
    monkeypatch.setattr(handler, "SIMILAR_HEADS_MAX", capacity)
    async with gateway(await FakeInstance(echo_request).start()) as front:
        for number, prefix in enumerate(["/web", "/web;a", "/web"]):
            echo = await get(front, f"{prefix}/{number}")
            assert f"X-Forwarded-Prefix: {prefix}\r\n".encode() in echo


async def test_similar_request_obeys_its_own_current_route() -> None:
    async with gateway(await FakeInstance(echo_request).start()) as front:
        set_routes(
            front,
            site="allow: anyone",
            admin=f"path: /admin/*\n{ALLOW}",
            debug=f"headers: {{b3: d}}\n{ALLOW}",
        )
        assert await status(front, "/1", "b3: 0") == 200
        assert await status(front, "/2", "b3: d") == 401
        assert await status(front, "/admin/1", "b3: 0") == 401
        assert await status(front, "/../1", "b3: 0") == 400
        set_routes(front, site=ALLOW)
        assert await status(front, "/3", "b3: 0") == 401


async def test_similar_request_is_rejected_after_revocation() -> None:
    consumer = {"groups": ["staff"], "keys": [{"sha256": hash_of_key(KEY)}]}
    async with gateway(await FakeInstance(echo_request).start()) as front:
        set_routes(front, site=ALLOW)
        front.registry.apply({b"gateway/consumers/ada": json.dumps(consumer).encode()})
        for path in ("/1", "/2"):
            assert b"x-consumer: ada" in await get(front, path, f"X-API-Key: {KEY}")
        front.registry.apply({b"gateway/consumers/ada": None})
        assert await status(front, "/3", f"X-API-Key: {KEY}") == 401


@pytest.mark.parametrize("paths", [("/1", "/1", "/1"), ("/1", "/2", "/3")])
@pytest.mark.parametrize(("rules", "later_status"), [("allow: {consumers: ['*']}", 401), ("", 200)])
async def test_token_stops_identifying_identical_and_similar_requests_when_it_expires(
    paths: tuple[str, ...], rules: str, later_status: int
) -> None:
    header = f"Authorization: Bearer {token(exp=NOW + 5).decode()}"
    async with gateway(await FakeInstance(echo_request).start()) as front:
        set_routes(front, site=f"path: /*\n{rules}")
        front.registry.consumers = Authenticator((), [issuer(leeway="1s")])
        for path in paths:
            assert b"x-consumer: " in await get(front, path, header)
        front.dispatcher.wall_clock = lambda: int((NOW + 6) * 1e9)
        for path in paths:
            response = await get(front, path, header)
            assert int(response.split()[1]) == later_status
            assert b"x-consumer: " not in response


async def test_similar_requests_count_toward_the_rate_limit() -> None:
    async with gateway(await FakeInstance(echo_request).start()) as front:
        set_routes(front, site="rate_limit: {requests: 2, per: 1h}")
        assert [await status(front, f"/{number}") for number in range(3)] == [200, 200, 429]


async def test_similar_request_has_its_own_path_parameters_in_headers() -> None:
    headers = """{x-user: '{id}', x-json: '{"at": "{id}/{{id}}", {other}}', x-plain: '{}'}"""
    async with gateway(await FakeInstance(echo_request).start()) as front:
        set_routes(front, site=f"path: /users/{{id}}\nrewrite: {{path: /me, headers: {headers}}}")
        for user in (b"1", b"2", b"1", b"a%0D%0Ab:%20c"):
            echo = await get(front, f"/users/{user.decode()}", "X-User: forged")
            assert b"\r\nx-user: %b\r\n" % user in echo
            assert b'x-json: {"at": "%b/{%b}", {other}}\r\n' % (user, user) in echo
            assert (echo.count(b"x-user"), echo.count(b"x-plain: {}\r\n")) == (1, 1)


async def test_calls_by_name_obey_their_current_route() -> None:
    async with gateway(await FakeInstance(echo_request).start()) as front:
        assert await status(front, "/web/1") == 200
        set_routes(front, calls=f"by_name: true\n{ALLOW}")
        assert await status(front, "/web/1") == 401
        set_routes(front, calls="by_name: true\nrate_limit: {requests: 2, per: 1h}")
        assert [await status(front, "/web/1") for _ in range(3)] == [200, 200, 429]


async def test_similar_request_has_its_own_cookies_and_credentials() -> None:
    consumer = {"groups": ["staff"], "keys": [{"sha256": hash_of_key(KEY)}]}
    async with gateway(await FakeInstance(echo_request).start()) as front:
        set_routes(front, site=ALLOW)
        front.registry.apply({b"gateway/consumers/ada": json.dumps(consumer).encode()})
        for cookie in ("cookie: a=1", "cookie: a=2"):
            assert cookie.encode() in await get(front, "/1", cookie, f"Authorization: Bearer {KEY}")
            assert await status(front, "/2", cookie, "Authorization: Bearer other") == 401
