"""Adapters that give one coroutine implementation both a synchronous and an asyncio API.

Each object is written once, as coroutines. These base classes add the methods for ``with`` and
``for``, or for ``async with`` and ``async for``.
"""

import os
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine
from typing import Any, Self
lazy import logging

from kvstore.client.transport.background import as_caller


def run[T](work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that blocks instead of suspending, and return its result."""
    try:
        work.send(None)
    except StopIteration as done:
        result: T = done.value
        return result
    work.close()
    raise AssertionError("a coroutine suspended in the synchronous client")


def run_callback(function: Callable[..., object], *values: Any) -> None:
    """Call a user callback, logging any exception instead of propagating it."""
    try:
        with as_caller():
            function(*values)
    except Exception:
        logging.getLogger("kvstore.client").exception("%r failed", function)


class Scope(ABC):
    """An object with setup and teardown."""

    @abstractmethod
    async def _begin(self) -> None:
        """Set up before the block. If this raises, the block does not run."""

    @abstractmethod
    async def _end(self, error: BaseException | None) -> None:
        """Tear down after the block, which raised ``error``."""


class BlockingScope(Scope):
    """A scope that is a context manager."""

    def __enter__(self) -> Self:
        run(self._begin())
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        run(self._end(error))


class AsyncScope(Scope):
    """A scope that is an async context manager."""

    async def __aenter__(self) -> Self:
        await self._begin()
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        await self._end(error)


class Producer[T](ABC):
    """An object that produces a sequence of values."""

    @abstractmethod
    async def _next(self) -> T | None:
        """Return the next value, or None at the end."""


class BlockingIterator[T](Producer[T]):
    """A producer that is an iterator."""

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        value = run(self._next())
        if value is None:
            raise StopIteration
        return value


class AsyncIteratorBase[T](Producer[T]):
    """A producer that is an async iterator."""

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        value = await self._next()
        if value is None:
            raise StopAsyncIteration
        return value


def forbids_threads() -> bool:
    """Return whether starting a thread would fail, or could hang this process's children.

    No thread can start once the interpreter is exiting. A uWSGI master forks without holding the
    interpreter lock, so a worker hangs forever if another thread held that lock at the fork.
    """
    if sys.is_finalizing():
        return True
    uwsgi = sys.modules.get("uwsgi")
    if uwsgi is None or not hasattr(uwsgi, "masterpid") or uwsgi.masterpid() != os.getpid():
        return False
    return not uwsgi.opt.get("py-call-uwsgi-fork-hooks")
