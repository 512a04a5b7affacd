"""``Registration.leave`` waits until every gateway has drained the instance."""

from __future__ import annotations

import asyncio
from typing import Any

import msgspec
import pytest

from kvstore.client.recipes.gateway_status import GATEWAYS
from kvstore.client.recipes.registry import draining
from tests.support.async_adapter import AsyncAdapter

pytest_plugins = ["kvstore.testing.fixtures"]

KEY = "services/web/a:1"
OTHER = "services/web/b:1"


async def publish_status(db: Any, name: str, revision: int, requests: dict[str, int]) -> None:
    """Publish a gateway's status."""
    status = {"address": "b:80", "revisions": {"services/": revision}, "requests": requests}
    await db.put(GATEWAYS + name, msgspec.json.encode(status))


@pytest.mark.parametrize("shell", ["threads", "asyncio"])
async def test_leave_returns_once_all_gateways_have_drained(kvstore_server, shell):
    db: Any = kvstore_server.aconnect()
    if shell == "threads":
        db = AsyncAdapter(kvstore_server.connect)
    async with db, db.register("web", "a:1", zone="x") as instance:
        assert await instance.leave(0) == []
        marked = await db.get(KEY)
        assert marked.json() == {"address": "a:1", "zone": "x", "draining": True}
        await db.put(f"{GATEWAYS}none", "this is no gateway")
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
