"""A local cache of store prefixes, updated by watches and saved to disk.

While the store is unavailable, the gateway serves from this cache, even after a restart.
"""

import asyncio
import contextlib
import logging
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import groupby
from operator import attrgetter
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from kvstore.atomic_file import replace_file
from kvstore.client import KvError, Resynced
from kvstore.client.lowlevel import FollowStatus, RangeFollower, jittered
from kvstore.client.models import range_of
from kvstore.client.recipes.cache_thread import CacheThread
from kvstore.shared.http.tls.server import wall_clock

if TYPE_CHECKING:
    from kvstore.client import AsyncStore, Change

log = logging.getLogger("kvstore.gateway")

RETRY_SECONDS: Final = 1.0
PROBE_SECONDS: Final = 1.0
"""The interval between store liveness probes."""
SILENCE_SECONDS: Final = 5.0
"""The cache is stale once the store has not responded for this long."""
RECOVERY_SECONDS: Final = 3.0
"""How long after an outage the changes that arrive may still result from it."""
SAVE_SECONDS: Final = 2.0
"""The save interval. Changes lost in a crash are reloaded from the store."""

type Changed = Callable[[Mapping[bytes, bytes | None], int, bool], None]
"""Called with values by key (None if deleted), the revision, and whether it is a watch event."""


class PrefixCopy(msgspec.Struct):
    """The saved state of one prefix."""

    revision: int
    items: dict[str, bytes]


_decode_copies: Final = msgspec.msgpack.Decoder(dict[str, PrefixCopy]).decode


