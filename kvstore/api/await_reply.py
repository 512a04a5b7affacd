"""Adapters that turn a reply callback into an awaitable."""

import asyncio
from collections.abc import Callable
from contextvars import ContextVar
from functools import partial
from typing import Any, Final

from kvstore.api.response import HttpResponse, Leave, Outcome, PendingCall, Reply
from kvstore.errors import KvError
from kvstore.rpc.context import CallContext

_NOTHING: Final = object()

ON_REPLY: Final[ContextVar[Reply | None]] = ContextVar("on_reply", default=None)
"""A hook that gets the outcome as soon as it arrives, several loop iterations before the task
resumes.
"""
LOGGED_IN: Final[ContextVar[CallContext | None]] = ContextVar("logged_in", default=None)
"""The task's caller, after any Basic credentials were exchanged for a token."""


class Waiter:
    """An awaitable reply callback. Pass it to one call, then ``await waiter.wait()``.

    An immediate reply allocates no future. A reply to a canceled task is dropped.
    """

    __slots__ = ("_future", "_on_reply", "_outcome")

    def __init__(self) -> None:
        self._on_reply = ON_REPLY.get()
        self._outcome: Outcome = _NOTHING
        self._future: asyncio.Future[Outcome] | None = None

    def __call__(self, outcome: Outcome) -> None:
        """Store the reply and wake the waiting task."""
        assert self._outcome is _NOTHING, "a call replies only once"
        if self._on_reply is not None:
            self._on_reply(outcome)
        self._outcome = outcome
        future = self._future
        if future is not None and not future.done():
            future.set_result(outcome)

    async def wait(self) -> Outcome:
        """Wait for the reply and return it."""
        if self._outcome is _NOTHING:
            self._future = asyncio.get_running_loop().create_future()
            await self._future
        return self._outcome


async def await_response(pending: PendingCall) -> HttpResponse:
    """Start a call and wait for its HTTP response.

    Raises:
        KvError: The call failed.
    """
    return pending.finish(await _response(pending.begin))


async def response_to(
    method: Callable[[Any, CallContext, Reply], Leave | None], request: object, caller: CallContext
) -> Any:
    """Call a service method and wait for its response.

    Raises:
        KvError: The call failed.
    """
    return await _response(partial(method, request, caller))


async def _response(begin: Callable[[Reply], Leave | None]) -> Any:
    waiter = Waiter()
    leave = begin(waiter)
    try:
        outcome = await waiter.wait()
    except asyncio.CancelledError:
        if leave is not None:
            leave()
        raise
    if isinstance(outcome, KvError):
        raise outcome
    return outcome
