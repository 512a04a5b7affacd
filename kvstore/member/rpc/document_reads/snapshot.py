"""The values of a list of prefixes at one revision, shared by the instances that read them."""

import hashlib
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from kvstore import types as t
from kvstore.documents.keys import is_lock_key
from kvstore.errors import ErrorKind
from kvstore.member.rpc.records.rollouts import ROLLOUTS, StoredRollout, encode, overlaps, ranges_of
from kvstore.member.rpc.stored_layers import LayerView, StoredLayer
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.schemas.checker import checks_values
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.watch.hub import WatchHub
from kvstore.util.cycles import released
from kvstore.util.time_slicing import Budget, Sliced

TAKE_BYTES_MAX: Final = 1024 * 1024
TAKES_MAX: Final = 8
_STEP: Final = 32
_LARGE_BYTES: Final = 4096

Changes = dict[bytes, bytes | None]
"""New values by key. None deletes the key."""
type FindViolations = Callable[
    [Sequence[bytes], Changes, Mapping[bytes, str], int], Awaitable[list[t.Violation]]
]
"""Checks the rules that span keys under some prefixes, with changes and hints, at a revision."""


class Values(NamedTuple):
    """The content of a view."""

    digest: str
    layers: list[t.ConfigLayer]
    violations: list[t.Violation]


class ActiveRollout(NamedTuple):
    """A rollout in progress, prepared for lookups."""

    id: str
    canaries: frozenset[str]
    changes: Changes
    hints: dict[bytes, str]


class Tripwire:
    """A watch that only notices the first change to a snapshot's keys or rollouts.

    Reports are outside its ranges, so they wake nobody.

    Raises:
        KvError: The member has too many watch streams.
    """

    def __init__(
        self,
        access: SystemAccess,
        hub: WatchHub,
        prefixes: Sequence[bytes],
        on_trip: Callable[[], None],
    ) -> None:
        self._backend = access.backend
        self._prefixes = prefixes
        self._on_trip = on_trip
        self._stream = hub.open_stream(self._schedule)
        self.watch(ROLLOUTS, prefix_end(ROLLOUTS))
        for prefix in dict.fromkeys(prefixes):
            for start, end in ranges_of(prefix):
                self.watch(start, end)

    def watch(self, key: bytes, range_end: bytes = b"") -> None:
        """Also watch a range, from now on."""
        if not self._stream.closed:
            self._stream.request(t.WatchRequest(t.WatchCreateRequest(key, range_end)))

    def has_tripped(self) -> bool:
        """Return whether anything relevant has changed in this member's store."""
        stream = self._stream
        takes = 0
        while stream.announced and not stream.closed:
            responses = stream.take(self._backend.round_robin.new_budget(), TAKE_BYTES_MAX)
            takes += 1
            # A backlog that is too long to read now may contain a change.
            if takes > TAKES_MAX or any(map(self._is_relevant, responses)):
                self.trip()
        return stream.closed

    def trip(self) -> None:
        """Stop watching, and notify the owner once."""
        if not self._stream.closed:
            self._stream.close()
            on_trip, self._on_trip = self._on_trip, released
            on_trip()

    def _schedule(self) -> None:
        self._backend.loop.call_soon(self.has_tripped)

    def _is_relevant(self, response: t.WatchResponse) -> bool:
        keys = (event.kv.key for event in response.events if event.kv is not None)
        return response.canceled or any(
            not key.startswith(ROLLOUTS) or overlaps(key[len(ROLLOUTS) :], self._prefixes)
            for key in keys
        )


