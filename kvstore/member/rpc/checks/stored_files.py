"""Finds the prefix at which a key's file was stored, which no key records.

A file that is stored whole is the key that equals its prefix. Other files leave hints::

    config/cart/port          number:V    A value directly in a folder: config/cart/ is a file.
    config/shop/db/host       string:K    Two sections that were created together, and whose ranks
    config/shop/server/port   number:f    do not interleave: config/shop/ is one, config/ is not.

A file with a single section looks like that section, so the section counts as the file.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from itertools import pairwise
from typing import Final, NamedTuple

from kvstore import types as t
from kvstore.documents.hints import Hint
from kvstore.documents.keys import is_lock_key, possible_prefixes
from kvstore.documents.whole_file import is_whole_file
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.mvcc.store import Store

PARTS_MAX: Final = 32
"""A key with more names and words has no related keys."""
_CHILDREN_MAX: Final = 32
_SAMPLED_KEYS_MAX: Final = 64
"""How many of a file's keys are read to learn whether it has types."""
_SPELLINGS_MAX: Final = 8
_NEIGHBORS_MAX: Final = 8
_SEPARATORS: Final = (b"/", b".", b"-", b"_")
_SEPARATOR: Final = re.compile(rb"[/._-]")

type Records = dict[bytes, t.KeyValue]


class _Child(NamedTuple):
    """A sample of the keys that came from a file, in one key or subfolder of a folder."""

    ranks: list[str]
    create_revision: int
    is_value: bool


class StoredFiles:
    """One request's view of the keys that its caller may read. Every lookup is bounded."""

    def __init__(self, store: Store, may_read: Callable[[bytes], bool]) -> None:
        self._store = store
        self._may_read = may_read
        self._children: dict[bytes, list[_Child]] = {}

    def prefix_of(self, key: bytes) -> bytes:
        """Return the prefix of the file that a key or folder is in, or else an empty one."""
        folders = possible_prefixes(key)
        wholes = [
            each
            for each, record in self._records(folders).items()
            if is_whole_file(each, record.value)
        ]
        return max([next(filter(self._starts_file, folders), b""), *wholes], key=len)

    def has_sections(self, folder: bytes) -> bool:
        """Check whether the keys from files in a folder could all belong to one file."""
        children = self._children_of(folder)
        return bool(children) and _are_consecutive(children)

    def has_types(self, prefix: bytes) -> bool:
        """Check whether a file or a layer has a number, a Boolean, null or a list."""
        for each in self.under(prefix, _SAMPLED_KEYS_MAX).values():
            hint = Hint.decode(self._store.hints.of(each))
            # The readers of a flat file, such as a properties file, expect text.
            is_typed = hint.kind not in ("", "string") and not hint.dotted
            if is_typed or is_whole_file(each.key, each.value):
                return True
        return False

    def under(self, prefix: bytes, count: int = t.BATCH_CHANGES_MAX) -> Records:
        """Return the first keys under a prefix; by default, as many as a document can have."""
        return self._records(self._keys_under(prefix, count))

    def around(self, key: bytes) -> Records:
        """Return a key, and keys above or below it, beside it, or with another spelling of it."""
        return self._records(sorted({key, *self._related_keys(key)}))

    def is_sole_source(self, key: bytes) -> bool:
        """Check that no other key can set a key's property, by its name or as a file above it."""
        if len(_SEPARATOR.findall(key)) >= PARTS_MAX:
            return False
        own = _levels(key)
        others = (_levels(each) for each in self.around(key) if each != key)
        return not any(each.startswith(own) or own.startswith(each) for each in others)

    def _starts_file(self, folder: bytes) -> bool:
        by_revision = defaultdict(list)
        for child in self._children_of(folder):
            if child.is_value:
                return True
            by_revision[child.create_revision].append(child)
        return any(len(each) > 1 and _are_consecutive(each) for each in by_revision.values())

    def _children_of(self, folder: bytes) -> list[_Child]:
        if folder not in self._children:
            self._children[folder] = list(self._sample(folder))
        return self._children[folder]

    def _sample(self, folder: bytes) -> Iterator[_Child]:
        store, start = self._store, folder + b"\0"
        for _ in range(_CHILDREN_MAX):
            if not (keys := store.known_keys(start, True, prefix_end(folder), 1)):
                return
            name, slash, _ = keys[0][len(folder) :].partition(b"/")
            if slash:
                keys = self._keys_under(folder + name + slash, _NEIGHBORS_MAX)
            # "0" follows the slash, so this skips the rest of a subfolder.
            start = folder + name + (b"0" if slash else b"\0")
            records = self._records(key for key in keys if key in store.hints).values()
            if hinted := [(hint, each) for each in records if (hint := store.hints.of(each))]:
                ranks = sorted(Hint.decode(hint).position for hint, _ in hinted)
                created = min(each.create_revision for _, each in hinted)
                yield _Child(ranks, created, is_value=not slash)

    def _related_keys(self, key: bytes) -> Iterator[bytes]:
        name = key.partition(b"[")[0]
        first, *parts = _SEPARATOR.split(name, PARTS_MAX)
        if len(parts) == PARTS_MAX:
            return
        for end in (match.start() for match in re.finditer(rb"/", name)):
            yield from (key[:end], key[: end + 1])
        spellings = [first]
        for part in parts:
            yield from spellings
            longer = (each + separator + part for each in spellings for separator in _SEPARATORS)
            spellings = [each for each in longer if self._keys_under(each, 1)][:_SPELLINGS_MAX]
        for each in spellings:
            yield from (each, each + key[len(name) :])
            yield from self._keys_under(each + b"[", _NEIGHBORS_MAX)
        for folder in (key + b"/", key[: key.rfind(b"/") + 1]):
            yield from self._keys_under(folder, _NEIGHBORS_MAX) if folder else ()

    def _keys_under(self, prefix: bytes, count: int) -> list[bytes]:
        return self._store.known_keys(prefix, True, prefix_end(prefix), count)

    def _records(self, keys: Iterable[bytes]) -> Records:
        return {
            record.key: record
            for record in map(self._store.get, filter(self._may_read, keys))
            if record and not is_lock_key(record.key, record.lease)
        }


def _levels(key: bytes) -> bytes:
    """Spell a key with a dot after each name and before each index."""
    return key.removesuffix(b"/").replace(b"/", b".").replace(b"[", b".") + b"."


def _are_consecutive(children: Iterable[_Child]) -> bool:
    """Check that ranks do not interleave, as those of separate files do."""
    return all(a.ranks[-1] < b.ranks[0] for a, b in pairwise(sorted(children)))
