"""Copies the notes on failed and expired instances that precede this member's snapshot.

All members derive the same notes from the log (``store/apply/failures.py``), so a member needs each
peer's notes only once. Each note carries the peer's applied index, at which it was still in effect:

- If the peer is ahead, the entries in between will not end the note here either.
- If the peer is behind, one of the entries in between may have ended it. The note then waits for
  the next pull, so that a cleared report does not return.
"""

import math
from collections.abc import Iterator

import msgspec

from kvstore.member.node.peer_notes import Topic
from kvstore.member.node.status import NodeStatus
from kvstore.store.apply.failures import Failure

_Note = tuple[int, Failure]


class ServiceNotes:
    """Lists and merges the notes of this topic."""

    def __init__(self, view: NodeStatus) -> None:
        self._view = view

    def topic(self) -> Topic[_Note]:
        """Return the topic."""
        return Topic(msgspec.msgpack.Decoder(_Note).decode, self._changed_since, self._merge)

    def _changed_since(self, since: float) -> Iterator[_Note]:
        if since > -math.inf:
            return
        log = self._view.machine.failures
        for note in [*reversed(log.services.values()), *reversed(log.expired.values())]:
            # Entries are applied between two pages.
            machine = self._view.machine
            if machine.failures.note_like(note) == note:
                yield machine.applied_index, note

    def _merge(self, indexed: _Note, _as_of: float) -> bool:
        (index, note), machine = indexed, self._view.machine
        # This member makes a later note itself, when it applies that revision.
        if note.revision > machine.store.revision or machine.failures.note_like(note) == note:
            return True
        if index < machine.failures.clearing_index:
            return False
        machine.failures.add_copy(note)
        return True
