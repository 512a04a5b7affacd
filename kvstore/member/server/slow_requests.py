"""The slow request log, which names the client and keys and breaks the time down by stage."""

import asyncio
import logging
from collections.abc import Callable
from contextvars import ContextVar
from functools import partial
from typing import Final

from kvstore.errors import Code, KvError
from kvstore.member.api.await_reply import ON_REPLY
from kvstore.member.api.json.decode import decode
from kvstore.member.api.rpc_stats import CallDetails, CallSummary, CountedCalls
from kvstore.member.node.replication.latency_trace import EntryTimes
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.member.rpc.fairness.costs import key_range, response_size
from kvstore.schemas.checker import key_text
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.types import Record
from kvstore.types.calls import AUTHENTICATE, CALLS, CHANGE_OWN_PASSWORD
from kvstore.types.rows import Row, Shape

log = logging.getLogger("kvstore.api")

LINES_MAX: Final = 10
"""Maximum slow requests logged per ``LINES_SECONDS``. The rest are only counted."""
LINES_SECONDS: Final = 1.0

_LOGINS: Final = (AUTHENTICATE, CHANGE_OWN_PASSWORD)


class TaskRequest:
    """The ``CallDetails`` of a request that a task serves. It is filled in as the request proceeds.

    Attributes:
        index: The log index that completed the request, saved because the task resumes later.
        body: The JSON request.
        outcome: The service's last reply.
    """

    __slots__ = ("_times", "body", "caller", "index", "outcome")

    def __init__(self, times: EntryTimes) -> None:
        self._times = times
        self.index = 0
        self.caller = ANONYMOUS_CALLER
        self.body = b""
        self.outcome: object = None

    def __call__(self, outcome: object) -> None:
        """Record the service's reply."""
        self.index = self._times.responding_index
        self.outcome = outcome

    @property
    def response_bytes(self) -> int:
        """The size of the keys and values in the response."""
        return response_size(self.outcome)[1]

    def decode(self, request_type: type[Record]) -> object:
        """Decode the JSON request."""
        return decode(request_type, self.body)


_REPLY: Final[ContextVar[TaskRequest | None]] = ContextVar("reply", default=None)


class SlowRequests:
    """A log of requests that exceed a latency threshold.

    Args:
        limit_seconds: The threshold.
        times: The stage timings of Raft log entries.
    """

    def __init__(self, limit_seconds: float, times: EntryTimes) -> None:
        self.limit_seconds = limit_seconds
        self._times = times
        self._until = 0.0
        self._lines = 0
        self._suppressed = 0
        self.user_of: Callable[[CallContext], str] = lambda _: ""
        """Returns a caller's verified user. The server sets it."""

    def watch(self, calls: CountedCalls) -> None:
        """Subscribe to the slow calls of all non-blocking unary RPCs."""
        for row in CALLS:
            if row.shape is Shape.UNARY:
                counts = calls[row.rpc]
                counts.limit_seconds = self.limit_seconds
                counts.on_slow = partial(self._log_call, row)

    def begin(self) -> TaskRequest:
        """Start tracking the current task's request."""
        reply = TaskRequest(self._times)
        _REPLY.set(reply)
        ON_REPLY.set(reply)
        return reply

    def log_rest(
        self, name: str, code: int, seconds: float, call: CallSummary, keys: Callable[[], object]
    ) -> None:
        """Log a REST request that has exceeded ``limit_seconds``.

        Args:
            name: The request's name in the log.
            code: Its gRPC status code.
            seconds: Its duration.
            call: Its caller and response size.
            keys: Returns an RPC request with its keys, or None.
        """
        self._log(name, code, seconds, partial(self._describe, call, keys))

    def _log_call(self, row: Row, code: int, seconds: float, call: CallDetails | None) -> None:
        def describe() -> str:
            return "" if call is None else self._describe(call, partial(call.decode, row.request))

        # Failed logins are delayed on purpose, and have their own log lines.
        if row not in _LOGINS or code not in (Code.INVALID_ARGUMENT, Code.UNAUTHENTICATED):
            self._log(row.rpc[1:], code, seconds, describe)

    def _describe(self, call: CallSummary, decode_request: Callable[[], object]) -> str:
        user = self.user_of(call.caller)
        client = f"client {call.caller.address or 'unix'}"
        if user:
            client += f", user {_quoted(user.encode(errors='replace'))}"
        return f"; {client}{_keys(decode_request)}, response {call.response_bytes} bytes"

    def _log(self, name: str, code: int, seconds: float, describe: Callable[[], str]) -> None:
        times = self._times
        now = times.clock()
        if now >= self._until:
            self._until = now + LINES_SECONDS
            self._lines = 0
        self._lines += 1
        if self._lines > LINES_MAX:
            self._suppressed += 1
            return
        suppressed, self._suppressed = self._suppressed, 0
        log.warning(
            "slow request: %s took %.0f ms%s%s%s%s",
            name,
            seconds * 1000,
            f" and failed ({Code(code).name})" if code else "",
            self._stages(now - seconds, now),
            describe(),
            f"; {suppressed} earlier ones were not logged" if suppressed else "",
        )

    def _stages(self, began: float, ended: float) -> str:
        index = self._times.responding_index
        # The driver can run in the context of whichever task scheduled it.
        reply = _REPLY.get() if asyncio.current_task() is not None else None
        if not index and reply is not None:
            index = reply.index
        if not index:
            # A read, or a write that was rejected before being proposed.
            return ""
        stages = self._times.stages(index, began, ended)
        parts = [f"{each.name} {(each.ended - each.began) * 1000:.1f}" for each in stages]
        return f": {', '.join(parts)} (entry {index})" if parts else f" (entry {index})"


def _keys(decode_request: Callable[[], object]) -> str:
    """Describe the first key or range of a request. Values are never logged."""
    try:
        found = key_range(decode_request())
    except KvError:
        found = None
    if found is None:
        return ""
    key, end = found
    if end and end == prefix_end(key):
        return f", prefix {_quoted(key)}"
    return f", range {_quoted(key)} to {_quoted(end)}" if end else f", key {_quoted(key)}"


def _quoted(text: bytes) -> str:
    return '"{}"'.format(key_text(text).replace('"', '\\"'))
