"""The ``kvstore apply`` command."""

import logging
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import click

from kvstore.changes.plan import Plan
from kvstore.cli.common import logs
from kvstore.cli.common.changing import unmask_option
from kvstore.cli.common.commit import Committer
from kvstore.cli.common.dry_run import dry_run_option
from kvstore.cli.common.escaping import escape_text
from kvstore.cli.common.following import follow_cluster
from kvstore.cli.common.global_options import (
    ClientCommand,
    DurationType,
    client_command,
    current_options,
)
from kvstore.cli.common.message import message_option
from kvstore.cli.common.output import counted
from kvstore.cli.common.param_types import reveal_option
from kvstore.cli.common.plan_output import show_json, show_outcome, show_plan
from kvstore.cli.common.termination import terminable
from kvstore.cli.gitops.common import (
    change_settings,
    force_option,
    kept_fixes,
    keys_only_option,
    no_types_option,
    print_warning,
    read_options,
    read_source,
    show_notices,
    source_options,
)
from kvstore.client import Client, Store, attributed
from kvstore.documents.parsing.reader import format_of
from kvstore.documents.planning.source import DIRTY
from kvstore.documents.whole_file import KEEP_UNCHANGED
from kvstore.rollouts.api import RolloutApi
from kvstore.tools.common.retry import print_status
from kvstore.tools.gitops.apply_watch import EVERY_SECONDS, ApplyLoop
from kvstore.tools.gitops.source_plan import SourcePlan, default_message, plan_source
from kvstore.tools.gitops.sources import SourcePoller
from kvstore.tools.rollout.kept_files import check_deletions
from kvstore.tools.rollout.wait import WAIT_SECONDS, require_instances, wait_for_instances
from kvstore.types import ChangeResponse, InstanceReport, KeysSource
from kvstore.util.quoting import some_of
lazy from kvstore.shared.runtime.pinned_modules import pin_server_modules


@click.command(cls=ClientCommand, forms=("simple", "json"))
@source_options
@click.option("--prune", is_flag=True, help="Delete keys that are not in DIR.")
@click.option("--yes", "-y", is_flag=True, help="Skip the confirmation prompt.")
@force_option
@unmask_option
@no_types_option
@message_option
@dry_run_option
@keys_only_option
@reveal_option
@click.option("--wait", is_flag=True, help="Wait until all live instances have applied the change.")
@click.option(
    "--wait-timeout",
    type=DurationType(),
    default=WAIT_SECONDS,
    help=f"With --wait, how long to wait for instances that lag.  [default: {WAIT_SECONDS:g}s]",
)
@click.option("--watch", is_flag=True, help="Keep running, and apply each change without a prompt.")
@click.option(
    "--every",
    type=DurationType(),
    default=EVERY_SECONDS,
    help="With --watch, the polling interval.  [default: 5s]",
)
@click.option(
    "--uncommitted",
    is_flag=True,
    help="With --watch, apply the working files even if DIR is in a Git repository.",
)
@client_command
def apply(client: Client, location: Path, **options: Any) -> int:
    """Write the keys from a folder or file to the store.

    DIR is a folder with one file per key, or a single file: YAML, JSON, TOML, .env, .properties,
    or an export of Consul or etcdctl. Nested names become keys such as db/port under --prefix.

    The changes are shown first, then made in one transaction, or in several if they exceed the
    server's limits. Nothing is written if any of the keys changed after it was shown, or if the
    result would violate a policy's schema. The Git commit of DIR is recorded with the changes,
    and its subject is the default message.
    The command fails if a rollout in progress would keep instances on other values.

    With --watch, each commit checked out in DIR is applied, or each new commit on --branch. Outside
    a Git repository, the files are applied once they stop changing.
    """
    if options["wait"] and options["watch"]:
        raise click.UsageError("--wait and --watch are mutually exclusive")
    if not options["watch"]:
        if options["uncommitted"]:
            raise click.UsageError("--uncommitted requires --watch")
        return _apply_once(client, location, options)
    if options["dry_run"] or options["keys_only"] or current_options().write_out == "json":
        raise click.UsageError("--watch cannot be combined with --dry-run, --keys-only or -w json")
    if options["every"] < 1:
        raise click.UsageError("--every must be at least 1s")
    if options["branch"] and options["uncommitted"]:
        raise click.UsageError("--branch and --uncommitted are mutually exclusive")
    log = logging.getLogger("kvstore.apply")
    states = SourcePoller(
        location,
        options["branch"],
        uncommitted=options["uncommitted"],
        report=log.warning,
        options=read_options(options),
    )
    logs.set_up("info", "text", sys.stderr)
    pin_server_modules()
    follow_cluster(client)
    loop = ApplyLoop(
        Store(client.transport), states, change_settings(options), message=options["message"]
    )
    with terminable():
        loop.run(options["every"])
    return 0


