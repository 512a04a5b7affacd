"""What a drain waits for, on a virtual clock."""

from collections.abc import Callable
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from kvstore import types as t
from kvstore.client.discovery import drain
from kvstore.client.discovery.gateway_status import Gateway
from kvstore.client.transport.retry import error_from_response
from kvstore.errors import ErrorKind, KvError
from kvstore.types import calls
from kvstore.types.prefixes import GATEWAYS_TEXT

pytest_plugins = ["kvstore.testing.fixtures"]

KEY = "services/web/a:1"
DENIED = ErrorKind.PERMISSION_DENIED.error()


def gateway(name: str, *, applied: bool = True, **fields: Any) -> Gateway:
    return Gateway(name, revisions={"services/": 4 + applied}, **fields)


async def run_drain(
    monkeypatch: pytest.MonkeyPatch,
    status_at: Callable[[float], list[Gateway] | KvError],
    timeout_at: float,
) -> tuple[list[str], int]:
    """Return what is pending and the elapsed seconds, with a member that lacks DrainStatus."""
    transport = Mock(clock=Mock(return_value=0.0))
    transport.invoke = AsyncMock(side_effect=error_from_response(404, b"Not Found", safe=True))

    async def pause(seconds: float) -> None:
        transport.clock.return_value += seconds

    async def gateways(_: object) -> tuple[list[Gateway], int]:
        if isinstance(status := status_at(transport.clock()), KvError):
            raise status
        return status, 0

    transport.pause = pause
    monkeypatch.setattr(drain, "gateways", gateways)
    return await drain.wait_drained(transport, KEY, 5, timeout_at), round(transport.clock())


@pytest.mark.parametrize(
    ("status_at", "timeout_at", "expected"),
    [
        (lambda _: [gateway("proxy")], 30, ([], 0)),
        (lambda _: [gateway("dns", dns_ttl=5)], 30, ([], 7)),
        (lambda _: [gateway("dns", dns_ttl=5)], 5, (["DNS caches"], 5)),
        (lambda now: [gateway("late", dns_ttl=5, applied=now > 3)], 30, ([], 10)),
        (lambda now: [gateway("killed", dns_ttl=5, applied=False)] * (now < 3), 30, ([], 10)),
        (lambda now: [gateway("busy", dns_ttl=5, requests={KEY: int(now < 9)})], 30, ([], 9)),
        (lambda now: [] if now > 2 else ErrorKind.NO_LEADER.error(), 30, ([], 2)),
        (lambda _: DENIED, 8, (["unknown gateways"], 8)),
    ],
)
async def test_drain_waits_for_requests_and_cached_records(
    monkeypatch, status_at, timeout_at, expected
):
    assert await run_drain(monkeypatch, status_at, timeout_at) == expected


async def test_own_prefix_is_enough_to_follow_a_drain(kvstore_server):
    async with kvstore_server.aconnect() as db:
        status = '{"revisions":{"services/":99},"requests":{"%s":1},"faults":{"x":"private"}}'
        await db.put(f"{GATEWAYS_TEXT}busy", status % KEY)
        await db.put(f"{GATEWAYS_TEXT}idle", status % "services/other/1")
        await db.put(
            f"{GATEWAYS_TEXT}late", '{"revisions":{"services/":1,"gateway/":99},"dns_ttl":5}'
        )
        await db.put(f"{GATEWAYS_TEXT}none", "not a gateway")
        own = t.Permission(t.PermissionType.READWRITE, b"services/web/", b"services/web0")
        for name in ("root", "web"):
            await db.transport.invoke(calls.USER_ADD, t.AuthUserAddRequest(name, "secret"))
            await db.transport.invoke(calls.ROLE_ADD, t.AuthRoleAddRequest(name))
            await db.transport.invoke(calls.USER_GRANT_ROLE, t.AuthUserGrantRoleRequest(name, name))
        grant = t.AuthRoleGrantPermissionRequest("web", own)
        await db.transport.invoke(calls.ROLE_GRANT_PERMISSION, grant)
        await db.transport.invoke(calls.AUTH_ENABLE, t.AuthEnableRequest())
    web = kvstore_server.aconnect(user="web", password="secret")
    async with web, web.register("web", "a:1") as instance:
        assert await instance.leave(0) == ["busy", "late", "DNS caches"]
