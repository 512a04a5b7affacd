"""Blocking RPCs for the console's worker threads."""

import asyncio
import time
from typing import Any

from kvstore.errors import Code, KvError
from kvstore.member.api.await_reply import response_to
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.service import Service
from kvstore.types import Record
from kvstore.types.rows import Row


class LoopCalls:
    """Makes calls on the current event loop for another thread, until a deadline."""

    def __init__(self, service: Service, caller: CallContext, seconds: float) -> None:
        self._service = service
        self._caller = caller
        self._loop = asyncio.get_running_loop()
        self._seconds = seconds
        self._deadline = time.monotonic() + seconds

    def __call__(self, row: Row, request: Record) -> Any:
        """Block until the response arrives."""
        seconds = self._deadline - time.monotonic()
        if seconds > 0 and not self._loop.is_closed():
            call = response_to(getattr(self._service, row.method), request, self._caller)
            future = asyncio.run_coroutine_threadsafe(call, self._loop)
            try:
                return future.result(seconds)
            except TimeoutError:
                future.cancel()
        raise KvError(Code.DEADLINE_EXCEEDED, f"it takes over {self._seconds:g} seconds")
