"""The state of a prefix at a compacted revision, and whether retained history covers all of it.

The remaining versions of a key show whether its value at the revision is known. A key
that was deleted and not retained leaves no trace, so that case is judged for each policy. Dropping
a policy's history drops all of it, and expiry drops the oldest first. A retained change at revision
W therefore proves that no key was lost since revision W - 1. For an earlier revision, the store
does not know whether the policy already kept history, and warns.
"""

from collections.abc import Callable, Iterator
from typing import Final

from kvstore.errors import ErrorKind, KvError
from kvstore.store.mvcc.history import version_at, versions_of, written_at
from kvstore.store.mvcc.keyrange import prefix_area, prefix_end
from kvstore.store.mvcc.policies import keeps_history
from kvstore.store.mvcc.retained import PastVersion
from kvstore.store.mvcc.store import FIRST_REVISION, Store
from kvstore.types import SYSTEM_PREFIX, Policy
from kvstore.types.prefixes import GATEWAYS
from kvstore.util.time_slicing import Budget, Sliced

NAMED_MAX: Final = 5
"""The number of keys or prefixes that an error or warning names."""

_STEP: Final = 32
"""Keys read between budget checks."""

type IsKept = Callable[[bytes], bool]
"""Selects the keys whose past is not needed, because a revert leaves them as they are."""


def keys_under(store: Store, prefix: bytes, from_key: bytes = b"") -> Iterator[list[bytes]]:
    """Yield batches of the unreserved keys that have any version, in order."""
    low, high = prefix_area(prefix)
    low = max(low, from_key)
    while keys := sorted(
        {*store.known_keys(low, True, high, _STEP), *store.retained.keys_from(low, high, _STEP)}
    )[:_STEP]:
        low = keys[-1] + b"\0"
        yield [key for key in keys if not key.startswith(SYSTEM_PREFIX)]


def last_change_by(store: Store, prefix: bytes, time: int, budget: Budget) -> Sliced[int]:
    """Return the last known revision that changed a prefix by a time that has been compacted."""
    revision: int = FIRST_REVISION
    for keys in keys_under(store, prefix):
        for record in filter(None, (store.get(key, store.oldest_revision) for key in keys)):
            if record.mod_revision > revision and store.time_of(record.mod_revision) <= time:
                revision = record.mod_revision
        if budget.spent():
            yield
    for versions in store.retained.under(prefix):
        revision = max([revision, *[v.record.mod_revision for v in versions if v.time <= time]])
        if budget.spent():
            yield
    return revision


def value_at(store: Store, key: bytes, revision: int) -> PastVersion | None:
    """Return the version that a key had at a revision, or None if it did not exist.

    Raises:
        KvError: That is no longer known.
    """
    version = version_at(store, key, revision)
    if version is None and _is_lost(store, key, revision):
        raise _lost([key])
    return version if version is not None and version.record.version else None


def is_unknown(store: Store, key: bytes, revision: int) -> bool:
    """Return whether the history no longer tells which value a key had at a revision."""
    if revision >= store.oldest_revision:
        return False
    return version_at(store, key, revision) is None and _is_lost(store, key, revision)


def check_coverage(
    store: Store,
    prefix: bytes,
    revision: int,
    time: int,
    budget: Budget,
    is_kept: IsKept = lambda _: False,
) -> Sliced[list[str]]:
    """Check that all keys that a prefix had at a revision are known, and return any warnings.

    Args:
        store: The store.
        prefix: The prefix.
        revision: The revision.
        time: The requested time, or 0 if the revision was requested.
        budget: Bounds each slice.
        is_kept: Selects the keys that need not be known.

    Raises:
        KvError: Some keys are not known.
    """
    if revision >= store.oldest_revision:
        return []
    policies = retaining_policies(store, prefix, is_kept)
    proven = yield from _check_keys(store, prefix, revision, is_kept, budget)
    time = time or max((each.time for each in written_at(store, revision, 1)), default=0)
    warnings = []
    for scope, policy in policies.items():
        first = proven.get(policy.prefix, store.oldest_revision)
        if revision >= first or is_kept(scope):
            continue
        if not keeps_history(policy):
            warnings.append(
                f"no history of {_names([scope])} is kept, so its deleted keys are missing"
            )
            continue
        if policy.keep_seconds and 0 < time < store.time - 1000 * policy.keep_seconds:
            raise _uncovered(
                f"it is older than the history that the policy of {_names([policy.prefix])} keeps",
                "choose a later time or revision",
            )
        warnings.append(
            f"the history of {_names([scope])} is known to be complete only from revision {first}; "
            "if --keep-history was set later than the requested time, keys that were deleted "
            "before it was set are missing"
        )
    return warnings[:NAMED_MAX]


