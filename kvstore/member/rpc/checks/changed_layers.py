"""The layers of readers before and after one change, at one revision.

The checks of documents read the store only through this module. Besides the layers, a verdict
depends on the prefixes of their schemas, which ``version`` lists.

**Omitting layers.** A write to ``config/base/`` concerns every service, but most of them have no
name like the one that changes. Their documents break only if the shared layer breaks alone::

    config/base/ gets db/port      config/shop/ has DB_PORT: related, so both layers are built
                                   config/mail/ has db/host: unrelated, so only the base is built

Two names are *related* if one begins with the other, ignoring case, punctuation and list indexes.
That includes every pair that some format merges or rejects (``documents/properties.py``). No layer
is omitted if other names may matter too: under a schema, or below a stored object or whole file.
"""

import asyncio
from bisect import bisect_left
from collections.abc import Awaitable, Callable, Hashable, Sequence
from functools import partial
from typing import Final, NamedTuple

from kvstore import types as t
from kvstore.documents.hints import HINT_LENGTH_MAX
from kvstore.documents.type_markers import subject_of
from kvstore.member.rpc.document_reads.snapshot import ActiveRollout, Changes, Snapshot, Values
from kvstore.member.rpc.prefix_reads import policies_of, range_of
from kvstore.member.rpc.records.rollouts import ranges_of
from kvstore.member.rpc.related_names import comparable_name
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.shared.runtime.result_cache import ResultCache
from kvstore.store.auth.ranges import Coverage
from kvstore.store.mvcc.keyrange import prefix_area
from kvstore.util.prefixes import keys_under
from kvstore.util.time_slicing import Budget, Sliced
lazy from kvstore.member.rpc.checks.same_type import may_be_container

OMITTED: Final = t.SYSTEM_PREFIX + b"omitted/"
"""An empty layer in place of the omitted ones, because a single layer is not merged."""
SMALL_BYTES_MAX: Final = 1024 * 1024
"""Layers are omitted only from a list of this size, whose document is far from any size limit."""
SHARED_BYTES_MAX: Final = 4 * 1024 * 1024
"""The memory in which a check keeps values for the other formats of the same layers."""

_SCANNED_KEYS_MAX: Final = 50_000
"""A larger prefix counts as related, and as changed by every revision."""
_STEP: Final = 64
_SCAN_STEP: Final = 1024
_ITEM_BYTES: Final = 200

type Layers = tuple[bytes, ...]
type ViewViolations = Callable[..., Awaitable[list[t.Violation]]]
"""A ``FindViolations`` that also takes a ``proposed`` policy."""


class _Names:
    """The comparable names that a change writes or deletes."""

    def __init__(self, names: set[bytes]) -> None:
        self._sorted = sorted(names)
        self._names = names
        self._lengths = sorted(set(map(len, names)))

    def has_below(self, name: bytes) -> bool:
        position = bisect_left(self._sorted, name)
        return position < len(self._sorted) and self._sorted[position].startswith(name)

    def has_above(self, name: bytes) -> bool:
        return any(name[:length] in self._names for length in self._lengths)


class _Stored(NamedTuple):
    """The keys under a prefix.

    Attributes:
        names: The comparable name of each key, or None if there are too many.
        objects: The names of the keys that may hold several properties.
        version: Differs after any write under the prefix.
    """

    names: list[bytes] | None
    objects: list[bytes]
    size_bytes: int
    version: tuple[int, int]


