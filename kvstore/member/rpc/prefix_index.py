"""An index from prefixes to the stored records that name them, such as reports."""

from bisect import insort
from collections import Counter
from collections.abc import Iterable

from sortedcontainers import SortedDict


class PrefixIndex:
    """The keys of some records, by each prefix that they name."""

    def __init__(self) -> None:
        self._keys: SortedDict[bytes, set[bytes]] = SortedDict()
        """None of the sets is empty."""
        self._counts: Counter[int] = Counter()
        """The number of prefixes of each length."""
        self._lengths: list[int] = []
        """Those lengths in order. A search costs one lookup for each."""
        self.initials: Counter[bytes] = Counter()
        """The number of prefixes with each first byte, which is empty for the empty prefix."""

    def add(self, key: bytes, prefixes: Iterable[bytes]) -> None:
        """Record the prefixes that a record names."""
        for prefix in prefixes:
            if prefix not in self._keys:
                self._keys[prefix] = set()
                self.initials[prefix[:1]] += 1
                self._counts[len(prefix)] += 1
                if self._counts[len(prefix)] == 1:
                    insort(self._lengths, len(prefix))
            self._keys[prefix].add(key)

    def remove(self, key: bytes, prefixes: Iterable[bytes]) -> None:
        """Undo one ``add``."""
        for prefix in set(prefixes):
            self._keys[prefix].remove(key)
            if not self._keys[prefix]:
                del self._keys[prefix]
                self.initials -= Counter((prefix[:1],))
                self._counts[len(prefix)] -= 1
                if not self._counts[len(prefix)]:
                    del self._counts[len(prefix)]
                    self._lengths.remove(len(prefix))

    def covers(self, key: bytes) -> bool:
        """Return whether a key is under any prefix. This is a hot path."""
        for length in self._lengths:
            if length > len(key):
                break
            if key[:length] in self._keys:
                return True
        return False

    def overlapping(self, prefix: bytes) -> list[bytes]:
        """Return the keys of the records that name a prefix above or below one, in order."""
        keys: set[bytes] = set()
        for longer in self._keys.irange(prefix):
            if not longer.startswith(prefix):
                break
            keys.update(self._keys[longer])
        for length in self._lengths:
            keys.update(self._keys.get(prefix[:length], ()))
        return sorted(keys)
