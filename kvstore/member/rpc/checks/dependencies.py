"""The keys on which the outcome of ``Documents/Check`` depends, so that its write can be guarded.

=========================================  ======================================================
A concurrent change to                     has this effect
=========================================  ======================================================
a written key, or a layer that has one     the change starts again
another layer of a reader, a definition    only the readers of that key are checked again
=========================================  ======================================================

In a layer, a key with an unrelated name has no effect, unless a reader of that layer has a schema.
A scalar that is replaced by one of its type matters only under some schemas, and for a second
spelling. In the layers of a service with ``expand``, every key and value matters. The reports of
instances are never guarded.
"""

import re
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import aclosing
from functools import partial
from typing import Final

from kvstore import types as t
from kvstore.changes.layout import layouts_of
from kvstore.documents.dotnet import DOTNET
from kvstore.documents.properties import PROPERTY_OF, loose_name
from kvstore.documents.required_layers import has_keys
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.checks.writes import Writes
from kvstore.member.rpc.prefix_reads import chunks, policies_of, range_of
from kvstore.member.rpc.read_set import ReadSet
from kvstore.member.rpc.readers.checked import CheckedReaders
from kvstore.member.rpc.related_names import KEYS_MAX, RelatedNames
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.store.mvcc.footprint import VOLATILE, Detail, Footprint
from kvstore.types.definitions import DEFINITIONS
from kvstore.util.time_slicing import Budget, Sliced

_COMBINING: Final = re.compile(
    r"""["'\s](?:if|not|oneOf|anyOf|contains|uniqueItems|dependentSchemas|dependencies)["']?\s*:"""
)
"""Matches the keywords with which one value decides whether another is valid."""


def combines_values(schema: str) -> bool:
    """Return whether two values that are each valid may violate a schema together."""
    return _COMBINING.search(schema) is not None


def detail_of(backend: Backend, layer: bytes) -> Detail:
    """Return the detail in which the documents of a layer depend on it."""
    policies = policies_of(backend, (layer,), None) if backend.machine.policies else ()
    return Detail.VALUES if any(combines_values(it.schema) for it in policies) else Detail.TYPES


def area_of(key: bytes) -> bytes:
    """Return up to two folders that a key starts with, such as ``config/shop/``."""
    return b"".join(name + b"/" for name in key.split(b"/", 2)[:-1])


def named_layers(keys: Iterable[bytes]) -> set[bytes]:
    """Return the layers that some keys would be read with by their names, once those have keys."""
    return {
        layer for area in set(map(area_of, keys)) for each in layouts_of(area) for layer in each
    }


