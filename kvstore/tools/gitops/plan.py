"""Compares a source with the store to produce the plan for ``diff`` and ``apply``."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import accumulate
from typing import Final, NamedTuple

from kvstore.client import Client, Item, Store
from kvstore.errors import ConfigError, KvError, KvstoreError
from kvstore.tools.common.consequences import KeyChanges, Reader, warnings_for
from kvstore.tools.common.policies import Policies
from kvstore.tools.common.quoting import escape_bytes, some_of
from kvstore.tools.common.rollouts import PrefixActivity, abort_warning, describe
from kvstore.tools.gitops.apply_plan import PlannedChange, changes_of, values_by_key
from kvstore.tools.gitops.baseline import Baseline
from kvstore.tools.gitops.drift import find_drift
from kvstore.tools.gitops.escaping import printable
from kvstore.tools.gitops.formats.nested import DEPTH_MAX
from kvstore.tools.gitops.formats.syntax import syntax_warnings
from kvstore.tools.gitops.past import Listing, read_listing
from kvstore.tools.gitops.safeguards import SPARSE, beyond_prefix, joins_words, protected_keys
from kvstore.tools.gitops.sources import SourceKeys
from kvstore.tools.gitops.type_plan import plan_types
from kvstore.tools.gitops.yaml_file import Document
from kvstore.types import MASK, SYSTEM_PREFIX, InstanceReport, Rollout
from kvstore.util.type_markers import DOTTED, marker_of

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
        """The changes to keys other than type markers."""
        return [change for change in self.changes if not change.marker]

    def retyped(self) -> dict[bytes, str]:
        """Return the new type of each key whose type changes although its value does not."""
        written = {change.key for change in self.value_changes}
        kinds: dict[bytes, str] = {}
        for change in self.changes:
            if (marker := change.marker) and marker.subject not in written:
                kind = kinds.get(marker.subject, "untyped") if change.value is None else marker.kind
                if marker.kind != DOTTED or not written:
                    kinds[marker.subject] = kind
        return kinds

    def counts(self) -> str:
        """Summarize the changes: ``2 added, 1 changed``."""
        kinds = [change.kind for change in self.value_changes]
        counts = {kind: kinds.count(kind) for kind in ("added", "changed", "deleted")}
        counts["retyped"] = len(self.retyped())
        return ", ".join(f"{count} {kind}" for kind, count in counts.items() if count)


def plan_for(
    store: Store,
    source: SourceKeys,
    *,
    prune: bool,
    past: Listing | None = None,
    force: bool = False,
) -> Plan:
    """Compare the keys of a source with the store, at one revision.

    Masked values and the reserved namespace are neither written nor pruned.

    Args:
        store: The store, which is only read.
        source: The desired keys.
        prune: Delete the other keys under the prefix, unless their files were skipped.
        past: An earlier state of the prefix, to compare with instead of the current one.
        force: Record a file's types even if its values are already stored.

    Raises:
        ConfigError: A key is empty, or keys would be pruned because the prefix lacks its slash.
    """
    prefix = source.prefix
    values = {name: value for name, value in source.values.items() if not marker_of(name, value)}
    wanted = values_by_key(Document(prefix, values))
    # Read first, so that a rollout that commits in the meantime is in one of the two results.
    activity = PrefixActivity() if past else PrefixActivity.read(store.transport, prefix)
    listing = past or read_listing(store, prefix)
    policies = Policies.read(store.transport, prefix)
    stored, scope_notices = _managed_items(source._replace(values=values), listing, prune=prune)
    notices = [*_source_notices(source), *(f"warning: {each}" for each in listing.warnings)]
    notices += scope_notices
    reserved, masked = _unwritable_keys(source, wanted, policies)
    notices += _omission_notices(reserved, masked, stored)
    omitted = {*reserved, *masked}
    changes = [change for change in changes_of(wanted, stored) if change.key not in omitted]
    written = {key: value for key, _, value, *_ in changes if value is not None}
    planned = [change for change in changes if prune or change.value is not None]
    kept_keys = [] if prune else [change for change in changes if change.value is None]
    typed = wanted.keys() - (omitted if source.has_types else reserved)
    markers, warnings = plan_types(
        store, source, typed, listing.items, planned, policies, prune=prune, force=force
    )
    warnings += _nesting_warnings(wanted, kept_keys) if source.has_types else []
    notices += [f"warning: {each}" for each in (*syntax_warnings(written), *warnings)]
    notices += [] if past else consequences_of(store, planned)
    planned += markers
    is_emptying = prune and len(wanted) == len(reserved) and bool(stored)
    rolled_out = {change.key for rollout in activity.rollouts for change in rollout.changes}
    unmanaged = rolled_out & omitted if prune else rolled_out - (wanted.keys() - omitted)
    plan = Plan(prefix, listing.revision, planned, kept_keys, is_emptying, notices, policies)
    plan = plan._replace(unmanaged=frozenset(unmanaged)).accounting_for(activity)
    if past or not planned:
        return plan
    plan = _with_drift(store, plan, source)
    # Filling an empty prefix is a restore.
    return plan if stored else plan._replace(stale_keys=())


def default_message(store: Store, source: SourceKeys) -> str:
    """Return the commit's subject, unless a message would make an upgrade permanent."""
    subject = source.subject()[:SUBJECT_LENGTH_MAX]
    # Earlier versions and etcd lack this call, and the write reports any other failure.
    with suppress(KvError):
        if subject and Client.of(store.transport).upgrade().state_format < FORMAT_WITH_MESSAGES:
            return ""
    return subject


