"""A plan: the planner's changes, with the policies and rollouts that they must respect."""

from collections.abc import Sequence
from typing import NamedTuple

from kvstore.changes.policies import Policies
from kvstore.documents.planning.changes import PlannedChange
from kvstore.documents.type_markers import type_changes
from kvstore.types import ChangeResponse, InstanceReport, Notice, NoticeKind, Policy, Rollout
from kvstore.util.prefixes import common_folder, common_prefix
lazy from kvstore.changes.rollouts import PrefixActivity, abort_warning, describe
lazy from kvstore.documents.planning.planner import ChangeSet


class Plan(NamedTuple):
    """The changes that make the store match a source.

    Attributes:
        prefix: The prefix of all keys.
        revision: The store revision that the source was compared with.
        changes: The changes to make, including those to type markers.
        kept_keys: Keys that are not in the source but are kept, unless pruning would be a mistake.
        is_emptying: Whether all keys would be deleted, and nothing written.
        notices: Skipped files, protected keys and warnings, one per line.
        policies: The policies of the keys.
        rollouts: The rollouts in progress that change a key under the prefix.
        unmanaged: The keys of those rollouts for which the source neither has a value nor prunes.
        rejecting: The instances that rejected the stored values.
        is_filling: Whether none of the keys that the source is responsible for exist yet.
        kept_secrets: The secrets that stay as they are, because the source does not name them.
    """

    prefix: bytes
    revision: int
    changes: Sequence[PlannedChange]
    kept_keys: Sequence[PlannedChange]
    is_emptying: bool
    notices: Sequence[Notice]
    policies: Policies = Policies()
    rollouts: Sequence[Rollout] = ()
    unmanaged: frozenset[bytes] = frozenset()
    rejecting: Sequence[InstanceReport] = ()
    is_filling: bool = False
    kept_secrets: Sequence[bytes] = ()

    @classmethod
    def of(
        cls,
        prefix: bytes,
        revision: int,
        result: ChangeSet,
        policies: Policies,
        activity: PrefixActivity,
        *,
        prune: bool,
    ) -> Plan:
        """Combine the planner's result with the rollouts in progress."""
        rolled_out = (change.key for rollout in activity.rollouts for change in rollout.changes)
        return cls(
            prefix,
            revision,
            result.changes,
            result.kept_keys,
            result.is_emptying,
            result.notices,
            policies,
            unmanaged=frozenset(key for key in rolled_out if not result.manages(key, prune=prune)),
            is_filling=result.is_filling,
            kept_secrets=result.kept_secrets,
        ).accounting_for(activity)

    @classmethod
    def of_named(
        cls,
        revision: int,
        changes: Sequence[PlannedChange],
        notices: Sequence[Notice],
        policies: Policies,
        activity: PrefixActivity,
    ) -> Plan:
        """Return a plan for keys without a common prefix, and the rollouts around those keys."""
        rollouts = tuple(
            rollout
            for rollout in activity.rollouts
            if any(change.key.startswith(rollout.prefix) for change in changes)
        )
        plan = cls(b"", revision, changes, (), False, notices, policies)
        return plan.accounting_for(PrefixActivity(rollouts))

    @classmethod
    def of_response(cls, response: ChangeResponse) -> Plan:
        """Return the plan that the engine has described, with its secret values."""
        changes = [
            PlannedChange(
                each.key,
                each.before,
                None if each.change == "deleted" else each.value,
                each.hint if each.sets_hint else None,
                each.before.hint if each.before else "",
            )
            for each in response.changes
        ]
        exposed = Policies(Policy(key, secret=True) for key in response.unmasked_keys)
        return cls(
            response.prefix,
            response.base_revision,
            changes,
            [PlannedChange(key, None, None) for key in response.kept],
            response.is_emptying,
            response.notices,
            Policies(response.policies, also_masking=exposed),
            response.rollouts,
            rejecting=response.rejecting,
            is_filling=response.is_filling,
            kept_secrets=response.kept_secrets,
        )

    def accounting_for(self, activity: PrefixActivity) -> Plan:
        """Return the plan with the rollouts of its prefix, and warnings about them."""
        if not (activity.rollouts or activity.rejecting):
            return self
        aborted = [each for each in activity.rollouts if self._aborts(each)]
        others = [each for each in activity.rollouts if each not in aborted]
        warnings = {
            NoticeKind.ABORTS_ROLLOUT: list(map(abort_warning, aborted)),
            NoticeKind.ROLLOUT: list(map(describe, others)),
            NoticeKind.REJECTING: list(PrefixActivity(rejecting=activity.rejecting).warnings()),
        }
        notices = list(self.notices)
        notices += [Notice.warning(kind, each) for kind in warnings for each in warnings[kind]]
        return self._replace(
            rollouts=activity.rollouts, rejecting=activity.rejecting, notices=notices
        )

    def outliving_rollout(self, *, any_key: bool) -> Rollout | None:
        """Return a rollout that stays in progress. Writing one of a rollout's keys aborts it.

        Args:
            any_key: If false, ignore the rollouts that change only unmanaged keys.
        """
        for rollout in self.rollouts:
            is_managed = any(change.key not in self.unmanaged for change in rollout.changes)
            if (any_key or is_managed) and not self._aborts(rollout):
                return rollout
        return None

    def _aborts(self, rollout: Rollout) -> bool:
        keys = {change.key for change in rollout.changes}
        return any(change.key in keys for change in self.changes)

    @property
    def value_changes(self) -> list[PlannedChange]:
        """The changes to more than a type or a position."""
        return [change for change in self.changes if change.changes_value]

    @property
    def rollout_prefix(self) -> bytes:
        """The plan's prefix, or else what its keys have in common."""
        keys = [change.key for change in self.changes]
        return self.prefix or common_folder(keys) or common_prefix(keys)

    def retyped(self) -> dict[bytes, str]:
        """Return the new type of each key whose type changes although its value does not."""
        written = {change.key for change in self.changes if not change.is_marker}
        markers = [(c.key, c.value is None) for c in self.changes if c.is_marker]
        kinds = {c.key: c.new_type for c in self.changes if c.kind == "retyped"}
        kinds |= type_changes(markers, written)
        return {key: kind or "untyped" for key, kind in kinds.items()}

    def moved(self) -> list[bytes]:
        """Return the keys of which only the position in their document changes."""
        return [change.key for change in self.changes if change.kind == "moved"]

    def counts(self) -> str:
        """Summarize the changes: ``2 added, 1 changed``."""
        kinds = [change.kind for change in self.value_changes]
        counts = {kind: kinds.count(kind) for kind in ("added", "changed", "deleted")}
        counts["retyped"] = len(self.retyped())
        counts["moved"] = len(self.moved())
        return ", ".join(f"{count} {kind}" for kind, count in counts.items() if count)
