"""Checks that every member names the author of each authenticated write, and each expiry."""

from typing import TYPE_CHECKING

from kvstore.store import commands
from kvstore.store.apply.attribution import FORMAT_WITH_AUTHORS
from kvstore.store.mvcc.revision_log import EXPIRY
from tests.sim.observer import NodeChecker, violation_by

if TYPE_CHECKING:
    from kvstore.store.apply import Applied
    from raft.types import Entry
    from tests.sim.world import World
    from tests.support.host import Host


class Authors(NodeChecker):
    """Takes each revision's author from the log, and compares it with what members store."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._entries: dict[int, Entry] = {}
        self._authors: dict[int, str] = {}
        """By revision. An empty name means that none may be recorded."""
        self._index = 0
        self._revision = 1

    def on_committed(self, _: Host, entries: list[Entry]) -> None:
        """Remember the entries until they are applied."""
        self._entries.update({entry.index: entry for entry in entries if entry.index > self._index})

    def on_outcome(self, host: Host, outcome: Applied) -> None:
        """Note and check the revisions of an entry that is applied for the first time."""
        entry, machine = self._entries.pop(outcome.index, None), host.machine
        if entry is None:
            return
        revisions = range(self._revision + 1, machine.store.revision + 1)
        self._index, self._revision = outcome.index, machine.store.revision
        if not revisions:
            return
        command = commands.decode(entry.data)
        if machine.auth.enabled and machine.state_format >= FORMAT_WITH_AUTHORS:
            is_expiry = command.kind == commands.Kind.LEASE_EXPIRE
            self._authors |= dict.fromkeys(revisions, EXPIRY if is_expiry else command.user)
        elif not (machine.policies or command.message or command.commit):
            self._authors |= dict.fromkeys(revisions, "")
        self._compare(host, revisions.start)

    def on_start(self, host: Host) -> None:
        """Compare the versions that a member recovered."""
        self._compare(host, 0)

    def on_installed(self, host: Host, *_: object) -> None:
        """Compare the versions in an installed snapshot."""
        self._compare(host, 0)

    def _compare(self, host: Host, first: int) -> None:
        store = host.machine.store
        for record in store.log_slice(store.log_position(first), store.log_end)[0]:
            attribution = store.attribution_of(record.mod_revision)
            actual = "" if attribution is None else attribution.user
            if actual != (expected := self._authors.get(record.mod_revision, actual)):
                text = f"names {actual!r} for revision {record.mod_revision}, not {expected!r}"
                raise violation_by(host, "author", text)
