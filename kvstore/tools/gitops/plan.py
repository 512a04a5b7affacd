"""Compares a source with the store to produce the plan for ``diff`` and ``apply``."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from kvstore.client import Client, Store
from kvstore.client.lowlevel import is_unknown_call
from kvstore.errors import KvError, KvstoreError
from kvstore.tools.common.consequences import KeyChanges, Reader, warnings_for
from kvstore.tools.common.permissions import forbidden_keys
from kvstore.tools.common.policies import Policies
from kvstore.tools.common.quoting import escape_bytes
from kvstore.tools.common.rollouts import PrefixActivity, abort_warning, describe
from kvstore.tools.gitops.apply_plan import PlannedChange
from kvstore.tools.gitops.baseline import Baseline
from kvstore.tools.gitops.drift import find_drift
from kvstore.tools.gitops.hint_plan import FirstHints, PlanOptions
from kvstore.tools.gitops.past import Listing, read_listing
from kvstore.tools.gitops.planner import ChangeSet, plan_changes
from kvstore.tools.gitops.sources import SourceKeys
from kvstore.types import FORMAT_WITH_HINTS, InstanceReport, Rollout, UpgradeRequest, calls
from kvstore.util.type_markers import DOTTED

SUBJECT_LENGTH_MAX: Final = 200
"""Longer commit subjects are truncated, to stay within the server's limit for a message."""
FORMAT_WITH_MESSAGES: Final = 4
"""The first write with a message raises the cluster's state format to this one."""


class RolloutInProgressError(KvstoreError):
    """A rollout would keep instances on values other than the planned ones."""


class Plan(NamedTuple):
    """The changes that make the store match a source.

    Attributes:
        prefix: The prefix of all keys.
        revision: The store revision that the source was compared with.
        changes: The changes to make, including those to type markers.
        kept_keys: Keys that are not in the source but are kept.
        is_emptying: Whether all keys would be deleted, and nothing written.
        notices: Skipped files, protected keys and warnings, one per line.
        policies: The policies of the keys.
        rollouts: The rollouts in progress that change a key under the prefix.
        unmanaged: The keys of those rollouts for which the source neither has a value nor prunes.
        rejecting: The instances that rejected the stored values.
        baseline: The source's baseline, if it was exported from this prefix of this cluster.
        stale_keys: The keys to change that someone else changed after that export.
    """

    prefix: bytes
    revision: int
    changes: Sequence[PlannedChange]
    kept_keys: Sequence[PlannedChange]
    is_emptying: bool
    notices: Sequence[str]
    policies: Policies = Policies()
    rollouts: Sequence[Rollout] = ()
    unmanaged: frozenset[bytes] = frozenset()
    rejecting: Sequence[InstanceReport] = ()
    baseline: Baseline | None = None
    stale_keys: Sequence[bytes] = ()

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
        ).accounting_for(activity)

    def accounting_for(self, activity: PrefixActivity) -> Plan:
        """Return the plan with the rollouts of its prefix, and warnings about them."""
        aborted = [each for each in activity.rollouts if self._aborts(each)]
        others = tuple(each for each in activity.rollouts if each not in aborted)
        warnings = [*map(abort_warning, aborted), *activity._replace(rollouts=others).warnings()]
        notices = [*self.notices, *(f"warning: {each}" for each in warnings)]
        return self._replace(
            rollouts=activity.rollouts, rejecting=activity.rejecting, notices=notices
        )

    def check_rollouts(self, *, any_key: bool = True) -> None:
        """Check that no rollout outlives the plan. Writing one of a rollout's keys aborts it.

        Args:
            any_key: If false, ignore the rollouts that change only unmanaged keys.

        Raises:
            RolloutInProgressError: A rollout would remain in progress.
        """
        for rollout in self.rollouts:
            is_managed = any(change.key not in self.unmanaged for change in rollout.changes)
            if (any_key or is_managed) and not self._aborts(rollout):
                raise RolloutInProgressError(f"nothing was written: {describe(rollout)}")

    def _aborts(self, rollout: Rollout) -> bool:
        keys = {change.key for change in rollout.changes}
        return any(change.key in keys for change in self.changes)

    def check_message(self, message: str) -> None:
        """Raise a ``KvError`` if the message is empty and a policy requires one."""
        self.policies.check_message((change.key for change in self.changes), message)

    def check_direct(self, advice: str = "") -> None:
        """Raise a ``KvError`` if a policy requires a rollout for one of the changes."""
        self.policies.check_direct((change.key for change in self.changes), advice)

    @property
    def value_changes(self) -> list[PlannedChange]:
        """The changes to more than a type or a position."""
        return [change for change in self.changes if change.changes_value]

    def retyped(self) -> dict[bytes, str]:
        """Return the new type of each key whose type changes although its value does not."""
        written = {change.key for change in self.changes if not change.marker}
        kinds = {c.key: c.new_type or "untyped" for c in self.changes if c.kind == "retyped"}
        for change in self.changes:
            if (marker := change.marker) and marker.subject not in written:
                kind = kinds.get(marker.subject, "untyped") if change.value is None else marker.kind
                if marker.kind != DOTTED or not written:
                    kinds[marker.subject] = kind
        return kinds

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


