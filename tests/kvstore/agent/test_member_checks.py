"""How an agent without callers finds the replacements of members."""

import asyncio
from collections import Counter
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from kvstore.agent import member_checks
from kvstore.agent.cluster import ANONYMOUS
from kvstore.agent.config_url.members import Members
from kvstore.agent.member_checks import REJECTED_SECONDS, TOKENS_MAX, MemberChecks, configured_token
from kvstore.client.lowlevel import ClusterTracker, SettingsFiles


class IdleAgent:
    """Member checks against members 1 and 2, which accept one ``Authorization`` header."""

    def __init__(self, accepted: str | None) -> None:
        self.accepted = accepted
        self.current = [1, 2]
        self.urls: dict[int, str] = {}
        self.requests: Counter[str] = Counter()
        self.now = 0.0
        self._tracker_now = 0.0

    async def start(self, stack: AsyncExitStack, tokens: list[str]) -> ClusterTracker:
        for number in (1, 2, 3):
            server = await stack.enter_async_context(RawTestServer(partial(self._respond, number)))
            self.urls[number] = f"http://127.0.0.1:{server.port}"
        files = SettingsFiles(lambda _: {"endpoints": f"{self.urls[1]},{self.urls[2]}"})
        tracker = ClusterTracker(files, lambda: self._tracker_now)
        members = Members([], None, tracker)
        stack.push_async_callback(members.close)
        checks = MemberChecks(members, lambda: tokens, lambda: self.now)
        stack.callback(asyncio.create_task(checks.run()).cancel)
        return tracker

    async def make_check_due(self) -> None:
        self._tracker_now += 60
        await asyncio.sleep(0.002)

    async def _respond(self, number: int, request: web.BaseRequest) -> web.Response:
        authorization = request.headers.get("Authorization", "")
        self.requests[authorization] += 1
        if number not in self.current:
            return web.Response(status=503)
        if authorization != self.accepted:
            return web.Response(status=401)
        rows = [{"ID": str(each), "clientURLs": [self.urls[each]]} for each in self.current]
        header = {"cluster_id": "7", "member_id": str(number)}
        return web.json_response({"header": header, "members": rows})


@pytest.fixture(autouse=True)
def frequent_polls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(member_checks, "POLL_SECONDS", 0.001)


@pytest.mark.parametrize("accepted", ["Bearer valid", ""], ids=["token", "no authentication"])
async def test_idle_agent_finds_a_replacement(accepted: str) -> None:
    agent = IdleAgent(accepted)
    async with AsyncExitStack() as stack:
        tracker = await agent.start(stack, [ANONYMOUS, "revoked", "valid"])
        # A second check starts only after the first has ended.
        while agent.requests[accepted] < 2:
            await agent.make_check_due()
        agent.current = [2, 3]
        while agent.urls[3] not in tracker.settings().urls:
            await agent.make_check_due()
    assert agent.requests["Bearer revoked"] == 1


async def test_rejected_tokens_are_limited_and_retried_later() -> None:
    agent = IdleAgent(accepted=None)
    async with AsyncExitStack() as stack:
        await agent.start(stack, [f"token-{number}" for number in range(TOKENS_MAX + 1)])
        while not agent.requests[""]:
            await agent.make_check_due()
        assert list(agent.requests.values()) == [1] * (TOKENS_MAX + 1)
        assert f"Bearer token-{TOKENS_MAX}" not in agent.requests
        agent.now += REJECTED_SECONDS
        while agent.requests["Bearer token-0"] < 2:
            await agent.make_check_due()


def test_configured_token_follows_its_file(tmp_path: Path) -> None:
    path = tmp_path / "token"
    assert configured_token(None, str(path)) == ANONYMOUS
    for content, token in [("first\n", "first"), ("two words", ANONYMOUS), ("second", "second")]:
        path.write_text(content)
        assert configured_token(None, str(path)) == token
    assert configured_token("from-a-flag", None) == "from-a-flag"
