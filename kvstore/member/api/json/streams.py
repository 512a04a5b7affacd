"""JSON handlers for streaming RPCs, which send one JSON object per line.

As in etcd's gateway, the end of the body ends a keep-alive stream after its last response, but a
watch lasts until the connection closes. Reading stops at the first malformed request; earlier
requests stay in effect. An oversized request ends the stream with an error.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Callable, Coroutine
from functools import partial
from typing import Any, Final

import msgspec

from kvstore.errors import KvError
from kvstore.member.api.await_reply import Waiter
from kvstore.member.api.event_cache import SharedEvents
from kvstore.member.api.json.bidi_stream import JsonConversation
from kvstore.member.api.json.decode import Malformed, decode
from kvstore.member.api.json.encode import encode, encode_event, encode_slices
from kvstore.member.api.json.fast_codec import shared_header
from kvstore.member.api.json.splitter import JsonSequence
from kvstore.member.api.wakeups import Wakeups
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.request_size import message_exceeds
from kvstore.member.rpc.service import Service
from kvstore.member.rpc.watch import ServiceWatch
from kvstore.types import (
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
    Record,
    ResponseHeader,
    WatchRequest,
    WatchResponse,
)
from kvstore.types.calls import CALLS, PREFIXES
from kvstore.types.rows import Row, Shape
from kvstore.util.cycles import copy_of
from kvstore.util.time_slicing import Budget
from kvstore.waiting import wait_done

Stream = Callable[[JsonConversation, CallContext], Coroutine[Any, Any, None]]
"""Serves one stream until it ends, and raises KvError to end it with an error."""

EVENTS_PER_SLICE: Final = 256
"""A response with more events is encoded in slices."""
BUFFERED_BYTES_MAX: Final = 1024 * 1024
"""A longer response is encoded twice, to measure and to send it, so a slow client holds no copy."""
WATCH_REQUESTS_PER_SLICE: Final = 32
"""Watch requests to read before yielding to the event loop. One chunk can hold thousands."""
_LINE_START: Final = b'{"result":'
_LINE_END: Final = b"}\n"


class StreamLimits(msgspec.Struct, frozen=True, kw_only=True):
    """Per-stream memory limits."""

    request_bytes_max: int
    """Maximum size of one request object."""
    watch_bytes_max: int
    """Maximum bytes of events encoded at a time."""


def encode_line(response: WatchResponse, shared: SharedEvents) -> bytes:
    """Encode a watch response as one line."""
    events = response.events
    if not events or response.canceled or response.created or response.fragment:
        return b'{"result":%b}\n' % encode(response)
    watch_id = b'"watch_id":"%d",' % response.watch_id if response.watch_id else b""
    return b'{"result":{"header":%b,%b"events":[%b]}}\n' % (
        shared_header(response.header or ResponseHeader()).encode("ascii"),
        watch_id,
        b",".join([shared.encode(event) for event in events]),
    )


class Streams:
    """The streaming JSON handlers for a ``Service``.

    Args:
        service: The service to call.
        limits: The limits for each stream.
        new_budget: Creates a time-slice budget.
    """

    def __init__(
        self, service: Service, limits: StreamLimits, new_budget: Callable[[], Budget]
    ) -> None:
        self._service = service
        self._limits = limits
        self._new_budget = new_budget
        self._shared = SharedEvents(encode_event)
        self._wakeups = Wakeups()

    def by_path(self) -> dict[str, Stream]:
        """Return the handlers, keyed by path."""
        bidirectional: dict[str, Stream] = {
            "open_watch": self.watch,
            "lease_keep_alive": self.keep_alive,
        }
        streams: dict[str, Stream] = {}
        for row in CALLS:
            if row.path and row.shape is Shape.BIDI_STREAM:
                streams[row.path] = bidirectional[row.method]
            elif row.path and row.shape is Shape.SERVER_STREAM:
                streams[row.path] = partial(self._server_stream, row)
        return {prefix + path: stream for prefix in PREFIXES for path, stream in streams.items()}

    async def keep_alive(self, conversation: JsonConversation, caller: CallContext) -> None:
        """Respond to each LeaseKeepAliveRequest in turn until the body ends."""
        requests = self._requests(LeaseKeepAliveRequest, conversation)
        async with contextlib.aclosing(requests):
            async for request in requests:
                waiter = Waiter()
                self._service.lease_keep_alive(request, caller, waiter)
                outcome: LeaseKeepAliveResponse | KvError = await waiter.wait()
                if isinstance(outcome, KvError):
                    raise copy_of(outcome)
                await conversation.send([b'{"result":%b}\n' % encode(outcome)])

    async def watch(self, conversation: JsonConversation, caller: CallContext) -> None:
        """Relay watch requests and responses until the connection closes."""
        ready = asyncio.Event()
        feed = self._service.open_watch(caller, partial(self._wakeups.set, ready))
        reader = asyncio.create_task(self._read_watch_requests(conversation, feed, ready))
        reader.add_done_callback(lambda _: ready.set())
        try:
            budget = self._new_budget()
            while True:
                ready.clear()
                budget.renew()
                responses = feed.take(budget, self._limits.watch_bytes_max)
                if responses:
                    await self._send(conversation, responses)
                    # A fast client must not monopolize the event loop.
                    await asyncio.sleep(0)
                elif reader.done() and (rejection := reader.result()) is not None:
                    raise rejection
                else:
                    await ready.wait()
        finally:
            feed.close()
            reader.cancel()
            await wait_done([reader])

    async def _server_stream(
        self, row: Row, conversation: JsonConversation, caller: CallContext
    ) -> None:
        """Send every response to a single request."""
        request = await self._only_request(row.request, conversation)
        responses: AsyncGenerator[Record] = getattr(self._service, row.method)(request, caller)
        async with contextlib.aclosing(responses):
            async for response in responses:
                await conversation.send([b'{"result":%b}\n' % encode(response)])
                # A long stream to a fast client must not monopolize the event loop.
                await asyncio.sleep(0)

    async def _only_request[R: Record](self, message: type[R], conversation: JsonConversation) -> R:
        """Read the first request without waiting for the body to end. An empty body is valid.

        Raises:
            Malformed: The body does not match the message type.
        """
        sequence = JsonSequence(self._limits.request_bytes_max)
        body = b""
        while not sequence.is_broken and (chunk := await conversation.receive()):
            body += chunk
            if strings := sequence.feed(chunk):
                return decode(message, strings[0])
        self._check_size(sequence)
        return decode(message, body)

    def _check_size(self, sequence: JsonSequence) -> None:
        if sequence.is_too_large:
            raise message_exceeds(self._limits.request_bytes_max)

    async def _read_watch_requests(
        self, conversation: JsonConversation, feed: ServiceWatch, ready: asyncio.Event
    ) -> KvError | None:
        """Forward requests until the body ends or one is rejected, which ends the stream."""
        requests = self._requests(WatchRequest, conversation)
        taken = 0
        try:
            async with contextlib.aclosing(requests):
                async for request in requests:
                    feed.request(request)
                    ready.set()
                    taken += 1
                    if not taken % WATCH_REQUESTS_PER_SLICE:
                        await asyncio.sleep(0)
        except KvError as rejection:
            return rejection
        except ConnectionError:
            pass
        return None

    async def _requests[R: Record](
        self, message: type[R], conversation: JsonConversation
    ) -> AsyncGenerator[R]:
        """Yield the requests in a body, stopping at the first malformed one.

        Raises:
            Malformed: The first request of a watch is malformed, so it would never respond.
        """
        sequence = JsonSequence(self._limits.request_bytes_max)
        needs_request, is_blank = message is WatchRequest, True
        while not sequence.is_broken and (chunk := await conversation.receive()):
            is_blank = is_blank and chunk.isspace()
            for text in sequence.feed(chunk):
                try:
                    request = decode(message, text)
                except KvError:
                    if needs_request:
                        raise
                    return
                needs_request = False
                yield request
        self._check_size(sequence)
        if needs_request and not is_blank:
            raise Malformed('expected a complete JSON object, such as {"create_request": {…}}')

    async def _send(self, conversation: JsonConversation, responses: list[WatchResponse]) -> None:
        lines: list[bytes] = []
        for response in responses:
            if len(response.events) <= EVENTS_PER_SLICE:
                lines.append(encode_line(response, self._shared))
                continue
            if lines:
                await conversation.send(lines)
                lines = []
            await _send_sliced(conversation, response)
        if lines:
            await conversation.send(lines)


async def _send_sliced(conversation: JsonConversation, response: WatchResponse) -> None:
    """Send a large response as one message, yielding to the event loop between its slices."""
    parts = [_LINE_START]
    size = len(_LINE_START) + len(_LINE_END)
    for part in encode_slices(response):
        size += len(part)
        if size <= BUFFERED_BYTES_MAX:
            parts.append(part)
        await asyncio.sleep(0)
    if size <= BUFFERED_BYTES_MAX:
        await conversation.send([b"".join([*parts, _LINE_END])])
        return
    parts.clear()
    conversation.begin_parts(size)
    await conversation.send_part(_LINE_START, last=False)
    for part in encode_slices(response):
        await conversation.send_part(part, last=False)
        await asyncio.sleep(0)
    await conversation.send_part(_LINE_END, last=True)
