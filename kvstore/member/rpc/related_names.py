"""The keys of a layer that cannot affect a change, because their names are unrelated to its own.

A change reads whole layers, but without a schema, only *related* names decide its outcome
(``checks/changed_layers.py``). These have too many spellings to list as ranges. A read set instead
leaves a gap around each unrelated key that changes, so that it conflicts at most once::

    the change writes   another client writes   the gap
    shop/port           shop/leases/7           shop/l…, and every other letter but p and P
    shop/leases/a1      shop/leases/a2          shop/leases/a2…, shop/leases/a3…, and so on
    shop/port           shop/PORT/http          none
"""

import re
import string
from collections.abc import Iterable, Iterator
from typing import Final

from kvstore.documents.type_markers import SEARCH_TEXT, subject_of
from kvstore.store.mvcc.footprint import Detail
from kvstore.store.mvcc.keyrange import KeyRanges, prefix_end

KEYS_MAX: Final = 256
"""A change of more keys depends on all names."""

_DEPTH_MAX: Final = 256
_NAME_END: Final = re.compile(rb"[\[\x80-\xff]")
_PUNCTUATION: Final = bytes(each for each in range(128) if not chr(each).isalnum())
_CHARACTERS: Final = tuple(each.encode() for each in string.digits + string.ascii_letters)
_INDEX: Final = re.compile(rb"(?:[/.:]|__)[0-9]+(?=[/.:]|__|\Z)")
"""Matches what may be a list index. The items of a list are all related."""
_MARKERS: Final = SEARCH_TEXT.encode()


def comparable_name(key: bytes) -> bytes:
    """Return the letters and digits that all spellings of a relative key begin with."""
    return _NAME_END.split(key, maxsplit=1)[0].translate(None, _PUNCTUATION).lower()


class RelatedNames:
    """The keys that one attempt changes, its layers, and the gaps that it has found in them."""

    __slots__ = ("_gaps", "_keys", "_layers", "_whole")

    def __init__(self) -> None:
        self._keys: set[bytes] = set()
        self._layers: set[bytes] = set()
        self._whole: set[bytes] = set()
        self._gaps = KeyRanges()

    def add(self, keys: Iterable[bytes], layers: Iterable[bytes], whole: Iterable[bytes]) -> None:
        """Add keys, the layers that they are read with, and prefixes in which every key matters."""
        self._keys.update(keys)
        self._layers.update(layers)
        self._whole.update(whole)
        self._gaps = KeyRanges()

    def exclude(self, key: bytes) -> bool:
        """Leave a gap around a key, or return False if it may affect the change."""
        if key not in self._gaps and 0 < len(self._keys) <= KEYS_MAX:
            for prefix in self._unrelated_around(key):
                self._gaps.add(prefix, prefix_end(prefix))
        return key in self._gaps

    def with_gaps(
        self, ranges: Iterable[tuple[int, bytes, bytes]]
    ) -> Iterator[tuple[int, bytes, bytes]]:
        """Split some ranges. Within a gap, only the policies still matter."""
        gaps = self._gaps.ranges()
        for detail, key, end in ranges:
            start = key
            for low, high in gaps:
                if start < high and low < end:
                    if start < low:
                        yield detail, start, low
                    start = high
            if start != key:
                yield int(Detail.POLICIES), key, end
            if not end or start < end:
                yield detail, start, end

    def _unrelated_around(self, key: bytes) -> list[bytes]:
        """Return the shortest prefix of a key with only unrelated keys, and its like siblings."""
        layers = [each for each in self._layers if key.startswith(each)]
        if not layers or key.startswith(tuple(self._whole)) or _MARKERS in key:
            return []
        start, names = max(map(len, layers)), self._names()
        inner = [it for it in self._layers | self._whole if len(it) > start]
        inner = [it for it in inner if it.startswith(key[:start])]

        def is_unrelated(prefix: bytes) -> bool:
            own = [comparable_name(prefix[len(each) :]) for each in layers]
            return not (
                _INDEX.search(prefix, start)
                or _MARKERS.startswith(prefix.rpartition(b"/")[2])
                or any(each.startswith(prefix) for each in inner)
                or any(a.startswith(b) or b.startswith(a) for a in own for b in names)
            )

        for end in range(start, min(len(key), start + _DEPTH_MAX)):
            if key[end : end + 1].isalnum() and is_unrelated(key[: end + 1]):
                return list(filter(is_unrelated, (key[:end] + each for each in _CHARACTERS)))
        return []

    def _names(self) -> set[bytes]:
        lengths = set(map(len, self._layers))
        return {
            comparable_name(_INDEX.split(subject_of(key[length:]), maxsplit=1)[0])
            for key in self._keys
            for length in lengths
            if key[:length] in self._layers
        }
