"""A local mapping that follows a prefix and keeps serving while the cluster is unavailable."""

import contextlib
import inspect
import os
from collections.abc import Callable, ItemsView, Iterator, KeysView, Mapping, ValuesView
from functools import partial
from pathlib import Path
from typing import Any, Self
lazy import asyncio

import msgspec

from kvstore.atomic_file import replace_file
from kvstore.client.models import Change, Item, Resynced, quote_key
from kvstore.client.recipes.cache_thread import CacheThread
from kvstore.client.transport.base import Failover, Rest
from kvstore.client.transport.retry import is_access_denied
from kvstore.client.transport.sync import detect_fork
from kvstore.client.transport.sync_bridge import AsyncScope, BlockingScope, run, run_callback
from kvstore.client.watch.follower import RangeFollower
from kvstore.client.watch.status import FollowStatus, OnStatus
from kvstore.errors import Code, KvError

OnChange = Callable[[Change], object]


class MirrorFile(msgspec.Struct):
    """The contents of a mirror's cache file."""

    start: bytes
    end: bytes
    revision: int
    items: list[Item]


class BaseMirror(Mapping[str, Item]):
    """The base class of mirrors: a mapping from keys to items, always at a single revision.

    Attributes:
        revision: The revision of the items.
    """

    def __init__(
        self,
        transport: Failover[Any],
        start: bytes,
        end: bytes,
        *,
        file: str | os.PathLike[str] | None = None,
        on_change: OnChange | None = None,
        on_status: OnStatus | None = None,
    ) -> None:
        if inspect.iscoroutinefunction(on_change):
            raise TypeError("on_change must be a regular function, not a coroutine function")
        self._transport = transport
        self._start_key = start
        self._end_key = end
        self._file = None if file is None else Path(file)
        self._cache_thread = CacheThread(file)
        self._on_change = on_change
        self._items: dict[str, Item] = {}
        self._status = FollowStatus(f"the mirror of {quote_key(start)}", on_status, always_log=True)
        self._stop: Callable[[], None] | None = None
        self._follower = self._new_follower()
        self.revision = 0

    @property
    def error(self) -> KvError | None:
        """The reason the items may be stale, or None while the mirror is up to date."""
        detect_fork()
        return self._status.error

    def __getitem__(self, key: str) -> Item:
        return self._current()[key]

    def __iter__(self) -> Iterator[str]:
        return iter(self.keys())

    # These views are of a copy, so concurrent changes cannot break a loop or mix revisions.

    def keys(self) -> KeysView[str]:
        """Return a snapshot of the keys."""
        return self._current().copy().keys()

    def values(self) -> ValuesView[Item]:
        """Return a snapshot of the items."""
        return self._current().copy().values()

    def items(self) -> ItemsView[str, Item]:
        """Return a snapshot of the (key, item) pairs."""
        return self._current().copy().items()

    def __len__(self) -> int:
        return len(self._current())

    def __repr__(self) -> str:
        return f"<{type(self).__name__} of {len(self)} items at revision {self.revision}>"

    def _current(self) -> dict[str, Item]:
        detect_fork()
        return self._items

    async def _begin(self) -> None:
        if self._stop is not None:
            return
        self._follower = self._new_follower()
        try:
            await self._follower.load(self._on_update)
        except KvError as error:
            if is_access_denied(error) or not self._load_file():
                raise
            self._status.report(error)
        self._stop = self._transport.start(self._follow)
        self._transport.fork_handlers[self._after_fork] = None

    def _after_fork(self) -> None:
        """Restart the background thread, which does not survive a fork."""
        self._cache_thread.reset()
        self._follower = self._new_follower()
        self._stop = self._transport.start(self._follow)

    async def _end(self, error: BaseException | None) -> None:
        del error
        self.close()

    def close(self) -> None:
        """Stop following the cluster. The mapping keeps its current contents."""
        detect_fork()
        self._transport.fork_handlers.pop(self._after_fork, None)
        if self._stop is not None:
            self._stop()
            self._stop = None
        self._follower.close()

    def _new_follower(self) -> RangeFollower:
        return RangeFollower(self._transport, self._start_key, self._end_key, self._status)

    async def _follow(self, rest: Rest) -> None:
        await self._follower.run(self._on_update, rest)

    def _on_update(self, update: Resynced | list[Change]) -> None:
        if isinstance(update, Resynced):
            self._replace(update)
        else:
            self._apply(update)

    def _replace(self, snapshot: Resynced) -> None:
        items = {_decode_key(item.key_bytes): item for item in snapshot.items}
        old = self._items
        deleted = [
            Change(old[key].key_bytes, snapshot.revision, None) for key in old if key not in items
        ]
        new = [Change(item.key_bytes, item.revision, item) for item in items.values()]
        changed = [each for each in new if old.get(_decode_key(each.key_bytes)) != each.item]
        self._publish(items, snapshot.revision, deleted + changed)

    def _apply(self, changes: list[Change]) -> None:
        # Apply a single change in place. Several must become visible atomically, so copy first.
        items = self._items if len(changes) == 1 else self._items.copy()
        for change in changes:
            if change.item is None:
                items.pop(_decode_key(change.key_bytes), None)
            else:
                items[_decode_key(change.key_bytes)] = change.item
        self._publish(items, changes[-1].revision, changes)

    def _publish(self, items: dict[str, Item], revision: int, changes: list[Change]) -> None:
        is_first = not self.revision
        self._items = items
        self.revision = revision
        if self._file is not None:
            self._save_file()
        if self._on_change is not None and not is_first:
            for change in changes:
                run_callback(self._on_change, change)

    def _save_file(self) -> None:
        contents = MirrorFile(self._start_key, self._end_key, self.revision, list(self.values()))
        self._cache_thread.submit(partial(self._write_file, contents))

    def _write_file(self, contents: MirrorFile) -> None:
        """Replace the cache file atomically, so that a crash leaves the previous version."""
        assert self._file is not None, "no cache file"
        replace_file(self._file, msgspec.json.encode(contents))

    def _load_file(self) -> bool:
        """Load the items from the cache file, and return whether that succeeded."""
        if self._file is None:
            return False
        with contextlib.suppress(OSError, msgspec.DecodeError):
            copy = msgspec.json.decode(self._file.read_bytes(), type=MirrorFile)
            if (copy.start, copy.end) == (self._start_key, self._end_key):
                self._items = {_decode_key(item.key_bytes): item for item in copy.items}
                self.revision = copy.revision
                return True
        return False


