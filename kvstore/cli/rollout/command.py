"""The ``kvstore rollout`` commands."""

import math
import os
import secrets
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import click
from click.core import ParameterSource
from msgspec.structs import replace

import kvstore.types as t
from kvstore.changes.errors import is_too_large
from kvstore.changes.plan import Plan
from kvstore.changes.rollouts import changes
from kvstore.cli.common.changing import unmask_option
from kvstore.cli.common.dry_run import dry_run_option
from kvstore.cli.common.global_options import ClientGroup, client_command
from kvstore.cli.common.message import message_option
from kvstore.cli.common.output import note_skipped
from kvstore.cli.common.plan_output import show_plan
from kvstore.cli.common.termination import terminable
from kvstore.cli.gitops.common import (
    change_settings,
    force_option,
    keys_only_option,
    no_types_option,
    print_warning,
    read_source,
    show_notices,
    source_options,
)
from kvstore.cli.rollout.approve import confirm_review, show_review
from kvstore.cli.rollout.options import check_option, detach_option, rollout_options
from kvstore.cli.rollout.output import (
    is_returning,
    outcome_of,
    resume_hint,
    write_history,
    write_status,
)
from kvstore.client import Client, Store, attributed
from kvstore.client.lowlevel import run
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.rollouts import messages
from kvstore.rollouts.api import RolloutApi, after_takeover
from kvstore.rollouts.driver import Driver
from kvstore.rollouts.machine.forecast import judges_none
from kvstore.shared.runtime.json_log import timestamp
from kvstore.tools.common.retry import print_status, with_retries
from kvstore.tools.gitops.source_plan import default_message, plan_source
from kvstore.tools.rollout.check import ShellCheck
from kvstore.tools.rollout.follower import Follower, approval_hint
from kvstore.tools.rollout.kept_files import check_deletions
from kvstore.tools.rollout.wait import no_instances
from kvstore.types import calls
from kvstore.util.prefixes import common_folder
from kvstore.util.quoting import command, escape_bytes, escape_text, some_of
lazy from kvstore.changes.checks.pipeline import absent_kinds

RETRY_TIMEOUT_SECONDS: Final = 30.0
DURATION_SECONDS_MAX: Final = t.ROLLOUT_MS_MAX // 1000

_NO_DETACHED_CHECK: Final = "members never run commands, so --check cannot be used with --detach"
_NONE_IN_PROGRESS: Final = "no rollout is in progress"
_prefix_argument: Final = click.argument(
    "prefix", default="", callback=lambda _, __, text: os.fsencode(text)
)


class RolloutGroup(ClientGroup):
    """A group whose default command is ``start``."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Insert ``start`` if the first argument is a source rather than a command."""
        rest = list(args)
        while rest and rest[0].startswith("-") and rest[0] != "--":
            text = rest.pop(0)
            if self.takes_next(text) and text not in ctx.help_option_names:
                del rest[:1]
        has_file = any(text.startswith(("-f", "--file")) for text in args)
        is_source = rest[0] not in self.commands if rest else has_file
        if is_source and not ctx.resilient_parsing:
            args = ["start", *args]
        return super().parse_args(ctx, args)


@click.group(
    cls=RolloutGroup,
    switches=[
        "--prune",
        "--all",
        "--force",
        "--unmask",
        "--no-types",
        "--keys-only",
        "--no-check",
        "--no-health",
        "--require-traffic",
        "--detach",
        "--emergency",
        "--now",
    ],
)
def rollout() -> None:
    """Give a change to instances in steps, and roll it back if they reject it.

    'kvstore rollout DIR' is short for 'kvstore rollout start DIR', whose --help lists the options.
    """


@rollout.command(forms=("simple",))
@source_options
@rollout_options
@message_option
@click.option("--prune", is_flag=True, help="Delete keys that are not in DIR.")
@force_option
@unmask_option
@no_types_option
@dry_run_option
@keys_only_option
@client_command
def start(client: Client, location: Path, **options: Any) -> int:
    """Roll out the keys from a folder or file.

    Each step gives the change to more instances, and continues when they have confirmed it and
    stayed alive for --bake. The change is rolled back if one rejects it, dies, becomes unhealthy
    or serves requests worse than the others, or if --check fails.
    The real keys change in one transaction at the end.
    """
    _settings(options)
    source = read_source(location, options)
    store = Store(client.transport)
    settings = replace(change_settings(options), for_rollout=True, no_rollouts=True)
    planned = plan_source(store, source, location, settings)
    plan = planned.plan
    show_plan(plan, keys_only=options["keys_only"])
    show_notices(plan, location)
    planned.check()
    if not plan.changes:
        if plan.rejecting:
            raise click.ClickException(
                "these values are already stored, but not all instances run them; roll out values "
                "that they accept"
            )
        print("nothing to change")
        return 0
    options["message"] = options["message"] or default_message(source)
    if not options["dry_run"]:
        planned.record(store, print_warning, is_applied=False)
    return roll_out(client, plan, options, source.commit)


