"""The keys that hold reports and rollouts.

::

    __kvstore/reports/<user>/<name>/<hash of prefixes>   InstanceReport, under its lease
    __kvstore/rollouts/<prefix>                          Rollout in progress, without values
    __kvstore/candidates/<key>                           a value, written with its rollout
    __kvstore/drivers/<prefix>                           the driver's token, under its lease
    __kvstore/checks/<prefix>                            empty, while the leader waits for a check
    __kvstore/restored                                   empty, written by the latest restore
    __kvstore/results/<prefix>                           the prefix's last finished Rollout
    __kvstore/history/<prefix> NUL <start revision>      one of its last 50, with parts of values

Records are JSON arrays of their fields. Anyone with write permission on the namespace can store
something else there, so a record that does not decode is ignored.
"""

import hashlib
from collections.abc import Iterable
from typing import Final, NamedTuple
from urllib.parse import quote

import msgspec

from kvstore import types as t
from kvstore.errors import ErrorKind
from kvstore.store.mvcc.change_index import ROLLOUT_HISTORY
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.mvcc.store import Store

REPORTS: Final = t.SYSTEM_PREFIX + b"reports/"
EXITS: Final = t.SYSTEM_PREFIX + b"exits/"
"""The last report of each process that removed it, until that report's lease expires."""
ROLLOUTS: Final = t.ROLLOUTS_PREFIX
DRIVERS: Final = t.SYSTEM_PREFIX + b"drivers/"
CHECKS: Final = t.SYSTEM_PREFIX + b"checks/"
RESULTS: Final = t.SYSTEM_PREFIX + b"results/"
HISTORY: Final = ROLLOUT_HISTORY

ENDINGS: Final = {
    t.RolloutAction.COMMIT: t.RolloutState.COMMITTED,
    t.RolloutAction.ROLL_BACK: t.RolloutState.ROLLED_BACK,
    t.RolloutAction.ABORT: t.RolloutState.ABORTED,
}

encode: Final = msgspec.json.Encoder().encode
_decode_report: Final = msgspec.json.Decoder(t.InstanceReport).decode
_decode_rollout: Final = msgspec.json.Decoder(t.Rollout).decode


class StoredRollout(NamedTuple):
    """A rollout and the key version that it was decoded from, and whether it is a copy."""

    rollout: t.Rollout
    record: t.KeyValue
    is_foreign: bool = False

    def is_current(self, store: Store) -> bool:
        """Return whether this is still the record's latest version."""
        return mod_revision(store, self.record.key) == self.record.mod_revision

    def state(self, store: Store, revision: int = 0) -> t.RolloutState:
        """Return the rollout's state, which depends on whether a command is attached."""
        rollout = self.rollout
        if not rollout.in_progress:
            return rollout.state
        needs_command = rollout.has_check or not rollout.by_leader
        lacks_command = needs_command and store.get(DRIVERS + rollout.prefix, revision) is None
        if lacks_command or rollout.awaits_approval:
            return t.RolloutState.PAUSED
        return t.RolloutState.RUNNING

    def digest(self) -> str:
        """Identify the diff and how it is tried. Revisions stand for values: see ``conflict``."""
        rollout = self.rollout
        changes = [(each.key, each.base_revision, each.deleted) for each in rollout.changes]
        fields = (rollout.id, self.record.create_revision, changes, rollout.steps, rollout.bake_ms)
        # Unused options are omitted, so that a stored rollout keeps the digest that was reviewed.
        options = []
        if rollout.no_health:
            options.append("no_health")
        if rollout.has_check:
            options.append("has_check")
        if rollout.require_traffic:
            options.append("require_traffic")
        judging = "".join(options + rollout.ignore).encode()
        return hashlib.blake2b(encode(fields) + judging, digest_size=16).hexdigest()

    def conflict(self, store: Store) -> str:
        """Return why the rollout can no longer be committed, or an empty string."""
        if mod_revision(store, t.RESTORED_KEY) > self.record.create_revision:
            return "the cluster was restored from a backup"
        if self.is_foreign:
            return "it was copied from another cluster"
        for change in self.rollout.changes:
            if mod_revision(store, change.key) != change.base_revision:
                return f"{text_of(change.key)} was changed by another write"
            written = mod_revision(store, t.CANDIDATES_PREFIX + change.key)
            if not change.deleted and written != self.record.create_revision:
                return f"the candidate for {text_of(change.key)} was changed by another write"
        return ""


