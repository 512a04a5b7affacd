"""Tests for the JSON API on three nodes: WebSockets, disconnects and the OpenAPI document."""

import asyncio
import base64
import json
from typing import Any

import aiohttp
import pytest

from tests.e2e.cluster import Cluster
from tests.kvstore.member.api.json_schema import faults
from tests.support.waiting import until

pytestmark = pytest.mark.e2e

SECONDS = 10.0


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Api:
    """A JSON client for the members of a cluster."""

    def __init__(self, cluster: Cluster, session: aiohttp.ClientSession) -> None:
        self.urls = [member.client_url for member in cluster.members]
        self.session = session

    async def call(self, path: str, member: int = 0, **body: Any) -> Any:
        """Make a call that must succeed and return its response."""
        async with self.session.post(self.urls[member] + path, json=body) as response:
            text = await response.text()
            assert response.status == 200, f"{path}: {text}"
            return json.loads(text)

    async def read(self, path: str, member: int = 0) -> tuple[int, str]:
        async with self.session.get(self.urls[member] + path) as response:
            return response.status, await response.text()

    def socket(self, path: str, member: int = 0) -> Any:
        return self.session.ws_connect(self.urls[member] + path)


async def receive(socket: aiohttp.ClientWebSocketResponse) -> Any:
    return json.loads(await socket.receive_str(timeout=SECONDS))["result"]


async def test_websocket_watch_sees_writes_to_other_members(shared_cluster: Cluster) -> None:
    async with aiohttp.ClientSession() as session:
        api = Api(shared_cluster, session)
        async with api.socket("/v3/watch") as socket:
            for number in (1, 2):
                key = b64(f"socket/{number}")
                await socket.send_json({"create_request": {"key": key, "watch_id": number}})
                assert (await receive(socket))["created"] is True
            for member in (1, 2):
                await api.call("/v3/kv/put", member, key=b64(f"socket/{member}"), value=b64("v"))
                seen = await receive(socket)
                assert seen["watch_id"] == str(member)
                assert seen["events"][0]["kv"]["key"] == b64(f"socket/{member}")
            await socket.send_json({"cancel_request": {"watch_id": 1}})
            assert (await receive(socket))["canceled"] is True


@pytest.mark.parametrize("over", ["http", "websocket"])
async def test_disconnected_lock_waiter_leaves_no_key(shared_cluster: Cluster, over: str) -> None:
    name = b64(f"hung-up/{over}")
    async with aiohttp.ClientSession() as session:
        api = Api(shared_cluster, session)
        held = await api.call("/v3/lock/lock", name=name)

        async def has_keys(count: int) -> bool:
            prefix = base64.b64encode(f"hung-up/{over}0".encode()).decode()
            response = await api.call("/v3/kv/range", key=name, range_end=prefix, count_only=True)
            return int(response.get("count", 0)) == count

        async with aiohttp.ClientSession() as other:
            waiting = Api(shared_cluster, other)
            if over == "http":
                task = asyncio.create_task(waiting.call("/v3/lock/lock", 1, name=name))
                await until(lambda: has_keys(2), interval=0.02)
                task.cancel()
                await asyncio.wait([task])
            else:
                async with waiting.socket("/v3/lock/lock", 1) as socket:
                    await socket.send_json({"name": name})
                    await until(lambda: has_keys(2), interval=0.02)
        await until(lambda: has_keys(1), interval=0.02)
        await api.call("/v3/lock/unlock", key=held["key"])
        again = await api.call("/v3/lock/lock", 2, name=name)
        await api.call("/v3/lock/unlock", key=again["key"])


async def test_responses_match_openapi_document(shared_cluster: Cluster) -> None:
    calls: dict[str, dict[str, Any]] = {
        "/kv/put": {"key": b64("fits"), "value": b64("v"), "prev_kv": True},
        "/kv/range": {"key": b64("fits")},
        "/kv/txn": {"success": [{"request_range": {"key": b64("fits")}}]},
        "/kv/deleterange": {"key": b64("fits"), "prev_kv": True},
        "/lease/grant": {"TTL": 5},
        "/lease/leases": {},
        "/cluster/member/list": {},
        "/maintenance/status": {},
        "/maintenance/hashkv": {},
        "/maintenance/hash": {},
        "/maintenance/alarm": {},
        "/maintenance/defragment": {},
        "/election/campaign": {"name": b64("fits-too"), "value": b64("me")},
        "/election/leader": {"name": b64("fits-too")},
    }
    async with aiohttp.ClientSession() as session:
        api = Api(shared_cluster, session)
        status, text = await api.read("/openapi.json")
        document = json.loads(text)
        assert status == 200
        for path, body in calls.items():
            operation = document["paths"]["/v3" + path]["post"]
            schema = operation["responses"]["200"]["content"]["application/json"]["schema"]
            assert faults(await api.call("/v3" + path, 1, **body), schema, document) == []
