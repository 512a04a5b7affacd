"""How the agent chooses the members that serve documents, and describes their failures."""

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from kvstore.agent.config_url.members import Members, Request, UnavailableError
from kvstore.client.lowlevel import ClusterTracker, SettingsFiles

READ = Request("GET", "/v1/config", {"Authorization": "Bearer secret"})


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_stopped_member_is_described_briefly(scheme: str) -> None:
    async def read(url: str) -> None:
        members = Members([url], ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        try:
            await members.send(Request("GET", "/v1/config", {}))
        finally:
            await members.close()

    with socket.socket() as not_listening:
        not_listening.bind(("127.0.0.1", 0))
        url = f"{scheme}://127.0.0.1:{not_listening.getsockname()[1]}"
        with pytest.raises(UnavailableError) as raised:
            asyncio.run(read(url))
    assert str(raised.value) == f"{url}: connection refused"


async def test_stopping_agent_does_not_blame_the_member() -> None:
    async def stop_agent(_: web.BaseRequest) -> web.Response:
        await members.close()
        return web.Response()

    async with RawTestServer(stop_agent) as server:
        members = Members([f"http://127.0.0.1:{server.port}"], None)
        with pytest.raises(UnavailableError, match=r"^the agent is stopping$"):
            await members.send(READ)


async def test_agents_with_one_list_start_on_all_members() -> None:
    async def respond(_: web.BaseRequest) -> web.Response:
        return web.Response()

    async with RawTestServer(respond) as first, RawTestServer(respond) as second:
        urls, chosen = [f"http://127.0.0.1:{each.port}" for each in (first, second)], set()
        for _ in range(40):
            tracker = ClusterTracker(SettingsFiles(lambda _: {"endpoints": ",".join(urls)}))
            async with closing_members(tracker) as members:
                chosen.add((await members.send(READ)).url)
        assert chosen == set(urls)


async def test_callers_requests_find_the_replacements_of_members() -> None:
    urls: dict[int, str] = {}
    current, now = [1, 2], [0.0]
    lists_served: list[int] = []

    async def respond(number: int, request: web.BaseRequest) -> web.Response:
        assert request.headers["Authorization"] == READ.headers["Authorization"]
        if number not in current:
            return web.Response(status=429)
        if request.method == "POST":
            lists_served.append(number)
        rows = [{"ID": str(each), "clientURLs": [urls[each]]} for each in current]
        header = {"cluster_id": "7", "member_id": str(number)}
        return web.json_response({"header": header, "members": rows})

    async with AsyncExitStack() as stack:
        for number in (1, 2, 3):
            server = await stack.enter_async_context(RawTestServer(partial(respond, number)))
            urls[number] = f"http://127.0.0.1:{server.port}"
        files = SettingsFiles(lambda _: {"endpoints": f"{urls[1]},{urls[2]}"})
        tracker = ClusterTracker(files, lambda: now[0])
        members = await stack.enter_async_context(closing_members(tracker))
        # A second check starts only after the first has ended.
        while len(lists_served) < 2:
            now[0] += 60
            await members.send(READ)
        current[:] = [2, 3]
        while urls[3] not in tracker.settings().urls:
            now[0] += 60
            await members.send(READ)
        current[:] = [3]
        assert (await members.send(READ)).url == urls[3]


@asynccontextmanager
async def closing_members(tracker: ClusterTracker) -> AsyncIterator[Members]:
    members = Members([], None, tracker)
    try:
        yield members
    finally:
        await members.close()
