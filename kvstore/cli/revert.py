"""``kvstore revert``: undo one revision, or return a prefix to an earlier state."""

import sys
from datetime import datetime
from typing import Any

import click
from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.plan import Plan
from kvstore.changes.policies import Policies
from kvstore.cli.backup.source import BackupSource, backup_options
from kvstore.cli.common.commit import ADD_ROLLOUT, Committer
from kvstore.cli.common.dry_run import dry_run_option
from kvstore.cli.common.global_options import ClientCommand, client_command, current_options
from kvstore.cli.common.message import message_option
from kvstore.cli.common.param_types import encoded, reveal_option
from kvstore.cli.common.plan_output import show_json, show_outcome, show_plan
from kvstore.cli.common.time_options import PointType
from kvstore.cli.gitops.common import keys_only_option
from kvstore.cli.rollout.command import roll_out
from kvstore.cli.rollout.options import rollout_options, wants_rollout
from kvstore.client import Client
from kvstore.client.prefix_history import revert_source
from kvstore.tools.common.retry import print_status
from kvstore.tools.gitops.past import requiring_prefix_history
from kvstore.types.prefixes import check_all_keys
from kvstore.util import quoting
from kvstore.util.quoting import counted, escape_bytes


class _RevisionType(click.IntRange):
    """A revision. The error for a key or a prefix names the command that restores it."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Parse a revision."""
        try:
            int(value)
        except ValueError:
            key = quoting.command(value)
            command = f"history {key} --restore"
            if value.endswith("/"):
                command = f"revert --prefix {key} --to"
            self.fail(
                f"expected a number; to restore {key}, use: kvstore {command} REVISION\n"
                f"To undo its last change, use: kvstore undo {key}"
            )
        return super().convert(value, param, ctx)


@click.command(cls=ClientCommand, forms=("simple", "json"))
@click.argument("revision", type=_RevisionType(1, 2**63 - 1), required=False)
@click.option("--prefix", help="Restore the keys in this folder, as of --to or --from-backup.")
@click.option("--all", "all_keys", is_flag=True, help="Restore all keys, instead of a prefix.")
@click.option(
    "--to",
    type=PointType(),
    help="A revision, or a time: '2026-12-22 14:03', 14:03 (today), or 10m or 7d (ago).",
)
@backup_options
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@click.option(
    "--force", is_flag=True, help="Revert even if that breaks a reader or unmasks a secret."
)
@click.option("--rollout", is_flag=True, help="Roll the revert out in steps, as 'kvstore rollout'.")
@rollout_options
@message_option
@dry_run_option
@keys_only_option
@reveal_option
@client_command
def revert(
    client: Client, revision: int | None, backup: BackupSource | None, **options: Any
) -> int:
    """Undo the changes of one revision, or return a prefix to an earlier state.

    All keys that REVISION wrote or deleted get their previous values back, in one new revision.
    Nothing is written if any of them has changed since. 'kvstore history KEY' lists revisions.

    With --prefix and --to, changed and deleted keys are restored, and newer keys are deleted. This
    also works after compaction if a policy keeps the history; otherwise nothing is written.

    With --prefix and --from-backup, the keys come from a backup of this cluster or another one.
    With --all, it asks for confirmation, skips the keys that change concurrently, names
    them, and exits with 1.

    --steps, --bake, --timeout, --check, --no-health and --detach imply --rollout.
    """
    sources = [each for each in (revision, options["to"], backup) if each is not None]
    has_prefix = options["prefix"] is not None or options["all_keys"]
    if len(sources) != 1 or (revision is None) != has_prefix:
        raise click.UsageError(
            "give either REVISION, or both --prefix and --to, or both --prefix and --from-backup "
            "(--all instead of --prefix restores all keys). 'kvstore undo PREFIX' undoes the "
            "last change"
        )
    prefix, is_rollout = encoded(options["prefix"] or ""), wants_rollout()
    options["rollout"] = is_rollout
    if has_prefix:
        check_all_keys(prefix, all_keys=options["all_keys"], spelling="--all")
    asks = backup is not None and not (prefix or options["yes"] or options["dry_run"])
    if asks and (is_rollout or not sys.stdin.isatty()):
        raise click.UsageError(
            "this restores all keys, and deletes those that the backup lacks: see the plan with "
            "--dry-run, and confirm it with --yes"
        )
    source = _source(revision, options["to"], backup, prefix)
    request = t.ChangeRequest(
        prefix,
        revert=source,
        all_keys=options["all_keys"],
        dry_run=options["dry_run"] or is_rollout or asks,
        force=options["force"],
        for_rollout=is_rollout,
    )
    committer = Committer(client, ADD_ROLLOUT)
    response = _send(committer, request)
    plan = _plan_of(response, source)
    if is_rollout and plan.changes:
        show_plan(plan, keys_only=options["keys_only"], reveal=options["reveal"])
        folder = plan.prefix if has_prefix else plan.rollout_prefix
        return roll_out(client, plan._replace(prefix=folder), options)
    if asks and plan.changes:
        committer.confirm(response, plan.counts())
        response = _send(committer, replace(request, dry_run=False, planned=response.planned()))
    _report(plan, response, committer.undo, options)
    return 1 if response.skipped else 0


def _source(
    revision: int | None, to: int | datetime | None, backup: BackupSource | None, prefix: bytes
) -> t.RevertSource:
    if to is not None:
        return revert_source(to)
    if backup is None:
        return t.RevertSource(undo=revision or 0)
    saved, policies = backup.read(prefix)
    print_status(f"reverting to the backup's revision {saved.revision}")
    keys = [
        t.PastKey(key, t.KeyVersion(value=it.value, lease=it.lease, hint=saved.hints.get(key, "")))
        for key, it in saved.items.items()
    ]
    return t.RevertSource(backup=keys, backup_policies=list(policies))


def _send(committer: Committer, request: t.ChangeRequest) -> t.ChangeResponse:
    with requiring_prefix_history():
        return committer.send_with_notices(request)


def _plan_of(response: t.ChangeResponse, source: t.RevertSource) -> Plan:
    policies = Policies(response.policies, also_masking=Policies(source.backup_policies))
    return Plan.of_response(response)._replace(policies=policies)


def _report(plan: Plan, response: t.ChangeResponse, undo: str, options: dict[str, Any]) -> None:
    """Show the changes that were made, and name the keys that were skipped."""
    skipped = set(response.skipped)
    changes = [each for each in plan.changes if each.subject not in skipped]
    if changes or not skipped or current_options().write_out == "json":
        written = response.revision if changes and not options["dry_run"] else None
        _show_result(plan._replace(changes=changes), written, options)
    sys.stdout.flush()
    if undo and sys.stdout.isatty():
        # The changes have scrolled it off the screen.
        print_status(undo)
    for key in response.skipped:
        print_status(f"skipped {escape_bytes(key)}")
    if skipped:
        print_status(
            f"did not restore {counted(len(skipped), 'key')} that changed since the plan "
            "was made; to restore one, stop its writer, and repeat the command with --prefix KEY"
        )


def _show_result(plan: Plan, written: int | None, options: dict[str, Any]) -> None:
    display = {"keys_only": options["keys_only"], "reveal": options["reveal"]}
    if current_options().write_out == "json":
        show_json(plan, **display, new_revision=written)
    else:
        show_plan(plan, **display)
        show_outcome(plan, written)