class ChangedLayers:
    """One change: a request's writes, or a policy that is not set yet. It does not authorize.

    Every coroutine raises ``KvError`` if it cannot read a layer.

    Attributes:
        puts: The written values.
        hints: The hint that each put sets.
        policy: The proposed policy, if that is the change.
        deleted: The deleted ranges.
    """

    def __init__(
        self,
        access: SystemAccess,
        find_violations: ViewViolations,
        change: t.CheckRequest | t.Policy,
    ) -> None:
        self._access = access
        self._find_violations = find_violations
        self._revision = access.store.revision
        self.policy = change if isinstance(change, t.Policy) else None
        request = t.CheckRequest() if isinstance(change, t.Policy) else change
        self.puts = {put.key: put.value for put in request.puts if not put.ignore_value}
        self.hints = {each.key: each.hint[:HINT_LENGTH_MAX] for each in request.hints}
        self._put_keys, self._hinted_keys = sorted(self.puts), sorted(self.hints)
        deleted = [(each.key, each.range_end) for each in request.deletes]
        written = [(key, b"") for key in self.puts]
        if self.policy is not None:
            written.append(range_of(self.policy.prefix))
        self.deleted, self._changed = Coverage(deleted), Coverage(deleted + written)
        self._written = Coverage(written)
        self._written_bytes = sum(len(key) + len(value) for key, value in self.puts.items())
        self._stored: dict[bytes, _Stored] = {}
        self._schemas: dict[bytes, list[bytes]] = {}
        self._names: dict[Layers, _Names | None] = {}
        self._values: ResultCache[tuple[Snapshot, Values]] = ResultCache(SHARED_BYTES_MAX)

    def is_changed(self, layer: bytes) -> bool:
        """Return whether a key of a layer may be written or deleted."""
        return self._changed.overlaps(prefix_area(layer))

    def is_written(self, layer: bytes) -> bool:
        """Return whether a key of a layer is written."""
        return self._written.overlaps(prefix_area(layer))

    def put_keys(self, layers: Sequence[bytes]) -> list[bytes]:
        """Return the keys that are put in some layers. A change may span thousands of others."""
        return keys_under(self._put_keys, layers)

    async def after(self, layers: Layers) -> Values:
        """Return the values of some layers after the change."""
        return (await self._loaded(layers))[1]

    async def before(self, layers: Layers) -> Values:
        """Return the stored values of some layers."""
        snapshot, _ = await self._loaded(layers)
        return await snapshot.values([], self._find_violations)

    async def version(self, layers: Layers) -> Hashable:
        """Return a value that changes with any key on which the layers' document depends."""
        return tuple([(await self._scan(each)).version for each in self._inputs_of(layers)])

    async def related(self, layers: Layers) -> Layers:
        """Replace the layers that have no bearing on the change with ``OMITTED``."""
        changed = tuple(filter(self.is_changed, layers))
        if len(changed) == len(layers) or any(map(self._schemas_of, layers)):
            return layers
        if changed not in self._names:
            self._names[changed] = await self._changed_names(changed)
        if (names := self._names[changed]) is None:
            return layers
        kept, size_bytes = [], self._written_bytes
        for layer in layers:
            stored = await self._scan(layer)
            size_bytes += stored.size_bytes
            if stored.names is None or any(map(names.has_below, stored.objects)):
                return layers
            if layer in changed or any(
                names.has_below(each) or names.has_above(each) for each in stored.names
            ):
                kept.append(layer)
        bytes_max = min(SMALL_BYTES_MAX, self._access.backend.config.response_bytes_max // 2)
        return layers if len(kept) == len(layers) or size_bytes > bytes_max else (*kept, OMITTED)

    def _inputs_of(self, layers: Layers) -> list[bytes]:
        return list(dict.fromkeys([*layers, *(*self._schemas_of(each) for each in layers)]))

    def _schemas_of(self, layer: bytes) -> list[bytes]:
        if layer not in self._schemas:
            policies = policies_of(self._access.backend, (layer,), self.policy)
            self._schemas[layer] = [each.prefix for each in policies if each.schema]
        return self._schemas[layer]

    async def _changed_names(self, layers: Layers) -> _Names | None:
        """Return the names that change in some layers, or None if there are too many."""
        names: set[bytes] = set()
        for layer in layers:
            if (await self._scan(layer)).names is None:
                return None
            records = await self._read(layer)
            names |= await self._access.sliced(partial(self._changed_in, layer, records))
        return _Names(names)

    def _changed_in(
        self, layer: bytes, records: Sequence[t.KeyValue], budget: Budget
    ) -> Sliced[set[bytes]]:
        names = set()
        stored = ((each.key, each.value) for each in records if self._changed.covers_key(each.key))
        written = ((key, self.puts[key]) for key in self.put_keys([layer]))
        for count, (key, value) in enumerate([*stored, *written], 1):
            if not count % _STEP and budget.spent():
                yield
            if value or key != layer:
                names.add(comparable_name(subject_of(key[len(layer) :], value)))
        return names

    async def _read(self, prefix: bytes) -> list[t.KeyValue]:
        records: list[t.KeyValue] = []
        for start, end in ranges_of(prefix):
            request = t.RangeRequest(start, end, revision=self._revision)
            records += (await self._access.read(request)).kvs
        return records

    async def _scan(self, prefix: bytes) -> _Stored:
        if prefix in self._stored:
            return self._stored[prefix]
        stored = _Stored(None, [], 0, (-1, self._revision))
        if self._access.store.count_keys(*prefix_area(prefix)) <= _SCANNED_KEYS_MAX:
            stored = await self._summary(prefix, await self._read(prefix))
        self._stored[prefix] = stored
        if not len(self._stored) % (_STEP // 4):
            await asyncio.sleep(0)
        return stored

    async def _summary(self, prefix: bytes, records: Sequence[t.KeyValue]) -> _Stored:
        names, objects, size_bytes, revision = [], [], 0, 0
        for count, record in enumerate(records, 1):
            key, value = record.key[len(prefix) :], record.value
            size_bytes += len(key) + len(value)
            revision = max(revision, record.mod_revision)
            if value:
                names.append(comparable_name(key))
                if not key or may_be_container(value):
                    objects.append(names[-1])
            elif key:
                names.append(comparable_name(subject_of(key)))
            if not count % _SCAN_STEP:
                await asyncio.sleep(0)
        return _Stored(names, objects, size_bytes, (len(records), revision))

    async def _loaded(self, layers: Layers) -> tuple[Snapshot, Values]:
        if known := self._values.get(layers, None):
            return known
        snapshot = Snapshot(self._access, layers, self._revision)
        await snapshot.load_keys()
        inputs = self._inputs_of(layers)
        changes = await self._access.sliced(partial(self._deletions, snapshot))
        changes |= {key: self.puts[key] for key in self.put_keys(inputs)}
        hints = {key: self.hints[key] for key in keys_under(self._hinted_keys, inputs)}
        find_violations = partial(self._find_violations, proposed=self.policy)
        candidates = ActiveRollout("", frozenset(), changes, hints)
        after = await snapshot.values([candidates], find_violations)
        size_bytes = _ITEM_BYTES * sum(len(layer.items) for layer in after.layers)
        self._values.put(layers, None, (snapshot, after), snapshot.size_bytes + size_bytes)
        return snapshot, after

    def _deletions(self, snapshot: Snapshot, budget: Budget) -> Sliced[Changes]:
        changes: Changes = {}
        for count, key in enumerate(snapshot.stored_keys(), 1):
            if not count % _STEP and budget.spent():
                yield
            if self.deleted.covers_key(key):
                changes[key] = None
        return changes
