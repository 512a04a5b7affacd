"""A fast path for keep-alive streams with a single request, as sent by periodic renewals.

A complete body with one request gets one response, so it needs no streaming machinery.
"""

import re
from typing import Final

import msgspec

from kvstore.errors import KvError
from kvstore.member.api.error_map import error_status, stream_error_line
from kvstore.member.api.json.fast_codec import encode_keep_alive
from kvstore.member.api.response import V3_HEAD, HttpResponse, Outcome, Reply
from kvstore.member.api.rpc_stats import CallCounts, CountedCalls
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.service import Service
from kvstore.types import LeaseKeepAliveRequest
from kvstore.types.calls import CALLS, PREFIXES

_NUMBER: Final = re.compile("0|[1-9][0-9]{0,18}")
_ID_MAX: Final = 2**63 - 1


class _KeepAlive(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    ID: str | int


_read: Final = msgspec.json.Decoder(_KeepAlive).decode


class NotSingleError(Exception):
    """The body is not exactly one simple request."""


class SingleKeepAlive:
    """A handler that serves a one-request keep-alive stream as a unary call.

    Args:
        service: The service to call.
        counts: The counters for keep-alive streams.
    """

    __slots__ = ("_batches", "_keep_alive", "counts")

    def __init__(self, service: Service, counts: CallCounts) -> None:
        self._keep_alive = service.lease_keep_alive
        self._batches = service.renewal_batches
        self.counts = counts

    def begin(self, body: bytes, caller: CallContext, reply: Reply) -> None:
        """Decode the body and renew the lease.

        Raises:
            NotSingleError: The body is not exactly one simple request. Nothing was done.
        """
        try:
            text = str(_read(body).ID)
        except msgspec.MsgspecError, UnicodeDecodeError:
            raise NotSingleError from None
        # A duplicate field shows up as a second colon, since a number contains none.
        if body.count(b":") != 1 or _NUMBER.fullmatch(text) is None or int(text) > _ID_MAX:
            raise NotSingleError
        self.counts.received_bytes += len(body)
        request = LeaseKeepAliveRequest(int(text))
        if self._batches.is_periodic("keep-alive", caller):
            self._batches.add(lambda _: self._keep_alive(request, caller, reply))
        else:
            self._keep_alive(request, caller, reply)

    def finish(self, outcome: Outcome) -> HttpResponse:
        """Return the stream's only line: the result or the error."""
        counts = self.counts
        counts.received += 1
        if isinstance(outcome, KvError):
            line = stream_error_line(outcome)
            return HttpResponse(line, None, error_status(outcome), V3_HEAD, outcome.code)
        line = b'{"result":%b}\n' % encode_keep_alive(outcome)
        counts.sent += 1
        counts.sent_bytes += len(line)
        return HttpResponse(line)


def single_calls(service: Service, counted: CountedCalls) -> dict[str, SingleKeepAlive]:
    """Return the single-request stream handlers by path, counting their calls in ``counted``."""
    return {
        prefix + row.path: SingleKeepAlive(service, counted[row.rpc])
        for row in CALLS
        if row.method == "lease_keep_alive"
        for prefix in PREFIXES
    }
