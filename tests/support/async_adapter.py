"""An async adapter for the sync client, so that one test suite covers both clients."""

import asyncio
import inspect
from collections.abc import Callable
from typing import Any, Final

PLAIN: Final = ("check", "close", "held", "json")
"""Methods that are not awaited in either client."""


class AsyncAdapter:
    """Wraps a sync object, and whatever it returns, so that each call is awaited in a thread.

    ``async with`` and ``async for`` map to its ``with`` and ``for``.
    """

    def __init__(self, make: Callable[[], Any]) -> None:
        self._make = make
        self._made: list[Any] = []

    def _get(self) -> Any:
        if not self._made:
            self._made.append(self._make())
        return self._made[0]

    def __getattr__(self, name: str) -> Any:
        value = getattr(self._get(), name)
        if not callable(value) or name in PLAIN:
            return value

        def call(*args: Any, **options: Any) -> AsyncAdapter:
            given = [_for_threads(arg) if inspect.iscoroutinefunction(arg) else arg for arg in args]
            return AsyncAdapter(lambda: value(*given, **options))

        return call

    def __await__(self) -> Any:
        return asyncio.to_thread(self._get).__await__()

    async def __aenter__(self) -> AsyncAdapter:
        await asyncio.to_thread(lambda: self._get().__enter__())
        return self

    async def __aexit__(self, *error: Any) -> None:
        await asyncio.to_thread(lambda: self._get().__exit__(*error))

    def __aiter__(self) -> AsyncAdapter:
        return self

    async def __anext__(self) -> Any:
        end = object()
        value = await asyncio.to_thread(lambda: next(self._get(), end))
        if value is end:
            raise StopAsyncIteration
        return value


def _for_threads(work: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a coroutine function as a blocking function that runs it on the current loop."""
    loop = asyncio.get_running_loop()
    return lambda *args: asyncio.run_coroutine_threadsafe(work(*args), loop).result()


def bare(value: Any) -> Any:
    """Return the underlying object of either client, without the adapter."""
    return value._get() if isinstance(value, AsyncAdapter) else value
