"""The state machine's part in policies: changing them, rejecting stale writes, and attribution.

Values are validated before they are proposed, because validation is neither cheap nor guaranteed to
be the same in all versions. Apply only checks that the policies have not changed since.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from kvstore.apply.rolling_hash import extend_by_attribution
from kvstore.auth.identity import name_of
from kvstore.commands import EXEMPT, RUN_KINDS, SYSTEM_AUTH_REVISION, Command
from kvstore.errors import ErrorKind
from kvstore.mvcc.policies import POLICIES_MAX, check_policy
from kvstore.mvcc.revision_log import Attribution
from kvstore.types import (
    SYSTEM_PREFIX,
    KeyValue,
    PolicyDeleteRequest,
    PolicyDeleteResponse,
    PolicySetRequest,
    PolicySetResponse,
)
from kvstore.util.time_slicing import Budget, Sliced

if TYPE_CHECKING:
    from kvstore.apply.state import ReplicatedState

_STEP: Final = 128
"""Versions counted between budget checks."""


def change_policy(
    state: "ReplicatedState",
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
        yield from state.store.change_policy(request.prefix, None, now, budget)
        return PolicyDeleteResponse(None, policies.revision)
    policy = check_policy(request.policy)
    if len(policies) >= POLICIES_MAX and policies.get(policy.prefix) is None:
        raise ErrorKind.INVALID_POLICY.detailed(
            f"a cluster can have at most {POLICIES_MAX} policies; delete one first"
        )
    yield from state.store.change_policy(policy.prefix, policy, now, budget)
    return PolicySetResponse(None, policies.revision)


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


def attribute_each(state: "ReplicatedState", command: Command, records: Sequence[KeyValue]) -> None:
    """Count and attribute the latest published revisions, which have one version each."""
    has_text = bool(command.message or command.commit)
    if state.policies.charge(records) or has_text:
        for ordinal, record in enumerate(records, state.store.log_end - len(records)):
            if has_text or state.policies.match(record.key) is not None:
                _attribute(state, command, ordinal, 1, _count_unreserved([record]))


def attribute_unpublished(
    state: "ReplicatedState", command: Command, budget: Budget
) -> Sliced[None]:
    """Count and attribute the unpublished versions, which form one revision."""
    store = state.store
    is_attributed = bool(command.message or command.commit)
    ordinal = store.log_end
    end = ordinal + store.unpublished_count
    unreserved = 0
    while ordinal < end:
        records, ordinal = store.log_unpublished(ordinal, _STEP)
        is_attributed |= state.policies.charge(records)
        unreserved += _count_unreserved(records)
        if ordinal < end and budget.spent():
            yield
    if is_attributed:
        _attribute(state, command, store.log_end, store.unpublished_count, unreserved)


def _count_unreserved(records: Sequence[KeyValue]) -> int:
    """Count the versions that a policy can retain, so that a rollout's commit stays revertible."""
    return len([record for record in records if not record.key.startswith(SYSTEM_PREFIX)])


def _attribute(
    state: "ReplicatedState", command: Command, ordinal: int, count: int, unreserved: int
) -> None:
    attribution = Attribution(name_of(command.user), command.message, command.commit, unreserved)
    state.store.attribute(ordinal, count, attribution)
    state.effects_hash = extend_by_attribution(state.effects_hash, attribution)
