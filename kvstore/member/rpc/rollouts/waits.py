"""The instances that wait for a turn, which members note in memory instead of storing them.

A member sends the others the waits that it has heard of since its last tick, so that any member
can list them. The call is MessagePack::

    turns.waits    {process ID: [revision of its report, seconds, or 0 at the end]}  ->  empty

A lost message or a restart needs no repair, because a waiting instance keeps asking. No limit on
turns depends on these notes.
"""

from typing import Final

import msgspec

from kvstore import types as t
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import CallReply, Peers

POLLS_PER_SECOND: Final = 100
"""How often all waiting instances together should ask, apart from their heartbeats."""
SWEEP_SECONDS: Final = 2.0

_WAITS: Final = "turns.waits"
_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(dict[str, tuple[int, int]]).decode


class Waits:
    """At most one note per stored report. It is void once that report changes or expires."""

    def __init__(self, view: NodeStatus, peers: Peers) -> None:
        self._view = view
        self._peers = peers
        self._notes: dict[str, tuple[int, float]] = {}
        """The revision of each waiting process's report, and when its note expires."""
        self._unsent: dict[str, tuple[int, int]] = {}
        self._sweep_at = 0.0
        peers.serve(_WAITS, self._on_waits)
        view.on_tick(self._tick)

    @property
    def are_shared(self) -> bool:
        """Whether all members read these notes. One of 0.14.0 sees only a stored wait."""
        return not self._view.may_have_other_release

    @property
    def pause_ms(self) -> int:
        """How long a waiting instance should pause before it asks again; 0 if few wait."""
        count = len(self._notes)
        return count * 1000 // POLLS_PER_SECOND if count > POLLS_PER_SECOND else 0

    def turn_of(self, report: t.InstanceReport, record: t.KeyValue) -> str:
        """Return an instance's turn, given its stored report."""
        if report.turn or (note := self._notes.get(report.processes[0])) is None:
            return report.turn
        revision, expires_at = note
        is_current = revision == record.mod_revision and self._view.now() < expires_at
        return t.TURN_WAITING if is_current else ""

    def note(self, report: t.InstanceReport, record: t.KeyValue, ttl: int) -> None:
        """Note whether an instance waits, according to the response that it is about to get."""
        process, is_waiting = report.processes[0], report.is_waiting
        if is_waiting or process in self._notes:
            seconds = max(ttl, t.REPORT_TTL_SECONDS) if is_waiting else 0
            self._unsent[process] = record.mod_revision, seconds
            self._set(process, record.mod_revision, seconds)

    def _set(self, process: str, revision: int, seconds: int) -> None:
        if seconds:
            self._notes[process] = revision, self._view.now() + seconds
        else:
            self._notes.pop(process, None)

    def _on_waits(self, body: bytes, reply: CallReply) -> None:
        for process, (revision, seconds) in _decode(body).items():
            self._set(process, revision, seconds)
        reply(b"")

    def _tick(self, now: float) -> None:
        if self._unsent:
            view, body = self._view, _encode(self._unsent)
            self._unsent = {}
            self._peers.call_each(view.others, _WAITS, body, view.timeout_seconds, lambda _: None)
        if now >= self._sweep_at:
            self._sweep_at = now + SWEEP_SECONDS
            self._notes = {process: it for process, it in self._notes.items() if now < it[1]}
