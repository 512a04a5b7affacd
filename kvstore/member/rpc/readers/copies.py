"""The readers that a member has copied from its peers, which outlast those members' restarts."""

from collections.abc import Callable, Iterator

from sortedcontainers import SortedList

from kvstore.member.rpc.readers import table
from kvstore.member.rpc.readers.table import Client, LastRead, Reader, Selection

type _Dated = tuple[float, Client, Selection]


class ReaderCopies:
    """The most recent readers that fit in the tables of all members together.

    Copies arrive in any order, so the time of a read decides which to evict, not its arrival.

    Args:
        clock: Returns the monotonic time in seconds.
        members: Returns the number of members.
    """

    def __init__(self, clock: Callable[[], float], members: Callable[[], int]) -> None:
        self._clock = clock
        self._members = members
        self._clients: dict[Client, table.ClientReads] = {}
        """None of them is empty."""
        self._by_time: SortedList[_Dated] = SortedList()
        """Exactly the reads in ``_clients``."""
        self._size_bytes = 0

    def readers(self) -> Iterator[Reader]:
        """Iterate over the readers, until the next merge."""
        return table.readers_of(self._clients)

    def merge(self, client: Client, selection: Selection, copy: LastRead) -> None:
        """Remember the latest request and the latest response that are known of a reader."""
        own = self._clients.setdefault(client, table.ClientReads())
        read = own.reads.get(selection)
        if read is None:
            read = own.reads[selection] = LastRead(copy.size_bytes)
            own.size_bytes += read.size_bytes
            self._size_bytes += read.size_bytes
        if copy.revision and copy.served_at > read.served_at:
            read.served_at, read.revision = copy.served_at, copy.revision
        if copy.time <= read.time:
            return
        self._by_time.discard((read.time, client, selection))
        self._by_time.add((copy.time, client, selection))
        if (
            copy.has_failed != read.has_failed
            or copy.time >= read.changed_at + table.RESEND_SECONDS
        ):
            read.changed_at = self._clock()
        read.time, read.has_failed = copy.time, copy.has_failed
        self._make_room(client, own)

    def _make_room(self, client: Client, own: table.ClientReads) -> None:
        members = max(self._members(), 1)
        while own.size_bytes > members * table.CLIENT_BYTES_MAX:
            self._evict(client, min(own.reads, key=lambda each: own.reads[each].time))
        while self._size_bytes > members * table.TABLE_BYTES_MAX:
            _, oldest_client, selection = self._by_time[0]
            self._evict(oldest_client, selection)

    def _evict(self, client: Client, selection: Selection) -> None:
        own = self._clients[client]
        read = own.reads.pop(selection)
        self._by_time.remove((read.time, client, selection))
        own.size_bytes -= read.size_bytes
        self._size_bytes -= read.size_bytes
        if not own.reads:
            del self._clients[client]
