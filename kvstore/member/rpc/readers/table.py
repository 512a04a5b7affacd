"""One member's memory of the clients that have read ``/v1/config`` from it."""

from collections import OrderedDict
from collections.abc import Callable
from typing import Final, TypeAlias

import msgspec

from kvstore.types.readers import FAILING_SECONDS

TABLE_BYTES_MAX: Final = 4 * 1024 * 1024
CLIENT_BYTES_MAX: Final = 128 * 1024
"""The share of one user at one address, so that a single client cannot displace the others."""
READER_BYTES: Final = 400
"""An estimate of a reader's memory, without its names."""
REMEMBERED_SECONDS: Final = 30 * 86_400
"""Many services read only at startup, so a reader is kept for much longer than it is active."""

Client: TypeAlias = tuple[str, str]
"""A user and an address."""
Selection: TypeAlias = tuple[tuple[bytes, ...], str, bool]
"""The parts of a URL that decide the response: the layers, the format and ``required``."""


class LastRead(msgspec.Struct, gc=False):
    """The latest read of one selection by one client. Times are monotonic.

    Attributes:
        time: The time of the latest request, which may be an agent's refresh.
        has_failed: Whether that request failed.
        served_at: When the service itself last got a document, if ``revision`` is not 0.
        revision: The revision of that document.
    """

    size_bytes: int
    time: float = 0.0
    has_failed: bool = False
    served_at: float = 0.0
    revision: int = 0


class _ClientReads:
    """One client's reads, the least recent first, and the sum of their sizes."""

    __slots__ = ("reads", "size_bytes")

    def __init__(self) -> None:
        self.reads: dict[Selection, LastRead] = {}
        self.size_bytes = 0


class ReaderTable:
    """The most recent readers that fit in ``TABLE_BYTES_MAX``.

    Args:
        clock: Returns the monotonic time in seconds.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._clients: OrderedDict[Client, _ClientReads] = OrderedDict()
        """The least recent first. None of them is empty."""
        self._size_bytes = 0
        self._forgotten_at = clock()
        """The time of the latest read that may be missing: before the start, or since evicted."""

    @property
    def complete_since(self) -> float:
        """The time after which no read is missing."""
        return max(self._forgotten_at, self._clock() - REMEMBERED_SECONDS)

    def record(
        self,
        client: Client,
        selection: Selection,
        revision: int | None,
        *,
        is_refresh: bool = False,
    ) -> None:
        """Remember a read, whose revision is None if it failed. This is a hot path."""
        own = self._clients.get(client)
        if own is None:
            own = self._clients[client] = _ClientReads()
        else:
            self._clients.move_to_end(client)
        read = own.reads.pop(selection, None) or self._add(client, own, selection)
        own.reads[selection] = read
        read.time, read.has_failed = self._clock(), revision is None
        if revision is not None and not is_refresh:
            read.served_at, read.revision = read.time, revision

    def under(self, prefix: bytes) -> list[tuple[Client, Selection, LastRead]]:
        """Return the reads of any key under a prefix."""
        oldest = self._clock() - REMEMBERED_SECONDS
        matches: dict[Selection, bool] = {}
        result = []
        for client, own in self._clients.items():
            for selection, read in own.reads.items():
                if (is_match := matches.get(selection)) is None:
                    layers = selection[0]
                    is_match = matches[selection] = prefix.startswith(layers) or any(
                        layer.startswith(prefix) for layer in layers
                    )
                if is_match and read.time > oldest:
                    result.append((client, selection, read))
        return result

    def count_failing(self) -> int:
        """Return the number of readers whose last read was recent, and failed."""
        oldest = self._clock() - FAILING_SECONDS
        reads = (read for own in self._clients.values() for read in own.reads.values())
        return sum(read.has_failed and read.time > oldest for read in reads)

    def _add(self, client: Client, own: _ClientReads, selection: Selection) -> LastRead:
        """Make room for a new reader of the most recent client."""
        size_bytes = READER_BYTES + sum(map(len, client)) + sum(map(len, selection[0]))
        own.size_bytes += size_bytes
        self._size_bytes += size_bytes
        while own.size_bytes > CLIENT_BYTES_MAX and own.reads:
            self._evict(own)
        while self._size_bytes > TABLE_BYTES_MAX and len(self._clients) > 1:
            oldest = next(iter(self._clients.values()))
            self._evict(oldest)
            if not oldest.reads:
                self._clients.popitem(last=False)
        return LastRead(size_bytes)

    def _evict(self, own: _ClientReads) -> None:
        read = own.reads.pop(next(iter(own.reads)))
        own.size_bytes -= read.size_bytes
        self._size_bytes -= read.size_bytes
        self._forgotten_at = max(self._forgotten_at, read.time)
