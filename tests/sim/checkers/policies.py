"""Checks every write against the policy in effect, and every member's history against a model."""

from bisect import bisect_right
from typing import TYPE_CHECKING

from kvstore.store import commands
from kvstore.store.apply import CommandOutcome
from kvstore.store.mvcc.history import versions_of
from kvstore.types import (
    CompactionRequest,
    CompactionResponse,
    PolicyDeleteRequest,
    PolicyDeleteResponse,
    PolicySetRequest,
    PolicySetResponse,
    accumulated_rules,
)
from tests.kvstore.store.apply.retention_model import Model, Write, history_of
from tests.sim.observer import NodeChecker, violation_by
from tests.sim.workloads.policies import KEYS
from tests.support.host import EPOCH_SECONDS

if TYPE_CHECKING:
    from kvstore.store.apply import Applied
    from raft.types import Entry
    from tests.sim.world import World
    from tests.support.host import Host

_TRIMMING = (CompactionResponse, PolicySetResponse, PolicyDeleteResponse)
EARLY_MILLISECONDS_MAX = 1000
"""Allows for the error of clock samples."""


class Policies(NodeChecker):
    """Follows the log as it is first applied, for the keys of the workload ``policies``."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._model = Model(KEYS)
        self._true_model = Model(KEYS)
        """The same history, which expires by the true time."""
        self._true_model.policies = self._model.policies
        self._entries: dict[int, Entry] = {}
        self._hints: dict[bytes, dict[int, str]] = {key: {0: ""} for key in KEYS}
        """The hint of each version, by key and revision."""
        self._index = 0
        self._dropped = [(0, dict(self._model.dropped))]
        """From each index on, the number of each key's versions that are gone."""

    def on_committed(self, _: Host, entries: list[Entry]) -> None:
        """Remember the entries until they are applied."""
        self._entries.update({entry.index: entry for entry in entries if entry.index > self._index})

    def on_outcome(self, host: Host, outcome: Applied) -> None:
        """Check a new entry's writes, and the history after a compaction or policy change."""
        trims = isinstance(outcome, CommandOutcome) and isinstance(outcome.response, _TRIMMING)
        if outcome.index > self._index:
            self._index = outcome.index
            entry = self._entries.pop(outcome.index)
            if trims:
                self._trim(host, commands.decode(entry.data))
            elif host.machine.store.revision > self._model.revision:
                self._record_writes(host, commands.decode(entry.data))
        if trims:
            self.on_start(host)

    def on_start(self, host: Host) -> None:
        """Compare a member's history of each key with the model."""
        store = host.machine.store
        at = bisect_right(self._dropped, host.machine.applied_index, key=lambda pair: pair[0])
        for key, dropped in self._dropped[at - 1][1].items():
            writes = self._model.writes[key][dropped:]
            expected = [write for write in writes if write.revision <= store.revision]
            actual = history_of(store, key)
            if actual != expected:
                raise violation_by(
                    host, "history", f"has {actual} for {key!r}, expected {expected}"
                )
            for record in (each.record for each in versions_of(store, key, 0, len(actual) + 1)):
                hint, written = store.hints.of(record), self._hints[key][record.mod_revision]
                if hint != written:
                    raise violation_by(
                        host, "history", f"has the hint {hint!r} for {record}, not {written!r}"
                    )

    def on_installed(self, host: Host, *_: object) -> None:
        """Compare the history in an installed snapshot."""
        self.on_start(host)

    def _true_time(self) -> int:
        return int((EPOCH_SECONDS + self.world.cluster.loop.now) * 1000)

    def _trim(self, host: Host, command: commands.Command) -> None:
        model = self._model
        match commands.decode_body(command):
            case CompactionRequest(revision):
                model.compacted = revision
            case PolicySetRequest(policy) if policy is not None:
                model.policies[policy.prefix] = policy
            case PolicyDeleteRequest(prefix):
                del model.policies[prefix]
        model.trim(command.time)
        self._dropped.append((self._index, dict(model.dropped)))
        self._true_model.compacted = model.compacted
        self._true_model.trim(self._true_time() + EARLY_MILLISECONDS_MAX)
        for key in KEYS:
            if model.dropped[key] > self._true_model.dropped[key]:
                write = model.writes[key][model.dropped[key] - 1]
                raise violation_by(host, "time", f"expired {write} of {key!r} early")

    def _record_writes(self, host: Host, command: commands.Command) -> None:
        model, store = self._model, host.machine.store
        records, _ = store.log_slice(store.log_position(model.revision + 1), 1 << 20)
        model.revision = store.revision
        for record in records:
            if record.key not in KEYS:
                continue
            value = record.value if record.version else None
            hints = self._hints[record.key]
            hint = dict(command.hints).get(record.key, next(reversed(hints.values())))
            hints[record.mod_revision] = hint if record.version else ""
            write = Write(record.mod_revision, value, store.time, command.message)
            model.writes[record.key].append(write)
            self._true_model.writes[record.key].append(write._replace(time=self._true_time()))
            policy = accumulated_rules(record.key, model.policies.values())
            is_invalid = policy.schema and value is not None and not value.isdigit()
            if is_invalid or (policy.require_message and not command.message):
                raise violation_by(
                    host, "policy", f"stored {write} in {record.key!r} despite {policy}"
                )
