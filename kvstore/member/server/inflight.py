"""A tracker for long-running requests, which end on timeout or at shutdown."""

import asyncio
import logging
from collections.abc import Callable, Coroutine
from contextvars import copy_context
from typing import Any, Final

from kvstore.errors import ErrorKind, KvError
from kvstore.member.api.await_reply import Waiter, response_to
from kvstore.member.api.eager import EagerRun
from kvstore.member.api.json.unary import UnaryCall
from kvstore.member.api.response import HttpResponse
from kvstore.member.rpc.context import CallContext
from kvstore.member.server.counters import Counters
from kvstore.util.cycles import copy_of
from kvstore.waiting import wait_done

log = logging.getLogger("kvstore.api")


IDLE_SECONDS: Final = 15.0
"""An idle event stream sends a comment after this long, because proxies close idle connections."""


def idle_timeout() -> asyncio.Timeout:
    """Return the timeout for a stream's wait for its next event."""
    return asyncio.timeout(IDLE_SECONDS)


class InflightRequests:
    """The requests in flight that may not finish soon on their own.

    Attributes:
        is_stopping: Whether the server is shutting down and rejects new long-running requests.
    """

    def __init__(self, counters: Counters) -> None:
        self.is_stopping = False
        self._counters = counters
        self._cancels: dict[Callable[[], object], None] = {}

    @property
    def cancels(self) -> list[Callable[[], object]]:
        """A function for each request, which ends it with STOPPED."""
        return list(self._cancels)

    def stop(self) -> None:
        """End all requests with STOPPED, and reject new ones."""
        self.is_stopping = True
        for cancel in self.cancels:
            cancel()

    async def call(self, call: UnaryCall, body: bytes, caller: CallContext) -> HttpResponse:
        """Run a unary JSON call. Only blocking calls are ended at shutdown.

        Raises:
            KvError: The call failed.
        """

        async def work() -> HttpResponse:
            return call.finish(await response_to(call.begin, body, caller))

        if call.is_blocking:
            return await self.run(work(), caller.timeout_seconds)
        return await self.guarded(work())

    async def stream(self, work: Coroutine[Any, Any, None], seconds: float | None) -> None:
        """Like ``run``, but count the work as an open stream."""
        self._counters.streams_open += 1
        try:
            await self.run(work, seconds)
        finally:
            self._counters.streams_open -= 1

    async def poll(self, work: Coroutine[Any, Any, None], seconds: float | None) -> None:
        """Like ``stream``, but without a task, because thousands of long polls may end together."""
        if self.is_stopping:
            work.close()
            raise ErrorKind.STOPPED.error()
        ended = Waiter()
        run = EagerRun(copy_context(), ended, ended)
        cancel = run.cancel
        has_expired = False

        def expire() -> None:
            nonlocal has_expired
            has_expired = True
            cancel()

        timer = None if seconds is None else asyncio.get_running_loop().call_later(seconds, expire)
        self._cancels[cancel] = None
        self._counters.streams_open += 1
        try:
            run.start(work)
            error = await ended.wait(cancel)
        finally:
            self._counters.streams_open -= 1
            del self._cancels[cancel]
            if timer is not None:
                timer.cancel()
        if isinstance(error, asyncio.CancelledError):
            raise (ErrorKind.DEADLINE_EXCEEDED if has_expired else ErrorKind.STOPPED).error()
        if error is not None:
            raise copy_of(error) if isinstance(error, KvError) else error

    async def run[T](self, work: Coroutine[Any, Any, T], seconds: float | None) -> T:
        """Run a coroutine until it finishes, it times out or the server shuts down.

        Args:
            work: The coroutine, which is canceled if it does not finish.
            seconds: The timeout, or None for no limit.

        Raises:
            KvError: The coroutine's error, or the reason it was canceled.
            ConnectionError: The client disconnected.
        """
        if self.is_stopping:
            work.close()
            raise ErrorKind.STOPPED.error()
        task = asyncio.ensure_future(self.guarded(work))
        self._cancels[task.cancel] = None
        try:
            done, _ = await wait_done([task], seconds=seconds)
            if not done:
                raise ErrorKind.DEADLINE_EXCEEDED.error()
            if task.cancelled():
                raise ErrorKind.STOPPED.error()
            if isinstance(error := task.exception(), KvError):
                raise copy_of(error)
            return task.result()
        finally:
            del self._cancels[task.cancel]
            if not task.done():
                task.cancel()
                await wait_done([task])
            if not task.cancelled():
                # If we were canceled too, nothing else retrieves the exception, and asyncio would
                # log a client disconnect as an error.
                task.exception()

    async def guarded[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Await a coroutine, logging any unexpected exception and raising it as INTERNAL."""
        try:
            return await work
        except KvError, ConnectionError:
            raise
        except Exception:
            log.exception("internal error while handling a request")
            raise self._counters.internal_error() from None