class Mirror(BaseMirror, BlockingScope):
    """A read-only mapping from keys to items that a background thread keeps up to date.

    While the cluster is unavailable, it keeps serving the last known items and sets ``error``.
    Create one with ``Store.mirror``, and use it in a ``with`` block or call ``close``.
    """

    def opened(self) -> Self:
        """Load the items, start following the cluster, and return this mirror."""
        run(self._begin())
        return self

    def _save_file(self) -> None:
        super()._save_file()
        self._cache_thread.wait()


class AsyncMirror(BaseMirror, AsyncScope):
    """The asyncio ``Mirror``. It is loaded on entering the ``async with`` block.

    A thread writes the cache file. Entering and leaving the block wait briefly for it.
    """

    async def _begin(self) -> None:
        await super()._begin()
        try:
            await self._saved()
        except BaseException:
            self.close()
            raise

    async def _end(self, error: BaseException | None) -> None:
        await super()._end(error)
        await self._saved()

    async def _saved(self) -> None:
        if self._file is not None:
            await asyncio.to_thread(self._cache_thread.wait)

    async def _follow(self, rest: Rest) -> None:
        try:
            await super()._follow(rest)
        finally:
            if self._stop is not None:
                self._abandon("its task was canceled, or its event loop has ended")

    def _after_fork(self) -> None:
        self._stop = None
        self._cache_thread.reset()
        self._abandon("its event loop belongs to the parent process")

    def _abandon(self, reason: str) -> None:
        self.close()
        message = f"{reason}; enter the mirror again with 'async with' in the running loop"
        self._status.report(KvError(Code.CANCELED, message))


def _decode_key(key: bytes) -> str:
    """Decode a key, preserving invalid UTF-8 as ``os.fsdecode`` does."""
    return key.decode(errors="surrogateescape")