def roll_out(client: Client, plan: Plan, options: Mapping[str, Any], commit: str = "") -> int:
    """Roll out a plan that has changes, and return the exit status.

    Raises:
        click.ClickException: An option is invalid, or the rollout was rolled back or aborted.
    """
    record = _settings(options)
    record.prefix = plan.prefix
    record.changes = [each.for_rollout() for each in plan.changes]
    record.guarded_kinds = absent_kinds(plan.notices)
    api = RolloutApi(client.transport)

    def store(*, dry_run: bool) -> t.RolloutStartResponse:
        with attributed(options["message"], commit):
            return with_retries(
                lambda: run(api.start(record, dry_run=dry_run)), seconds=RETRY_TIMEOUT_SECONDS
            )

    try:
        checked = store(dry_run=True)
    except KvError as error:
        # The member's hint for too many keys is more specific.
        if is_too_large(error) and error != ErrorKind.TOO_MANY_OPS.error():
            error.hint = (
                "nothing was written: a rollout is one request, within --max-request-bytes. Roll "
                "out smaller prefixes, or write the change without a rollout"
            )
        # Another rollout may have the same prefix. Any other obstacle is reported again.
        record.prefix = common_folder([each.key for each in plan.changes])
        if error.code is not Code.FAILED_PRECONDITION or len(record.prefix) <= len(plan.prefix):
            raise
        checked = store(dry_run=True)
    if (preview := checked.rollout) is not None:
        record.by_leader = preview.by_leader
    listing = run(api.status(plan.prefix, [each.key for each in plan.changes]))
    instances = listing.instances
    affected = sum(instance.affected for instance in instances)
    if not affected and record.steps != [t.NO_STEPS]:
        raise no_instances(plan.prefix, len(instances))
    _forecast(record, listing, checked.warnings)
    if options["dry_run"]:
        print(f"dry run: {plan.counts()}, affecting {affected} of {len(instances)} instances")
        if preview is not None and preview.needs_approval:
            print("it would wait for approval")
        return 0
    stored = store(dry_run=False).rollout
    assert stored is not None, "response has no rollout"
    if options["detach"]:
        return _detached(api, stored)
    return _drive(api, stored, options["check"], is_forewarned=judges_none(record, listing))


@rollout.command(forms=("simple", "json"))
@_prefix_argument
@client_command
def status(client: Client, prefix: bytes) -> None:
    """Show the instances under PREFIX, their revisions, and its rollouts."""
    listing = run(RolloutApi(client.transport).status(prefix))
    write_status(client, listing)
    note_skipped(listing.skipped)


@rollout.command("list", forms=("simple", "json"))
@_prefix_argument
@click.option("--keys-only", is_flag=True, help="Omit the values.")
@client_command
def list_(client: Client, prefix: bytes, keys_only: bool) -> None:
    """Show the rollouts in progress under PREFIX and the last 50 finished ones, newest first."""
    request = t.RolloutStatusRequest(prefix, values=not keys_only, history=True)
    listing = client.call(calls.ROLLOUT_STATUS, request)
    write_history(listing.rollouts, values=not keys_only)
    note_skipped(listing.skipped)


@rollout.command(forms=("simple",))
@_prefix_argument
@check_option
@click.option("--no-check", is_flag=True, help="Resume without the check that the rollout had.")
@detach_option
@client_command
def resume(client: Client, prefix: bytes, check: str, no_check: bool, detach: bool) -> int:
    """Continue a paused rollout, or attach to one that the leader drives.

    A paused rollout continues from the beginning of its current step. If none is in progress, the
    exit code is 1, unless you name a PREFIX whose last rollout was committed.
    """
    if check and no_check:
        raise click.UsageError("--check and --no-check are mutually exclusive")
    if check and detach:
        raise click.UsageError(_NO_DETACHED_CHECK)
    api = RolloutApi(client.transport)
    paused = _select(run(api.status(prefix)).rollouts, prefix)
    if not paused.in_progress:
        return _nothing_to_resume(api, paused)
    if paused.has_check and not (check or no_check):
        raise click.UsageError(
            "this rollout was started with --check, and the command is not stored: "
            "pass --check COMMAND again, or --no-check"
        )
    if detach or (paused.by_leader and paused.has_check != bool(check)):
        request = t.RolloutUpdateRequest(
            paused.prefix,
            paused.id,
            t.RolloutAction.RESUME,
            has_check=bool(check),
            no_check=no_check,
        )
        paused = run(after_takeover(api, lambda: api.update(request), _say))
    return _detached(api, paused) if detach else _drive(api, paused, check)


