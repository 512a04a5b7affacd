"""Checks that all members have the same state at every index and revision, across restarts.

It also collects the ground truth for the history checkers as members apply entries, before
compaction can discard it.
"""

from typing import TYPE_CHECKING

from kvstore.store.apply.snapshot_writer import Capture
from kvstore.store.watch.events import make_event
from kvstore.types import Event
from tests.checking.violation import ViolationError
from tests.sim.observer import NodeChecker, violation_by

if TYPE_CHECKING:
    from kvstore.store.apply import Applied, StateMachine
    from kvstore.types import KeyValue
    from tests.sim.world import World
    from tests.support.host import Host

SLICE = 1 << 20
"""Larger than any number of versions."""


class States(NodeChecker):
    """Fills ``History.truth`` and ``truth_at``, and detects divergent members.

    Attributes:
        compacted_revision: The highest revision ever compacted.
    """

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._events = world.history.truth
        self._at_index: dict[int, tuple[int, int]] = {}
        """By index: the hash of all effects, and the revision."""
        self._seen: dict[int, tuple[StateMachine, int]] = {}
        """By member: its state machine, and the revision up to which its events were compared."""
        self.compacted_revision = 0

    @property
    def revision(self) -> int:
        """The highest revision that any member applied."""
        return next(reversed(self._events), 1)

    def on_start(self, host: Host) -> None:
        """Compare the state that a member recovered."""
        self._compare_events(host, 0)

    def on_outcome(self, host: Host, outcome: Applied) -> None:
        """Compare the state after an entry was applied."""
        if host.machine.applied_index != outcome.index:
            text = f"has applied entry {outcome.index}, but is at {host.machine.applied_index}"
            raise violation_by(host, "state machine safety", text)
        self._compare_state(host)

    def on_turn(self, host: Host) -> None:
        """Compare the entries applied, or the snapshot installed, in this iteration."""
        machine, seen = self._seen[host.number]
        self._compare_events(host, seen if machine is host.machine else 0)

    def _compare_state(self, host: Host) -> None:
        machine = host.machine
        state = (machine.effects_hash, machine.store.revision)
        known = self._at_index.setdefault(machine.applied_index, state)
        if known != state:
            text = f"has hash and revision {state} at {machine.applied_index}, expected {known}"
            raise violation_by(host, "equality", text)

    def _compare_events(self, host: Host, seen: int) -> None:
        """Compare or record the events of a member's new revisions.

        Args:
            host: The member.
            seen: The last revision already compared; 0 if the whole state is new.
        """
        store = host.machine.store
        if not seen:
            self._compare_state(host)
        self.compacted_revision = max(self.compacted_revision, store.compacted_revision)
        self._seen[host.number] = host.machine, store.revision
        if store.revision <= seen:
            return
        records, _ = store.log_slice(store.log_position(seen + 1), SLICE)
        by_revision: dict[int, list[KeyValue]] = {}
        for record in records:
            by_revision.setdefault(record.mod_revision, []).append(record)
        for revision in range(max(2, seen + 1), store.revision + 1):
            events = [make_event(record) for record in by_revision.get(revision, [])]
            is_new = revision > self.revision
            if is_new:
                self._events[revision] = events
                self.world.history.truth_at[revision] = self.world.loop.now
            recorded = self._events.get(revision, [])
            if is_new or revision > store.compacted_revision:
                same = events == recorded != []
            else:
                # Compaction may keep only part of a revision, which was recorded in full earlier.
                same = all(event in recorded for event in events)
            if not same:
                text = f"has {_shown(events)} at revision {revision}, expected {_shown(recorded)}"
                raise violation_by(host, "equality", text)

    def compare_whole(self) -> None:
        """Check that the members' snapshots are identical once they have converged."""
        contents: dict[bytes, int] = {}
        for host in self.world.cluster.hosts:
            capture = Capture(host.machine)
            contents.setdefault(b"".join(capture.chunks()), host.number)
            capture.close()
        if len(contents) > 1:
            raise ViolationError("equality", f"members {sorted(contents.values())} hold different")


def _shown(events: list[Event]) -> str:
    shown = [
        f"{event.type.name.lower()} {event.kv.key.decode(errors='replace')}"
        f"={event.kv.value[:32].decode(errors='replace')} (version {event.kv.version})"
        for event in events[:8]
        if event.kv is not None
    ]
    return "; ".join(shown) or "nothing"
