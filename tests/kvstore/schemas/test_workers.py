"""Scheduling of validation on the quick and the slow thread."""

import asyncio
from collections import defaultdict
from typing import Any

import pytest

from kvstore.errors import ErrorKind, KvError
from kvstore.schemas import workers
from kvstore.schemas.time_limit import TimeLimit
from kvstore.schemas.workers import Workers


class ManualLane:
    """A thread that runs its jobs only on request."""

    def __init__(self) -> None:
        self.jobs: list[tuple[Any, Any]] = []

    def submit(self, job: Any, done: Any) -> None:
        self.jobs.append((job, done))

    async def drain(self) -> None:
        await asyncio.sleep(0)
        while self.jobs:
            job, done = self.jobs.pop(0)
            done(job())
            await asyncio.sleep(0)


async def test_slow_values_wait_apart_and_clients_take_turns(monkeypatch) -> None:
    monkeypatch.setattr(workers, "SLOW_WAITING_MAX", 3)
    lanes: Any = defaultdict(ManualLane)
    pool = Workers(lanes.__getitem__, lambda: 0.0)
    order: list[str] = []

    def start(client: str, seconds: float) -> asyncio.Task[list[None]]:
        def step(limit: TimeLimit) -> None:
            limit.reserve(seconds)
            order.append(client)

        return asyncio.create_task(pool.advance(client, [step]))

    *accepted, rejected = (start("flood", 1) for _ in range(5))
    accepted += [start("other", 1), start("quick", 0)]
    await lanes["validation"].drain()
    assert order == ["quick"]
    await lanes["slow-validation"].drain()
    await asyncio.gather(*accepted)
    assert order == ["quick", "flood", "flood", "other", "flood", "flood"]
    with pytest.raises(KvError) as raised:
        await rejected
    assert raised.value == ErrorKind.TOO_MANY_REQUESTS.error()