@rollout.command(forms=("simple",))
@_prefix_argument
@click.option("--digest", default="", help="Approve the diff with this digest, without a prompt.")
@click.option("--yes", "-y", is_flag=True, help="Skip the confirmation prompt.")
@click.option("--reveal", is_flag=True, help="Show secret values instead of the mask.")
@dry_run_option
@client_command
def approve(client: Client, prefix: bytes, digest: str, **options: bool) -> None:
    """Review and approve a rollout that another user started."""
    api = RolloutApi(client.transport)
    rollouts = run(api.review(prefix, reveal=options["reveal"]))
    waiting = [each for each in rollouts if each.awaits_approval and changes(each, prefix)]
    current = _select(waiting or rollouts, prefix, latest=True)
    if not current.in_progress:
        raise click.ClickException(f"{_NONE_IN_PROGRESS}; {outcome_of(current)}")
    if not current.awaits_approval:
        reason = f"{escape_text(current.approved_by)} has approved it"
        raise click.ClickException(
            f"nothing to approve: {reason if current.approved_by else 'it needs no approval'}"
        )
    if not current.digest:
        raise click.ClickException("to review this rollout, you need read permission on its keys")
    show_review(current, reveal=options["reveal"])
    if options["dry_run"]:
        return
    if not digest and not options["yes"]:
        confirm_review(current)
    request = t.RolloutUpdateRequest(
        current.prefix,
        current.id,
        t.RolloutAction.APPROVE,
        digest=digest or current.digest,
    )
    approved = run(api.update(request))
    print(f"approved the rollout of '{escape_bytes(current.prefix)}'")
    if approved.state is t.RolloutState.PAUSED:
        print_status(f"it starts once a command runs its check; {resume_hint(approved)}")


@rollout.command(forms=("simple",))
@_prefix_argument
@click.option("--now", is_flag=True, help="Restart all canaries together, instead of in turns.")
@click.option("--message", "-m", "reason", default="", help="The reason, which its author sees.")
@client_command
def abort(client: Client, prefix: bytes, now: bool, reason: str) -> None:
    """End or decline a rollout, and return its instances to the stable values.

    After a rollback or an abort, --now still applies to canaries that wait for their turns.
    """
    api = RolloutApi(client.transport)
    listing = run(api.status(prefix))
    current = _select(listing.rollouts, prefix, latest=True)
    if not (current.in_progress or any(is_returning(each, current) for each in listing.instances)):
        raise click.ClickException(f"{_NONE_IN_PROGRESS}; {outcome_of(current)}")
    reason = reason.strip() or "no reason was given"
    request = t.RolloutUpdateRequest(
        current.prefix, current.id, t.RolloutAction.ABORT, reason=reason, immediate=now
    )
    ended = run(api.update(request))
    if ended.state is t.RolloutState.COMMITTED:
        raise click.ClickException(f"too late: {outcome_of(ended)}; 'kvstore revert' undoes it")
    print(outcome_of(ended))


def _forecast(record: t.Rollout, listing: t.RolloutStatusResponse, from_member: list[str]) -> None:
    """Warn about a rollout that is about to start.

    Raises:
        click.ClickException: It cannot meet ``--require-traffic``.
    """
    if problem := messages.unmet_requirement(record, listing):
        raise click.ClickException(escape_text(problem))
    for warning in dict.fromkeys([*from_member, *messages.warnings(record, listing)]):
        _warn(warning)
    withdrawn = {each.id for each in listing.rollouts if each.is_withdrawn}
    exposed = [each for each in listing.instances if each.affected and each.rollout]
    if returning := [each.display_name for each in exposed if each.rollout in withdrawn]:
        _warn(
            f"another rollout's candidates are on {some_of(returning)}; it has ended, and the "
            "return to the stable values is still in progress. This rollout can proceed; to avoid "
            "the overlap, start it once 'kvstore rollout status' no longer shows "
            "'still has the candidates'"
        )
    if busy := [each.display_name for each in exposed if each.rollout not in withdrawn]:
        _warn(
            f"another rollout's candidates are on {some_of(busy)}; a canary of two rollouts rolls "
            "both back if it fails"
        )


