"""How a fleet of agents treats slow, hung and unavailable members, in virtual time."""

import asyncio
import math
import random
from collections.abc import Awaitable, Callable
from itertools import pairwise

import pytest

from kvstore.agent.config_url import members
from kvstore.agent.config_url.members import Members, Reply, Request, UnavailableError, Wait
from tests.support.virtual_loop import run_virtual

READ = Request("GET", "/v1/config", {})
AGENTS = 50


class Agent(Members):
    """An agent on member ``a``, whose members respond after a delay."""

    def __init__(self, seed: int) -> None:
        super().__init__(["a", "b"], None)
        self._random = random.Random(seed)
        self.delays, self.statuses = {"a": 0.0, "b": 0.0}, {"a": 200, "b": 200}
        self.sent_at: dict[str, list[float]] = {"a": [], "b": []}

    async def _attempt(self, url: str, request: Request, wait_seconds: float) -> Reply | str:
        self.sent_at[url].append(asyncio.get_running_loop().time())
        await asyncio.sleep(wait_seconds + min(self.delays[url], members.RESPONSE_SECONDS))
        if self.delays[url] == math.inf:
            return "no response in time"
        return Reply(url, self.statuses[url], [], b"", wait_seconds > 0)

    async def read(self) -> tuple[str, float]:
        """Return the member that responded, and the virtual seconds that it took."""
        clock = asyncio.get_running_loop().time
        start, reply = clock(), await self.send(READ)
        return reply.url, round(clock() - start, 2)


def in_fleet(behavior: Callable[[Agent], Awaitable[object]]) -> list[object]:
    async def run_one(seed: int) -> object:
        agent = Agent(seed)
        try:
            return await behavior(agent)
        finally:
            await agent.close()

    async def run_all(_: object) -> list[object]:
        return await asyncio.gather(*map(run_one, range(AGENTS)))

    return run_virtual(run_all, 1000)


def test_most_agents_stay_on_a_slow_member() -> None:
    async def behavior(agent: Agent) -> str:
        agent.delays["a"] = 1.0
        await agent.read()
        await agent.send(READ, Wait(READ, 10))
        return [await agent.read() for _ in range(10)][-1][0]

    assert AGENTS / 2 < in_fleet(behavior).count("a") < AGENTS


def test_slow_cluster_does_not_get_each_request_twice() -> None:
    async def behavior(agent: Agent) -> int:
        agent.delays = {"a": 1.0, "b": 1.0}
        for _ in range(10):
            await agent.read()
        return len(agent.sent_at["b"])

    assert set(in_fleet(behavior)) == {1}


@pytest.mark.parametrize(("delay", "seconds"), [(math.inf, 0.5), (7.0, 0.5), (0.0, 0.0)])
@pytest.mark.parametrize("was_slow_once", [False, True])
def test_all_agents_leave_a_member_that_cannot_serve(
    delay: float, seconds: float, was_slow_once: bool
) -> None:
    async def behavior(agent: Agent) -> None:
        if was_slow_once:
            agent.delays = {"a": 1.0, "b": 1.0}
            await agent.read()
            await asyncio.sleep(members.SLOW_SECONDS + 1)
        agent.delays, agent.statuses["a"] = {"a": delay, "b": 0.0}, 503
        assert await agent.read() == ("b", seconds)
        for _ in range(20):
            assert await agent.read() == ("b", 0)
            await asyncio.sleep(1)

    in_fleet(behavior)


def test_retries_back_off_with_jitter() -> None:
    async def behavior(agent: Agent) -> float:
        agent.statuses = {"a": 503, "b": 503}
        with pytest.raises(UnavailableError):
            await agent.read()
        pauses = [after - before for before, after in pairwise(agent.sent_at["a"])]
        assert pauses[0] < pauses[2]
        assert len(pauses) <= 6
        return pauses[0]

    assert len(set(in_fleet(behavior))) > AGENTS / 2
