"""A cache of computed results, which compares their inputs and so needs no invalidation."""

import threading
from collections import OrderedDict
from collections.abc import Hashable
from typing import Final, NamedTuple

VERSIONS_MAX: Final = 2
"""The results kept under one name: enough for the values before and after a change."""
ENTRY_BYTES: Final = 1024
"""An estimate of the memory of an empty result, with its name."""


class _Version[T](NamedTuple):
    source: object
    result: T
    size_bytes: int


class ResultCache[T]:
    """The most recently used results. Threads may share it, so nobody may modify a source.

    Attributes:
        size_bytes: The memory in use, which is at most ``bytes_max``.
    """

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._lock = threading.Lock()
        self._versions: OrderedDict[Hashable, list[_Version[T]]] = OrderedDict()
        self.size_bytes = 0

    def get(self, name: Hashable, source: object) -> T | None:
        """Return the result that was computed from an equal source, if any."""
        with self._lock:
            for version in self._versions.get(name, ()):
                if version.source is source or version.source == source:
                    self._versions.move_to_end(name)
                    return version.result
        return None

    def put(self, name: Hashable, source: object, result: T, size_bytes: int) -> None:
        """Store a result, unless it is too large. Its size includes that of its source."""
        size_bytes += ENTRY_BYTES
        if size_bytes > self._bytes_max:
            return
        with self._lock:
            versions = self._versions.setdefault(name, [])
            versions.insert(0, _Version(source, result, size_bytes))
            self._versions.move_to_end(name)
            self.size_bytes += size_bytes
            if len(versions) > VERSIONS_MAX:
                self._drop_oldest(name)
            while self.size_bytes > self._bytes_max:
                self._drop_oldest(next(iter(self._versions)))

    def _drop_oldest(self, name: Hashable) -> None:
        self.size_bytes -= self._versions[name].pop().size_bytes
        if not self._versions[name]:
            del self._versions[name]
