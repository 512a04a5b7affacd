"""The readers of the whole cluster, merged from the members' tables on request.

Nothing goes through Raft. A member responds to the peer call with this MessagePack map, to which
later versions may add fields::

    {"complete_seconds": 86400.0,
     "readers": [{"user": "shop", "address": "10.0.0.7", "prefixes": [b"shop/"], "format": "json",
                  "is_required": false, "age_seconds": 1.5, "revision": 42, "has_failed": false,
                  "served_age_seconds": 3600.0}]}

Times are sent as ages, so the members' clocks need not agree. ``served_age_seconds`` is the age of
the read that got ``revision``. Version 0.7.0 omits it, and counts an agent's refresh as a read, so
its revisions are disregarded.
"""

import math
from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import PeerResponses, Peers
from kvstore.member.rpc.readers.table import ReaderTable
from kvstore.member.rpc.rollouts.access import SystemAccess
from kvstore.util.time_slicing import Budget, Sliced

PEER_SECONDS_MAX: Final = 1.0
SILENT_SECONDS: Final = 10.0
"""How long a member is skipped after a timeout, so that it does not delay every write."""

_METHOD: Final = "config.readers"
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


class ReaderRegistry:
    """Serves this member's table to its peers, and collects theirs. It does not authorize.

    Args:
        wall_clock: Returns Unix time.
    """

    def __init__(
        self, access: SystemAccess, view: NodeStatus, peers: Peers, wall_clock: Callable[[], float]
    ) -> None:
        self._access = access
        self._view = view
        self._peers = peers
        self._wall_clock = wall_clock
        self._silent_until: dict[int, float] = {}
        self.table = ReaderTable(view.now)
        peers.serve(_METHOD, lambda prefix, reply: reply(msgspec.msgpack.encode(self._own(prefix))))

    async def under(self, prefix: bytes) -> t.ConfigReadersResponse:
        """List the readers of any key under a prefix."""
        view, now = self._view, self._view.now()
        self._silent_until = {each: end for each, end in self._silent_until.items() if end > now}
        others = view.others
        asked = [each for each in others if each not in self._silent_until]
        responses: PeerResponses = await self._access.outcome(
            partial(self._peers.call_each, asked, _METHOD, prefix, PEER_SECONDS_MAX)
        )
        tables, missing = [self._own(prefix)], []
        for member in others:
            result = self._result(member, responses.get(member))
            if isinstance(result, str):
                missing.append(f"{view.named(member)}: {result}")
            else:
                tables.append(result)
        wall = self._wall_clock()
        readers = await self._access.sliced(partial(_merged, tables, wall))
        since = 0 if missing else _milliseconds(wall - min(e.complete_seconds for e in tables))
        return t.ConfigReadersResponse(self._access.backend.header(), readers, since, missing)

    def _own(self, prefix: bytes) -> _MemberReaders:
        now = self._view.now()
        rows = [
            _Row(
                user,
                address,
                *selection,
                now - read.time,
                read.revision,
                read.has_failed,
                now - read.served_at if read.revision else None,
            )
            for (user, address), selection, read in self.table.under(prefix)
        ]
        return _MemberReaders(now - self.table.complete_since, rows)

    def _result(self, member: int, response: bytes | KvError | None) -> _MemberReaders | str:
        """Return a peer's readers, or why they are unknown."""
        if isinstance(response, bytes):
            try:
                return _decode(response)
            except msgspec.DecodeError:
                return "its response is malformed"
        if response is not None and response.code is Code.UNIMPLEMENTED:
            return "it runs a version before 0.7.0"
        if response is not None and ErrorKind.TIMEOUT.matches(response):
            self._silent_until[member] = self._view.now() + SILENT_SECONDS
        return _UNREACHABLE


def _merged(
    tables: list[_MemberReaders], wall: float, budget: Budget
) -> Sliced[list[t.ConfigReader]]:
    """Combine the reads that one client has made through several members."""
    rows = sorted((row for each in tables for row in each.readers), key=lambda row: row.age_seconds)
    readers: dict[tuple[object, ...], t.ConfigReader] = {}
    served_ages: dict[tuple[object, ...], float] = {}
    for count, row in enumerate(rows, 1):
        if not count % _STEP and budget.spent():
            yield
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
