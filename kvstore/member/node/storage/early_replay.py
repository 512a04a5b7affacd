"""Builds the state while the log is being read, so that a restart needs little extra memory.

The log can be twice as large as the state. Instead of holding it, recovery passes on its committed
entries, which are applied to a snapshot. Raft gets only the end of the log. The snapshot is
verified as it is loaded, and the segments that it covers are not read.

The log names its snapshot only at its end, so the newest file is assumed. If that is wrong, or
anything is corrupt, recovery starts over (``rebuild.py`` handles corruption).
"""

from contextlib import closing

from kvstore.errors import StateError
from kvstore.member.node.identity import BootstrapInfo
from kvstore.member.node.storage.rebuild import Start
from kvstore.member.node.storage.state_factory import StateFactory
from kvstore.store.apply import CommandOutcome, RunOutcome, StateMachine
from kvstore.util.time_slicing import CountedBudget, finish
from raft.codec import decode_configuration
from raft.types import Configuration, Entry, EntryKind, Index, NodeId, SnapshotMeta, Term
from wal.encryption import Keyring
from wal.errors import CorruptError, EncryptionKeyError, FormatError
from wal.format import Metadata
from wal.interfaces import Disk
from wal.recovery import Recovered
from wal.snapshot_file import (
    SnapshotFile,
    read_sections,
    snapshot_index,
    snapshot_name,
    snapshot_names,
)


class EarlyReplay:
    """One attempt to build the state from a snapshot and the entries that recovery passes on.

    Args:
        name: The snapshot file to start from, or "" for the state before the first entry.

    Attributes:
        machine: The state, unless it is not loaded yet or the attempt has failed.
        has_consumed: Whether entries were passed on or skipped, and the recovery lacks them.
    """

    def __init__(
        self, disk: Disk, directory: str, name: str, states: StateFactory, keys: Keyring
    ) -> None:
        self._keys = keys
        self._disk = disk
        self._directory = directory
        self._states = states
        self._file: SnapshotFile | None = None
        self._configuration = Configuration(())
        self._is_started = False
        self.name = name
        self.machine: StateMachine | None = None
        self.has_consumed = False

    def skip_index(self) -> int:
        """Return the index of the snapshot."""
        return snapshot_index(self.name)

    def on_skipped(self) -> None:
        """Note that the recovery will lack the segments that the snapshot covers."""
        self.has_consumed = True

    def consume(self, metadata: Metadata, entries: list[Entry]) -> None:
        """Apply consecutive committed entries, and free the versions that they compact."""
        self.has_consumed = True
        machine = self._load(metadata)
        if machine is None or entries[0].index > machine.applied_index + 1:
            self.machine = None
            return
        budget = CountedBudget(1_000)
        for entry in entries[machine.applied_index + 1 - entries[0].index :]:
            if entry.kind == EntryKind.CONFIGURATION:
                self._configuration = decode_configuration(entry.data)
            result = machine.apply(entry, 0.0)
            if not isinstance(result, CommandOutcome | RunOutcome):
                finish(result, budget)
        finish(machine.store.sweep(budget), budget)
        self._states.revoke_tokens()

    def start(self, recovered: Recovered) -> Start | None:
        """Return the start that matches ``machine``, or None if the attempt has failed."""
        mark = recovered.snapshot_mark
        if not self.has_consumed:
            self.name = marked_name(recovered)
        if recovered.damage is not None or self.name != marked_name(recovered):
            return None
        machine = self._load(recovered.metadata)
        entries = recovered.entries
        before = entries[0].index - 1 if entries else recovered.last_index
        if machine is None or machine.applied_index != before:
            return None
        if (self._file and self._file.meta) != mark:
            return None
        base = SnapshotMeta(Index(before), Term(machine.applied_term), self._configuration)
        return Start(base, self._file, entries, Index(0))

    def _load(self, metadata: Metadata) -> StateMachine | None:
        if self._is_started:
            return self.machine
        self._is_started = True
        if not self.name:
            info = BootstrapInfo.read(metadata.bootstrap, metadata.member_id)
            founders = info.founders
            self._configuration = Configuration(tuple(NodeId(each.ID) for each in founders))
            self.machine = self._states.empty(founders, info.root_hash)
            return self.machine
        path, loader = f"{self._directory}/{self.name}", self._states.loader()
        try:
            with closing(self._disk.open_to_read(path)) as file:
                self._file = read_sections(file, path, loader.feed, keys=self._keys)
            self.machine = finish(loader.finish(), loader.budget)
        except FileNotFoundError, CorruptError, EncryptionKeyError, FormatError, StateError:
            # The next attempt finds the same error, and reports it.
            return None
        self._configuration = self._file.meta.configuration
        return self.machine


def newest_name(disk: Disk, directory: str) -> str:
    """Return the name of the newest snapshot file, or "" if there is none."""
    return max(snapshot_names(disk, directory), default="")


def marked_name(recovered: Recovered) -> str:
    """Return the name of the snapshot file that the log continues, or "" if there is none."""
    return "" if recovered.snapshot_mark is None else snapshot_name(recovered.snapshot_mark)
