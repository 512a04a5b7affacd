"""Keeps an index of some prefixes equal to this member's store, by following a watch."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.waiter import Tasks
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.watch.hub import WatchHub
from kvstore.store.watch.stream import WatchStream

TAKE_BYTES_MAX: Final = 64 * 1024
_STEP: Final = 256


class FollowedKeys:
    """Passes each version of the keys under some prefixes to an index.

    It starts once the first prefix has a key, so a cluster without any does not pay for a watch.

    Args:
        clear: Empties the index, before all keys are read.
        update: Receives a record, or the tombstone of a deleted key.
    """

    def __init__(
        self,
        access: SystemAccess,
        hub: WatchHub,
        tasks: Tasks,
        prefixes: Sequence[bytes],
        clear: Callable[[], None],
        update: Callable[[t.KeyValue], None],
    ) -> None:
        self._access = access
        self._applier = access.backend.applier
        self._hub = hub
        self._tasks = tasks
        self._ranges = [(each, prefix_end(each)) for each in prefixes]
        self._clear = clear
        self._update = update
        self._lock = asyncio.Lock()
        self._stream: WatchStream | None = None
        self._is_used = self._is_built = self._is_following = self._is_stopped = False
        access.backend.view.on_tick(self._tick)

    def is_current(self) -> bool:
        """Return whether the index matches the store, after any quick work."""
        if not self._is_used:
            store = self._applier.machine.store
            start, end = self._ranges[0]
            if not (store.known_keys(start, True, end, 1) and store.count_keys(start, end)):
                return True
        return self.follow()

    def follow(self) -> bool:
        """Bring the index up to date, and return False if that continues in the background."""

        def done(_: object) -> None:
            self._is_following = False

        if self._take() or (self._build_now() and self._take()):
            return True
        if not (self._is_following or self._is_stopped):
            self._is_following = True
            self._tasks.start(self.catch_up(), done)
        return False

    async def catch_up(self) -> None:
        """Wait until the index matches the store, which lasts until the caller next awaits.

        Raises:
            KvError: The keys cannot be read or watched.
        """
        async with self._lock:
            while not self._take():
                await (asyncio.sleep(0) if self._is_built else self._build())

    def stop(self) -> None:
        """Stop watching, and start no more work in the background."""
        self._is_stopped = True
        self._close()

    def _tick(self, _: float) -> None:
        self.is_current()

    def _close(self) -> None:
        stream, self._stream, self._is_built = self._stream, None, False
        if stream is not None and not stream.closed:
            stream.close()

    def _restart(self) -> None:
        self._close()
        self._clear()
        self._is_used = True
        self._stream = stream = self._hub.open_stream(self._schedule)
        for each in self._ranges:
            stream.request(t.WatchRequest(t.WatchCreateRequest(*each)))

    def _build_now(self) -> bool:
        """Build the index in one step if it has few keys, and return whether it is built."""
        if self._is_built or self._is_following or self._is_stopped or self._lock.locked():
            return False
        pages = [self._access.store.range_now(t.RangeRequest(*each)) for each in self._ranges]
        if None in pages:
            return False
        with suppress(KvError):
            self._restart()
            for record in (*page.kvs for page in pages if page):
                self._update(record)
            self._is_built = True
        return self._is_built

    async def _build(self) -> None:
        self._restart()
        revision = self._access.store.revision
        for each in self._ranges:
            records = (await self._access.read(t.RangeRequest(*each, revision=revision))).kvs
            for count, record in enumerate(records, 1):
                self._update(record)
                if not count % _STEP:
                    await asyncio.sleep(0)
        self._is_built = True

    def _schedule(self) -> None:
        self._access.backend.loop.call_soon(self._take)

    def _take(self) -> bool:
        """Apply some of the pending changes, and return whether the index is current."""
        stream = self._stream
        if stream is None or stream.closed or not self._is_built:
            self._is_built = False
            return False
        if stream.announced:
            budget = self._access.backend.round_robin.new_budget()
            for response in stream.take(budget, TAKE_BYTES_MAX):
                if response.canceled:
                    self._close()
                    return False
                for event in response.events:
                    assert event.kv is not None, "an event has a key"
                    self._update(event.kv)
        return not stream.announced