def _nesting_warnings(
    wanted: Mapping[bytes, bytes], kept: Sequence[PlannedChange]
) -> Iterator[str]:
    """Warn if a kept key is above or below one of the file's plain values, or the reverse."""
    values = {change.key: change.before.value for change in kept if change.before} | dict(wanted)
    for key in values:
        for parent in accumulate(key.split(b"/", DEPTH_MAX)[:-1], lambda a, b: a + b"/" + b):
            if not values.get(parent, b"{").startswith(b"{") and (key in wanted) != (
                parent in wanted
            ):
                names = f"{escape_bytes(key)} is below the value {escape_bytes(parent)}"
                yield f"{names}, so /v1/config fails: use --prune, or delete the old key"


def _with_drift(store: Store, plan: Plan, source: SourceKeys) -> Plan:
    baseline = source.baseline
    if baseline is not None and not baseline.describes(store, plan.prefix):
        baseline = None
    retyped = plan.retyped()
    changes = [each for each in plan.changes if not each.marker or each.subject in retyped]
    drift = find_drift(store, changes, plan.policies, baseline, is_in_git=bool(source.commit))
    notices = [*plan.notices, *(f"warning: {each}" for each in drift.warnings)]
    return plan._replace(notices=notices, baseline=baseline, stale_keys=drift.stale_keys)


def _managed_items(
    source: SourceKeys, listing: Listing, *, prune: bool
) -> tuple[dict[bytes, Item], list[str]]:
    """Return the stored keys that the source is responsible for, and notices about the others.

    ``--prune`` deletes only keys in this result.

    Raises:
        ConfigError: Pruning is unsafe, because the prefix is inferred or lacks its slash.
    """
    prefix = source.prefix
    stored = {key: item for key, item in listing.items.items() if not marker_of(key, item.value)}
    if source.is_prefix_inferred:
        if prune:
            raise ConfigError(
                "an export of Consul or etcdctl does not say which prefix it covers: "
                "omit --prune, or pass --prefix to move its keys under one"
            )
        stored = {key: item for key, item in stored.items() if key[len(prefix) :] in source.values}
    names = {key[len(prefix) :] for key in stored}
    notices = []
    protected = protected_keys(names - source.values.keys(), source.skipped, source.ignored)
    for name in sorted(protected):
        del stored[prefix + name]
        if prune:
            notices.append(
                f"not pruning {escape_bytes(prefix + name)}: its file is skipped or ignored"
            )
    suspects = [prefix + name for name in beyond_prefix(prefix, source.values, names - protected)]
    notices += _check_prefix(source, suspects, is_new=names.isdisjoint(source.values), prune=prune)
    for key in suspects:
        del stored[key]
    return stored, notices


def _unwritable_keys(
    source: SourceKeys, wanted: Mapping[bytes, bytes], policies: Policies
) -> tuple[list[bytes], list[bytes]]:
    """Return the source's reserved keys, and those whose value is only a mask."""
    reserved = [key for key in wanted if key.startswith(SYSTEM_PREFIX)]
    masked = [
        key
        for key, value in wanted.items()
        if value == MASK and (source.has_masks or policies.is_secret(key))
    ]
    return reserved, masked


def consequences_of(store: Store, changes: Sequence[PlannedChange]) -> list[str]:
    """Return the notices about what some changes break or expose."""
    action = KeyChanges.of((change.key, change.value) for change in changes)
    return [f"warning: {each}" for each in warnings_for(Reader.of(store.transport), action)]


def _source_notices(source: SourceKeys) -> Iterator[str]:
    yield from (f"warning: {warning}" for warning in source.warnings)
    for file in source.skipped:
        if not file.is_metadata:
            slash = "/" if file.may_be_folder and file.reason != SPARSE else ""
            yield f"skipped {printable(file.path)}{slash} ({file.reason})"


def _omission_notices(
    reserved: Sequence[bytes], masked: Sequence[bytes], stored: Mapping[bytes, Item]
) -> Iterator[str]:
    if reserved:
        yield f"skipped the reserved keys {some_of(list(map(escape_bytes, reserved)))}"
    if kept := [escape_bytes(key) for key in masked if key in stored]:
        yield f"keeping the stored values of masked keys: {some_of(kept)}"
    if missing := [escape_bytes(key) for key in masked if key not in stored]:
        yield (
            f"warning: not creating masked keys: {some_of(missing)}; store their real values with "
            "'kvstore put', or export them with --reveal"
        )


def _check_prefix(
    source: SourceKeys, suspects: Sequence[bytes], *, is_new: bool, prune: bool
) -> list[str]:
    """Return a warning if the prefix seems to lack its slash.

    Raises:
        ConfigError: The missing slash would cause keys to be pruned.
    """
    prefix = escape_bytes(source.prefix)
    problem = f"prefix '{prefix}' has no trailing slash"
    fix = f"write 'prefix: {prefix}/'"
    if suspects:
        names = some_of(list(map(escape_bytes, suspects)))
        if prune:
            raise ConfigError(
                f"{problem}, so --prune would delete {names}: {fix}. If the prefix is right, "
                "delete these keys with 'kvstore del'"
            )
        return [f"warning: {problem}, so it also covers {names}: {fix} unless that is intended"]
    joined = [name for name in source.values if joins_words(source.prefix, name)]
    if is_new and joined:
        key = escape_bytes(source.prefix + min(joined))
        return [f"warning: {problem}, so keys are named like {key}: {fix} unless that is intended"]
    return []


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
