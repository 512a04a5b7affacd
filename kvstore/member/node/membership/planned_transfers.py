"""Announces planned leadership transfers, so that ``doctor`` does not report them as failures."""

from typing import Final

import msgspec

from kvstore.member.node.replication.elections import Elections
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import CallReply, Peers

_PLANNED: Final = "leader.planned"
_CALL_SECONDS: Final = 1.0


class PlannedTransfers:
    """Sends and receives the announcements."""

    def __init__(self, view: NodeStatus, peers: Peers, elections: Elections) -> None:
        self._view = view
        self._peers = peers
        self._elections = elections
        peers.serve(_PLANNED, self._on_announcement)

    def announce(self) -> None:
        """Tell the connected members that this leader is about to transfer its leadership.

        Nothing waits for a response. A member that misses the call only counts one more leader
        change.
        """
        view = self._view
        self._elections.on_announcement(view.member_id)
        own_id = msgspec.msgpack.encode(view.member_id)
        for member in filter(view.is_linked, view.others):
            self._peers.call(member, _PLANNED, own_id, _CALL_SECONDS, lambda _: None)

    def _on_announcement(self, body: bytes, reply: CallReply) -> None:
        self._elections.on_announcement(msgspec.msgpack.decode(body, type=int))
        reply(b"")
