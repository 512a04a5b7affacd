"""Runs the console's reads and changes of the store, as the caller and off the event loop."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

import msgspec

from kvstore.changes.send import Send
from kvstore.errors import Code, KvError
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.response import HttpResponse, HttpStatusError
from kvstore.member.console.static_files import GUARDS
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.service import Service
from kvstore.types import Record
from kvstore.types.rows import Row
from kvstore.waiting import wait_done
lazy from kvstore.member.rpc.documents.worker import drive, on_loop

PENDING_MAX: Final = 16
"""Maximum number of queries that are running or queued."""

JSON_HEAD: Final = b"Content-Type: application/json\r\nCache-Control: no-store\r\n" + GUARDS

_DETACHED: Final[set[asyncio.Task[Any] | None]] = set()
"""The tasks of the queries that continue if their browser leaves."""


async def detach() -> None:
    """Let the calling query finish even if its browser leaves, which otherwise cancels it."""

    async def keep() -> None:
        _DETACHED.add(asyncio.current_task())

    await on_loop(keep)


class Queries:
    """Drives coroutines on the member's document thread, since they parse routes or list keys."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._pending = 0

    async def run(
        self, query: Callable[[Send], Awaitable[object]], caller: CallContext, seconds: float
    ) -> HttpResponse:
        """Return a query's result as JSON. Its calls fail once ``seconds`` have passed.

        Raises:
            KvError: The query failed, or too many are pending.
        """
        if self._pending >= PENDING_MAX:
            message = "too many checks are in progress; retry shortly"
            raise HttpStatusError(429, Code.RESOURCE_EXHAUSTED, message)
        deadline = asyncio.get_running_loop().time() + seconds

        async def call(row: Row, request: Record) -> Any:
            if asyncio.get_running_loop().time() < deadline:
                with suppress(TimeoutError):
                    async with asyncio.timeout_at(deadline):
                        return await response_to(
                            getattr(self._service, row.method), request, caller
                        )
            raise KvError(Code.DEADLINE_EXCEEDED, f"it takes over {seconds:g} seconds")

        async def send(row: Row, request: Record, **_: bool) -> Any:
            return await on_loop(partial(call, row, request))

        async def encoded() -> bytes:
            return msgspec.json.encode(await query(send))

        workers = self._service.handlers.document_edits.workers
        task = asyncio.create_task(drive(workers, caller.address, encoded))
        self._pending += 1
        task.add_done_callback(self._release)
        try:
            await wait_done([task])
        finally:
            if task not in _DETACHED:
                task.cancel()
        return HttpResponse(task.result(), None, 200, JSON_HEAD)

    def _release(self, task: asyncio.Task[bytes]) -> None:
        self._pending -= 1
        _DETACHED.discard(task)
        if not task.cancelled():
            task.exception()  # Otherwise, asyncio logs the error of a detached query.
