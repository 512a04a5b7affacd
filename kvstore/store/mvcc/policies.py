"""The policy table: the policies and rules of a key, and the space used under each prefix."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from typing import Final

import msgspec

from kvstore.errors import ErrorKind
from kvstore.store.mvcc.keyrange import prefix_area, prefix_end, upper_bound
from kvstore.store.mvcc.policy_changes import PolicyChanges
from kvstore.store.mvcc.policy_timeline import PolicyTimeline
from kvstore.store.mvcc.revision_log import prefix_quota_bytes
from kvstore.types import (
    SYSTEM_PREFIX,
    KeyValue,
    Policy,
    real_key,
    strictest_rollout_policy,
    with_nested_policy,
)
from kvstore.types.prefixes import SERVICES

# These limits are checked at apply time, so changing one requires a new state format.
POLICIES_MAX: Final = 4096
PREFIX_BYTES_MAX: Final = 1024
SCHEMA_BYTES_MAX: Final = 256 * 1024
KEEP_VERSIONS_MAX: Final = 1_000_000
KEEP_SECONDS_MAX: Final = 100 * 365 * 86_400
MIN_BAKE_SECONDS_MAX: Final = 30 * 86_400
FORMATS: Final = ("", "gateway")

_POLICY_OVERHEAD_BYTES: Final = 256


def check_policy(policy: Policy | None) -> Policy:
    """Return the policy if its fields are within their limits. The schema is not parsed.

    Raises:
        KvError: INVALID_POLICY.
    """
    invalid = ErrorKind.INVALID_POLICY.detailed
    if policy is None:
        raise invalid("the request has no policy")
    if policy.prefix.startswith(SYSTEM_PREFIX):
        raise invalid(f"the prefix {SYSTEM_PREFIX.decode()} is reserved")
    if policy.format not in FORMATS:
        raise invalid('format must be "gateway" or empty')
    if policy.quota_bytes < 0:
        raise invalid("quota_bytes must not be negative")
    for name, value, limit in (
        ("the prefix's size in bytes", len(policy.prefix), PREFIX_BYTES_MAX),
        ("the schema's size in bytes", len(policy.schema.encode()), SCHEMA_BYTES_MAX),
        ("keep_versions", policy.keep_versions, KEEP_VERSIONS_MAX),
        ("keep_seconds", policy.keep_seconds, KEEP_SECONDS_MAX),
        ("min_bake_seconds", policy.min_bake_seconds, MIN_BAKE_SECONDS_MAX),
    ):
        if not 0 <= value <= limit:
            raise invalid(f"{name} must be between 0 and {limit}, but is {value}")
    return policy


def keeps_history(policy: Policy) -> bool:
    """Return whether a policy retains versions after compaction."""
    return bool(policy.keep_versions or policy.keep_seconds)


def schema_account(prefix: bytes) -> bytes:
    """Return the key whose quotas an admin's schema counts against. Registrations have none."""
    return b"config/" + prefix.removeprefix(SERVICES) if prefix.startswith(SERVICES) else prefix


class _Entry(msgspec.Struct, gc=False):
    """A policy, its accumulated rules, the size of its versions, and the enclosing policy."""

    policy: Policy
    rules: Policy
    used_bytes: int = 0
    parent: _Entry | None = None


