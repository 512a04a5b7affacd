"""The approximate last use of each service token, which never goes through Raft.

Each member records the uses that it sees, and merges those of its peers periodically and before a
listing. The times therefore survive a rolling restart, but not an outage of all members.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

import msgspec

from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import PeerResponses, Peers

MERGE_SECONDS: Final = 60.0
PEER_SECONDS_MAX: Final = 1.0

_METHOD: Final = "auth.last_use"
_decode: Final = msgspec.msgpack.Decoder(dict[bytes, float]).decode


class LastUse:
    """One member's record of token use.

    Attributes:
        times: Unix times by token digest.
    """

    def __init__(self, view: NodeStatus, peers: Peers) -> None:
        self._view = view
        self._peers = peers
        self._next_merge = 0.0
        self.times: dict[bytes, float] = {}
        peers.serve(_METHOD, lambda _, reply: reply(msgspec.msgpack.encode(self.times)))
        view.on_tick(self._tick)

    def merge(self, then: Callable[[], None]) -> None:
        """Merge the times of the peers that respond in time, and then call ``then``."""

        def responded(responses: PeerResponses) -> None:
            known = [self.times]
            for response in responses.values():
                if isinstance(response, bytes):
                    with suppress(msgspec.DecodeError):
                        known.append(_decode(response))
            self.times = {
                digest: latest
                for digest in self._view.machine.auth.services.by_digest
                if (latest := max(times.get(digest, 0.0) for times in known))
            }
            then()

        self._peers.call_each(self._view.others, _METHOD, b"", PEER_SECONDS_MAX, responded)

    def _tick(self, now: float) -> None:
        is_needed = self._view.machine.auth.services.tokens and not self._view.is_leaderless
        if is_needed and now >= self._next_merge:
            self._next_merge = now + MERGE_SECONDS
            self.merge(lambda: None)