class PrefixCache:
    """A cache of all keys under a prefix, as of one revision.

    Args:
        db: The store.
        prefix: The key prefix, such as ``services/``.
        on_changed: Called with the initial contents, and with the changes of whole revisions.
        overrides: Values to save in place of the cached ones: the last valid versions of invalid
            documents.

    Attributes:
        revision: The revision of the cached values, or 0 if there are none yet.
        seen_at: The Unix time at which the store last confirmed this state, or 0.
        begun: Set after the first read attempt, successful or not.
        known: Set once the prefix has been loaded from the store or from disk.
        leases: The lease of each key, or 0. It includes a deleted key during ``on_changed``.
        previous: During ``on_changed``, the earlier values of the changed keys.
        outages: How often the cache has caught up after being stale.
    """

    def __init__(
        self,
        db: AsyncStore,
        prefix: str,
        on_changed: Changed,
        overrides: Mapping[bytes, bytes] = frozendict(),
    ) -> None:
        self._db = db
        self._overrides = overrides
        self.prefix = prefix
        self._on_changed = on_changed
        self._values: dict[bytes, bytes] = {}
        self.revision = 0
        self._status = FollowStatus(prefix, self._on_status)
        self._sent_at = 0.0
        self.seen_at = 0.0
        self.begun = asyncio.Event()
        self.known = asyncio.Event()
        self._is_read = False
        self._change_count = 0
        self.leases: dict[bytes, int] = {}
        self.previous: dict[bytes, bytes] = {}
        self.outages = 0
        self._recovered_at = 0.0
        self._is_stale = False

    def restore(self, copy: PrefixCopy, seen_at: float) -> None:
        """Restore a saved state."""
        self.seen_at = seen_at
        self.revision = copy.revision
        self._replace_all({key.encode("latin-1"): value for key, value in copy.items.items()})
        if copy.revision:
            self.known.set()

    def copy(self) -> PrefixCopy:
        """Return the state to save."""
        items = {
            key.decode("latin-1"): self._overrides.get(key, value)
            for key, value in self._values.items()
        }
        return PrefixCopy(self.revision, items)

    def stamp(self) -> object:
        """Return a value that changes whenever ``copy`` does."""
        return self.revision, self._change_count, dict(self._overrides)

    @property
    def error(self) -> KvError | None:
        """Why the store cannot be followed right now, or None."""
        return self._status.error

    @property
    def age(self) -> float:
        """Seconds since the store last confirmed this state, or 0 if it never has."""
        return max(0.0, wall_clock() - self.seen_at) if self.seen_at else 0.0

    @property
    def is_current(self) -> bool:
        """Whether the cache is receiving changes."""
        return self._is_read and self.error is None and self.age < SILENCE_SECONDS

    @property
    def is_recovering(self) -> bool:
        """Whether the changes that arrive now may result from an outage."""
        return wall_clock() < self._recovered_at + RECOVERY_SECONDS

    def _note_recovery(self) -> None:
        """Note that the store has responded, which may end an outage."""
        if self._is_stale or self.age >= SILENCE_SECONDS:
            self.outages += not self.is_recovering
            self._recovered_at, self._is_stale = wall_clock(), False

    @property
    def why_stale(self) -> str:
        """The reason the cache is stale, or an empty string."""
        return "" if self.is_current else str(self.error or "the store does not respond")

    def confirm(self, at: float) -> None:
        """Record that the store responded to a request sent at the given time."""
        if self._is_read and self.error is None:
            self._note_recovery()
            self.seen_at = max(self.seen_at, at)

    async def follow(self) -> None:
        """Follow the store until canceled."""
        follower = RangeFollower(self._db.transport, *range_of(self.prefix), self._status)
        with contextlib.closing(follower):
            while True:
                try:
                    await follower.run(self._on_update, self._rest, reload_after_outage=True)
                except Exception:
                    # A bug triggered by one value must not stop all updates.
                    log.exception("failed to apply changes under %s", self.prefix)
                    self._is_read = False
                    await asyncio.sleep(jittered(RETRY_SECONDS))

    async def _rest(self, seconds: float) -> bool:
        """Sleep, and note the time: any snapshot that follows is at least this recent."""
        await asyncio.sleep(seconds)
        self._sent_at = wall_clock()
        return True

    def _on_status(self, error: KvError | None) -> None:
        """Log that the cache went stale, or resumed if ``error`` is None."""
        if error is None:
            self._note_recovery()
            log.info("resumed following %s", self.prefix)
            return
        self._is_stale = bool(self.seen_at)
        state = f"serving the state from {self.age:.0f} s ago"
        state = state if self.seen_at else "no state has been loaded yet"
        log.warning("stopped following %s; %s: %s", self.prefix, state, error)
        self.begun.set()

    def _on_update(self, update: Resynced | list[Change]) -> None:
        if isinstance(update, Resynced):
            self._on_snapshot(update)
            return
        self._note_recovery()
        for batch in _batches(update):
            self.revision = batch[-1].revision
            self.leases.update((each.key_bytes, each.item.lease) for each in batch if each.item)
            values = {each.key_bytes: each.item.value if each.item else None for each in batch}
            self._apply(values, is_event=True)

    def _on_snapshot(self, snapshot: Resynced) -> None:
        self._note_recovery()
        self.leases.update((item.key_bytes, item.lease) for item in snapshot.items)
        # The follower does not know the revision of a state that was restored from disk.
        if snapshot.cluster_changed or snapshot.revision < self.revision:
            message = "the cluster was replaced or restored; reloaded %s at revision %d (was %d)"
            log.warning(message, self.prefix, snapshot.revision, self.revision)
            self._recovered_at = 0.0
        self.revision = snapshot.revision
        self._replace_all({item.key_bytes: item.value for item in snapshot.items})
        self._is_read = True
        self._status.report(None)
        self.confirm(self._sent_at)
        self.begun.set()
        self.known.set()

    def _replace_all(self, values: dict[bytes, bytes]) -> None:
        deleted = dict.fromkeys(self._values.keys() - values.keys())
        new = {key: value for key, value in values.items() if self._values.get(key) != value}
        self._apply({**deleted, **new})

    def _apply(self, changes: Mapping[bytes, bytes | None], *, is_event: bool = False) -> None:
        self.previous = {key: self._values[key] for key in changes if key in self._values}
        for key, value in changes.items():
            if value is None:
                self._values.pop(key, None)
            else:
                self._values[key] = value
        if changes:
            self._change_count += 1
            self._on_changed(changes, self.revision, is_event)
        for key, value in changes.items():
            if value is None:
                self.leases.pop(key, None)


