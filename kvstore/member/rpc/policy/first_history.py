"""Copies a prefix's first history limit into the nested policies that have none.

The nearest policy decides a key's history, and its 0 means both "unset" and "off". Before a prefix
has any limit, a nested 0 can only mean "unset". Afterward it may be deliberate, so a change of the
limit copies nothing.
"""

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from kvstore import types as t
from kvstore.schemas.checker import key_text
from kvstore.store.mvcc.policies import keeps_history
from kvstore.util.quoting import some_of


class HistoryCopies(NamedTuple):
    """The nested policies that a first history limit concerns.

    Attributes:
        policies: Those that get the limit, as they will be stored.
        exempt: The prefixes of those that stay without history.
    """

    policies: Sequence[t.Policy] = ()
    exempt: Sequence[bytes] = ()

    def warnings(self) -> list[str]:
        """Name both groups."""
        warnings = []
        if copied := [key_text(each.prefix) for each in self.policies]:
            warnings.append(
                f"The nested policies on {some_of(copied)} had no history limit, and get this one."
            )
        if exempt := list(map(key_text, self.exempt)):
            warnings.append(
                f"History still ends at each compaction under the nested policies on "
                f"{some_of(exempt)}; to retain it there, repeat --keep-history for each."
            )
        return warnings


def history_copies(policy: t.Policy | None, around: Sequence[t.Policy]) -> HistoryCopies:
    """Plan the copies for a prefix's new policy.

    A secret policy gets none, because it would retain old passwords. An admin's limit does not
    change root's policies.

    Args:
        policy: The policy after the change, or None for a deletion.
        around: The current enclosing, own and nested policies, sorted by prefix.
    """
    if policy is None or not keeps_history(policy):
        return HistoryCopies()
    if keeps_history(t.accumulated_rules(policy.prefix, around)):
        return HistoryCopies()
    copies, exempt = [], []
    decided: t.Policy | None = None
    for each in around:
        if not each.prefix.startswith(policy.prefix) or each.prefix == policy.prefix:
            continue
        # The policies below one that keeps its own setting follow that one, not the new limit.
        if decided is not None and each.prefix.startswith(decided.prefix):
            continue
        if keeps_history(each):
            decided = each
        elif each.secret or (policy.delegated and not each.delegated):
            decided = each
            exempt.append(each.prefix)
        else:
            copies.append(
                replace(each, keep_versions=policy.keep_versions, keep_seconds=policy.keep_seconds)
            )
    return HistoryCopies(copies, exempt)
