"""REST watches, as server-sent events or as long polls.

Both pull from the watch feed only when the client can accept more, so a slow client holds a cursor,
not a queue.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Iterator
from contextlib import AbstractAsyncContextManager
from functools import partial
from itertools import groupby
from typing import Any, Final, NamedTuple

import msgspec

from kvstore.errors import Code, ErrorKind, KvError, error_of_reason
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.event_cache import SharedEvents
from kvstore.member.api.rest.errors import CORS, NO_SNIFF, error_fields, status_of
from kvstore.member.api.rest.event_data import ascii_json
from kvstore.member.api.rest.fields import INT64_MAX
from kvstore.member.api.rest.request import DECIMAL, Range, RestRequest, bad_request
from kvstore.member.api.rest.serialize import deletion, record, revision_of, slices
from kvstore.member.api.rest.service_events import ServiceEvents
from kvstore.member.api.wakeups import Wakeups
from kvstore.member.rpc.context import CallContext, Reply, nothing
from kvstore.member.rpc.service import Service
from kvstore.types import (
    Event,
    EventType,
    RangeRequest,
    WatchCreateRequest,
    WatchProgressRequest,
    WatchRequest,
    WatchResponse,
)
from kvstore.types.event_stream import position_event
from kvstore.util.time_slicing import Budget

EVENTS: Final = "text/event-stream"
EVENTS_HEAD: Final = (
    b"Content-Type: text/event-stream\r\nCache-Control: no-store\r\n" + NO_SNIFF + CORS
)

_TRANSIENT_STATUSES: Final = frozenset({429, 500, 503, 504})


type Run = Callable[[Coroutine[Any, Any, None], float | None], Awaitable[None]]
"""Runs a coroutine, raising KvError on timeout or shutdown."""

type IdleTimeout = Callable[[], AbstractAsyncContextManager[object]]
"""Bounds one wait for a change, raising TimeoutError when the stream has been idle too long."""


class Streaming(NamedTuple):
    """A response that is sent as it is generated.

    An error before the first chunk becomes an ordinary error response.
    """

    head: bytes
    chunks: AsyncGenerator[bytes]
    encode_error: Callable[[KvError], bytes]
    """Encodes an error that ends the response early."""
    first: bytes = b""
    """The first chunk, if it has already been generated."""
    always_opens: bool = False
    """Whether ``first`` is sent with status 200 even if the server stops before it is sent."""


class _Poll(msgspec.Struct):
    """A long poll of keys or services. Its watch outlasts the wait, for the confirmation."""

    watched: Range
    after: int | None
    caller: CallContext
    service: ServiceEvents | None
    changes: ChangeReader | None = None
    has_changed: bool = False


class RestWatches:
    """REST handlers for event streams and long polls."""

    def __init__(
        self,
        service: Service,
        run: Run,
        idle_timeout: IdleTimeout,
        new_budget: Callable[[], Budget],
        bytes_max: int,
    ) -> None:
        self._service = service
        self._run = run
        self._idle_timeout = idle_timeout
        self._new_budget = new_budget
        self._bytes_max = bytes_max
        self._shared = SharedEvents(_encode)
        self._wakeups = Wakeups()

    def stream(
        self,
        request: RestRequest,
        watched: Range,
        after: int | None,
        caller: CallContext,
        service: ServiceEvents | None = None,
    ) -> Streaming:
        """Stream changes as server-sent events.

        Args:
            request: The request, whose ``Accept`` header shows an ``EventSource``.
            watched: The keys to watch.
            after: Report changes after this revision, or from now on if None.
            caller: The call context.
            service: The source of the events, if the keys are service instances.
        """
        chunks = self._events(request, watched, after, caller, service)
        return Streaming(EVENTS_HEAD, chunks, end_event, always_opens=True)

    def retry_stream(
        self, error: KvError, request: RestRequest, after: int | None, *, has_ids: bool = True
    ) -> Streaming | None:
        """Report a failure to open a watch as a stream, after which an ``EventSource`` reconnects.

        Any status other than 200 closes an ``EventSource`` permanently (HTML §9.2.3). A stream of
        documents does not have IDs, because it begins with the current document.

        Returns:
            None if reconnecting cannot help, so the error keeps its status.
        """
        if error == ErrorKind.FUTURE_REVISION.error() and request.header("Last-Event-ID"):
            chunk = _reset(self._service.machine.store.revision)
        elif status_of(error) in _TRANSIENT_STATUSES:
            # Without an id, the reconnect would skip the changes made in the meantime.
            start = _start(request, after, self._service.machine.store.revision) if has_ids else b""
            chunk = start + end_event(error)
        else:
            return None
        return Streaming(EVENTS_HEAD, _empty(), end_event, chunk, always_opens=True)

    async def quiet_after(
        self,
        seconds: float,
        watched: Range,
        after: int | None,
        caller: CallContext,
        service: ServiceEvents | None = None,
    ) -> int | None:
        """Wait for a change after a revision, or from now on if that is None.

        Compacted history counts as a change, and with ``service``, so does a new status.

        Returns:
            None after a change. Otherwise, the revision for ``unchanged``, which the wait began at.

        Raises:
            KvError: Permission is denied, the revision does not exist yet, or this member cannot
                confirm that it is current.
        """
        poll = _Poll(watched, after, caller, service)
        try:
            if await self.finishes_within(seconds, self._read_until_changed(poll), caller):
                return None
            return await self.run_poll(partial(self._confirm, poll))
        finally:
            if poll.changes is not None:
                poll.changes.close()

    async def finishes_within(
        self, seconds: float, work: Coroutine[Any, Any, None], caller: CallContext
    ) -> bool:
        """Run the wait of a long poll, and return whether it ended in time."""
        if caller.timeout_seconds is not None:
            seconds = min(seconds, caller.timeout_seconds)
        try:
            await self._run(work, seconds)
        except KvError as error:
            if error != ErrorKind.DEADLINE_EXCEEDED.error():
                raise
            return False
        return True

    async def run_poll[T](self, poll: Callable[[], Awaitable[T]]) -> T:
        """Run a long poll that has its own timeout, so that a stopping member can end it."""
        results: list[T] = []

        async def work() -> None:
            results.append(await poll())

        await self._run(work(), None)
        return results.pop()

    async def _read_until_changed(self, poll: _Poll) -> None:
        """Read until there is a change, or until a reader that has stopped waiting has no more."""
        service = poll.service
        if poll.changes is None:
            poll.changes = await self._open(poll.watched, poll.after, poll.caller, service)
        while not poll.has_changed and await poll.changes.has_next():
            response = poll.changes.pop()
            if response.events or response.compact_revision:
                poll.has_changed = True
            elif response.canceled:
                raise _reason(response.cancel_reason)
            elif service:
                poll.has_changed = any(await service.advance(revision_of(response), []))

    async def _confirm(self, poll: _Poll) -> int | None:
        """Catch up after a wait has ended, and return the poll's revision if nothing changed."""
        service = poll.service
        if poll.changes is None:
            # A short wait can end before the watch is open.
            poll.changes = await self._open(poll.watched, poll.after, poll.caller, service)
        await response_to(self._catch_up, None, poll.caller)
        poll.changes.stop_waiting()
        await self._read_until_changed(poll)
        if poll.has_changed:
            return None
        if service and any(await service.advance(self._service.machine.store.revision, [])):
            return None
        return poll.changes.revision if poll.after is None else poll.after

    def _catch_up(self, _: None, caller: CallContext, reply: Reply[None]) -> None:
        # The caller's deadline may be what ended the wait.
        self._service.catch_up(msgspec.structs.replace(caller, timeout_seconds=None), reply)

    async def _open(
        self, watched: Range, after: int | None, caller: CallContext, service: ServiceEvents | None
    ) -> ChangeReader:
        # Nothing can change without a leader, so fail and let the client try another member.
        stream_caller = msgspec.structs.replace(caller, timeout_seconds=None, has_leader=True)
        changes = ChangeReader(
            self._service, stream_caller, self._new_budget(), self._bytes_max, self._wakeups
        )
        try:
            await self._begin(changes, watched, after, stream_caller)
            if service is not None:
                changes.on_close = service.close
                start = changes.revision if after is None else after
                await service.open(start, changes.request_progress)
        except BaseException:
            changes.close()
            raise
        return changes

    async def _begin(
        self, changes: ChangeReader, watched: Range, after: int | None, caller: CallContext
    ) -> None:
        create = WatchCreateRequest(*watched, start_revision=0 if after is None else after + 1)
        changes.send(WatchRequest(create_request=create))
        response = await changes.next()
        if response.canceled:
            raise _reason(response.cancel_reason)
        changes.revision = revision_of(response)
        if after is not None and after > changes.revision:
            # This member may just be behind. If not, the revision is from another cluster or
            # predates a restore, and the watch would silently miss changes.
            probe = RangeRequest(*watched, limit=1, keys_only=True)
            if after > revision_of(await response_to(self._service.range, probe, caller)):
                raise ErrorKind.FUTURE_REVISION.error()

    async def _events(
        self,
        request: RestRequest,
        watched: Range,
        after: int | None,
        caller: CallContext,
        service: ServiceEvents | None,
    ) -> AsyncGenerator[bytes]:
        changes = await self._open(watched, after, caller, service)
        try:
            yield b": changes follow\n" + _start(request, after, changes.revision)
            while True:
                try:
                    async with self._idle_timeout():
                        response = await changes.next()
                except TimeoutError:
                    changes.request_progress()
                    yield b": nothing new\n\n"
                    continue
                if response.compact_revision:
                    yield _compacted(response.compact_revision)
                    return
                if response.canceled:
                    raise _reason(response.cancel_reason)
                if service is not None:
                    async for chunk in _service_chunks(response, service):
                        yield chunk
                    continue
                if not response.events:
                    # Advance the client's last event ID even though nothing changed.
                    yield b"id: %d\n\n" % revision_of(response)
                for chunk in slices(_encode_events(response.events, self._shared)):
                    yield chunk
        finally:
            changes.close()


