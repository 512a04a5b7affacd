"""The steps that move versions into retained history, and that apply a policy change.

They run as part of the command that causes them, unlike the sweep, so every member has the same
retained history after each entry. The sweep must be paused while they run.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Final

from kvstore.store.mvcc.key_index import KeyIndex, count_between
from kvstore.store.mvcc.keyrange import prefix_area
from kvstore.store.mvcc.policies import PolicyTable, keeps_history
from kvstore.store.mvcc.retained import PastVersion, RetainedHistory
from kvstore.store.mvcc.revision_log import RevisionLog, prefix_quota_bytes
from kvstore.types import SYSTEM_PREFIX, KeyValue, Policy
from kvstore.types.prefixes import GATEWAYS
from kvstore.util.time_slicing import Budget, Sliced

FORMAT_WITHOUT_STATUS_HISTORY: Final = 5
"""The state format of 0.3.0, from which no policy retains the status of gateways."""

_STEP: Final = 16
"""Versions handled between budget checks."""
_SLOTS_PER_KEY: Final = 4
"""Looking up a key costs about as much as skipping this many versions in the log."""


def history_prefixes(policies: PolicyTable) -> list[bytes]:
    """Return the outermost prefixes whose policies keep history, in order."""
    prefixes: list[bytes] = []
    for policy in policies:
        is_nested = bool(prefixes) and policy.prefix.startswith(prefixes[-1])
        if keeps_history(policy) and not is_nested:
            prefixes.append(policy.prefix)
    return prefixes


class Retention:
    """Applies the policies to one store's versions."""

    def __init__(
        self, log: RevisionLog, index: KeyIndex, policies: PolicyTable, retained: RetainedHistory
    ) -> None:
        self._log = log
        self._index = index
        self._policies = policies
        self._retained = retained

    def measure(self, prefix: bytes, budget: Budget) -> Sliced[int]:
        """Return the size of all versions under a prefix, including retained ones."""
        size = 0
        for records in self._versions_under([prefix], 0, None):
            size += sum(
                [prefix_quota_bytes(r) for r in records if not r.key.startswith(SYSTEM_PREFIX)]
            )
            if budget.spent():
                yield
        for versions in self._retained.under(prefix):
            size += sum([version.prefix_bytes for version in versions])
            if budget.spent():
                yield
        return size

    def retain(
        self, compacted: int, revision: int, now: int, budget: Budget, state_format: int
    ) -> Sliced[None]:
        """Retain what the policies keep of the versions that a compaction will hide.

        Args:
            compacted: The revision of the previous compaction.
            revision: The revision of this one.
            now: The time of the command, in Unix milliseconds.
            budget: Bounds each slice.
            state_format: The cluster's state format.
        """
        omits_status = state_format >= FORMAT_WITHOUT_STATUS_HISTORY
        if omits_status:
            yield from self._retained.drop(GATEWAYS, budget)
        for records in self._writes(compacted, revision):
            for record in records:
                if omits_status and record.key.startswith(GATEWAYS):
                    continue
                policy = self._policies.match(record.key)
                if policy is not None and keeps_history(policy):
                    self._retain_replaced(record, policy, revision, now)
            if budget.spent():
                yield
        yield from self._retained.expire(now, budget)

    def _retain_replaced(self, record: KeyValue, policy: Policy, revision: int, now: int) -> None:
        """Retain the version that a write replaced, and the write itself if it is a deletion."""
        index, key = self._index, record.key
        versions = index.versions(key)
        assert versions is not None, "a version in the log must be indexed"
        count = policy.keep_versions
        if count and record.version:
            kept = index.last_at(versions, revision)
            assert kept is not None, "the write precedes the compaction"
            if kept.create_revision == record.create_revision and (
                kept.version - record.version >= count
            ):
                # Later writes would push it out again.
                return
        if index.last_at(versions, record.mod_revision) is not record:
            # The same transaction wrote the key again.
            return
        replaced = self._log.time_of(record.mod_revision) or now
        for past in (index.at(key, record.mod_revision - 1), None if record.version else record):
            if past is not None:
                written = past.mod_revision
                details = self._log.time_of(written), self._log.attribution_of(written)
                version = PastVersion(past, *details, replaced, in_log=past.version > 0)
                self._retained.add(version, policy)
                if count:
                    self._retained.limit_count(key, count)

    def _writes(self, after: int, upto: int) -> Iterator[list[KeyValue]]:
        """Yield batches that include all writes in ``(after, upto]`` under a retention policy.

        Each key's writes come in order. The log or the index is scanned, whichever is shorter.
        """
        prefixes = history_prefixes(self._policies)
        ordinal, stop = self._log.position(after + 1), self._log.position(upto + 1)
        key_count = 0
        for prefix in prefixes:
            key_count += count_between(self._index.keys, *prefix_area(prefix))
            yield []
        if key_count * _SLOTS_PER_KEY < stop - ordinal:
            yield from self._versions_under(prefixes, after, upto)
            return
        while ordinal < stop:
            records, ordinal = self._log.take(ordinal, stop, _STEP)
            yield records

    def _versions_under(
        self, prefixes: list[bytes], after: int, upto: int | None
    ) -> Iterator[list[KeyValue]]:
        """Yield the versions in ``(after, upto]`` of the keys under disjoint prefixes."""
        index = self._index
        for prefix in prefixes:
            low, high = prefix_area(prefix)
            while keys := index.keys_from(low, True, high, _STEP):
                low = keys[-1] + b"\0"
                for key in keys:
                    versions = index.since(key, after + 1)
                    while records := [
                        record
                        for record in islice(versions, _STEP)
                        if upto is None or record.mod_revision <= upto
                    ]:
                        yield records
                yield []
