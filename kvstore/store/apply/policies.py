"""The state machine's part in policies: changing them, and rejecting stale writes.

Values are validated before they are proposed, because validation is neither cheap nor guaranteed to
be the same in all versions. Apply only checks that their policies have not changed since.
"""

from bisect import bisect_left
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from kvstore.errors import ErrorKind
from kvstore.store.auth.delegation import check_policy_change
from kvstore.store.commands import EXEMPT, RUN_KINDS, SYSTEM_AUTH_REVISION, Body, Command
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.mvcc.policies import POLICIES_MAX, PolicyTable, check_policy
from kvstore.store.mvcc.policy_changes import EVERY_KEY, ChangedKeys
from kvstore.types import (
    SYSTEM_PREFIX,
    DeleteRangeRequest,
    Policy,
    PolicyDeleteRequest,
    PolicyDeleteResponse,
    PolicySetRequest,
    PolicySetResponse,
    PutRequest,
    TxnRequest,
    real_key,
)
from kvstore.util.time_slicing import Budget, Sliced

if TYPE_CHECKING:
    from kvstore.store.apply.state import ReplicatedState

FORMAT_WITH_POLICY_CHANGES: Final = 5
"""From this state format (0.3.0), a policy change rejects only the writes that it can affect."""

FORMAT_WITH_SECRET_CHANGES: Final = 10
"""From this state format (0.15.0), a change of ``secret`` also rejects them."""

_STEP: Final = 128
"""Leases checked between budget checks."""


def check_author(
    state: ReplicatedState, command: Command, request: PolicySetRequest | PolicyDeleteRequest
) -> None:
    """Check an authorized change against root's policies, if its author is an admin.

    Raises:
        KvError: PERMISSION_DENIED or INVALID_POLICY.
    """
    auth = state.auth
    if not auth.enabled or auth.is_root(command.user) or not auth.access(command.user).admin:
        return
    if isinstance(request, PolicyDeleteRequest):
        check_policy_change(state.policies, request.prefix, None)
    else:
        policy = check_policy(request.policy)
        check_policy_change(state.policies, policy.prefix, policy)


def change_policy(
    state: ReplicatedState,
    request: PolicySetRequest | PolicyDeleteRequest,
    now: int,
    budget: Budget,
) -> Sliced[PolicySetResponse | PolicyDeleteResponse]:
    """Set or delete a policy, and drop the history that is no longer retained.

    Raises:
        KvError: INVALID_POLICY or POLICY_NOT_FOUND. The state is unchanged.
    """
    policies = state.policies
    if isinstance(request, PolicyDeleteRequest):
        if policies.get(request.prefix) is None:
            raise ErrorKind.POLICY_NOT_FOUND.error()
        _record_change(state, request.prefix, None)
        yield from state.store.change_policy(request.prefix, None, now, budget)
        return PolicyDeleteResponse(None, policies.revision)
    policy = check_policy(request.policy)
    if len(policies) >= POLICIES_MAX and policies.get(policy.prefix) is None:
        raise ErrorKind.INVALID_POLICY.detailed(
            f"a cluster can have at most {POLICIES_MAX} policies; delete one first"
        )
    if policy.require_rollout:
        yield from check_no_leases(state, policy.prefix, budget)
    _record_change(state, policy.prefix, policy)
    yield from state.store.change_policy(policy.prefix, policy, now, budget)
    return PolicySetResponse(None, policies.revision)


def check_no_leases(state: ReplicatedState, prefix: bytes, budget: Budget) -> Sliced[None]:
    """Check that no key under a prefix has a lease, whose end would delete it without a rollout.

    Raises:
        KvError: INVALID_POLICY, which names the first such key.
    """
    leased: list[bytes] = []
    for count, lease in enumerate(list(state.lessor.holders()), 1):
        keys = state.lessor.attached(lease)
        position = bisect_left(keys, prefix)
        if position < len(keys) and keys[position].startswith(SYSTEM_PREFIX):
            position = bisect_left(keys, prefix_end(SYSTEM_PREFIX))
        if position < len(keys) and keys[position].startswith(prefix):
            leased = [min([*leased, keys[position]])]
        if not count % _STEP and budget.spent():
            yield
    if leased:
        raise ErrorKind.INVALID_POLICY.detailed(
            f"{repr(leased[0][:200])[1:]} has a lease, which could delete it without a rollout; "
            "delete the leased keys under this prefix, or write them again without a lease"
        )


def _record_change(state: ReplicatedState, prefix: bytes, policy: Policy | None) -> None:
    """Record which writes in flight the next policy revision invalidates."""
    policies = state.policies
    was_required, is_required = (
        each is not None and each.require_rollout for each in (policies.get(prefix), policy)
    )
    # The rollout requirement also protects the reserved keys.
    if state.state_format < FORMAT_WITH_POLICY_CHANGES or was_required != is_required:
        policies.changes.add(EVERY_KEY, policies.revision + 1)
    elif _write_rules(state, policy) != _write_rules(state, policies.get(prefix)):
        policies.changes.add(prefix, policies.revision + 1)


def _write_rules(state: ReplicatedState, policy: Policy | None) -> Policy | None:
    """Return a policy without the rules that never reject a write."""
    if policy is None:
        return None
    secret = policy.secret and state.state_format >= FORMAT_WITH_SECRET_CHANGES
    return replace(policy, keep_versions=0, keep_seconds=0, secret=secret, delegated=False)


def changed_since(policies: PolicyTable, revision: int) -> ChangedKeys:
    """Return the keys whose rules may differ from those at another policy revision."""
    if revision > policies.revision:
        return ChangedKeys([EVERY_KEY])
    return policies.changes.since(revision) if revision < policies.revision else ChangedKeys([])


def is_affected(write: Body, changed: ChangedKeys) -> bool:
    """Return whether a write may change one of some keys, in any branch of a transaction."""
    if changed.is_everything:
        return True
    pending: list[Body | None] = [write]
    while pending:
        each = pending.pop()
        if isinstance(each, TxnRequest):
            for op in (*each.success, *each.failure):
                pending += (op.request_put, op.request_delete_range, op.request_txn)
        elif isinstance(each, PutRequest | DeleteRangeRequest):
            end = each.range_end if isinstance(each, DeleteRangeRequest) else b""
            if changed.overlaps(each.key, end) or changed.overlaps(real_key(each.key)):
                return True
    return False


def is_outdated(command: Command, policy_revision: int) -> bool:
    """Return whether a command is a client write that was validated against other policies.

    A command without a policy revision has 0, so it is outdated once any policy has been set.
    """
    return (
        command.policy_revision != policy_revision
        and command.policy_revision != EXEMPT
        and command.kind in RUN_KINDS
        and command.auth_revision != SYSTEM_AUTH_REVISION
    )
