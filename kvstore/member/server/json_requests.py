"""Unary v3 calls in flight."""

import logging

from kvstore.errors import KvError
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.eager import EagerRun
from kvstore.member.api.json.decode import decode
from kvstore.member.api.json.keep_alive import NotSingleError, SingleKeepAlive
from kvstore.member.api.json.unary import UnaryCall
from kvstore.member.api.response import V3_HEAD, Outcome, error_response
from kvstore.member.rpc.fairness.costs import response_size
from kvstore.member.server.errors import ClosingError, message_too_large
from kvstore.member.server.inflight_request import InflightRequest
from kvstore.member.server.json_streams import StreamRequest
from kvstore.types import Record

log = logging.getLogger("kvstore.api")


class JsonRequest(InflightRequest[UnaryCall | SingleKeepAlive]):
    """A call that completes promptly. The object itself is the reply callback."""

    __slots__ = ("_data", "_outcome")

    def start(self, body: bytes) -> None:
        """Call the service."""
        self._data = body
        try:
            leave = self._endpoint.begin(body, self.caller, self)
        except NotSingleError:
            self._stream(body)
        except Exception:
            log.exception("internal error while handling an RPC")
            self(self._shared.counters.internal_error())
        else:
            if leave is not None and self._cancel is None:
                self._cancel = leave

    def _stream(self, body: bytes) -> None:
        """Pass a keep-alive whose body is not one simple request to the stream handler."""
        exchange = self._exchange
        assert exchange is not None, "the body has just arrived"
        stream = self._shared.streams[self._plan.path]
        request = StreamRequest(stream, self._shared, exchange, self._plan, self.caller)
        exchange.replace_receiver(request)
        request.start(body)

    def __call__(self, outcome: Outcome) -> None:
        """Send the response for the service's outcome."""
        if self._exchange is None:
            return
        shared = self._shared
        call = self._endpoint
        try:
            response = call.finish(outcome)
        except Exception:
            log.exception("internal error while encoding a response")
            response = error_response(shared.counters.internal_error())
        if response.code and isinstance(outcome, KvError):
            call.counts.note_error(outcome)
            shared.counters.limit_log.note(outcome, self.caller.address)
        now = shared.now()
        self._outcome = outcome
        call.counts.end(response.code, now - self._began, self)
        self._outcome = None
        if (
            response.head is V3_HEAD
            and response.body
            and not response.code
            and self._plan.is_simple
        ):
            # The common case. ``respond`` does the same in more steps.
            shared.counters.responses[200] += 1
            head = (
                shared.v3_head if now < shared.date_expires_at else shared.head(200, V3_HEAD, now)
            )
            self._exchange.respond(head, response.body)
        else:
            self.respond(response, now, outcome)

    def fail(self, error: KvError) -> None:
        """Count a call that fails before it starts, and respond."""
        self._data, self._outcome = b"", None
        self._endpoint.counts.end(error.code, self._shared.now() - self._began, self)
        self._endpoint.counts.note_error(error)
        super().fail(error)

    def _too_large(self, size_bytes: int, bytes_max: int) -> ClosingError:
        return message_too_large(size_bytes, bytes_max)

    @property
    def response_bytes(self) -> int:
        """The size of the keys and values in the response."""
        return response_size(self._outcome)[1]

    def decode(self, request_type: type[Record]) -> object:
        """Decode the request again."""
        return decode(request_type, self._data)


class BlockingRequest(JsonRequest):
    """A call that may wait indefinitely, such as a lock. A timeout or a shutdown ends it."""

    __slots__ = ()

    def start(self, body: bytes) -> None:
        """Call the service."""
        self._data = body
        shared, caller = self._shared, self.caller
        run = EagerRun(shared.new_context(), self, self._on_error)
        self._cancel = run.cancel
        work = response_to(self._endpoint.begin, body, caller)
        run.start(shared.running.run(work, caller.timeout_seconds))

    def _on_error(self, error: BaseException) -> None:
        self(self._expected(error))


def is_brief_call(request: object) -> bool:
    """Return whether a request is a JSON call that ends on its own, such as a heartbeat."""
    return isinstance(request, JsonRequest) and not isinstance(request, BlockingRequest)
