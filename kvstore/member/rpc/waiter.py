"""Helpers for handlers that run as coroutines: awaiting calls, and ending waits."""

import asyncio
import logging
import traceback
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Final

from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.internal_errors import INTERNAL_ERRORS
from kvstore.member.node.sliced_task import DeliveryQueue
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.types import Record
from kvstore.util.cycles import copy_of
from kvstore.waiting import wait_done

log = logging.getLogger("kvstore.service")

STOP_SECONDS: Final = 1.0


class Tasks:
    """Coroutines that run for callback-style handlers, and are canceled at shutdown."""

    def __init__(self, deliveries: DeliveryQueue | None = None) -> None:
        self._running: dict[asyncio.Task[Any], None] = {}
        self.deliveries = deliveries or DeliveryQueue()
        """Paces the results that many calls wait for."""

    def start(self, work: Coroutine[Any, Any, Any], reply: Reply[Any]) -> None:
        """Run a coroutine, and reply with its result or its ``KvError``."""
        task = asyncio.create_task(work)
        self._running[task] = None
        task.add_done_callback(partial(self._on_done, reply))

    def _on_done(self, reply: Reply[Any], task: asyncio.Task[Any]) -> None:
        del self._running[task]
        if task.cancelled():
            reply(ErrorKind.STOPPED.unknown_outcome())
        elif (error := task.exception()) is None:
            reply(task.result())
        elif isinstance(error, KvError):
            reply(copy_of(error))
        else:
            # Omit the exception's message, which may quote a secret value.
            trace = "".join(traceback.format_tb(error.__traceback__))
            log.error("internal error while handling an RPC: %s\n%s", type(error).__name__, trace)
            reply(INTERNAL_ERRORS.error())

    async def stop(self) -> None:
        """Give the coroutines a moment to finish, then cancel them."""
        if self._running:
            await wait_done(self._running, seconds=STOP_SECONDS)
        for task in self._running:
            task.cancel()
        await asyncio.gather(*self._running, return_exceptions=True)


class CancellableWait:
    """A wait that can be ended cooperatively.

    After ``end``, each further step raises the given error. The task is not canceled, because a
    proposal made for the caller still has an outcome and may need to be undone.
    """

    __slots__ = ("_has_raised", "ended", "wakeup")

    def __init__(self) -> None:
        self.ended: KvError | None = None
        self.wakeup = asyncio.Event()
        self._has_raised = False

    def end(self, error: KvError) -> None:
        """End the wait. Only the first error is kept."""
        if self.ended is None:
            self.ended = error
            self.wakeup.set()

    def check(self) -> None:
        """Raise the error that ended the wait, if any.

        Raises:
            KvError: The wait has ended.
        """
        if self.ended is not None:
            self._has_raised = True
            raise copy_of(self.ended)

    def has_raised(self, error: KvError) -> bool:
        """Return whether an error came from ``check``. An inner call may fail with an equal one."""
        return self._has_raised and error == self.ended


async def call_async(
    method: Callable[[Any, CallContext, Reply[Any]], object], request: Record, caller: CallContext
) -> Any:
    """Call a handler and wait for its response.

    Raises:
        KvError: The call failed.
    """
    responded: asyncio.Future[Any] = asyncio.get_running_loop().create_future()

    def reply(response: Any) -> None:
        # An observer may be canceled in the middle of a call.
        if not responded.done():
            responded.set_result(response)

    method(request, caller, reply)
    response = await responded
    if isinstance(response, KvError):
        raise copy_of(response)
    return response