def _apply_once(client: Client, location: Path, options: dict[str, Any]) -> int:
    as_json = current_options().write_out == "json"
    if as_json and not (options["yes"] or options["dry_run"]):
        raise click.UsageError("--write-out=json cannot prompt: pass --yes or --dry-run")
    store = Store(client.transport)
    source = read_source(location, options)
    settings = change_settings(options, KeysSource(may_empty=not options["yes"]))
    settings.no_rollouts = options["wait"]
    display = {"keys_only": options["keys_only"], "reveal": options["reveal"]}
    revision = None
    with attributed(options["message"] or default_message(source), source.commit):
        planned = plan_source(store, source, location, settings)
        plan = planned.plan
        if not as_json:
            show_plan(plan, **display)
        show_notices(plan, location)
        _note_one_way_format(plan, location, options["file_format"])
        planned.check()
        instances = require_instances(store, plan.prefix) if options["wait"] else []
        if plan.changes and source.commit.endswith(DIRTY):
            commit = source.commit[:12] + DIRTY
            print_status(f"{location} has uncommitted changes: recording commit {commit}")
        if plan.changes:
            revision = _commit(client, planned, yes=options["yes"], dry_run=options["dry_run"])
    if as_json:
        show_json(plan, **display, **kept_fixes(planned.drift.fixes), new_revision=revision)
    else:
        show_outcome(plan, revision)
    if options["wait"] and not options["dry_run"]:
        _wait(store, plan, revision or plan.revision, options["wait_timeout"], instances)
    return 0


def _wait(
    store: Store, plan: Plan, revision: int, seconds: float, instances: Sequence[InstanceReport]
) -> None:
    """Wait for the instances under a plan's prefix to confirm it.

    Raises:
        NotConfirmedError: An instance rejected the change, lags or disappeared.
    """
    sys.stdout.flush()
    keys = [change.key for change in plan.changes]
    names = wait_for_instances(
        store, plan.prefix, keys, revision, seconds=seconds, expected=instances
    )
    listed = some_of(list(map(escape_text, names)))
    print_status(f"applied by {counted(len(names), 'instance')}: {listed}")
    changes = [each.for_rollout() for each in plan.changes]
    for warning in check_deletions(RolloutApi(store.transport), plan.prefix, changes):
        print_status(f"warning: {escape_text(warning)}")


def _commit(client: Client, planned: SourcePlan, *, yes: bool, dry_run: bool) -> int | None:
    """Confirm and write a plan, and return its revision. A dry run returns None."""
    if not (yes or dry_run or sys.stdin.isatty()):
        raise click.UsageError("cannot prompt without a terminal: pass --yes to apply")
    committer = Committer(client)
    committer.show_notices(ChangeResponse(transactions=planned.preview.transactions))
    if dry_run:
        return None
    revision = None
    if yes:
        revision = committer.write_previewed(planned.preview)
    else:
        # Other keys may change during the prompt, so the engine checks the plan again.
        committer.confirm(planned.preview, planned.plan.counts())
    revision = revision or committer.send(planned.commit_request()).revision
    planned.record(Store(client.transport), print_warning, is_applied=True)
    return revision


def _note_one_way_format(plan: Plan, location: Path, file_format: str | None) -> None:
    """Say that a file's format cannot be written back, unless stored keys are being updated."""
    name = file_format or format_of(location.name)
    is_import = plan.changes and all(change.before is None for change in plan.changes)
    if name in ("toml", "ini") and is_import and not location.is_dir():
        print_status(f"note: 'kvstore run --file' cannot write {name.upper()}; {KEEP_UNCHANGED}")
