"""The gRPC handler of LeaseKeepAlive streams.

A fleet holds thousands of these streams, and each renews a lease every few seconds. So a stream has
only one task, which sleeps through ordinary renewals, and the renewals of different streams are
batched.
"""

import asyncio
from collections import deque
from functools import partial
from typing import Final

from kvstore.errors import KvError
from kvstore.member.api.grpc.decode import BadMessage, decode
from kvstore.member.api.grpc.encode import encode
from kvstore.member.api.grpc.interfaces import MessageStream
from kvstore.member.api.response import Outcome
from kvstore.member.rpc.context import CallContext, nothing
from kvstore.member.rpc.renewal_batches import PERIODIC_SECONDS
from kvstore.member.rpc.service import Service
from kvstore.types import LeaseKeepAliveRequest

KEEP_ALIVES_MAX: Final = 256
"""Maximum keep-alives in flight per stream. Reading pauses at the limit."""


class _Renewal:
    """One renewal, and the consecutive requests of a stream that it responds to.

    Attributes:
        repeat: The renewal of the same lease that starts when this one has ended.
    """

    __slots__ = ("count", "is_started", "outcome", "repeat", "request")

    def __init__(self, request: LeaseKeepAliveRequest) -> None:
        self.request = request
        self.count = 1
        self.is_started = False
        self.outcome: Outcome = None
        self.repeat: _Renewal | None = None


class KeepAliveStream:
    """One stream. Renewals run concurrently, but responses keep the order of their requests.

    etcd's Go client repeats an unanswered request twice per second, which would multiply the load
    of a slow member. Such repeats share one renewal, which starts after the last of them arrived.
    """

    __slots__ = (
        "_caller", "_changed", "_in_flight", "_last_request_at", "_renewals",
        "_service", "_stream",
    )  # fmt: skip

    def __init__(self, service: Service, stream: MessageStream, caller: CallContext) -> None:
        self._service = service
        self._stream = stream
        self._caller = caller
        self._renewals: deque[_Renewal] = deque()
        """The renewals without a response, in order. It is emptied when the stream ends."""
        self._in_flight = 0
        """The number of requests without a response."""
        self._last_request_at: float | None = None
        self._changed: asyncio.Future[None] | None = None

    async def run(self) -> None:
        """Respond to each request until the client half-closes.

        Raises:
            KvError: A request is malformed. Earlier ones have their responses.
            ConnectionError: The client disconnected.
        """
        stream = self._stream
        leave = self._service.when_leaderless(stream.end) if self._caller.has_leader else nothing
        try:
            stream.mark_idle()
            failure = await self._read()
            await self._until_fewer_than(1)
            if failure is not None:
                raise failure
        finally:
            leave()
            self._renewals.clear()
            failure = None

    async def _read(self) -> KvError | None:
        """Start each request as it arrives. Return None on half-close, or the error on failure."""
        stream = self._stream
        try:
            while (data := await stream.receive(self._take)) is not None:
                request = decode(LeaseKeepAliveRequest, data)
                await self._until_fewer_than(KEEP_ALIVES_MAX)
                await stream.drain()
                self._add(request)
        except BadMessage as error:
            return error.on_stream()
        except KvError as error:
            return error
        return None

    def _take(self, data: bytes) -> bool:
        """Start a request without waking the task, or return False to leave it to ``_read``."""
        if self._in_flight >= KEEP_ALIVES_MAX:
            return False
        try:
            request = decode(LeaseKeepAliveRequest, data)
        except KvError:
            return False
        self._add(request)
        return True

    async def _until_fewer_than(self, count: int) -> None:
        while self._in_flight >= count:
            self._changed = asyncio.get_running_loop().create_future()
            await self._changed

    def _add(self, request: LeaseKeepAliveRequest) -> None:
        self._in_flight += 1
        now = self._service.now()
        before, self._last_request_at = self._last_request_at, now
        last = self._renewals[-1] if self._renewals else None
        if last is not None and last.request.ID != request.ID:
            last = None
        if last is not None and not last.is_started:
            last.count += 1
            return
        renewal = _Renewal(request)
        self._renewals.append(renewal)
        if last is not None and last.outcome is None:
            last.repeat = renewal
        elif before is not None and now - before >= PERIODIC_SECONDS:
            self._service.renewal_batches.add(partial(self._start, renewal))
        else:
            self._start(renewal)

    def _start(self, renewal: _Renewal, _: None = None) -> None:
        renewal.is_started = True
        self._service.lease_keep_alive(renewal.request, self._caller, partial(self._end, renewal))

    def _end(self, renewal: _Renewal, outcome: Outcome) -> None:
        renewal.outcome = outcome
        renewals, stream = self._renewals, self._stream
        while renewals and renewals[0].outcome is not None and stream.is_open:
            first = renewals.popleft()
            if isinstance(first.outcome, KvError):
                renewals.clear()
                stream.end(first.outcome)
                return
            self._in_flight -= first.count
            stream.write([encode(first.outcome)] * first.count)
        if self._changed is not None and not self._changed.done():
            self._changed.set_result(None)
        if not self._in_flight:
            stream.mark_idle()
        elif renewal.repeat is not None and stream.is_open:
            self._start(renewal.repeat)
