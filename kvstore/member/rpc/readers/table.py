"""One member's memory of the clients that have read ``/v1/config`` from it."""

import math
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final

import msgspec

from kvstore.types.readers import FAILING_SECONDS

TABLE_BYTES_MAX: Final = 4 * 1024 * 1024
CLIENT_BYTES_MAX: Final = 128 * 1024
"""The share of one user at one address, so that a single client cannot displace the others."""
READER_BYTES: Final = 400
"""An estimate of a reader's memory, without its names."""
REMEMBERED_SECONDS: Final = 30 * 86_400
"""Many services read only at startup, so a reader is kept for much longer than it is active."""
RESEND_SECONDS: Final = 3600
"""How often a reader that only repeats its read counts as changed, so that peers copy it again."""

Client = tuple[str, str]
"""A user and an address."""
type Selection = tuple[tuple[bytes, ...], str, bool]
"""A URL's layers and format, and whether all of its layers are required."""


class LastRead(msgspec.Struct, gc=False):
    """The latest read of one selection by one client. Times are monotonic.

    Attributes:
        time: The time of the latest request, which may be an agent's refresh.
        has_failed: Whether that request failed.
        served_at: When the service itself last got a document, if ``revision`` is not 0.
        revision: The revision of that document.
        changed_at: When it last changed enough for peers to copy it.
    """

    size_bytes: int
    time: float = -math.inf
    has_failed: bool = False
    served_at: float = -math.inf
    revision: int = 0
    changed_at: float = -math.inf


type Reader = tuple[Client, Selection, LastRead]


def size_of(client: Client, selection: Selection) -> int:
    """Estimate a reader's memory in bytes."""
    return READER_BYTES + sum(map(len, client)) + sum(map(len, selection[0]))


def readers_under(readers: Iterable[Reader], prefix: bytes, now: float) -> list[Reader]:
    """Select the readers of any key under a prefix that are recent enough to be remembered."""
    oldest = now - REMEMBERED_SECONDS
    matches: dict[Selection, bool] = {}
    result = []
    for reader in readers:
        _, selection, read = reader
        if (is_match := matches.get(selection)) is None:
            layers = selection[0]
            is_match = matches[selection] = prefix.startswith(layers) or any(
                layer.startswith(prefix) for layer in layers
            )
        if is_match and read.time > oldest:
            result.append(reader)
    return result


class ClientReads:
    """One client's reads, and the sum of their sizes."""

    __slots__ = ("reads", "size_bytes")

    def __init__(self) -> None:
        self.reads: dict[Selection, LastRead] = {}
        self.size_bytes = 0


def readers_of(clients: Mapping[Client, ClientReads]) -> Iterator[Reader]:
    """Yield each read of each client."""
    for client, own in clients.items():
        for selection, read in own.reads.items():
            yield client, selection, read


class ReaderTable:
    """The most recent readers that fit in ``TABLE_BYTES_MAX``.

    Args:
        clock: Returns the monotonic time in seconds.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._clients: OrderedDict[Client, ClientReads] = OrderedDict()
        """The least recent first, as are the reads of each. None of them is empty."""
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
            own = self._clients[client] = ClientReads()
        else:
            self._clients.move_to_end(client)
        known = own.reads.pop(selection, None)
        read = own.reads[selection] = known or self._add(client, own, selection)
        read.time = now = self._clock()
        if read.has_failed != (revision is None) or now >= read.changed_at + RESEND_SECONDS:
            read.has_failed, read.changed_at = revision is None, now
        if revision is not None and not is_refresh:
            read.served_at, read.revision = read.time, revision

    def readers(self) -> Iterator[Reader]:
        """Iterate over the readers, the least recent client first, until the next read."""
        return readers_of(self._clients)

    def under(self, prefix: bytes) -> list[Reader]:
        """Return the readers of any key under a prefix."""
        return readers_under(self.readers(), prefix, self._clock())

    def count_failing(self) -> int:
        """Return the number of readers whose last read was recent, and failed."""
        oldest = self._clock() - FAILING_SECONDS
        reads = (read for own in self._clients.values() for read in own.reads.values())
        return sum(read.has_failed and read.time > oldest for read in reads)

    def _add(self, client: Client, own: ClientReads, selection: Selection) -> LastRead:
        """Make room for a new reader of the most recent client."""
        size_bytes = size_of(client, selection)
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

    def _evict(self, own: ClientReads) -> None:
        selection = next(iter(own.reads))
        read = own.reads.pop(selection)
        own.size_bytes -= read.size_bytes
        self._size_bytes -= read.size_bytes
        self._forgotten_at = max(self._forgotten_at, read.time)
