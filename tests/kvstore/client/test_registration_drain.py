"""``Registration.leave`` waits until every gateway has drained the instance."""

import asyncio
import itertools
from typing import Any
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest

from kvstore.client.discovery import drain
from kvstore.client.recipes.ephemeral_key import BaseEphemeralKey
from kvstore.errors import Code, KvError
from kvstore.types import PutRequest, ServiceHealthRequest, calls
from kvstore.types.prefixes import GATEWAYS_TEXT
from kvstore.types.service_drain import draining, mark_draining
from tests.support.async_adapter import AsyncAdapter

pytest_plugins = ["kvstore.testing.fixtures"]

KEY = "services/web/a:1"
OTHER = "services/web/b:1"


async def publish_status(db: Any, name: str, revision: int, requests: dict[str, int]) -> None:
    """Publish a gateway's status."""
    status = {"address": "b:80", "revisions": {"services/": revision}, "requests": requests}
    await db.put(GATEWAYS_TEXT + name, msgspec.json.encode(status))


@pytest.mark.parametrize("shell", ["threads", "asyncio"])
async def test_leave_returns_once_all_gateways_have_drained(kvstore_server, shell):
    db: Any = kvstore_server.aconnect()
    if shell == "threads":
        db = AsyncAdapter(kvstore_server.connect)
    async with db, db.register("web", "a:1", zone="x") as instance:
        assert await instance.leave(0) == []
        marked = await db.get(KEY)
        assert marked.json() == {"address": "a:1", "zone": "x", "draining": True}
        await db.put(f"{GATEWAYS_TEXT}none", "this is no gateway")
        await publish_status(db, "busy", marked.revision + 9, {KEY: 1, OTHER: 1})
        await publish_status(db, "late", marked.revision, {})
        assert await instance.leave(0) == ["busy (b:80)", "late (b:80)"]

        async def leave() -> list[str]:
            return await instance.leave()

        leaving = asyncio.create_task(leave())
        await publish_status(db, "busy", marked.revision + 9, {OTHER: 1})
        await publish_status(db, "late", marked.revision + 9, {})
        assert await leaving == []
        assert [each.draining for each in await db.instances("web")] == [True]
    with pytest.raises(RuntimeError, match="is not registered"):
        await instance.leave()


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (b"10.0.0.7:80\n", {"address": "10.0.0.7:80"}),
        (b'"10.0.0.7:80"', {"address": "10.0.0.7:80"}),
        (b'{"Op":0,"Addr":"a:1","Draining":false}', {"Op": 0, "Addr": "a:1"}),
    ],
)
def test_every_value_format_can_be_marked_as_draining(value, expected):
    assert msgspec.json.decode(draining(value)) == expected | {"draining": True}


@pytest.mark.parametrize("value", [b"{", b'"a', b"\xff"])
def test_invalid_instance_value_is_not_rewritten(value):
    with pytest.raises(ValueError, match=r"."):
        draining(value)


async def test_drain_that_the_program_missed_is_restored(kvstore_server, monkeypatch):
    monkeypatch.setattr(BaseEphemeralKey, "_restore", AsyncMock())
    async with kvstore_server.aconnect() as db, db.register("web", "a:1", ttl=600) as instance:
        put = PutRequest(KEY.encode(), mark_draining(b"a:1"), instance.id)
        await db.transport.invoke(calls.PUT, put)
        await drain.revoke(db.transport, instance.id, 30)
        monkeypatch.setattr(drain, "HISTORY_PAGES_MAX", 0)
        assert await drain.last_version(db.transport, KEY.encode()) is None
        monkeypatch.setattr(drain, "HISTORY_PAGES_MAX", 1)
        await instance._establish()
        assert [each.draining for each in await db.instances("web")] == [True]


async def test_late_deregistration_leaves_a_successor_alone(kvstore_server):
    async with kvstore_server.aconnect() as db, db.register("web", "a:1"):
        before = await db.get(KEY)
        await drain.deregister(db.transport, KEY.encode(), b"a:1", 7, 30, is_lost=True)
        assert await db.get(KEY) == before


async def test_deregistration_is_retried_for_a_bounded_time(monkeypatch, caplog):
    monkeypatch.setattr(drain, "OUTAGE_SECONDS_MAX", 3)
    invoke = AsyncMock(side_effect=KvError(Code.UNAVAILABLE, "cut off"))
    transport = Mock(invoke=invoke, clock=itertools.count().__next__)
    await drain.deregister(transport, KEY.encode(), b"a:1", 7, 1, is_lost=False)
    await transport.start.call_args.args[0](AsyncMock(return_value=True))
    assert invoke.call_count == 3
    assert f"send DELETE /v1/{KEY}" in caplog.text


@pytest.mark.parametrize("shell", ["threads", "asyncio"])
@pytest.mark.parametrize(
    ("error", "leaves", "is_crash"),
    [
        (RuntimeError("hunter2"), False, True),
        (RuntimeError("hunter2"), True, False),
        (SystemExit(143), False, False),
        (KeyboardInterrupt(), False, False),
    ],
)
async def test_only_an_exception_without_a_drain_is_a_crash(
    kvstore_server, shell, error, leaves, is_crash
):
    db: Any = kvstore_server.aconnect()
    if shell == "threads":
        db = AsyncAdapter(kvstore_server.connect)
    async with db, kvstore_server.aconnect() as other:
        with pytest.raises(type(error)):  # noqa: PT012 - the block's exit is under test
            async with db.register("web", "a:1") as instance:
                if leaves:
                    await instance.leave(0)
                raise error
        health = await other.transport.invoke(calls.SERVICE_HEALTH, ServiceHealthRequest())
    reasons = [each.reason for each in health.services]
    assert reasons == ["no instances, a:1 failed: its program raised RuntimeError"] * is_crash