class PolicyTable:
    """All policies, sorted by prefix.

    Sizes include compacted versions until they are swept. They can therefore differ between
    members, and must not affect the result of a command.

    Attributes:
        revision: The number of policy changes so far.
        changes: The recent changes that affect which writes are allowed.
        timeline: The store revisions of the recent changes.
        size_bytes: The size of the policies themselves.
        requires_rollouts: The number of policies that require a rollout.
        secrets: The number of policies that mask values.
    """

    __slots__ = (
        "_bounds",
        "_entries",
        "_prefixes",
        "_schema_bytes",
        "changes",
        "requires_rollouts",
        "revision",
        "secrets",
        "size_bytes",
        "timeline",
    )

    def __init__(self) -> None:
        self._prefixes: list[bytes] = []
        self._entries: list[_Entry] = []
        self._bounds: list[bytes] | None = None
        """The starts and ends of the outermost prefixes, or None after a change.

        A key without a policy sorts after an even number of them.
        """
        self._schema_bytes: dict[bytes, int] = {}
        """A cache for ``_schemas_under``, which every change clears."""
        self.revision = 0
        self.changes = PolicyChanges()
        self.timeline = PolicyTimeline()
        self.size_bytes = 0
        self.requires_rollouts = 0
        self.secrets = 0

    def __len__(self) -> int:
        return len(self._entries)

    def __iter__(self) -> Iterator[Policy]:
        return iter([entry.policy for entry in self._entries])

    # --- Lookups --------------------------------------------------------------------------------

    def get(self, prefix: bytes) -> Policy | None:
        """Return the policy of exactly this prefix."""
        policy = self.match(prefix)
        return policy if policy is not None and policy.prefix == prefix else None

    def match(self, key: bytes) -> Policy | None:
        """Return the policy with the longest prefix of a key. Reserved keys have none.

        Apply depends on this result. To check or mask a value, use ``rules``.
        """
        if self._bounds is not None and not bisect_right(self._bounds, key) & 1:
            return None
        entry = self._find(key)
        return None if entry is None else entry.policy

    def rules(self, key: bytes) -> Policy | None:
        """Return a key's ``accumulated_rules``, or None if it has no policy."""
        if self._bounds is not None and not bisect_right(self._bounds, key) & 1:
            return None
        entry = self._find(key)
        return None if entry is None else entry.rules

    def is_secret(self, key: bytes) -> bool:
        """Return whether a policy masks the value of a key or of its rollout candidate."""
        rules = self.rules(real_key(key))
        return rules is not None and rules.secret

    def overlapping(self, key: bytes, range_end: bytes) -> list[Policy]:
        """Return the policies that may apply to a key in a range, sorted by prefix."""
        high = upper_bound(key, range_end)
        if high is not None and high <= key:
            return []
        prefixes = self._prefixes
        start = bisect_right(prefixes, key)
        stop = len(prefixes) if high is None else bisect_left(prefixes, high)
        enclosing: list[Policy] = []
        entry = self._find(key)
        while entry is not None:
            enclosing.insert(0, entry.policy)
            prefix = entry.policy.prefix
            if not range_end or _contains(prefix, high):
                break
            entry = entry.parent
        return enclosing + [entry.policy for entry in self._entries[start:stop]]

    def with_enclosing(self, key: bytes, range_end: bytes) -> list[Policy]:
        """Like ``overlapping``, but add all enclosing policies, whose rules accumulate."""
        policies = self.overlapping(key, range_end)
        entry = self._find(policies[0].prefix) if policies else None
        while entry is not None and (entry := entry.parent) is not None:
            policies.insert(0, entry.policy)
        return policies

    def rollout_policy(self, key: bytes, range_end: bytes = b"") -> Policy | None:
        """Return the strictest policy that requires a rollout for a key, or any key of a range.

        Enclosing policies count too, so that a nested policy does not lift the rule.
        """
        if not self.requires_rollouts:
            return None
        if range_end and key.startswith(SYSTEM_PREFIX):
            # The range may continue beyond the reserved keys, which have no policy.
            key = prefix_end(SYSTEM_PREFIX)
        return strictest_rollout_policy(self.with_enclosing(key, range_end))

    def _find(self, key: bytes) -> _Entry | None:
        # Every prefix of the key is also a prefix of the last entry that sorts at or before it.
        position = bisect_right(self._prefixes, key)
        entry = self._entries[position - 1] if position else None
        while entry is not None:
            if key.startswith(entry.policy.prefix):
                return None if key.startswith(SYSTEM_PREFIX) else entry
            entry = entry.parent
        return None

    # --- Sizes ----------------------------------------------------------------------------------

    def size_of(self, prefix: bytes) -> int:
        """Return the size that counts against a policy's quota, or 0 if a prefix has no policy."""
        policy = self.get(prefix)
        return 0 if policy is None else self.versions_size_of(prefix) + self._schemas_under(policy)

    def versions_size_of(self, prefix: bytes) -> int:
        """Return the size of all versions under a policy's prefix, or 0 if it has no policy.

        This includes retained history, and the keys of nested policies.
        """
        entry = self._find(prefix)
        return entry.used_bytes if entry is not None and entry.policy.prefix == prefix else 0

    def _schemas_under(self, policy: Policy) -> int:
        """Return the size of the admins' schemas that count against one of root's quotas."""
        if policy.delegated or not policy.quota_bytes:
            return 0
        size = self._schema_bytes.get(policy.prefix)
        if size is None:
            size = self._schema_bytes[policy.prefix] = sum(
                len(each.schema)
                for each in self
                if each.delegated and schema_account(each.prefix).startswith(policy.prefix)
            )
        return size

    def over_quota(self, key: bytes, cost: int) -> Policy | None:
        """Return a policy whose quota would be exceeded by adding ``cost`` bytes at a key.

        Enclosing policies count too, so that a nested policy does not lift a quota.
        """
        entry = self._find(key)
        while entry is not None:
            policy = entry.policy
            if 0 < policy.quota_bytes < entry.used_bytes + self._schemas_under(policy) + cost:
                return policy
            entry = entry.parent
        return None

    def charge(self, records: Sequence[KeyValue]) -> bool:
        """Count new versions, and return whether a policy applies to any of them."""
        bounds = self._bounds
        if bounds is None:
            bounds = self._bounds = self._outermost_bounds()
        # This runs for every write on every member. A batch usually falls into a single gap.
        keys = [record.key for record in records]
        gap = bisect_right(bounds, min(keys, default=b""))
        if not gap & 1 and (gap == len(bounds) or max(keys, default=b"") < bounds[gap]):
            return False
        matched = False
        for record in records:
            if bisect_right(bounds, record.key) & 1 and self._find(record.key) is not None:
                self.add_bytes(record.key, prefix_quota_bytes(record))
                matched = True
        return matched

    def _outermost_bounds(self) -> list[bytes]:
        areas = [prefix_area(each.policy.prefix) for each in self._entries if each.parent is None]
        return [bound for area in areas for bound in area if bound is not None]

    def release(self, record: KeyValue) -> None:
        """Stop counting a version that was swept."""
        if self._find(record.key) is not None:
            self.add_bytes(record.key, -prefix_quota_bytes(record))

    def add_bytes(self, key: bytes, count: int) -> None:
        """Add to the size of every policy prefix that contains a key."""
        entry = self._find(key)
        while entry is not None:
            entry.used_bytes += count
            entry = entry.parent

    # --- Changes --------------------------------------------------------------------------------

    def put(self, policy: Policy, used_bytes: int) -> None:
        """Add or replace a policy, given the size of the versions under its prefix."""
        if self.get(policy.prefix) is not None:
            self.remove(policy.prefix)
        position = bisect_left(self._prefixes, policy.prefix)
        parent = self._find(policy.prefix)
        entry = _Entry(policy, _rules_under(parent, policy), used_bytes, parent)
        self._relink(position, policy.prefix, entry.parent, entry)
        self._prefixes.insert(position, policy.prefix)
        self._entries.insert(position, entry)
        self._bounds = None
        self._schema_bytes.clear()
        self.size_bytes += _policy_bytes(policy)
        self.requires_rollouts += policy.require_rollout
        self.secrets += policy.secret

    def remove(self, prefix: bytes) -> None:
        """Remove an existing policy."""
        position = bisect_left(self._prefixes, prefix)
        del self._prefixes[position]
        entry = self._entries.pop(position)
        self._relink(position, prefix, entry, entry.parent)
        self._bounds = None
        self._schema_bytes.clear()
        self.size_bytes -= _policy_bytes(entry.policy)
        self.requires_rollouts -= entry.policy.require_rollout
        self.secrets -= entry.policy.secret

    def _relink(self, start: int, prefix: bytes, old: _Entry | None, new: _Entry | None) -> None:
        """Update the parents and rules of the entries under a prefix, which begin at ``start``."""
        for entry in self._entries[start:]:
            if not entry.policy.prefix.startswith(prefix):
                break
            if entry.parent is old:
                entry.parent = new
            entry.rules = _rules_under(entry.parent, entry.policy)


def _rules_under(parent: _Entry | None, policy: Policy) -> Policy:
    return policy if parent is None else with_nested_policy(parent.rules, policy)


def _contains(prefix: bytes, high: bytes | None) -> bool:
    """Return whether a range that starts under a prefix and ends at ``high`` stays under it."""
    end = prefix_area(prefix)[1]
    return end is None or (high is not None and high <= end)


def _policy_bytes(policy: Policy) -> int:
    return len(policy.prefix) + len(policy.schema) + _POLICY_OVERHEAD_BYTES
