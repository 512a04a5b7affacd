"""The layers that readers are known to read, for the writes that cannot wait for a listing."""

from bisect import insort
from collections import Counter
from collections.abc import Sequence


class _Prefixes:
    """A multiset of prefixes. A search costs one lookup for each distinct length."""

    __slots__ = ("_by_length", "counts", "lengths")

    def __init__(self) -> None:
        self.counts: Counter[bytes] = Counter()
        self.lengths: list[int] = []
        self._by_length: Counter[int] = Counter()

    def add(self, prefix: bytes) -> None:
        if len(prefix) not in self._by_length:
            insort(self.lengths, len(prefix))
        self._by_length[len(prefix)] += 1
        self.counts[prefix] += 1

    def remove(self, prefix: bytes) -> None:
        self.counts[prefix] -= 1
        if not self.counts[prefix]:
            del self.counts[prefix]
        self._by_length[len(prefix)] -= 1
        if not self._by_length[len(prefix)]:
            del self._by_length[len(prefix)]
            self.lengths.remove(len(prefix))

    def around(self, key: bytes) -> list[bytes]:
        """Return the prefixes that a key starts with."""
        prefixes = []
        for length in self.lengths:
            if length > len(key):
                break
            if key[:length] in self.counts:
                prefixes.append(key[:length])
        return prefixes


class KnownLayers:
    """Counts the layers of this member's readers, of its copies, and of the reporting instances.

    A reader counts until it is evicted, even if it has expired or was forgotten. A write that this
    sends to the engine is judged there by the current listing.

    Attributes:
        read: All layers.
        overriding: The layers that follow another one in some reader's list.
    """

    def __init__(self) -> None:
        self.read = _Prefixes()
        self.overriding = _Prefixes()

    def add(self, layers: Sequence[bytes]) -> bool:
        """Count one reader's layers, and return whether that made more keys matter."""
        before = len(self.read.counts) + len(self.overriding.counts)
        for layer in layers:
            self.read.add(layer)
        for layer in layers[1:]:
            self.overriding.add(layer)
        return len(self.read.counts) + len(self.overriding.counts) > before

    def remove(self, layers: Sequence[bytes]) -> None:
        """Undo one ``add``."""
        for layer in layers:
            self.read.remove(layer)
        for layer in layers[1:]:
            self.overriding.remove(layer)
