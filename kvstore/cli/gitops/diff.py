"""The ``kvstore diff`` command."""

from collections.abc import Mapping
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any, Final

import click

from kvstore.changes.plan import Plan
from kvstore.changes.policies import Policies
from kvstore.changes.rollouts import PrefixActivity
from kvstore.cli.common.global_options import ClientCommand, client_command, current_options
from kvstore.cli.common.param_types import encoded, reveal_option
from kvstore.cli.common.plan_output import show_json, show_plan
from kvstore.cli.common.time_options import point_of, revision_option
from kvstore.cli.gitops.common import (
    change_settings,
    kept_fixes,
    keys_only_option,
    no_types_option,
    read_source,
    source_options,
)
from kvstore.client import Client, Store
from kvstore.client.lowlevel import run
from kvstore.documents.planning.changes import PlannedChange, changes_of
from kvstore.documents.planning.hint_plan import PlanOptions
from kvstore.documents.planning.planner import plan_changes
from kvstore.documents.planning.source import SourceKeys
from kvstore.errors import KvstoreError
from kvstore.tools.common.hints import describe_error, print_error
from kvstore.tools.common.retry import print_status
from kvstore.tools.gitops.past import read_listing
from kvstore.tools.gitops.source_plan import SourcePlan, plan_source, with_ignored
from kvstore.types import KeysSource, KeyVersion, Notice, NoticeKind

DIFFERENT: Final = 1
FAILED: Final = 2
"""The exit code for all errors, because 1 means that there is a difference."""


@click.command(cls=ClientCommand, forms=("simple", "json"))
@partial(source_options, required=False)
@click.option(
    "--prune",
    type=bool,
    default=True,
    metavar="",
    help="Use =false to ignore keys that exist only in the store, as apply does without --prune.",
)
@no_types_option
@revision_option
@keys_only_option
@reveal_option
@client_command
def diff(client: Client, location: Path | None, *, keys_only: bool, **options: Any) -> int:
    """Compare a folder or file with the store, or a prefix with its past.

    Exits with 0 if there are no differences, 1 if there are or a rollout is in progress, and 2 on
    error. Keys that are not in DIR are shown as deleted, although apply deletes them only with
    --prune.

    With --time or --revision, DIR is compared with the store as it was then. Without DIR, the
    changes under --prefix since then are shown.
    """
    store, at = Store(client.transport), point_of(options["revision"], options["moment"])
    fixes = {}
    try:
        if location is not None and at:
            plan = _compare_with_past(store, read_source(location, options), at, options)
        elif location is not None:
            planned = _compare(store, location, options)
            plan, fixes = planned.plan, kept_fixes(planned.drift.fixes)
        elif at and options["prefix"] is not None:
            plan = _changes_since(store, encoded(options["prefix"]), at)
        else:
            raise click.UsageError("Missing argument 'DIR', or --prefix with --time or --revision.")
    except KvstoreError as error:
        print_error(error)
        return FAILED
    if current_options().write_out == "json":
        show_json(plan, keys_only=keys_only, reveal=options["reveal"], **fixes)
    else:
        show_plan(plan, keys_only=keys_only, reveal=options["reveal"])
    for notice in plan.notices:
        print_status(str(notice))
    if plan.is_emptying:
        print_status("warning: there are no keys to apply; 'apply --yes --prune' rejects this plan")
    return DIFFERENT if plan.changes or plan.rollouts or fixes else 0


def _compare(store: Store, location: Path, options: Mapping[str, Any]) -> SourcePlan:
    source = read_source(location, options)
    settings = change_settings(options, KeysSource(may_empty=True, compare_only=True))
    settings.prune &= not source.is_prefix_inferred
    planned = plan_source(store, source, location, settings)
    # Read-only users can still see the diff.
    rejection = planned.rejection and describe_error(planned.rejection)
    for problem in filter(None, (planned.staleness(), rejection)):
        print_status(f"not all of this can be applied: {problem}")
    return planned


def _compare_with_past(
    store: Store, source: SourceKeys, at: int | datetime, options: Mapping[str, Any]
) -> Plan:
    prefix, prune = source.prefix, options["prune"] and not source.is_prefix_inferred
    past = read_listing(store, prefix, at)
    policies = run(Policies.read(store.transport.invoke, prefix))
    plan_options = PlanOptions(prune, types=not options["no_types"], stores_hints=bool(past.hints))
    result = plan_changes(with_ignored(source, past.items), past, policies, plan_options)
    return Plan.of(prefix, past.revision, result, policies, PrefixActivity(), prune=prune)


def _changes_since(store: Store, prefix: bytes, at: int | datetime) -> Plan:
    activity = run(PrefixActivity.read(store.transport.invoke, prefix))
    then, now = read_listing(store, prefix, at), read_listing(store, prefix)
    values = {key: item.value for key, item in now.items.items()}
    before = {
        key: KeyVersion(revision=item.revision, value=item.value)
        for key, item in then.items.items()
    }
    notices = [Notice.warning(NoticeKind.PLAN, each) for each in then.warnings]
    notices += [Notice.warning(NoticeKind.ROLLOUT, each) for each in activity.warnings()]
    changes, policies = (
        changes_of(values, before),
        run(Policies.read(store.transport.invoke, prefix)),
    )
    for key, item in before.items():
        hint, old_hint = now.hints.get(key, ""), then.hints.get(key, "")
        if values.get(key) == item.value and hint != old_hint:
            changes.append(PlannedChange(key, item, item.value, hint, old_hint))
    return Plan(prefix, then.revision, changes, (), False, notices, policies, activity.rollouts)
