"""An index of reports by prefix, so that listing one service does not read the whole fleet."""

import asyncio
from typing import Final

from sortedcontainers import SortedDict

from kvstore import types as t
from kvstore.member.rpc.checks.known_layers import KnownLayers
from kvstore.member.rpc.records.rollouts import REPORTS, report_in
from kvstore.member.rpc.rollouts.workers import EXITS
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.waiter import Tasks
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.watch.hub import WatchHub
from kvstore.store.watch.stream import WatchStream
from kvstore.types.prefixes import SERVICES

TAKE_BYTES_MAX: Final = 64 * 1024
_STEP: Final = 256


def layers_among(prefixes: list[bytes]) -> list[bytes]:
    """Return the layers among a report's prefixes. A template also follows services."""
    return [each for each in prefixes if not each.startswith(SERVICES)]


class ReportIndex:
    """The keys of reports and exits. It is built once there are reports, and then follows a watch.

    Args:
        layers: Counts the layers of the instances.
    """

    def __init__(
        self, access: SystemAccess, hub: WatchHub, layers: KnownLayers, tasks: Tasks
    ) -> None:
        self._layers = layers
        self._tasks = tasks
        self._is_following = self._is_stopped = False
        self._access = access
        self._hub = hub
        self._lock = asyncio.Lock()
        self._stream: WatchStream | None = None
        self._is_built = False
        self._prefixes: dict[bytes, list[bytes]] = {}
        self._readers: SortedDict[bytes, set[bytes]] = SortedDict()
        """The keys by each of their prefixes."""
        self._rejections: set[bytes] = set()
        """The keys of the reports with an error."""
        access.backend.view.on_tick(self._tick)

    def follow(self) -> None:
        """Bring the index up to date in the background, because writes consult its layers."""

        def done(_: object) -> None:
            self._is_following = False

        if not (self._is_following or self._is_stopped or self._take()):
            self._is_following = True
            self._tasks.start(self.has_rejections(), done)

    def _tick(self, _: float) -> None:
        # A cluster without instances does not pay for the watch.
        if self._prefixes or self._access.store.count_keys(REPORTS, prefix_end(REPORTS)):
            self.follow()

    async def has_rejections(self) -> bool:
        """Return whether any report has an error. Raises ``KvError`` as ``keys`` does."""
        async with self._lock:
            await self._catch_up()
            return bool(self._rejections)

    async def keys(self, prefix: bytes) -> list[bytes]:
        """Return the keys that overlap a prefix, as of the store's revision on return.

        Raises:
            KvError: The reports cannot be read or watched.
        """
        async with self._lock:
            await self._catch_up()
            keys: set[bytes] = set()
            for longer in self._readers.irange(prefix):
                if not longer.startswith(prefix):
                    break
                keys.update(self._readers[longer])
            for length in range(min(len(prefix), t.INSTANCE_PREFIX_BYTES_MAX) + 1):
                keys.update(self._readers.get(prefix[:length], ()))
            return sorted(keys)

    def stop(self) -> None:
        """Stop watching, and start no more work in the background."""
        self._is_stopped = True
        self.close()

    def close(self) -> None:
        """Stop watching. The next use builds the index again."""
        stream, self._stream, self._is_built = self._stream, None, False
        if stream is not None and not stream.closed:
            stream.close()

    async def _catch_up(self) -> None:
        while not self._take():
            await (asyncio.sleep(0) if self._is_built else self._build())

    async def _build(self) -> None:
        self.close()
        for prefixes in self._prefixes.values():
            self._layers.remove(layers_among(prefixes))
        self._prefixes, self._readers, self._rejections = {}, SortedDict(), set()
        self._stream = stream = self._hub.open_stream(self._schedule)
        ranges = [(each, prefix_end(each)) for each in (REPORTS, EXITS)]
        for each in ranges:
            stream.request(t.WatchRequest(t.WatchCreateRequest(*each)))
        revision = self._access.store.revision
        for each in ranges:
            records = (await self._access.read(t.RangeRequest(*each, revision=revision))).kvs
            for count, record in enumerate(records, 1):
                self._set(record)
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
                    self.close()
                for event in response.events:
                    assert event.kv is not None, "an event has a key"
                    self._set(event.kv)
        return not stream.announced

    def _set(self, record: t.KeyValue) -> None:
        report, key = report_in(record) if record.lease else None, record.key
        self._rejections.discard(key)
        if report is not None and report.error:
            self._rejections.add(key)
        old, new = self._prefixes.pop(key, []), [] if report is None else report.prefixes
        if new:
            self._prefixes[key] = new
        if new == old:
            return
        self._layers.remove(layers_among(old))
        self._layers.add(layers_among(new))
        for prefix in set(old):
            self._readers[prefix].remove(key)
            if not self._readers[prefix]:
                del self._readers[prefix]
        for prefix in new:
            self._readers.setdefault(prefix, set()).add(key)