class ChangeReader:
    """A watch stream read by a single coroutine.

    Raises:
        KvError: There are too many streams, or there is no leader.
    """

    __slots__ = (
        "_budget",
        "_bytes_max",
        "_feed",
        "_may_wait",
        "_ready",
        "_taken",
        "on_close",
        "revision",
    )

    def __init__(
        self,
        service: Service,
        caller: CallContext,
        budget: Budget,
        bytes_max: int,
        wakeups: Wakeups,
    ) -> None:
        self._budget = budget
        self._bytes_max = bytes_max
        self._ready = asyncio.Event()
        self._may_wait = True
        self._taken: deque[WatchResponse] = deque()
        self._feed = service.open_watch(caller, partial(wakeups.set, self._ready))
        self.on_close: Callable[[], None] = nothing
        self.revision = 0
        """The member's revision when the watch started."""

    def send(self, request: WatchRequest) -> None:
        """Create a watcher, or request progress."""
        self._feed.request(request)

    def request_progress(self) -> None:
        """Request a response with the current revision, unless there is one to read already."""
        if not self._taken and not self._ready.is_set():
            self.send(WatchRequest(progress_request=WatchProgressRequest()))

    def stop_waiting(self) -> None:
        """Make ``has_next`` return False whenever it has read all applied changes."""
        self._may_wait = False

    async def next(self) -> WatchResponse:
        """Wait for the next response. Do not use this after ``stop_waiting``.

        Raises:
            KvError: The stream has ended.
        """
        if not self._taken:
            await self.has_next()
        return self.pop()

    def pop(self) -> WatchResponse:
        """Return the response that ``has_next`` has found."""
        return self._taken.popleft()

    async def has_next(self) -> bool:
        """Wait until there is a response, and return whether there is one.

        Raises:
            KvError: The stream has ended.
        """
        while not self._taken:
            self._ready.clear()
            self._budget.renew()
            self._taken.extend(self._feed.take(self._budget, self._bytes_max))
            if self._taken:
                break
            if self._ready.is_set():
                # The time slice ran out without a response, so yield to other tasks.
                await asyncio.sleep(0)
            elif self._may_wait:
                await self._ready.wait()
            else:
                return False
        return True

    def close(self) -> None:
        """Close the watch."""
        self._feed.close()
        on_close, self.on_close = self.on_close, nothing
        on_close()


