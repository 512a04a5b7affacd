"""Adapters that turn a reply callback into an awaitable."""

import asyncio
import types
from collections.abc import Callable, Generator
from contextvars import ContextVar
from typing import Any, Final

from kvstore.errors import KvError
from kvstore.member.api.eager import REPLY_PENDING, RUNNING, EagerRun
from kvstore.member.api.response import HttpResponse, Leave, Outcome, PendingCall, Reply
from kvstore.member.rpc.context import CallContext
from kvstore.util.cycles import copy_of, drop_frames

_NOTHING = sentinel("_NOTHING")
_EXPECTED_ERRORS: Final = (KvError, asyncio.CancelledError)
"""Outcomes whose tracebacks nobody logs."""

ON_REPLY: Final[ContextVar[Reply | None]] = ContextVar("on_reply", default=None)
"""A hook that gets a task's outcome as soon as it arrives, several loop iterations before the task
resumes.
"""
LOGGED_IN: Final[ContextVar[CallContext | None]] = ContextVar("logged_in", default=None)
"""The request's caller, after any Basic credentials were exchanged for a token."""


class Waiter:
    """An awaitable reply callback. Pass it to one call, then ``await waiter.wait()``.

    Only a task that has to wait allocates a future. A reply after a cancellation is dropped.
    """

    __slots__ = ("_future", "_on_reply", "_outcome", "_run")

    def __init__(self) -> None:
        self._outcome: Outcome = _NOTHING
        self._run: EagerRun | None = None
        self._future: asyncio.Future[None] | None = None
        self._on_reply = ON_REPLY.get()

    def __call__(self, outcome: Outcome) -> None:
        """Store the reply and resume the waiting coroutine."""
        assert self._outcome is _NOTHING, "a call replies only once"
        if isinstance(outcome, _EXPECTED_ERRORS):
            # The frames of a caught error reference this waiter, which would form a cycle.
            drop_frames(outcome)
        self._outcome = outcome
        if self._run is not None:
            self._run.resume()
            return
        if self._on_reply is not None:
            self._on_reply(outcome)
        if self._future is not None and not self._future.done():
            self._future.set_result(None)

    @types.coroutine
    def wait(self, leave: Leave | None = None) -> Generator[Any, None, Outcome]:
        """Wait for the reply and return it. A cancellation calls ``leave``."""
        run = RUNNING.get()
        try:
            if run is not None and run.is_running:
                if self._outcome is _NOTHING:
                    self._run = run
                    yield REPLY_PENDING
                run.outcome = self._outcome
            elif self._outcome is _NOTHING:
                self._future = asyncio.get_running_loop().create_future()
                yield from self._future
        except asyncio.CancelledError:
            self._run = None
            if leave is not None:
                leave()
            raise
        return self._outcome


async def await_response(pending: PendingCall) -> HttpResponse:
    """Start a call and wait for its HTTP response.

    Raises:
        KvError: The call failed.
    """
    waiter = Waiter()
    outcome = await waiter.wait(pending.begin(waiter))
    if isinstance(outcome, KvError):
        raise copy_of(outcome)
    return pending.finish(outcome)


async def response_to[Request, Response](
    method: Callable[[Request, CallContext, Callable[[Response | KvError], None]], Leave | None],
    request: Request,
    caller: CallContext,
) -> Response:
    """Call a service method and wait for its response.

    Raises:
        KvError: The call failed.
    """
    waiter = Waiter()
    outcome: Response | KvError = await waiter.wait(method(request, caller, waiter))
    if isinstance(outcome, KvError):
        raise copy_of(outcome)
    return outcome
