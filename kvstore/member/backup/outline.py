"""The members and credentials of a state, to compare a restore's source with the data it replaces.

A backup has no cluster ID, and a restore changes it. Two states are therefore related through their
members' IDs, which a seed keeps as removed ones, or through a secret that both have.
"""

import sys
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from kvstore.member.backup.destinations import open_path_or_url
from kvstore.member.backup.encryption import decrypting
from kvstore.member.backup.file import Summary, survey
from kvstore.member.backup.live_directory import read_administration
from kvstore.member.node.identity import LOCKED_ROOT
from kvstore.store.apply import StateMachine
from kvstore.store.apply.snapshot_excerpt import Excerpt
from kvstore.store.auth.store import ROOT
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.types import KeyValue, Member
from kvstore.types.prefixes import CONSUMERS
from kvstore.types.teams import OWNED_FOLDERS
from kvstore.util.time_slicing import CountedBudget, finish
from wal.encryption import Keyring
from wal.interfaces import Disk


class Outline(msgspec.Struct, frozen=True):
    """A state's members and credentials, and its age.

    Attributes:
        machine: The state, possibly without keys. Its revision is then a lower bound, which
            includes the bump of every earlier restore.
        consumers: The gateway's consumer documents, by key.
        is_restored: Whether the state's cluster is known to have begun with a restore.
    """

    machine: StateMachine
    consumers: Mapping[bytes, bytes] = {}
    is_restored: bool = False

    @classmethod
    def of_state(cls, machine: StateMachine) -> Outline:
        """Describe a state that has its keys."""
        store, end = machine.store, prefix_end(CONSUMERS)
        keys = store.known_keys(CONSUMERS, inclusive=True, high=end, count=sys.maxsize)
        return cls(machine, _values(filter(None, map(store.get, keys))))

    @property
    def members(self) -> tuple[Member, ...]:
        """The current members."""
        return tuple(self.machine.roster.listed())

    def is_older_than(self, other: Outline) -> bool:
        """Compare two states. A restore lowers the index, but raises the revision."""
        own, theirs = self.machine, other.machine
        return (
            own.applied_index < theirs.applied_index and own.store.revision <= theirs.store.revision
        )

    def continues(self, source: Outline) -> bool:
        """Return whether this is a later state of a source's cluster, or one restored from it."""
        if self.is_older_than(source):
            return False
        if self._had_member_of(source):
            return True
        # A cluster that formed again from the same folders also has root's first password.
        is_bumped = self.machine.store.revision >= source.machine.store.revision
        return self.is_restored and is_bumped and bool(self._hashes() & source._hashes())

    def _had_member_of(self, source: Outline) -> bool:
        """Look for a common member. The same flags give the same IDs again, but other log IDs."""
        own, theirs = self.machine.roster, source.machine.roster
        common = theirs.members.keys() & {*own.members, *own.removed}
        logs = own.log_ids.keys() & theirs.log_ids.keys()
        if any(own.log_ids[each] != theirs.log_ids[each] for each in logs):
            return False
        return bool(common & {*logs, *own.removed})

    def _hashes(self) -> set[str | bytes]:
        """Return the hashes of passwords and tokens, which are salted or random."""
        auth = self.machine.auth
        users = filter(None, map(auth.user, auth.user_names()))
        hashes = {user.hashed_password for user in users if user.hashed_password}
        return {*hashes, *self._secrets(0)}

    def can_secure(self, source: Outline) -> bool:
        """Return whether these users suffice to keep a source's authentication enabled."""
        return self.machine.auth.is_root(ROOT) or not source.machine.auth.enabled

    def pass_access_to(self, restored: StateMachine) -> None:
        """Give a restored state these credentials, and the state format that they may need.

        Authentication stays enabled if either state has it enabled. A newer team keeps its role,
        so it also keeps the policies that mask its secrets and limit its keys.
        """
        own, budget = self.machine, CountedBudget(1_000)
        for team in self.teams_missing_in(restored):
            for prefix in (folder + team.encode() for folder in OWNED_FOLDERS):
                if (policy := own.policies.get(prefix)) and not restored.policies.get(prefix):
                    finish(restored.store.change_policy(prefix, policy, 0, budget), budget)
        own.auth.enabled = own.auth.enabled or restored.auth.enabled
        restored.auth = own.auth
        if own.state_format > restored.state_format:
            restored.state_format, restored.cluster_version = own.state_format, own.cluster_version
        # Backups of the replaced cluster are then recognized too.
        for member_id in (*own.roster.members, *own.roster.removed):
            restored.roster.removed.setdefault(member_id, ())

    def teams_missing_in(self, other: StateMachine) -> list[str]:
        """Return the name prefixes of the teams that another state lacks."""
        return sorted({*self.machine.auth.teams()} - {*other.auth.teams()})

    def consumers_changed_in(self, other: Outline | None) -> list[str]:
        """Return the names of the consumers that ``other`` lacks, or has with other contents."""
        current = other.consumers if other else {}
        keys = [key for key, value in self.consumers.items() if current.get(key) != value]
        return [key.removeprefix(CONSUMERS).decode(errors="replace") for key in sorted(keys)]

    def tokens_rejected_by(self, other: Outline, unix_seconds: float) -> list[str]:
        """Return the names of the tokens with a secret that works here, but not in ``other``."""
        own, accepted = self._secrets(unix_seconds), other._secrets(unix_seconds)
        return sorted({name for digest, name in own.items() if digest not in accepted})

    def _secrets(self, unix_seconds: float) -> dict[bytes, str]:
        """Return the token name of each secret that has not expired, by its digest."""
        names = {}
        for token in self.machine.auth.services.tokens.values():
            retired = [(each.digest, each.expires_at) for each in token.retired]
            for digest, expires_at in ((token.digest, token.expires_at), *retired):
                if not expires_at or expires_at > unix_seconds:
                    names[digest] = token.name
        return names


def outline_backup(
    disk: Disk, path: str, identities: Sequence[Any], keys: Keyring
) -> tuple[Summary, Outline]:
    """Verify a backup without loading its keys. See ``summarize_path_or_url``."""
    excerpt = Excerpt(CONSUMERS)
    with open_path_or_url(disk, path) as read:
        parse = partial(survey, path=path, excerpt=excerpt, keys=keys)
        summary, machine = decrypting(read, path, identities, parse)
    return summary, Outline(machine, _values(excerpt.records.values()))


def read_outline(disk: Disk, data_dir: str, keys: Keyring) -> Outline:
    """Read a data directory, whose member may be running. Raises one of ``READ_ERRORS``."""
    excerpt = Excerpt(CONSUMERS)
    survivor, machine = read_administration(disk, data_dir, keys, excerpt)
    first_start = survivor.bootstrap_info
    # A member that joined a restored cluster knows that only from its root hash.
    is_restored = first_start.is_restored or first_start.root_hash == LOCKED_ROOT
    return Outline(machine, _values(excerpt.records.values()), is_restored)


def _values(records: Iterable[KeyValue]) -> dict[bytes, bytes]:
    return {record.key: record.value for record in records}