def _settings(options: Mapping[str, Any]) -> t.Rollout:
    """Return a new rollout without changes.

    Raises:
        click.UsageError: An option is invalid.
    """
    steps = [step.strip() for step in options["steps"].split(",")]
    if problem := t.steps_problem(steps):
        raise click.UsageError(f"--steps: {problem}")
    if not 0 <= options["bake"] <= DURATION_SECONDS_MAX:
        raise click.UsageError("--bake must be between 0 and 30 days")
    if not 0 < options["timeout"] <= DURATION_SECONDS_MAX:
        raise click.UsageError("--timeout must be positive, and at most 30 days")
    if options["check"] and options["detach"]:
        raise click.UsageError(_NO_DETACHED_CHECK)
    return t.Rollout(
        id=secrets.token_hex(8),
        steps=steps,
        bake_ms=math.ceil(options["bake"] * 1000),
        timeout_ms=math.ceil(options["timeout"] * 1000),
        has_check=bool(options["check"]),
        by_leader=options["detach"] or steps == [t.NO_STEPS],
        no_health=options["no_health"],
        ignore=list(options["ignore"]),
        require_traffic=options["require_traffic"],
    )


def _select(rollouts: Sequence[t.Rollout], prefix: bytes, *, latest: bool = False) -> t.Rollout:
    """Return the rollout in progress that changes keys under a prefix, or else the last one.

    Of finished rollouts, one with exactly this prefix is preferred, unless ``latest`` is set.

    Raises:
        click.ClickException: There is none, or several are in progress and none has this prefix.
    """
    matches = [each for each in rollouts if changes(each, prefix)]
    matches = [each for each in matches if each.in_progress] or matches
    if not matches:
        raise click.ClickException(_NONE_IN_PROGRESS)
    if matches[0].in_progress or not latest:
        matches = [each for each in matches if each.prefix == prefix] or matches
    if len(matches) > 1 and matches[0].in_progress:
        names = some_of([f"'{escape_bytes(each.prefix)}'" for each in matches])
        raise click.ClickException(f"several rollouts are in progress; name one of {names}")
    return max(matches, key=lambda each: each.revision)


def _detached(api: RolloutApi, stored: t.Rollout) -> int:
    """Say what happens next to a rollout that the leader drives."""
    if not stored.in_progress:
        return _concluded(api, stored)
    print(approval_hint(stored) if stored.awaits_approval else "the leader drives the rollout")
    print(_follow_hint(stored))
    return 0


def _follow_hint(stored: t.Rollout) -> str:
    prefix = command(stored.prefix)
    return f"to wait for its result, run: kvstore rollout resume {prefix}"


def _drive(api: RolloutApi, stored: t.Rollout, check: str, *, is_forewarned: bool = False) -> int:
    """Drive or follow a rollout to its end. If that is interrupted, leave it to be resumed.

    Raises:
        click.ClickException: The rollout was rolled back or aborted.
    """
    kind = Follower if stored.by_leader else Driver
    shell_check = ShellCheck(check) if check else None
    driver = kind(api, stored, shell_check, _say, _warn, is_forewarned=is_forewarned)
    with terminable():
        try:
            ended = run(driver.drive())
        except (KeyboardInterrupt, KvError) as error:
            if stored.by_leader and not check:
                print_status(f"the rollout continues unless it has ended; {_follow_hint(stored)}")
            elif not (isinstance(error, KvError) and ErrorKind.ROLLOUT_DRIVEN.matches(error)):
                print_status(f"the rollout is paused unless it has ended; {resume_hint(stored)}")
                run(driver.pause())
            raise
    return _exit_status(api, ended)


def _nothing_to_resume(api: RolloutApi, last: t.Rollout) -> int:
    """Give the result only to a caller that names its prefix, as after ``--detach``."""
    when = f" at {timestamp(last.time)}" if last.time else ""
    notice = f"{_NONE_IN_PROGRESS}; start one with 'kvstore rollout DIR'. The last one ended{when}"
    if click.get_current_context().get_parameter_source("prefix") is ParameterSource.DEFAULT:
        raise click.ClickException(f"{notice}: {outcome_of(last)}")
    print_status(f"{notice}:")
    return _concluded(api, last)


def _concluded(api: RolloutApi, ended: t.Rollout) -> int:
    """Report a rollout that this command has not followed."""
    if ended.unjudged:
        _warn(ended.unjudged)
    return _exit_status(api, ended)


def _exit_status(api: RolloutApi, ended: t.Rollout) -> int:
    if ended.state is not t.RolloutState.COMMITTED:
        raise click.ClickException(outcome_of(ended))
    if ended.reason:
        print(f"in total: {escape_text(ended.reason)}")
    for warning in check_deletions(api, ended.prefix, ended.changes):
        _warn(warning)
    print(outcome_of(ended))
    return 0


def _warn(warning: str) -> None:
    print_status(f"warning: {escape_text(warning)}")


def _say(line: str) -> None:
    print(line, flush=True)
