"""Finds what a policy change would expose or destroy in the stored data, which needs force."""

from collections.abc import Iterator
from typing import Final

from kvstore import types as t
from kvstore.errors import ErrorKind
from kvstore.schemas.checker import key_text
from kvstore.store.mvcc.keyrange import prefix_area
from kvstore.store.mvcc.policies import PolicyTable, keeps_history
from kvstore.store.mvcc.store import Store
from kvstore.util.time_slicing import Budget, Sliced

_STEP: Final = 32


def mark_stored_losses(
    store: Store, request: t.PolicyChangeRequest, plan: t.PolicyPlan, budget: Budget
) -> Sliced[None]:
    """Fill in ``needs_force`` for each of a plan's losses that affects stored data."""
    assert request.policy is not None
    prefix = request.policy.prefix
    for loss in plan.losses:
        if loss.rule == "secret":
            after = policies_after(store.policies, prefix, plan.policy)
            if key := (yield from _unmasked_key(store, prefix, after, budget)):
                loss.needs_force = f"it would unmask stored secrets, such as {key_text(key)}"
                if store.get(key) is None:
                    loss.needs_force += ", which has no value now, but has past or proposed ones"
        # Any other change shortens a history limit only by naming it.
        elif loss.rule == "history" and plan.policy is None:
            after = policies_after(store.policies, prefix, None)
            if key := (yield from _truncated_key(store, prefix, after, budget)):
                loss.needs_force = f"it would destroy the retained history of {key_text(key)}"


def require_force(request: t.PolicyChangeRequest, losses: list[t.PolicyLoss]) -> None:
    """Raise POLICY_NEEDS_FORCE if a change affects stored data, and is not forced."""
    if not request.force and (reasons := [each.needs_force for each in losses if each.needs_force]):
        advice = "; to do that, pass --force (force in REST, Python and Policies/Change)"
        raise ErrorKind.POLICY_NEEDS_FORCE.detailed(", and ".join(reasons)).advise(advice)


def policies_after(policies: PolicyTable, prefix: bytes, policy: t.Policy | None) -> PolicyTable:
    """Return the policies of the keys under a prefix, once its own is replaced or deleted."""
    after = PolicyTable()
    for each in policies.with_enclosing(prefix or b"\0", prefix_area(prefix)[1] or t.OPEN_END):
        if each.prefix != prefix:
            after.put(each, 0)
    if policy is not None:
        after.put(policy, 0)
    return after


def _unmasked_key(store: Store, prefix: bytes, after: PolicyTable, budget: Budget) -> Sliced[bytes]:
    """Return a key with a current, past or proposed value that is no longer secret, if any."""
    for records in _versions(store, prefix):
        for each in records:
            key = t.real_key(each.key)
            is_governed = store.policies.is_secret(key)
            if each.value and is_governed and not t.is_secret_value(after, key, each.value):
                return key
        if budget.spent():
            yield
    return b""


def _versions(store: Store, prefix: bytes) -> Iterator[list[t.KeyValue]]:
    """Yield every stored version under a prefix, and those of its rollout candidates."""
    for start in (prefix, t.CANDIDATES_PREFIX + prefix):
        low, high = prefix_area(start)
        while keys := store.known_keys(low, True, high, _STEP):
            low = keys[-1] + b"\0"
            for key in keys:
                revision = 0
                while records := store.history(key, revision, _STEP):
                    revision = records[-1].mod_revision + 1
                    # The sweep may not yet have removed what a compaction has hidden.
                    yield store.survivors(records, store.compacted_revision)
            yield []
    for versions in store.retained.under(prefix):
        yield [each.record for each in versions]


def _truncated_key(
    store: Store, prefix: bytes, after: PolicyTable, budget: Budget
) -> Sliced[bytes]:
    """Return a key whose retained versions are deleted, immediately or earlier than promised."""
    for versions in store.retained.under(prefix):
        for key in dict.fromkeys(each.record.key for each in versions):
            old, new = store.policies.match(key) or t.Policy(), after.match(key) or t.Policy()
            is_shorter = new.keep_seconds and not 0 < old.keep_seconds <= new.keep_seconds
            has_excess = new.keep_versions and store.retained.is_full(key, new.keep_versions + 1)
            if old != new and (not keeps_history(new) or is_shorter or has_excess):
                return key
        if budget.spent():
            yield
    return b""
