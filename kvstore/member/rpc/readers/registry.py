"""The readers of the whole cluster, merged from the members' tables on request.

Nothing goes through Raft. A member responds to the peer call with this MessagePack map, to which
later versions may add fields::

    {"complete_seconds": 86400.0,
     "readers": [{"user": "shop", "address": "10.0.0.7", "prefixes": [b"config/shop/"],
                  "format": "json", "is_required": false, "age_seconds": 1.5, "revision": 42,
                  "has_failed": false, "served_age_seconds": 3600.0}]}

Times are sent as ages, so the members' clocks need not agree. ``served_age_seconds`` is the age of
the read that got ``revision``. It is nil if no read has succeeded.

The same rows are the notes that members copy from each other (``node/peer_notes.py``). A listing
asks the peers only for their own reads, and adds this member's copies. The copies do not move
``complete_since``, because a member that crashed may have served a read after the last copy.
"""

import math
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

import msgspec

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.peer_notes import PeerNotes, Topic
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import CallReply, PeerResponses, Peers
from kvstore.member.rpc.readers.copies import ReaderCopies
from kvstore.member.rpc.readers.forgotten import Forgetting, ForgottenReaders
from kvstore.member.rpc.readers.table import (
    REMEMBERED_SECONDS,
    LastRead,
    Reader,
    ReaderTable,
    readers_under,
    size_of,
)
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.util.time_slicing import Budget, Sliced

PEER_SECONDS_MAX: Final = 1.0
SILENT_SECONDS: Final = 10.0
"""How long a member is skipped after a timeout, so that it does not delay every write."""

_METHOD: Final = "config.readers"
_FORGET: Final = "config.forget"
_UNREACHABLE: Final = "it is unreachable"
_STEP: Final = 64


class _Row(msgspec.Struct, gc=False):
    user: str
    address: str
    prefixes: tuple[bytes, ...]
    format: str
    is_required: bool
    age_seconds: float
    revision: int
    has_failed: bool
    served_age_seconds: float | None = None


class _MemberReaders(msgspec.Struct, gc=False):
    complete_seconds: float
    readers: list[_Row]


_decode: Final = msgspec.msgpack.Decoder(_MemberReaders).decode
_decode_row: Final = msgspec.msgpack.Decoder(_Row).decode
_decode_forgetting: Final = msgspec.msgpack.Decoder(Forgetting).decode