def retaining_policies(store: Store, prefix: bytes, is_kept: IsKept) -> dict[bytes, Policy]:
    """Return the policy of a prefix, and those that are nested in it, by the prefix they cover.

    Raises:
        KvError: One of them does not keep history, and has no key that a revert keeps.
    """
    overlapping = store.policies.overlapping(prefix or b"\0", prefix_end(prefix))
    nested = {each.prefix: each for each in overlapping if each.prefix.startswith(prefix)}
    policies = {prefix: store.policies.match(prefix) or Policy()} | nested
    without = [
        scope
        for scope, policy in policies.items()
        if not keeps_history(policy)
        and (scope == prefix or not any(map(is_kept, next(keys_under(store, scope), ()))))
    ]
    if without:
        raise _uncovered(
            f"no policy keeps the history of all keys under {_names(without)}",
            f"choose revision {store.oldest_revision} or later, or a prefix whose policy has "
            "--keep-history",
        )
    return policies


def _check_keys(
    store: Store, prefix: bytes, revision: int, is_kept: IsKept, budget: Budget
) -> Sliced[dict[bytes, int]]:
    """Check each key, and return the revision since which no key was lost, by policy."""
    lost: list[bytes] = []
    proven: dict[bytes, int] = {}
    for keys in keys_under(store, prefix):
        for key in keys:
            if is_unknown(store, key, revision) and not is_kept(key):
                lost.append(key)
            policy = store.policies.match(key)
            if policy is not None and store.retained.since(key, 0, 1):
                oldest = [each.record for each in versions_of(store, key, 0, 2)]
                change = oldest[-1] if oldest[0].version else oldest[0]
                first = proven.get(policy.prefix, store.oldest_revision)
                proven[policy.prefix] = min(first, change.mod_revision - 1)
        if budget.spent():
            yield
    if lost:
        raise _lost(lost)
    return proven


def _is_lost(store: Store, key: bytes, revision: int) -> bool:
    """Return whether a key that has no version at a revision may have existed then."""
    if revision >= store.oldest_revision or key.startswith(GATEWAYS):
        return False
    # A compaction keeps the tombstones of its own revision.
    newer = store.history(key, store.oldest_revision, 1)
    if newer and newer[0].mod_revision == store.oldest_revision and not newer[0].version:
        oldest = [each.record for each in store.retained.since(key, 0, 1)] or newer
    else:
        oldest = [each.record for each in versions_of(store, key, 0, 1)]
    if oldest and oldest[0].version != 1:
        return True
    # The key was created later, but the limit may have dropped an earlier key of that name.
    policy = store.policies.match(key) or Policy()
    return bool(policy.keep_versions) and store.retained.is_full(key, policy.keep_versions)


def _lost(keys: list[bytes]) -> KvError:
    return _uncovered(
        f"the versions that {_names(keys)} had then are not retained",
        "choose a later time or revision, or a prefix without those keys",
    )


def _uncovered(reason: str, hint: str) -> KvError:
    message = f"kvstore: the requested revision has been compacted, and {reason}"
    return ErrorKind.NOT_RETAINED.detailed(message, hint=hint)


def _names(keys: list[bytes]) -> str:
    names = [repr(key[:256].decode(errors="backslashreplace")) for key in keys[:NAMED_MAX]]
    return ", ".join(names) + (f" and {len(keys) - NAMED_MAX} more" if keys[NAMED_MAX:] else "")
