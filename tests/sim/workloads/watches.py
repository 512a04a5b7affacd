"""A watch workload that resumes on another member when its stream is lost."""

import asyncio
from typing import TYPE_CHECKING

import msgspec

from kvstore.client import prefix_end
from kvstore.types import FilterType, WatchCreateRequest
from tests.checking.violation import ViolationError
from tests.sim.feed import Feed, seen_revision

if TYPE_CHECKING:
    from tests.checking.history import Watch
    from tests.sim.client import Client
    from tests.sim.world import World

WATCHERS_MAX = 5
CREATIONS_MAX = 60
BACK_MAX = 60
FUTURE_MAX = 20
LAGS_SECONDS = (0.0, 0.0, 0.3, 2.0, 8.0)
"""The slowest readers still have pending events when their member installs a snapshot."""
CATCH_UP_SECONDS_MAX = 12.0
PREFIXES = (b"register/", b"append/", b"bank/", b"txn/", b"leases/", b"large/")
RANGES = (
    *((b"\0", b"\0"), (b"register/0", b""), (b"register/1", b""), (b"l", b"m")),
    *((prefix, prefix_end(prefix)) for prefix in PREFIXES),
)
LOST = "the member is gone"


async def watches(world: World, client: Client) -> None:
    """Open, cancel and move a few watches on one stream."""
    watchers = _Watchers(world, client)
    while await client.turn(0.05, 0.8):
        await watchers.step()
    await watchers.finish()


class _Watchers:
    """One client's watches, across reconnects.

    ``_wanted`` holds the watches to maintain, each as last opened.
    """

    def __init__(self, world: World, client: Client) -> None:
        self._world = world
        self._client = client
        self._rng = rng = client.rng
        self._feed: Feed | None = None
        self._wanted: list[Watch] = []
        self._created = 0
        self._lag_seconds = rng.choice(LAGS_SECONDS)

    async def step(self) -> None:
        rng = self._rng
        feed = await self._current_feed()
        self._reopen_canceled(feed)
        choice = rng.random()
        if choice < 0.35 or not self._wanted:
            if len(self._wanted) < WATCHERS_MAX:
                self._watch(feed, self._world.new_client_number(), self._draw())
        elif choice < 0.45:
            watch = self._wanted.pop(rng.randrange(len(self._wanted)))
            feed.cancel(watch)
        elif choice < 0.7:
            feed.ask_progress()
        elif choice < 0.78:
            feed.close()

    async def finish(self) -> None:
        """Wait for all watches to catch up after the faults have ended."""
        give_up = self._world.now + CATCH_UP_SECONDS_MAX
        target = self._world.truth.revision
        self._lag_seconds = 0.0
        if self._feed is not None:
            self._feed.close()
        while True:
            if self._feed is None or self._feed.lost:
                # No progress is reported while a watch on the stream waits for a future revision.
                lagging = [watch for watch in self._wanted if seen_revision(watch) < target]
                self._wanted = lagging
            if not self._wanted:
                return
            feed = await self._current_feed()
            self._reopen_canceled(feed)
            feed.ask_progress()
            await asyncio.sleep(0.1)
            if feed.progress_revision >= target:
                # The stream stays open to the end of the run.
                return
            if self._world.now > give_up:
                message = f"a stream on member {feed.host.number} does not reach {target}"
                self._world.report(ViolationError("watch", message))
                return

    def _draw(self) -> WatchCreateRequest:
        rng = self._rng
        key, range_end = rng.choice(RANGES)
        revision = self._world.truth.revision
        recent = max(1, revision - rng.randrange(BACK_MAX))
        compacted = max(1, self._world.truth.compacted_revision + rng.choice((-1, 0, 0, 1)))
        start = rng.choice((0, 0, recent, 1, compacted, revision + rng.randrange(FUTURE_MAX)))
        filters = rng.choice(([], [], [], [FilterType.NOPUT], [FilterType.NODELETE]))
        return WatchCreateRequest(
            key,
            range_end,
            start,
            progress_notify=rng.random() < 0.3,
            filters=list(filters),
            prev_kv=rng.random() < 0.3,
            fragment=rng.random() < 0.3,
        )

    def _watch(self, feed: Feed, client: int, create: WatchCreateRequest) -> None:
        if self._created < CREATIONS_MAX:
            self._created += 1
            self._wanted.append(feed.watch(client, create))

    async def _current_feed(self) -> Feed:
        """Return the stream, reconnecting and resuming all watches if it was lost."""
        feed = self._feed
        if feed is not None and not feed.lost:
            return feed
        if feed is not None:
            if _is_auth_error(feed.ended):
                await self._client.log_in()
            feed.close(LOST)
        host = await self._world.find(self._rng)
        self._feed = feed = Feed(self._client, host, self._lag_seconds)
        stopped, self._wanted = self._wanted, []
        for watch in stopped:
            self._resume(feed, watch, watch.client, seen_revision(watch) + 1, "watcher resumed")
        return feed

    def _reopen_canceled(self, feed: Feed) -> None:
        """Reopen watches that the server canceled because of compaction or permissions."""
        for watch in [watch for watch in self._wanted if watch.ended]:
            self._wanted.remove(watch)
            compacted = watch.responses[-1][1].compact_revision if watch.responses else 0
            if compacted:
                # The gap was reported, so start a new watch at the first available revision.
                client = self._world.new_client_number()
                self._resume(feed, watch, client, compacted, "watcher compacted")
            elif _is_auth_error(watch.ended):
                feed.close(watch.ended)

    def _resume(self, feed: Feed, watch: Watch, client: int, revision: int, situation: str) -> None:
        """Reopen a watch at a revision; 1 means that it has seen nothing yet."""
        create = msgspec.structs.replace(watch.request)
        if revision > 1:
            self._world.situations.hit(situation)
            create.start_revision = revision
        self._watch(feed, client, create)


def _is_auth_error(reason: str) -> bool:
    return "user" in reason or "token" in reason