class Dependencies:
    """Adds what one check has read to a read set.

    Args:
        holds_for: Repeats the check for some readers, and returns whether it finds nothing new.
    """

    def __init__(
        self,
        access: SystemAccess,
        readers: CheckedReaders,
        writes: Writes,
        holds_for: Callable[[list[t.ConfigReader]], Awaitable[bool]],
    ) -> None:
        self._access = access
        self._all_readers = readers
        self._request = request = writes.request
        self._is_changed = writes.layers.is_changed
        self._keys = [it.key for it in request.puts] + [it.key for it in request.deletes]
        self._retyped = writes.retyped
        self._readers = writes.readers
        self._holds_for = holds_for
        self._changed = Footprint()
        """The layers that the change writes."""
        self._others = Footprint()
        """The definitions, and the layers that the change does not write."""

    async def add_to(self, reads: ReadSet) -> None:
        """Add the reads."""
        await self._access.sliced(partial(self._add_keys, reads.footprint))
        await self._add_spellings(reads.footprint)
        await self._add_layers(reads.footprint, reads.names)
        self._others.add_prefix(Detail.VALUES, DEFINITIONS)
        reads.add_by_name(self._changed)
        reads.add_by_name(self._others, partial(self._recheck, reads.footprint, reads.names))

    def _add_keys(self, own: Footprint, budget: Budget) -> Sliced[None]:
        request = self._request
        for area in {area_of(key) for key in self._keys} - {b""}:
            # A secret policy there may name another spelling, or a part of a value.
            own.add_prefix(Detail.POLICIES, area)
        reads = [(Detail.TYPES, each.key, b"") for each in self._retyped]
        # A plan's own conditions cover its keys.
        if not request.is_planned:
            reads += [(Detail.TYPES, each.key, b"") for each in request.puts]
            reads += [(Detail.HINTS, each.key, each.range_end) for each in request.deletes]
        for detail, key, range_end in reads:
            if budget.spent():
                yield
            if not key.startswith(VOLATILE):
                own.add(detail, key, range_end)

    async def _add_spellings(self, own: Footprint) -> None:
        """Add the keys that a new one must equal, in a format that accepts two spellings then."""
        store = self._access.store
        flat = (it for it in self._readers if it.format == DOTNET or it.format in PROPERTY_OF)
        if not (layers := set(filter(self._is_changed, {*each.prefixes for each in flat}))):
            return
        new = {loose_name(each.key) for each in self._request.puts if store.get(each.key) is None}
        for layer in sorted(layers) if new else ():
            async with aclosing(chunks(self._access.backend, layer)) as pages:
                async for records in pages:
                    for each in records:
                        if loose_name(each.key) in new:
                            own.add(Detail.VALUES, each.key)

    async def _add_layers(self, own: Footprint, names: RelatedNames) -> None:
        whole = {DEFINITIONS}
        for folder in await self._all_readers.host_folders(self._request.common_prefix):
            self._others.add_prefix(Detail.NAMES, folder)
            whole.add(folder)
        layers = await self._access.sliced(partial(self._add_each_layer, whole))
        deletes = self._request.deletes
        if len(deletes) > KEYS_MAX or any(each.range_end for each in deletes):
            whole.add(b"")
        elif deletes:
            for layer in sorted(filter(self._is_changed, layers)):
                # Two deletions must not each count on the other's key to keep the layer.
                if key := await self._remaining_key(layer):
                    own.add(Detail.NAMES, key)
                else:
                    whole.add(layer)
        names.add(self._keys, layers, whole)

    async def _remaining_key(self, layer: bytes) -> bytes:
        """Return a key that keeps a layer from being empty, preferably one that never expires."""
        deleted = {each.key for each in self._request.deletes}
        request = t.RangeRequest(*range_of(layer), len(deleted) + KEYS_MAX, keys_only=True)
        keys = (each.key for each in (await self._access.read(request)).kvs)
        remaining = (key for key in keys if key not in deleted and has_keys([(key, b"")]))
        kept = list(filter(None, map(self._access.store.get, remaining)))
        return min(kept, key=lambda each: bool(each.lease)).key if kept else b""

    def _add_each_layer(self, whole: set[bytes], budget: Budget) -> Sliced[set[bytes]]:
        """Return the layers, and add those read with a schema or ``expand`` to ``whole``."""
        backend = self._access.backend
        layers = named_layers(self._keys)
        lists = [tuple(layers)]
        expanded: set[bytes] = set()
        for reader in self._readers:
            if budget.spent():
                yield
            if any(map(self._is_changed, reader.prefixes)):
                layers.update(reader.prefixes)
                lists.append(tuple(reader.prefixes))
                if reader.expand:
                    expanded.update(reader.prefixes)
        described: set[bytes] = set()
        for layer in sorted(layers):
            if budget.spent():
                yield
            footprint = self._changed if self._is_changed(layer) else self._others
            footprint.add_prefix(
                Detail.VALUES if layer in expanded else detail_of(backend, layer), layer
            )
            policies = policies_of(backend, (layer,), None) if backend.machine.policies else ()
            if any(each.schema for each in policies):
                described.add(layer)
        whole.update(expanded, *(each for each in lists if not described.isdisjoint(each)))
        return layers

    async def _recheck(self, own: Footprint, names: RelatedNames, keys: list[bytes]) -> bool:
        """Check the readers of some changed keys, and those that exist only because of them."""
        readers = await self._access.sliced(partial(_readers_of, self._readers, keys))
        layers = tuple({*each.prefixes for each in readers})
        new: list[t.ConfigReader] = []
        # Any other key is a definition, or the first one of a host or of a service.
        if not all(key.startswith(layers) for key in keys):
            known = set(map(_selection, self._readers))
            written = [each.key for each in self._request.puts]
            self._readers = await self._all_readers.under(self._request.common_prefix, written)
            new = [each for each in self._readers if _selection(each) not in known]
            await self._add_layers(own, names)
        return await self._holds_for(readers + new)


def _readers_of(
    readers: Sequence[t.ConfigReader], keys: list[bytes], budget: Budget
) -> Sliced[list[t.ConfigReader]]:
    """Return the readers that have one of some keys in a layer."""
    lengths = {len(layer) for each in readers for layer in each.prefixes}
    starts: set[bytes] = set()
    for key in keys:
        if budget.spent():
            yield
        starts.update(key[:length] for length in lengths)
    return [each for each in readers if not starts.isdisjoint(each.prefixes)]


def _selection(reader: t.ConfigReader) -> object:
    variables = reader.env_separator, reader.keep_case, reader.expand
    return reader.format, variables, tuple(reader.prefixes), tuple(reader.optional)
