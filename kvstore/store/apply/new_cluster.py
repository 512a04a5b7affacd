"""The initial state of a new cluster: with authentication enabled, or from a restored backup."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final

from kvstore.errors import StateError
from kvstore.store.apply.dedup import DedupTable
from kvstore.store.apply.members import MemberList
from kvstore.store.auth.store import ROOT
from kvstore.types import (
    AuthEnableRequest,
    AuthRoleAddRequest,
    AuthUserAddRequest,
    AuthUserDeleteRequest,
    AuthUserGrantRoleRequest,
    TokenRevokeRequest,
)

if TYPE_CHECKING:
    from kvstore.store.apply.state import ReplicatedState
    from kvstore.types import Member, MemberId

REVISION_MAX: Final = 1 << 62
"""Leaves headroom for future revisions in a signed 64-bit integer."""


def enable_initial_auth(state: ReplicatedState, root_hash: str) -> None:
    """Add the root user to an empty state and enable authentication, unless the hash is empty.

    Every member replays the log onto this state, so the steps must never change.
    """
    if root_hash:
        state.auth.apply(AuthUserAddRequest(name=ROOT, hashedPassword=root_hash))
        state.auth.apply(AuthRoleAddRequest(name=ROOT))
        state.auth.apply(AuthUserGrantRoleRequest(user=ROOT, role=ROOT))
        state.auth.apply(AuthEnableRequest())


def enable_restored_auth(state: ReplicatedState, root_hash: str) -> None:
    """Enable authentication in a restored state that has it disabled, replacing any root user."""
    auth = state.auth
    if ROOT in auth.services.tokens:
        auth.apply(TokenRevokeRequest(ROOT))
    if auth.user(ROOT) is not None:
        auth.apply(AuthUserDeleteRequest(ROOT))
    auth.apply(AuthUserAddRequest(name=ROOT, hashedPassword=root_hash))
    if auth.role(ROOT) is None:
        auth.apply(AuthRoleAddRequest(name=ROOT))
    auth.apply(AuthUserGrantRoleRequest(user=ROOT, role=ROOT))
    auth.apply(AuthEnableRequest())


def check_bump(revision: int, bump_revision: int) -> None:
    """Raise ``StateError`` if a restore's revision would exceed ``REVISION_MAX``."""
    if revision + bump_revision > REVISION_MAX:
        raise StateError(
            f"cannot bump revision {revision} by {bump_revision}: the maximum is {REVISION_MAX}"
        )


def convert_to_new_cluster(
    state: ReplicatedState,
    members: Sequence[Member],
    log_ids: Mapping[MemberId, int],
    *,
    bump_revision: int = 0,
) -> None:
    """Turn a loaded state into the initial state of a new cluster.

    Keys, history, policies, leases, users, roles and the cluster version are kept. Everything about
    the old members is dropped:

    - Current and removed IDs, because the same URLs and token produce the same ID again.
    - Alarms. The new members start out identical and raise their own NOSPACE alarms.
    - Deduplication records. Old commands can no longer arrive, and a reused ID with a lower
      incarnation would have all its commands rejected as stale.

    The index and term carry over, so that new lease grants are distinguishable from old ones. Both
    are at least 1, because 0 marks a member that has never participated.

    Args:
        state: The loaded state, modified in place.
        members: The members of the new cluster.
        log_ids: The log ID of each new member.
        bump_revision: How much to increase the revision. All earlier revisions are compacted, so
            that a watcher that saw later revisions of the old cluster gets a compaction error.

    Raises:
        StateError: The revision would exceed ``REVISION_MAX``.
    """
    store = state.store
    check_bump(store.revision, bump_revision)
    state.roster = MemberList(list(members))
    state.roster.log_ids.update(log_ids)
    state.set_alarms(())
    state.origins = DedupTable()
    state.applied_index = max(1, state.applied_index)
    state.applied_term = max(1, state.applied_term)
    if bump_revision:
        store.skip_revisions(bump_revision, state.state_format)
