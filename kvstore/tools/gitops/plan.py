"""Compares a source with the store to produce the plan for ``diff`` and ``apply``."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvstore.changes.consequences import KeyChanges, Reader, notices_for
from kvstore.changes.folders.file_warnings import (
    folder_warnings,
    missed_file_key,
    missed_file_warning,
    whole_file_command,
)
from kvstore.changes.permissions import forbidden_keys
from kvstore.changes.plan import Plan
from kvstore.changes.policies import Policies
from kvstore.changes.rollouts import PrefixActivity
from kvstore.client import Client, Store
from kvstore.client.lowlevel import is_unknown_call, run
from kvstore.documents.planning.changes import PlannedChange
from kvstore.documents.planning.hint_plan import FirstHints, PlanOptions
from kvstore.documents.planning.listing import Listing
from kvstore.documents.planning.planner import plan_changes
from kvstore.documents.planning.source import SourceKeys
from kvstore.errors import KvError, KvstoreError
from kvstore.tools.gitops.past import read_listing
from kvstore.types import UpgradeRequest, calls
from kvstore.util.quoting import escape_bytes

SUBJECT_LENGTH_MAX: Final = 200
"""Longer commit subjects are truncated, to stay within the server's limit for a message."""


def plan_for(
    store: Store,
    source: SourceKeys,
    *,
    prune: bool,
    past: Listing | None = None,
    force: bool = False,
    types: bool = True,
    skip_forbidden: bool = True,
    is_rollout: bool = False,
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
        is_rollout: Whether the commands that warnings suggest should start a rollout.

    Raises:
        ConfigError: A key is empty, or keys would be pruned because the prefix lacks its slash.
    """
    prefix = source.prefix
    # Read first, so that a rollout that commits in the meantime is in one of the two results.
    activity = (
        PrefixActivity() if past else run(PrefixActivity.read(store.transport.invoke, prefix))
    )
    listing = past or read_listing(store, prefix)
    policies = run(Policies.read(store.transport.invoke, prefix))
    # An export had the stored types, so any other type in it is an edit.
    first_hints = FirstHints.IF_DIFFERENT if source.baseline else FirstHints.WITH_CHANGES
    has_hints = bool(listing.hints) or stores_hints(store)
    options = PlanOptions(prune, FirstHints.ALWAYS if force else first_hints, types, has_hints)
    result = plan_changes(source, listing, policies, options)
    optional = [change.key for change in result.changes if not change.changes_value]
    if skip_forbidden and (forbidden := run(forbidden_keys(store.transport.invoke, optional))):
        options = options._replace(is_forbidden=forbidden.__contains__)
        result = plan_changes(source, listing, policies, options)
    plan = Plan.of(prefix, listing.revision, result, policies, activity, prune=prune)
    if past:
        return plan
    plan = _with_file_warnings(plan, source, listing, activity, is_rollout=is_rollout)
    if not plan.changes:
        return plan
    notices = [*plan.notices, *consequences_of(store, plan.value_changes)]
    return plan._replace(notices=notices, is_filling=result.is_filling)


def default_message(source: SourceKeys) -> str:
    """Return the subject of the source's Git commit."""
    return source.subject()[:SUBJECT_LENGTH_MAX]


def stores_hints(store: Store) -> bool:
    """Return whether the server stores types and order, which etcd does not."""
    try:
        Client.of(store.transport).call(calls.UPGRADE, UpgradeRequest(current_only=True))
    except KvError as error:
        if is_unknown_call(error):
            return False
        raise
    return True


def _with_file_warnings(
    plan: Plan, source: SourceKeys, listing: Listing, activity: PrefixActivity, *, is_rollout: bool
) -> Plan:
    warnings = list(folder_warnings(source, plan.changes, plan.policies, activity.file_layers))
    if key := missed_file_key(source, listing.items, activity.file_layers):
        command = whole_file_command(source, key, listing.items, is_rollout=is_rollout)
        warnings.append(missed_file_warning(key, f"run: {command}"))
        # The other keys are the program's files, so pruning them must not be suggested.
        plan = plan._replace(kept_keys=())
    return plan._replace(notices=[*plan.notices, *(f"warning: {each}" for each in warnings)])


def consequences_of(store: Store, changes: Sequence[PlannedChange]) -> list[str]:
    """Return the notices about what some changes break or expose."""
    notices = run(notices_for(Reader.of(store.transport), KeyChanges.of_plan(changes)))
    return list(map(str, notices))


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
            f"use 'kvstore del --prefix {escape_bytes(plan.prefix)}' if that is intended, or "
            "empty a layer that is still read with 'kvstore edit --prefix'"
        )