def after_revision(request: RestRequest, query: Any) -> int | None:
    """Return the revision after which to report changes, or None for the current one.

    A reconnecting browser repeats the URL and sends the last event ID that it saw in a header.
    """
    last = request.header("Last-Event-ID")
    if not last:
        return query.revision if "revision" in query.given else None
    if not DECIMAL.fullmatch(last.encode("utf-8", "replace")) or not 0 <= int(last) < INT64_MAX:
        raise bad_request("Last-Event-ID must be a revision from an event's id field")
    return int(last)


def _start(request: RestRequest, after: int | None, revision: int) -> bytes:
    """Encode a stream's first position, which a reconnecting client sends back.

    An ID without data fires no event, but Node's ``eventsource`` ignores it. An ``EventSource``
    that has no position yet therefore gets an event, which other clients would not expect.
    """
    if after is None and EVENTS in request.accepted():
        return position_event(revision)
    return b"id: %d\n\n" % (revision if after is None else after)


def event(name: bytes, data: bytes, revision: int = 0) -> bytes:
    """Encode a server-sent event. ``data`` is JSON without newlines."""
    number = b"id: %d\n" % revision if revision else b""
    return b"event: %b\n%bdata: %b\n\n" % (name, number, ascii_json(data))


def end_event(error: KvError) -> bytes:
    """Encode the event that ends a stream with an error."""
    return event(b"end", msgspec.json.encode(error_fields(error)))


