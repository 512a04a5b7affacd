"""Finds the keys that would be below a value, in a layer that is known only by its name.

A layer with a key from a file or a patch is a document, and no format can hold both ``port`` and
``port/http``. This needs no format, and so builds nothing.
"""

import re
from collections.abc import Iterator
from contextlib import aclosing
from functools import partial
from itertools import accumulate
from typing import Final

from kvstore import types as t
from kvstore.documents.hints import Hint
from kvstore.documents.keys import is_folder_marker, is_lock_key
from kvstore.documents.layers import type_warning
from kvstore.documents.values import DEPTH_MAX
from kvstore.member.rpc.checks.writes import Writes, findings_of
from kvstore.member.rpc.prefix_reads import chunks
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.schemas.checker import key_text
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.mvcc.store import Store
from kvstore.store.mvcc.value_types import current_hint, current_type
from kvstore.util.time_slicing import Budget, Sliced

_may_be_object: Final = re.compile(rb"\s*\{|(?!\s*[-\[])[^\n]*:(?:\s|\Z)|\s*(?:#|---)").match
"""Matches text that may be an object, in JSON or YAML."""
_PAGE_KEYS: Final = 64


def is_nested(store: Store, layer: bytes, key: bytes) -> bool:
    """Return whether a layer has a key above or below another. This is a hot path."""
    if any(store.get(each) is not None for each in parents_of(layer, key)):
        return True
    return store.count_keys(key + b"/", prefix_end(key + b"/")) > 0


async def find_nested(access: SystemAccess, writes: Writes) -> list[t.Notice]:
    """Find the first new pair of a value and a key below it, unless a reader is broken anyway."""
    defined = {*each.prefixes for each in writes.readers if each.service}
    layers = {*each.prefixes for each in writes.readers if each.is_layout} - defined
    if not layers or any(each.kind == t.NoticeKind.BROKEN_READER for each in writes.findings):
        return []
    pairs = await access.sliced(partial(_Nesting(access.store, writes).new_pairs, layers))
    for layer, pair in pairs.items():
        if writes.may_learn([layer]) and await _has_hints(access, layer):
            above, below = (key_text(writes.shown(each)) for each in pair)
            text = (
                f"{below} would be below {above}, which holds a value, so {key_text(layer)} could "
                "not be read as a document; rename or delete one"
            )
            return findings_of([text], t.NoticeKind.BROKEN_READER)
    return []


async def _has_hints(access: SystemAccess, layer: bytes) -> bool:
    async with aclosing(chunks(access.backend, layer)) as pages:
        async for records in pages:
            if any(map(access.store.hints.of, records)):
                return True
    return False


def parents_of(layer: bytes, key: bytes, hint: str = "") -> Iterator[bytes]:
    """Yield the keys of the levels above a key. A hint marks the slashes that are in a name."""
    names = Hint.decode(hint).names(key[len(layer) :])[:-1][:DEPTH_MAX]
    return (layer + each for each in accumulate(names, lambda path, name: path + b"/" + name))


def _is_value(value: bytes, kind: str) -> bool:
    """Return whether a key certainly holds neither an object nor the null of a bare ``db:``."""
    if kind == "null" and not type_warning(kind, value):
        return False
    return not (kind in ("", "json") and _may_be_object(value))


class _Nesting:
    """The keys of a store before and after some writes."""

    def __init__(self, store: Store, writes: Writes) -> None:
        self._store = store
        self._hints = writes.hints
        self._deleted = writes.layers.deleted
        self._puts = {each.key: each.value for each in writes.puts if not each.ignore_value}

    def new_pairs(
        self, layers: set[bytes], budget: Budget
    ) -> Sliced[dict[bytes, tuple[bytes, bytes]]]:
        """Return a value and a key below it, for each layer that gets such a pair."""
        pairs: dict[bytes, tuple[bytes, bytes]] = {}
        for key in self._puts:
            if budget.spent():
                yield
            layer = key[: key.find(b"/", key.find(b"/") + 1) + 1]
            if layer not in layers or layer in pairs or not self._is_property(key):
                continue
            for above in self._parents(layer, key):
                if self._is_value(above) and not self._was_pair(above, key):
                    pairs[layer] = above, key
            if self._is_value(key) and not self._was_value(key):
                for below in self._stored_below(key):
                    if budget.spent():
                        yield
                    if self._is_property(below) and key in self._parents(layer, below):
                        pairs[layer] = key, below
                        break
        return pairs

    def _parents(self, layer: bytes, key: bytes) -> Iterator[bytes]:
        return parents_of(layer, key, self._hints.get(key, current_hint(self._store, key)))

    def _stored_below(self, key: bytes) -> Iterator[bytes]:
        start, end = key + b"/", prefix_end(key + b"/")
        while keys := self._store.known_keys(start, False, end, _PAGE_KEYS):
            yield from keys
            start = keys[-1]

    def _after(self, key: bytes) -> bytes | None:
        if key in self._puts:
            return self._puts[key]
        record = None if self._deleted.covers_key(key) else self._store.get(key)
        return None if record is None or is_lock_key(key, record.lease) else record.value

    def _is_property(self, key: bytes) -> bool:
        value = self._after(key)
        return value is not None and not is_folder_marker(key, value)

    def _is_value(self, key: bytes) -> bool:
        if (value := self._after(key)) is None:
            return False
        if key in self._hints:
            return _is_value(value, Hint.decode(self._hints[key]).kind)
        return _is_value(value, current_type(self._store, key))

    def _was_value(self, key: bytes) -> bool:
        record = self._store.get(key)
        return record is not None and _is_value(record.value, current_type(self._store, key))

    def _was_pair(self, above: bytes, below: bytes) -> bool:
        return self._was_value(above) and self._store.get(below) is not None
