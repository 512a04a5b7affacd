"""The interceptor that records a span for each sampled unary RPC."""

from collections.abc import Callable
from typing import Any

from kvstore.errors import Code, KvError
from kvstore.member.node.tracing import TracedRequest, Traces
from kvstore.member.rpc.context import CallContext, Reply
from kvstore.member.rpc.interceptor import GetHandler, Handler
from kvstore.shared.tracing.context import Context
from kvstore.types import RangeResponse
from kvstore.types.rows import Row

_RANGE = "etcdserverpb.KV/Range"


class TracingInterceptor:
    """Traces unary RPCs. Streams are not traced."""

    needs_details = True

    def __init__(self, traces: Traces) -> None:
        self._traces = traces

    def wrap(self, row: Row, handler: Handler) -> Handler:
        """Return a handler that records a span, unless the RPC is a stream."""
        if row.shape.is_stream:
            return handler
        traces, call = self._traces, row.rpc[1:]

        def traced(request: Any, caller: CallContext, reply: Reply[Any]) -> Any:
            context = traces.begin(caller.trace)
            if context is not None:
                reply = _TracedReply(traces, context, call, reply)
            return handler(request, caller, reply)

        return traced

    def wrap_get(self, get: GetHandler) -> GetHandler:
        """Return a handler that records a single-key read as a Range span."""
        traces = self._traces

        def traced(
            key: bytes, caller: CallContext, reply: Reply[RangeResponse], *, is_serializable: bool
        ) -> Callable[[], None] | None:
            context = traces.begin(caller.trace)
            if context is not None:
                reply = _TracedReply(traces, context, _RANGE, reply)
            return get(key, caller, reply, is_serializable=is_serializable)

        return traced


class _TracedReply:
    """A reply callback that forwards the response and ends the span."""

    __slots__ = ("_began", "_call", "_context", "_reply", "_traces")

    def __init__(self, traces: Traces, context: Context, call: str, reply: Reply[Any]) -> None:
        self._traces = traces
        self._context = context
        self._call = call
        self._reply = reply
        self._began = traces.now()

    def __call__(self, response: Any) -> None:
        traces = self._traces
        self._reply(response)
        code = Code(response.code) if isinstance(response, KvError) else Code.OK
        index = traces.responding_index
        traces.end(TracedRequest(self._context, self._call, self._began, traces.now(), index, code))