def _compacted(revision: int) -> bytes:
    # The id makes a reconnecting client resume from this revision.
    data: dict[str, Any] = {
        "compact_revision": revision,
        "title": "Some changes were missed",
        "detail": "The history up to this revision was compacted. Read the keys again, and watch "
        "from the revision of that response.",
    }
    return event(b"compacted", msgspec.json.encode(data), revision)


def _reset(revision: int) -> bytes:
    # Clients already reread their keys on "compacted"; they would ignore a new event name.
    data: dict[str, Any] = {
        "compact_revision": revision,
        "reset": True,
        "title": "The cluster was replaced or restored",
        "detail": "Its revision is lower than Last-Event-ID. Discard cached keys and read them "
        "again; the watch resumes after the current revision.",
    }
    return event(b"compacted", msgspec.json.encode(data), revision)


async def _empty() -> AsyncGenerator[bytes]:
    return
    yield


def _encode(change: Event) -> bytes:
    """Encode an event without its final blank line, so that an id can still be added."""
    item = change.kv
    assert item is not None, "an event has a key"
    if change.type is EventType.DELETE:
        return b"event: delete\ndata: %b\n" % ascii_json(deletion(item))
    return b"event: put\ndata: %b\n" % ascii_json(record(item))


def _encode_events(events: list[Event], shared: SharedEvents) -> Iterator[bytes]:
    """Encode events. Only the last event of each revision has an ID, so a client that disconnects
    partway through receives the whole transaction again.
    """
    for index, change in enumerate(events, 1):
        assert change.kv is not None, "an event has a key"
        revision = change.kv.mod_revision
        following = events[index].kv if index < len(events) else None
        is_last = following is None or following.mod_revision != revision
        yield shared.encode(change) + (b"id: %d\n\n" % revision if is_last else b"\n")


async def _service_chunks(response: WatchResponse, service: ServiceEvents) -> AsyncGenerator[bytes]:
    """Encode a response of a service watch. As above, an ID follows each complete revision."""
    by_revision = groupby(
        response.events, lambda change: change.kv.mod_revision if change.kv else 0
    )
    groups = [(revision, list(events)) for revision, events in by_revision]
    for revision, events in groups or [(revision_of(response), [])]:
        for chunk in slices(_with_id(await service.advance(revision, events), revision)):
            yield chunk


def _with_id(events: Iterator[bytes], revision: int) -> Iterator[bytes]:
    last = next(events, b"")
    for encoded in events:
        yield last + b"\n"
        last = encoded
    yield last + b"id: %d\n\n" % revision


def _reason(text: str) -> KvError:
    """Convert a watch's cancel reason back to an error."""
    return error_of_reason(text, Code.RESOURCE_EXHAUSTED)
