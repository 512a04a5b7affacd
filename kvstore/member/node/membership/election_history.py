"""Passes recent leader changes to peers, so that the count survives each member's restart.

Otherwise, ``doctor`` would miss a fault that crashes each leader in turn.
"""

from typing import Final

import msgspec

from kvstore.member.node.replication.elections import Elections
from kvstore.member.node.transport.peers import CallReply, Peers

_CHANGES: Final = "leader.changes"
_CALL_SECONDS: Final = 1.0


class ElectionHistory:
    """Sends this member's recent leader changes over each new link, and merges those of peers."""

    def __init__(self, peers: Peers, elections: Elections) -> None:
        self._peers = peers
        self._elections = elections
        peers.serve(_CHANGES, self._on_changes)

    def on_link(self, member: int, *, up: bool) -> None:
        """Send the changes to a member that has connected."""
        if up and (ages := self._elections.recent_ages()):
            body = msgspec.msgpack.encode(ages)
            self._peers.call(member, _CHANGES, body, _CALL_SECONDS, lambda _: None)

    def _on_changes(self, body: bytes, reply: CallReply) -> None:
        self._elections.merge(msgspec.msgpack.decode(body, type=dict[int, float]))
        reply(b"")