def reports_of(user: str) -> bytes:
    """Return the prefix of a user's reports."""
    return REPORTS + quote(user, safe="").encode() + b"/"


def report_key(user: str, reporter: t.Reporter) -> bytes:
    """Return the key of a report. One process may report on several lists of prefixes."""
    name = quote(reporter.name, safe="")
    return reports_of(user) + f"{name}/{_hash(encode(reporter.prefixes))}".encode()


def instance_id(key: bytes, session: str) -> str:
    """Return the ID of the process that reports under a key."""
    return _hash(b"%b/%b" % (key, session.encode()))


def id_of(user: str, reporter: t.Reporter) -> str:
    """Return the ID of the instance that a process belongs to."""
    if reporter.main_session:
        reporter = t.Reporter(reporter.prefixes, reporter.main_name, reporter.main_session)
    return instance_id(report_key(user, reporter), reporter.session)


def _hash(data: bytes) -> str:
    return hashlib.blake2b(data, digest_size=8).hexdigest()


def report_in(record: t.KeyValue | None) -> t.InstanceReport | None:
    """Decode a report, or return None if there is none."""
    if record is None:
        return None
    try:
        return _decode_report(record.value)
    except ValueError, RecursionError:
        return None


def rollout_in(
    record: t.KeyValue | None, namespace: bytes, cluster_id: int = 0
) -> StoredRollout | None:
    """Decode a rollout, a result or a history entry, or return None if there is none."""
    if record is None:
        return None
    try:
        rollout = _decode_rollout(record.value)
    except ValueError, RecursionError:
        return None
    # Records are found by their prefix, so a record must not reach beyond it.
    key = record.key.rpartition(b"\0")[0] if namespace == HISTORY else record.key
    if key != namespace + rollout.prefix or stray_key(rollout) is not None:
        return None
    rollout.revision = record.mod_revision
    is_foreign = cluster_id != 0 and rollout.cluster_id not in (0, cluster_id)
    return StoredRollout(rollout, record, is_foreign)


def logged_reason(rollout: t.Rollout) -> str:
    """Return why a rollout ended, without the values that a policy violation quotes."""
    before, violation, _ = rollout.reason.partition(ErrorKind.POLICY_VIOLATION.message)
    return before + violation


def stray_key(rollout: t.Rollout) -> bytes | None:
    """Return a changed key that is empty, reserved or outside the rollout's prefix."""
    for change in rollout.changes:
        key = change.key
        if not key or not key.startswith(rollout.prefix) or key.startswith(t.SYSTEM_PREFIX):
            return key
    return None


def overlaps(prefix: bytes, others: Iterable[bytes]) -> bool:
    """Return whether a prefix shares keys with any of the others."""
    return any(prefix.startswith(other) or other.startswith(prefix) for other in others)


def ranges_of(prefix: bytes) -> list[tuple[bytes, bytes]]:
    """Return the key ranges under a prefix, without the reserved namespace."""
    if prefix.startswith(t.SYSTEM_PREFIX):
        return []
    start, end = prefix or b"\0", prefix_end(prefix)
    if not t.SYSTEM_PREFIX.startswith(prefix):
        return [(start, end)]
    return [(start, t.SYSTEM_PREFIX), (prefix_end(t.SYSTEM_PREFIX), end)]


def mod_revision(store: Store, key: bytes) -> int:
    """Return a key's mod revision, or 0 if it does not exist."""
    record = store.get(key)
    return 0 if record is None else record.mod_revision


def text_of(key: bytes) -> str:
    """Quote a key or prefix for a message."""
    return repr(key[:256].decode(errors="backslashreplace"))
