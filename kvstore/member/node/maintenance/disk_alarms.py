"""Ends the NOSPACE alarm of a member with a full disk that is not connected to the leader.

The leader normally clears that alarm in response to the member's report (``disk_space.py``). A
stopped or disconnected member sends none, and an alarm does not record its cause. Each member that
has received such a report therefore remembers the cause for as long as the alarm lasts, and repeats
it to the leader. Alarms with other causes, such as a member's memory limit, are left alone.
"""

from collections.abc import Callable
from typing import Final

import msgspec

from kvstore.member.node.maintenance.alarms import Alarms
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import CallReply, Peers
from kvstore.types import AlarmType
from raft.types import NO_NODE

CHECK_SECONDS: Final = 1.0

_CAUSE: Final = "disk.alarm"
"""The peer call. The request is the ID of a member whose full disk caused its alarm."""

_encode = msgspec.msgpack.Encoder().encode
_decode_member = msgspec.msgpack.Decoder(int).decode


class DiskAlarms:
    """Tracks the active alarms that a full disk caused.

    Args:
        is_needed: Returns, on the leader, whether commits depend on a member; None if unknown.
    """

    def __init__(
        self,
        view: NodeStatus,
        peers: Peers,
        alarms: Alarms,
        is_needed: Callable[[int], bool | None],
    ) -> None:
        self._view = view
        self._peers = peers
        self._alarms = alarms
        self._is_needed = is_needed
        self._members: set[int] = set()
        self._next_check = 0.0
        peers.serve(_CAUSE, self._on_cause)
        view.on_tick(self._tick)

    def note_full(self, member: int) -> None:
        """Record that a member's disk is full. This counts only for an alarm that is active now."""
        self._members.add(member)

    def _on_cause(self, body: bytes, reply: CallReply) -> None:
        self.note_full(_decode_member(body))
        reply(b"")

    def _tick(self, now: float) -> None:
        view = self._view
        self._members &= {
            each.memberID
            for each in view.machine.alarms
            if each.alarm == AlarmType.NOSPACE and each.memberID != view.member_id
        }
        if now < self._next_check or view.leader == NO_NODE:
            return
        self._next_check = now + CHECK_SECONDS
        for member in sorted(self._members):
            if not view.leads:
                body = _encode(member)
                self._peers.call(view.leader, _CAUSE, body, view.timeout_seconds, lambda _: None)
            # A connected member gets a verdict first, or it would raise the alarm again.
            elif not view.is_linked(member) and self._is_needed(member) is False:
                self._alarms.clear_no_space(member)