def plan_for(
    store: Store,
    source: SourceKeys,
    *,
    prune: bool,
    past: Listing | None = None,
    force: bool = False,
    types: bool = True,
    skip_forbidden: bool = True,
) -> Plan:
    """Compare the keys of a source with the store, at one revision.

    Masked values and the reserved namespace are neither written nor pruned.

    Args:
        store: The store, which is only read.
        source: The desired keys.
        prune: Delete the other keys under the prefix, unless their files were skipped.
        past: An earlier state of the prefix, to compare with instead of the current one.
        force: Record a file's types and order even if its values are already stored.
        types: If false, record no types, and remove those of the source's keys.
        skip_forbidden: Omit the types and positions that the user may not write, with a warning.

    Raises:
        ConfigError: A key is empty, or keys would be pruned because the prefix lacks its slash.
    """
    prefix = source.prefix
    # Read first, so that a rollout that commits in the meantime is in one of the two results.
    activity = PrefixActivity() if past else PrefixActivity.read(store.transport, prefix)
    listing = past or read_listing(store, prefix)
    policies = Policies.read(store.transport, prefix)
    first_hints = FirstHints.ALWAYS if force else FirstHints.WITH_CHANGES
    state_format = FORMAT_WITH_HINTS if listing.hints else _state_format(store)
    options = PlanOptions(prune, first_hints, types, state_format)
    result = plan_changes(source, listing, policies, options)
    optional = [change.key for change in result.changes if not change.changes_value]
    if skip_forbidden and (forbidden := forbidden_keys(store.transport, optional)):
        options = options._replace(is_forbidden=forbidden.__contains__)
        result = plan_changes(source, listing, policies, options)
    plan = Plan.of(prefix, listing.revision, result, policies, activity, prune=prune)
    if past or not plan.changes:
        return plan
    plan = plan._replace(notices=[*plan.notices, *consequences_of(store, plan.value_changes)])
    plan = _with_drift(store, plan, source)
    # Filling an empty prefix is a restore.
    return plan._replace(stale_keys=()) if result.is_filling else plan


def default_message(store: Store, source: SourceKeys) -> str:
    """Return the commit's subject, unless a message would make an upgrade permanent."""
    subject = source.subject()[:SUBJECT_LENGTH_MAX]
    # Earlier versions and etcd lack this call, and the write reports any other failure.
    with suppress(KvError):
        if subject and Client.of(store.transport).upgrade().state_format < FORMAT_WITH_MESSAGES:
            return ""
    return subject


def _state_format(store: Store) -> int:
    """Return the cluster's state format, or 0 for etcd and early versions."""
    request = UpgradeRequest(current_only=True)
    try:
        return Client.of(store.transport).call(calls.UPGRADE, request).state_format
    except KvError as error:
        if is_unknown_call(error):
            return 0
        raise


def _with_drift(store: Store, plan: Plan, source: SourceKeys) -> Plan:
    baseline = source.baseline
    if baseline is not None and not baseline.describes(store, plan.prefix):
        baseline = None
    retyped = plan.retyped()
    changes = [each for each in plan.changes if not each.marker or each.subject in retyped]
    # A first hint undoes nobody's change.
    changes = [each for each in changes if each.changes_value or each.marker or each.old_hint]
    drift = find_drift(store, changes, plan.policies, baseline, is_in_git=bool(source.commit))
    notices = [*plan.notices, *(f"warning: {each}" for each in drift.warnings)]
    return plan._replace(notices=notices, baseline=baseline, stale_keys=drift.stale_keys)


def consequences_of(store: Store, changes: Sequence[PlannedChange]) -> list[str]:
    """Return the notices about what some changes break or expose."""
    action = KeyChanges.of((change.key, change.value) for change in changes)
    return [f"warning: {each}" for each in warnings_for(Reader.of(store.transport), action)]


class EmptySourceError(KvstoreError):
    """The source has no keys, so pruning would delete everything under its prefix."""


def check_not_emptying(plan: Plan) -> None:
    """Reject an unattended plan that deletes every key: the files may not have arrived yet.

    Raises:
        EmptySourceError: The plan deletes every key.
    """
    if plan.is_emptying:
        raise EmptySourceError(
            f"there are no keys to apply, and --prune would delete all {len(plan.value_changes)}: "
            f"use 'kvstore del --prefix {escape_bytes(plan.prefix)}' if that is intended"
        )
