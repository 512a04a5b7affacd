"""A driver that runs a request's coroutine without an asyncio task."""

import asyncio
from collections.abc import Callable, Coroutine
from contextvars import Context, ContextVar
from typing import Any, Final

REPLY_PENDING = sentinel("REPLY_PENDING")
"""Yielded by a coroutine that has arranged for a reply callback to call ``resume``."""

RUNNING: Final[ContextVar[EagerRun | None]] = ContextVar("eager_run", default=None)
"""The run that created this context. Tasks that it starts inherit it, so check ``is_running``."""


class EagerRun:
    """A coroutine that starts immediately, and is resumed directly by the replies to its calls.

    A task costs several loop iterations per call. The coroutine may also await futures, locks and
    tasks, but it has no current task, so it must start one to use asyncio's timeouts or task
    groups.

    Args:
        context: The context variables, which the coroutine may modify.
        on_result: Receives the coroutine's result.
        on_error: Receives its exception, which may be a ``CancelledError``.

    Attributes:
        is_running: Whether the coroutine is executing now.
        outcome: The last reply to one of its calls.
    """

    __slots__ = (
        "_awaited",
        "_context",
        "_must_cancel",
        "_on_error",
        "_on_result",
        "_work",
        "is_running",
        "outcome",
    )

    def __init__(
        self,
        context: Context,
        on_result: Callable[[Any], None],
        on_error: Callable[[BaseException], None],
    ) -> None:
        self._context = context
        self._on_result = on_result
        self._on_error = on_error
        self._work: Coroutine[Any, Any, Any] | None = None
        self._awaited: Any = None
        self._must_cancel = False
        self.is_running = False
        self.outcome: object = None
        context.run(RUNNING.set, self)

    def start(self, work: Coroutine[Any, Any, Any]) -> None:
        """Run a coroutine until it first has to wait. It may finish before this returns."""
        self._work = work
        self.resume()

    def cancel(self) -> None:
        """Raise ``CancelledError`` in the coroutine. As in a task, it may wait to clean up."""
        awaited = self._awaited
        if self._work is None or (asyncio.isfuture(awaited) and awaited.cancel()):
            return
        self._must_cancel = True
        if awaited is REPLY_PENDING and not self.is_running:
            self.resume()

    def resume(self, _: object = None) -> None:
        """Run the coroutine until it has to wait again."""
        work = self._work
        assert work is not None, "a finished coroutine waits for nothing"
        self.is_running = True
        try:
            if self._must_cancel:
                self._must_cancel = False
                awaited = self._context.run(work.throw, asyncio.CancelledError())
            else:
                awaited = self._context.run(work.send, None)
        except StopIteration as stop:
            result = stop.value
        except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001 - passed on
            self._fail(error)
            return
        else:
            self.is_running = False
            self._awaited = awaited
            if awaited is not REPLY_PENDING or self._must_cancel:
                self._wait(awaited)
            return
        # Timers and tasks may keep copies of the context, which must not keep the request alive.
        on_result = self._on_result
        self.is_running = False
        self._work = self._awaited = None
        del self._context, self._on_result, self._on_error
        on_result(result)
        self.outcome = None

    def _fail(self, error: BaseException) -> None:
        on_error = self._on_error
        self.is_running = False
        self._work = self._awaited = self.outcome = None
        del self._context, self._on_result, self._on_error
        on_error(error)

    def _wait(self, awaited: Any) -> None:
        if awaited is None:
            # The coroutine yields to the event loop, as in ``asyncio.sleep(0)``.
            asyncio.get_running_loop().call_soon(self.resume)
        elif awaited is not REPLY_PENDING:
            # Whoever drives a coroutine resets this flag; see ``asyncio.isfuture``.
            awaited._asyncio_future_blocking = False  # noqa: SLF001
            awaited.add_done_callback(self.resume)
        if self._must_cancel:
            # The cancellation arrived while the coroutine was executing.
            self._must_cancel = False
            self.cancel()
