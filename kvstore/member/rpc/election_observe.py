"""The Observe RPC, which streams an election's leaders to a non-participant.

An observer watches only the leader's key, so waiting candidates cause no events. When that key is
deleted, it reads the next leader *at that revision*, so that no short-lived leader is skipped.
"""

from collections import deque
from collections.abc import AsyncGenerator

import msgspec

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.lock_waiters import LockWaiters, first_of, prefix_of, wrap_error
from kvstore.member.rpc.waiter import CancellableWait, call_async
from kvstore.member.rpc.watch_reader import WatchReader


async def observe(
    waiters: LockWaiters, name: bytes, caller: CallContext
) -> AsyncGenerator[t.LeaderResponse]:
    """Stream the leaders of an election, as described in ``ElectionHandlers.observe``."""
    wait = CancellableWait()
    waiters.register(wait)
    observer = _Observer(waiters, wait, name, caller)
    try:
        while True:
            yield await observer.next()
    except KvError as error:
        if wait.has_raised(error) or error == ErrorKind.NO_LEADER.error():
            raise
        raise wrap_error(error) from error
    finally:
        observer.close()
        waiters.unregister(wait)


class _Observer:
    """An observer's position: it has seen everything up to ``_revision``.

    ``_last`` is the last leader reported. ``_reader`` watches its key while it is the leader.
    """

    def __init__(
        self, waiters: LockWaiters, wait: CancellableWait, name: bytes, caller: CallContext
    ) -> None:
        self._kv = waiters.kv
        self._watch = waiters.watch
        self._wait = wait
        self._name = name
        # The caller's timeout is meant for single calls, not for this stream.
        self._caller = msgspec.structs.replace(caller, timeout_seconds=None)
        self._revision = 0
        self._last = t.KeyValue()
        self._reader: WatchReader | None = None
        self._events: deque[tuple[t.ResponseHeader, t.Event]] = deque()

    async def next(self) -> t.LeaderResponse:
        """Return the next change, starting with the current leader.

        Raises:
            KvError: The stream has ended.
        """
        while True:
            change = await (self._find() if self._reader is None else self._follow())
            if change is not None:
                return change

    def close(self) -> None:
        """Close the watch."""
        if self._reader is not None:
            self._reader.close()
            self._reader = None
        self._events.clear()

    async def _find(self) -> t.LeaderResponse | None:
        """Read the leader at ``_revision``, or the current one initially and after a compaction.

        If there is no leader, wait for one. Return None if there is nothing to report yet.
        """
        self._wait.check()
        request = first_of(self._name, self._revision)
        try:
            read: t.RangeResponse = await call_async(self._kv.range, request, self._caller)
        except KvError as error:
            if error != ErrorKind.COMPACTED.error() or not self._revision:
                raise
            self._revision = 0
            return None
        self._wait.check()
        assert read.header is not None, "a response has a header"
        revision = self._revision or read.header.revision
        if read.kvs:
            return self._elected(read.kvs[0], read.header, revision)
        await self._await_first(revision + 1)
        return None

    async def _await_first(self, revision: int) -> None:
        """Wait for the first put under the name at or after a revision, and advance to it."""
        key, range_end = prefix_of(self._name)
        watch = t.WatchCreateRequest(key, range_end, revision, filters=[t.FilterType.NODELETE])
        reader = WatchReader(self._watch, self._caller, self._wait, [watch])
        try:
            response = await reader.next()
        finally:
            reader.close()
        self._revision = 0
        if response is not None:
            kv = response.events[0].kv
            assert kv is not None, "an event has a key"
            self._revision = kv.mod_revision

    def _elected(
        self, kv: t.KeyValue, header: t.ResponseHeader, revision: int
    ) -> t.LeaderResponse | None:
        """Start watching a leader's key, and return a response unless it was already reported."""
        watch = t.WatchCreateRequest(kv.key, start_revision=revision + 1)
        self._reader = WatchReader(self._watch, self._caller, self._wait, [watch])
        self._revision = revision
        previous = self._last
        self._last = kv
        if (kv.key, kv.mod_revision) == (previous.key, previous.mod_revision):
            return None
        return t.LeaderResponse(msgspec.structs.replace(header, revision=revision), kv)

    async def _follow(self) -> t.LeaderResponse | None:
        """Return the leader's next value, or None after it resigns or history is compacted."""
        assert self._reader is not None, "there is no leader"
        if not self._events:
            response = await self._reader.next()
            if response is None:
                self.close()
                self._revision = 0
                return None
            assert response.header is not None, "a response has a header"
            self._events.extend((response.header, event) for event in response.events)
        header, event = self._events.popleft()
        kv = event.kv
        assert kv is not None, "an event has a key"
        if event.type is t.EventType.DELETE:
            self.close()
            self._revision = kv.mod_revision
            return None
        self._last = kv
        # Use the event's own revision, even in a batch, so that revisions never decrease.
        return t.LeaderResponse(msgspec.structs.replace(header, revision=kv.mod_revision), kv)