class Snapshot:
    """The stable values and the rollouts of some prefixes, by default at the current revision.

    Attributes:
        size_bytes: The size of the stored keys and values.
        conflicted: The rollouts whose candidates are omitted because of a conflicting write.
    """

    def __init__(self, access: SystemAccess, prefixes: Sequence[bytes], revision: int = 0) -> None:
        self._access = access
        self._prefixes = list(prefixes)
        self._layers: list[StoredLayer] = []
        self.size_bytes = 0
        self.revision = revision or access.store.revision
        self.rollouts: list[ActiveRollout] = []
        self.conflicted: list[StoredRollout] = []

    async def load(self, tripwire: Tripwire) -> None:
        """Read the keys and rollouts. Raises ``KvError`` as ``load_keys`` does."""
        await self.load_keys()
        for stored in await self._access.rollouts(ROLLOUTS, self._prefixes, self.revision):
            self._add(stored, tripwire)

    async def load_keys(self) -> None:
        """Read only the stable values.

        Raises:
            KvError: They are too large, or their revision was compacted in the meantime.
        """
        access = self._access
        for prefix in self._prefixes:
            layer = access.layers.at(prefix, self.revision) or await self._read(prefix)
            self._layers.append(layer)
            self.size_bytes += layer.size_bytes
            if self.size_bytes > access.backend.config.response_bytes_max:
                raise ErrorKind.RESPONSE_TOO_LARGE.error()
            async with layer.lock:
                if layer.hints is None:
                    layer.hints = await access.sliced(partial(self._read_hints, layer.records))
        # The rollouts and the rules that span keys are read at the same revision.
        access.store.readable(self.revision)

    async def _read(self, prefix: bytes) -> StoredLayer:
        records: list[t.KeyValue] = []
        for start, end in ranges_of(prefix):
            request = t.RangeRequest(start, end, revision=self.revision)
            records += (await self._access.read(request)).kvs
        return self._access.layers.of(prefix, records, self.revision)

    def stored_keys(self) -> Iterator[bytes]:
        """Yield the keys of each layer."""
        return (record.key for record in self.stored_records())

    def stored_records(self) -> Iterator[t.KeyValue]:
        """Yield the records of each layer."""
        return (*layer.records for layer in self._layers)

    def _read_hints(self, records: list[t.KeyValue], budget: Budget) -> Sliced[dict[bytes, str]]:
        hints = {}
        for count, record in enumerate(records if self._access.store.hints.size_bytes else (), 1):
            if hint := self._access.store.hints.of(record):
                hints[record.key] = hint
            if not count % _STEP and budget.spent():
                yield
        # A compaction in the meantime would have dropped hints.
        self._access.store.readable(self.revision)
        return hints

    def _add(self, stored: StoredRollout, tripwire: Tripwire) -> None:
        store, rollout = self._access.store, stored.rollout
        # The rollout's own commit also changes its keys, but replaces its record too.
        if stored.is_current(store) and stored.conflict(store):
            self.conflicted.append(stored)
            return
        changes: Changes = {}
        watched = tuple(self._prefixes)
        for change in rollout.changes:
            # A conflict on a key outside these prefixes also ends the rollout.
            if not change.key.startswith(watched):
                tripwire.watch(change.key)
            candidate = store.get(t.CANDIDATES_PREFIX + change.key, self.revision)
            changes[change.key] = None if change.deleted or candidate is None else candidate.value
        canaries = frozenset(canary.id for canary in rollout.canaries)
        hints = {change.key: change.hint for change in rollout.changes if change.sets_hint}
        self.rollouts.append(ActiveRollout(rollout.id, canaries, changes, hints))

    async def values(self, rollouts: Sequence[ActiveRollout], check: FindViolations) -> Values:
        """Compute what an instance sees if it is a canary of these rollouts."""
        changes = {**each.changes for each in rollouts}
        hints = {**each.hints for each in rollouts}
        violations = await check(self._prefixes, changes, hints, self.revision)
        digest = hashlib.blake2b(encode(violations), digest_size=16)
        layers = []
        for stored in self._layers:
            own = {key: value for key, value in changes.items() if key.startswith(stored.prefix)}
            build = partial(self._view, stored, own, hints)
            if own or any(key.startswith(stored.prefix) for key in hints):
                view = await self._access.sliced(build)
            else:
                async with stored.lock:
                    inputs = self._access.backend.machine.policies.revision
                    if stored.view is None or stored.view[0] != inputs:
                        stored.view = inputs, await self._access.sliced(build)
                    _, view = stored.view
            layers.append(view.layer)
            async with stored.lock:
                if view.hashed is None or view.hashed[0] != digest.digest():
                    continued = await self._access.sliced(partial(_hashed, digest, view.layer))
                    view.hashed = digest.digest(), continued
                _, digest = view.hashed
        return Values(digest.hexdigest(), layers, violations)

    def _view(
        self, stored: StoredLayer, changes: Changes, new_hints: dict[bytes, str], budget: Budget
    ) -> Sliced[LayerView]:
        """Apply changes to a layer."""
        assert stored.hints is not None, "the keys are loaded"
        policies = self._access.backend.machine.policies
        prefix, hints = stored.prefix, stored.hints | new_hints
        values: Changes = {
            record.key: record.value
            for record in stored.records
            # Locks and elections are exempt from validation, so instances must not get them.
            if not is_lock_key(record.key, record.lease)
            or not checks_values(policies.rules(record.key))
        }
        values |= changes
        layer = t.ConfigLayer(prefix)
        for count, key in enumerate(sorted(values), 1):
            if (value := values[key]) is not None:
                name, is_secret = key[len(prefix) :], policies.is_secret(key)
                layer.items.append(t.ConfigItem(name, value, is_secret, hint=hints.get(key, "")))
            if not count % _STEP and budget.spent():
                yield
        return LayerView(layer)


def _hashed(
    earlier: hashlib.blake2b, layer: t.ConfigLayer, budget: Budget
) -> Sliced[hashlib.blake2b]:
    """Continue the hash of the earlier layers with another one."""
    digest = earlier.copy()
    digest.update(b"layer")
    for count, item in enumerate(layer.items, 1):
        key = layer.prefix + item.key
        digest.update(b"%d %d %d %b" % (len(key), len(item.value), item.secret, key))
        digest.update(item.value)
        if item.hint:
            digest.update(b"hint %b " % item.hint.encode())
        if (not count % _STEP or len(item.value) > _LARGE_BYTES) and budget.spent():
            yield
    return digest
