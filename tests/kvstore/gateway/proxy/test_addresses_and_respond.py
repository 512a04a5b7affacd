"""No cached result admits another address, and a fixed response obeys its route's settings."""

import pytest

from kvstore.routes.headers.client_ip import read_networks
from tests.kvstore.gateway.delegated import ADMITS, SSO, apply, register, route
from tests.kvstore.gateway.messages import RecordingInstance
from tests.kvstore.gateway.support import FakeInstance, Gateway, echo_request, gateway


async def get(front: Gateway, path: str, lines: str = "", method: str = "GET") -> bytes:
    head = f"{method} {path} HTTP/1.1\r\nHost: app.test\r\n{lines}Connection: close\r\n\r\n"
    return await front.send(head.encode())


async def test_each_request_is_checked_for_its_own_address() -> None:
    async with gateway(await FakeInstance(echo_request).start()) as front:
        route(
            front,
            site="{host: app.test, service: web}",
            admin="{host: b.test, path: /admin/*, service: web, allow: {addresses: [10.0.0.0/8]}}",
        )
        proxies = read_networks(["127.0.0.1"])
        for trusted, path, client, status in (
            (proxies, "/x", "10.0.0.1", 200),
            (proxies, "/y", "10.0.0.1", 200),
            (proxies, "/admin/x", "10.0.0.1", 200),
            (proxies, "/admin/x", "10.0.0.1", 200),
            (proxies, "/admin/x", "10.0.0.1, 192.0.2.1", 403),
            (proxies, "/admin/x", "unknown", 403),
            ((), "/admin/x", "10.0.0.1", 403),
        ):
            front.proxy.trusted_proxies = trusted
            response = await get(front, path, f"X-Forwarded-For: {client}\r\n")
            assert int(response[9:12]) == status, (path, client)


@pytest.mark.parametrize("service", ["", "service: web\n"])
async def test_fixed_response_is_sent_as_written_within_the_rate_limit(service: str) -> None:
    async with gateway() as front:
        respond = "{status: 503, headers: {retry-after: 60, cache-control: no-store}, body: Soon}"
        limit = "rate_limit: {requests: 2, per: 1h}"
        route(front, site=f"{service}host: app.test\nrespond: {respond}\n{limit}")
        head, _, body = (await get(front, "/")).partition(b"\r\n\r\n")
        assert (head[9:12], body) == (b"503", b"Soon")
        for line in (b"retry-after: 60", b"cache-control: no-store", b"content-type: text/plain"):
            assert line in head
        assert (await get(front, "/", method="HEAD")).endswith(b"\r\n\r\n")
        assert (await get(front, "/"))[9:12] == b"429"


async def test_response_without_content_has_no_length() -> None:
    async with gateway() as front:
        route(front, site="{host: app.test, respond: {status: 204}}")
        assert b"content-length" not in (await get(front, "/")).lower()


@pytest.mark.parametrize(
    "fields", ["service: web", "respond: {status: 200}, allow: {groups: [staff]}"]
)
async def test_auth_service_is_asked_for_a_narrower_route(fields: str) -> None:
    async with gateway(await FakeInstance(echo_request).start()) as front:
        sso = await RecordingInstance(response=ADMITS).start()
        register(front, "verifier", sso)
        apply(front, {"issuers/sso": SSO})
        route(
            front,
            site="{host: app.test, service: web, allow: {groups: [staff]}}",
            inner=f"{{host: app.test, path: /x, {fields}}}",
        )
        assert (await get(front, "/x"))[9:12] == b"200"
        assert len(sso.requests) == 1
        await sso.stop()
