"""Polls for a condition in a coroutine. Blocking code uses ``tests.e2e.processes.wait_for``."""

import asyncio
import inspect
from collections.abc import Callable
from typing import Any


async def until(
    condition: Callable[[], Any], seconds: float = 30.0, *, interval: float = 0.002
) -> Any:
    """Poll a function or a coroutine function until its result is true, and return the result.

    Raises:
        TimeoutError: There was no such result within ``seconds``.
    """
    async with asyncio.timeout(seconds):
        while True:
            result = condition()
            if inspect.iscoroutine(result):
                result = await result
            if result:
                return result
            await asyncio.sleep(interval)
