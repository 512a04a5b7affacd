"""The approximate last use of each service token, which never goes through Raft.

Each member records the uses that it sees, and copies those of its peers (``node/peer_notes.py``),
also before a listing. The times therefore survive a rolling restart, but not an outage of all
members.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

import msgspec

from kvstore.member.node.peer_notes import PeerNotes, Topic
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import PeerResponses, Peers

PRUNE_SECONDS: Final = 60.0
PEER_SECONDS_MAX: Final = 1.0

_METHOD: Final = "auth.last_use"
_Use = tuple[bytes, float]
"""A token's digest, and a Unix time."""


class LastUse:
    """One member's record of token use.

    Args:
        wall_clock: Returns Unix time.

    Attributes:
        times: Unix times by token digest.
    """

    def __init__(
        self, view: NodeStatus, peers: Peers, notes: PeerNotes, wall_clock: Callable[[], float]
    ) -> None:
        self._view = view
        self._peers = peers
        self._wall_clock = wall_clock
        self._next_prune = view.now() + PRUNE_SECONDS
        self.times: dict[bytes, float] = {}
        peers.serve(_METHOD, lambda _, reply: reply(msgspec.msgpack.encode(self.times)))
        decode = msgspec.msgpack.Decoder(_Use).decode
        notes.share("tokens", Topic(decode, self._used_since, self._merge_use))
        view.on_tick(self._tick)

    def merge(self, then: Callable[[], None]) -> None:
        """Merge the times of the peers that respond in time, and then call ``then``."""

        def responded(responses: PeerResponses) -> None:
            for response in responses.values():
                if isinstance(response, bytes):
                    with suppress(msgspec.DecodeError):
                        for use in _uses_in(response):
                            self._merge_use(use)
            then()

        self._peers.call_each(self._view.others, _METHOD, b"", PEER_SECONDS_MAX, responded)

    def _used_since(self, since: float) -> Iterable[_Use]:
        oldest = self._wall_clock() - (self._view.now() - since)
        return [(digest, time) for digest, time in self.times.items() if time >= oldest]

    def _merge_use(self, use: _Use, _as_of: float = 0.0) -> bool:
        digest, time = use
        self.times[digest] = max(time, self.times.get(digest, 0.0))
        return True

    def _tick(self, now: float) -> None:
        """Forget the deleted tokens, but not while merging: a starting member may lag behind."""
        if now >= self._next_prune and not self._view.is_leaderless:
            self._next_prune = now + PRUNE_SECONDS
            known = self._view.machine.auth.services.by_digest
            self.times = {digest: time for digest, time in self.times.items() if digest in known}


def _uses_in(response: bytes) -> Iterable[_Use]:
    return msgspec.msgpack.decode(response, type=dict[bytes, float]).items()
