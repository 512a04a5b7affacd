"""The details that apply records with new versions: their author, message, hints and usage.

From state format 8, with authentication enabled, every write by a user and every lease expiry is
attributed. Any other revision is attributed only if it has a message or a Git commit, or changes a
key under a policy.
"""

from collections.abc import Sequence
from functools import lru_cache
from typing import TYPE_CHECKING, Final

import msgspec

from kvstore.store.apply.hints import attach_hints
from kvstore.store.apply.rolling_hash import author_effect, extend_by_attribution, extend_by_effect
from kvstore.store.auth.identity import name_of
from kvstore.store.commands import Command, Kind
from kvstore.store.mvcc.revision_log import EXPIRY, SHARED_MAX, Attribution
from kvstore.types import SYSTEM_PREFIX, KeyValue
from kvstore.util.time_slicing import Budget, Sliced

if TYPE_CHECKING:
    from kvstore.store.apply.state import ReplicatedState

FORMAT_WITH_AUTHORS: Final = 8
"""From this state format (0.8.0), every authenticated write has an author."""

_STEP: Final = 128
"""Versions counted between budget checks."""


class Author(msgspec.Struct, frozen=True, gc=False):
    """A user or an expiry, prepared for the revisions that have one version and no message.

    Attributes:
        attribution: The object that those revisions share.
        effect: The bytes that extend the rolling hash.
    """

    attribution: Attribution
    effect: bytes


@lru_cache(maxsize=SHARED_MAX)
def _author(principal: str) -> Author:
    name = EXPIRY if principal == EXPIRY else name_of(principal)
    return Author(Attribution(name, "", "", 1), author_effect(name))


def author_of(state: ReplicatedState, command: Command) -> Author | None:
    """Return the author to record with all of a command's revisions, if any."""
    if state.state_format < FORMAT_WITH_AUTHORS or not state.auth.enabled:
        return None
    if command.user:
        return _author(command.user)
    return _author(EXPIRY) if command.kind == Kind.LEASE_EXPIRE else None


def attribute_each(state: ReplicatedState, command: Command, records: Sequence[KeyValue]) -> None:
    """Count and attribute the latest published revisions, which have one version each."""
    if command.hints:
        attach_hints(state, dict(command.hints), records)
    has_text = command.message or command.commit
    has_policy = state.policies.revision and state.policies.charge(records)
    if not has_text and (author := author_of(state, command)):
        # Nearly every put takes this branch, so a whole run is attributed in one step.
        state.store.attribute_latest([author.attribution] * len(records))
        state.effects_hash = extend_by_effect(state.effects_hash, author.effect)
    elif has_text or has_policy:
        for ordinal, record in enumerate(records, state.store.log_end - len(records)):
            if has_text or state.policies.match(record.key) is not None:
                _attribute(state, command, ordinal, 1, _count_unreserved([record]))


def attribute_unpublished(state: ReplicatedState, command: Command, budget: Budget) -> Sliced[None]:
    """Count and attribute the unpublished versions, which form one revision."""
    store = state.store
    is_attributed = bool(command.message or command.commit or author_of(state, command))
    ordinal = store.log_end
    end = ordinal + store.unpublished_count
    unreserved, hints = 0, dict(command.hints)
    while ordinal < end:
        records, ordinal = store.log_unpublished(ordinal, _STEP)
        if hints:
            attach_hints(state, hints, records)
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
    state: ReplicatedState, command: Command, ordinal: int, count: int, unreserved: int
) -> None:
    author = author_of(state, command)
    user = name_of(command.user) if author is None else author.attribution.user
    attribution = Attribution(user, command.message, command.commit, unreserved)
    state.store.attribute(ordinal, count, attribution)
    state.effects_hash = extend_by_attribution(state.effects_hash, attribution)