def _batches(changes: list[Change]) -> Iterator[list[Change]]:
    """Group whole revisions, so that an index is rebuilt once for all of them.

    A key occurs once in a batch, because its next version must directly follow the previous one.
    """
    batch: dict[bytes, Change] = {}
    for _, group in groupby(changes, attrgetter("revision")):
        by_key = {each.key_bytes: each for each in group}
        if any(key in batch for key in by_key):
            yield list(batch.values())
            batch = {}
        batch |= by_key
    if batch:
        yield list(batch.values())


async def confirm(db: AsyncStore, followed: Sequence[PrefixCache]) -> None:
    """Probe the store periodically until canceled.

    An idle watch takes many seconds to notice that all members are gone.
    """
    while True:
        sent_at = wall_clock()
        # Probe a followed prefix, which the gateway's user is allowed to read.
        with contextlib.suppress(KvError):
            await db.get(followed[0].prefix)
            for each in followed:
                each.confirm(sent_at)
        await asyncio.sleep(PROBE_SECONDS)


class CacheFile:
    """Saves prefix caches to a file and restores them, waiting only briefly for a hung disk."""

    def __init__(self, file: Path, followed: list[PrefixCache]) -> None:
        self._file = file
        self._followed = followed
        self._saved: list[object] = []
        self._has_failed = False
        self._thread = CacheThread(file)

    def restore(self) -> None:
        """Restore the caches from the file, if it exists and is readable."""
        loaded: list[tuple[dict[str, PrefixCopy], float]] = []

        def load() -> None:
            try:
                modified_at = self._file.stat().st_mtime
                data = self._file.read_bytes()
                loaded.append((_decode_copies(data), modified_at))
            except FileNotFoundError:
                pass
            except (OSError, msgspec.DecodeError) as error:
                log.warning("cannot read %s; it will be rewritten: %s", self._file, error)

        self._thread.submit(load)
        self._thread.wait(is_read=True)
        if not loaded:
            return
        copies, seen_at = loaded[0]
        for each in self._followed:
            if each.prefix in copies:
                each.restore(copies[each.prefix], seen_at)
        # Mark the state as saved, to avoid overwriting a newer one from another worker.
        self._saved = [each.stamp() for each in self._followed]

    async def run(self) -> None:
        """Save the file periodically, until canceled."""
        while True:
            await asyncio.sleep(SAVE_SECONDS)
            await self.save()

    async def save(self) -> None:
        """Write the file if anything changed, and record when the store last confirmed it."""
        stamps = [each.stamp() for each in self._followed]
        seen_at = min(each.seen_at for each in self._followed)
        if stamps == self._saved:
            if all(each.is_current for each in self._followed):
                self._thread.submit(partial(self._touch, seen_at))
        elif all(each.known.is_set() for each in self._followed):
            data = msgspec.msgpack.encode({each.prefix: each.copy() for each in self._followed})
            self._thread.submit(partial(self._write, data, seen_at, stamps))
        await asyncio.to_thread(self._thread.wait)

    def _touch(self, seen_at: float) -> None:
        with contextlib.suppress(OSError):
            os.utime(self._file, (seen_at, seen_at))

    def _write(self, data: bytes, seen_at: float, stamps: list[object]) -> None:
        """Replace the file atomically, so that a crash leaves the previous version."""
        try:
            self._file.parent.mkdir(parents=True, exist_ok=True)
            # After a restart, the modification time gives the age of the state.
            replace_file(
                self._file, data, before_replace=lambda new: os.utime(new, (seen_at, seen_at))
            )
        except OSError as error:
            if not self._has_failed:
                log.warning("cannot write %s: %s", self._file, error)
            self._has_failed = True
        else:
            self._saved, self._has_failed = stamps, False