class ReaderRegistry:
    """Serves this member's table to its peers, and collects theirs. It does not authorize.

    Args:
        wall_clock: Returns Unix time.
    """

    def __init__(
        self,
        access: SystemAccess,
        view: NodeStatus,
        peers: Peers,
        notes: PeerNotes,
        wall_clock: Callable[[], float],
    ) -> None:
        self._access = access
        self._view = view
        self._peers = peers
        self._notes = notes
        self._wall_clock = wall_clock
        self._silent_until: dict[int, float] = {}
        self.table = ReaderTable(view.now)
        self._copies = ReaderCopies(view.now, lambda: len(view.roster.members))
        peers.serve(_METHOD, self._on_request)
        notes.share("readers", Topic(_decode_row, self._changed_since, self._copy))
        self._forgotten = forgotten = ForgottenReaders(view.now)
        peers.serve(_FORGET, self._on_forget)
        notes.share(
            "forgotten", Topic(_decode_forgetting, forgotten.changed_since, forgotten.merge)
        )

    async def forget(self, prefix: bytes, address: str) -> None:
        """Omit an address's reads so far. A peer that misses this call copies the note later."""
        note = Forgetting(prefix, address)
        self._forgotten.merge(note, self._view.now())
        body, others = msgspec.msgpack.encode(note), self._view.others
        await self._access.outcome(
            partial(self._peers.call_each, others, _FORGET, body, PEER_SECONDS_MAX)
        )

    def _on_forget(self, body: bytes, reply: CallReply) -> None:
        self._forgotten.merge(_decode_forgetting(body), self._view.now())
        reply(b"")

    async def under(self, prefix: bytes) -> t.ConfigReadersResponse:
        """List the readers of any key under a prefix."""
        await self._notes.wait_copied()
        view, now = self._view, self._view.now()
        self._silent_until = {each: end for each, end in self._silent_until.items() if end > now}
        others = view.others
        asked = [each for each in others if each not in self._silent_until]
        responses: PeerResponses = await self._access.outcome(
            partial(self._peers.call_each, asked, _METHOD, prefix, PEER_SECONDS_MAX)
        )
        tables, missing = [self._own(prefix)], []
        copies = readers_under(self._copies.readers(), prefix, view.now())
        for member in others:
            result = self._result(member, responses.get(member))
            if isinstance(result, str):
                missing.append(f"{view.named(member)}: {result}")
            else:
                tables.append(result)
        wall = self._wall_clock()
        readers = await self._access.sliced(
            partial(_merged, tables, copies, self._forgotten, view.now(), wall)
        )
        since = 0 if missing else _milliseconds(wall - min(e.complete_seconds for e in tables))
        return t.ConfigReadersResponse(self._access.backend.header(), readers, since, missing)

    def _own(self, prefix: bytes) -> _MemberReaders:
        now = self._view.now()
        rows = [_row(each, now) for each in self.table.under(prefix)]
        return _MemberReaders(now - self.table.complete_since, rows)

    def _on_request(self, prefix: bytes, reply: CallReply) -> None:
        reply(msgspec.msgpack.encode(self._own(prefix)))

    def _changed_since(self, since: float) -> Iterator[_Row]:
        """Yield this member's own readers, the most recent first, and then its copies."""
        own = [each for each in self.table.readers() if each[2].changed_at >= since]
        copies = [each for each in self._copies.readers() if each[2].changed_at >= since]
        for reader in (*reversed(own), *copies):
            yield _row(reader, self._view.now())

    def _copy(self, row: _Row, as_of: float) -> bool:
        client, selection = (row.user, row.address), (row.prefixes, row.format, row.is_required)
        read = LastRead(size_of(client, selection), as_of - row.age_seconds, row.has_failed)
        if row.served_age_seconds is not None:
            read.served_at, read.revision = as_of - row.served_age_seconds, row.revision
        if row.age_seconds < REMEMBERED_SECONDS:
            self._copies.merge(client, selection, read)
        return True

    def _result(self, member: int, response: bytes | KvError | None) -> _MemberReaders | str:
        """Return a peer's readers, or why they are unknown."""
        if isinstance(response, bytes):
            try:
                return _decode(response)
            except msgspec.DecodeError:
                return "its response is malformed"
        if response is not None and ErrorKind.TIMEOUT.matches(response):
            self._silent_until[member] = self._view.now() + SILENT_SECONDS
        return _UNREACHABLE


def _row(reader: Reader, now: float) -> _Row:
    (user, address), selection, read = reader
    served_age = now - read.served_at if read.revision else None
    return _Row(
        user, address, *selection, now - read.time, read.revision, read.has_failed, served_age
    )


def _merged(
    tables: list[_MemberReaders],
    copies: list[Reader],
    forgotten: ForgottenReaders,
    now: float,
    wall: float,
    budget: Budget,
) -> Sliced[list[t.ConfigReader]]:
    """Combine the reads that one client has made through several members."""
    rows = [row for each in tables for row in each.readers]
    for start in range(0, len(copies), _STEP):
        rows += [_row(each, now) for each in copies[start : start + _STEP]]
        if budget.spent():
            yield
    rows.sort(key=lambda row: row.age_seconds)
    readers: dict[tuple[object, ...], t.ConfigReader] = {}
    served_ages: dict[tuple[object, ...], float] = {}
    for count, row in enumerate(rows, 1):
        if not count % _STEP and budget.spent():
            yield
        if forgotten.covers(row.address, row.prefixes, row.age_seconds):
            continue
        key = row.user, row.address, row.prefixes, row.format, row.is_required
        if (reader := readers.get(key)) is None:
            reader = readers[key] = t.ConfigReader(
                row.user, row.address, list(row.prefixes), row.format, row.is_required
            )
            if row.has_failed:
                reader.failed, reader.time = True, _milliseconds(wall - row.age_seconds)
        age = row.served_age_seconds
        if age is not None and age < served_ages.get(key, math.inf):
            served_ages[key], reader.revision = age, row.revision
            reader.time = max(reader.time, _milliseconds(wall - age))
    return list(readers.values())


def _milliseconds(seconds: float) -> int:
    return round(seconds * 1000)
