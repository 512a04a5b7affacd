"""A multiplexer that routes each line of a shared stream to its watch.

This module does no I/O and takes no locks. Requests for the server are queued in ``outbox``. The
server assigns the watch IDs and responds to requests in order.
"""

from collections import deque
from collections.abc import Callable
from typing import Final
from weakref import WeakValueDictionary

import msgspec

from kvstore.client.transport import json_codec
from kvstore.types import WatchCancelRequest, WatchProgressRequest, WatchRequest

HELD_BYTES_MAX: Final = 1024 * 1024
"""The limit on unread bytes per watch. A single line may exceed it."""
ALL_WATCHES: Final = -1
"""The watch ID in responses to a progress request."""

ASK_PROGRESS: Final = json_codec.encode(WatchRequest(progress_request=WatchProgressRequest()))
"""A progress request. The server responds once every watch on the stream is up to date.

Without it, the position of a watch that sees no events would fall behind and be compacted.
"""


class _Header(msgspec.Struct):
    revision: int = 0


class _Result(msgspec.Struct):
    header: _Header | None = None
    watch_id: int = 0
    created: bool = False
    canceled: bool = False


class _WatchLine(msgspec.Struct):
    result: _Result | None = None


_DECODER: Final = msgspec.json.Decoder(_WatchLine, strict=False)


class Feed:
    """The unread lines of one watch.

    Args:
        wake: Called when a line or an error arrives. It must not call back into the feed.
        key: The first key of the watch.

    Attributes:
        taken_at: The time the consumer last took a line.
        error: The reason the feed ended, or None while it is open.
    """

    def __init__(self, wake: Callable[[], None], now: float, key: bytes = b"") -> None:
        self.key = key
        self.lines: deque[bytes] = deque()
        self.held_bytes = 0
        self.taken_at = now
        self.error: ConnectionError | None = None
        self.is_closed = False
        self.is_fresh = True
        """Whether a line has arrived since the last progress response."""
        self.watch_id: int | None = None
        self.wake = wake

    @property
    def is_full(self) -> bool:
        """Whether the unread lines exceed the limit."""
        return self.held_bytes > HELD_BYTES_MAX

    def take(self, now: float) -> bytes | None:
        """Remove and return the next line, or None if there is none."""
        if not self.lines:
            return None
        line = self.lines.popleft()
        self.held_bytes -= len(line)
        self.taken_at = now
        return line

    def add(self, line: bytes) -> None:
        """Buffer a line."""
        self.lines.append(line)
        self.held_bytes += len(line)
        self.is_fresh = True
        self.wake()

    def end(self, error: ConnectionError) -> None:
        """End the feed. Buffered lines can still be read."""
        if self.error is None:
            self.error = error
            self.wake()


class Multiplexer:
    """The watches on one stream. It is not thread-safe.

    A watch that is garbage-collected without being closed is canceled at its next event.
    """

    def __init__(self) -> None:
        self._creating: deque[Feed] = deque()
        self._feeds: WeakValueDictionary[int, Feed] = WeakValueDictionary()
        self._canceling: set[int] = set()
        """Canceled watches, whose lines may still arrive until the server confirms."""
        self._revision = 0
        self.outbox: list[bytes] = []

    @property
    def is_used(self) -> bool:
        """Whether any watch is open or being created."""
        return any(not feed.is_closed for feed in self._creating) or bool(self._feeds)

    @property
    def readable_key(self) -> bytes | None:
        """A key that the user may read, taken from a watch that the server accepted."""
        return next((feed.key for feed in self._feeds.values()), None)

    def create(self, feed: Feed, request: bytes) -> None:
        """Queue a JSON create request for a feed."""
        self._creating.append(feed)
        self.outbox.append(request)

    def close(self, feed: Feed) -> None:
        """Cancel a watch whose consumer has stopped reading."""
        feed.is_closed = True
        if feed.watch_id is not None and self._feeds.pop(feed.watch_id, None) is not None:
            self._abandon(feed.watch_id)

    def cut(self, feed: Feed) -> None:
        """Cancel a watch whose consumer is too slow. It resumes as a new watch."""
        self.close(feed)
        feed.end(ConnectionError("the consumer is too slow"))

    def ask_progress(self) -> None:
        """Queue a progress request."""
        self.outbox.append(ASK_PROGRESS)

    def receive(self, line: bytes) -> Feed | None:
        """Route a line to its feed, and return that feed.

        Raises:
            ConnectionError: The line is not a watch response.
        """
        try:
            result = _DECODER.decode(line).result
        except msgspec.DecodeError as error:
            raise ConnectionError(f"malformed watch response: {error}") from error
        if result is None:
            # An error ends the stream. Each watch decides how to handle it.
            for each in self._all():
                each.add(line)
            return None
        if result.created:
            return self._created(line, result)
        if result.watch_id == ALL_WATCHES:
            self._progress(result.header.revision if result.header else 0)
            return None
        feed: Feed | None = self._feeds.get(result.watch_id)
        if result.canceled:
            if feed is not None:
                feed.add(line)
                del self._feeds[result.watch_id]
                # The server keeps a watch whose changes were compacted until it is canceled.
                self._cancel(result.watch_id)
            self._canceling.discard(result.watch_id)
        elif feed is not None:
            feed.add(line)
        elif result.watch_id not in self._canceling:
            self._abandon(result.watch_id)
        return feed

    def end(self, error: ConnectionError) -> None:
        """End all feeds, so that their watches resume on another stream."""
        for feed in self._all():
            feed.end(error)
        self._creating.clear()
        self._feeds.clear()

    def _all(self) -> list[Feed]:
        return [*self._creating, *self._feeds.values()]

    def _created(self, line: bytes, result: _Result) -> Feed:
        if not self._creating:
            raise ConnectionError("the server created a watch that was not requested")
        feed = self._creating.popleft()
        if not result.canceled:
            feed.watch_id = result.watch_id
            self._feeds[result.watch_id] = feed
            if feed.is_closed:
                self.close(feed)
        feed.add(line)
        return feed

    def _abandon(self, watch_id: int) -> None:
        self._canceling.add(watch_id)
        self._cancel(watch_id)

    def _cancel(self, watch_id: int) -> None:
        request = WatchRequest(cancel_request=WatchCancelRequest(watch_id=watch_id))
        self.outbox.append(json_codec.encode(request))

    def _progress(self, revision: int) -> None:
        """Advance the idle watches, so that they resume from a recent revision.

        They get the revision of the previous progress response, because some etcd versions respond
        before they have sent the events.
        """
        progress = b'{"result":{"header":{"revision":"%d"}}}' % self._revision
        for feed in list(self._feeds.values()):
            if feed.is_fresh or feed.lines:
                feed.is_fresh = False
            elif self._revision:
                feed.add(progress)
                feed.is_fresh = False
        self._revision = revision
