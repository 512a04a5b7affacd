"""The ``kvstore rollout`` commands."""

from __future__ import annotations

import math
import os
import secrets
import signal
from pathlib import Path
from typing import Any, Final

import click

import kvstore.types as t
from kvstore.cli.common.dry_run import dry_run_option
from kvstore.cli.common.global_options import ClientGroup, DurationType, client_command
from kvstore.cli.common.message import message_option
from kvstore.cli.gitops.common import (
    keys_only_option,
    read_source,
    show_notices,
    show_plan,
    source_options,
)
from kvstore.cli.rollout.output import outcome_of, resume_hint, write_status
from kvstore.client import Client, Store, attributed
from kvstore.client.lowlevel import run
from kvstore.clientutil.quoting import escape_bytes, some_of
from kvstore.clientutil.retry import print_status, with_retries
from kvstore.errors import ErrorKind, KvError
from kvstore.gitops.plan import check_not_emptying, plan_for
from kvstore.rollout.api import RolloutApi
from kvstore.rollout.check import ShellCheck
from kvstore.rollout.driver import Driver
from kvstore.rollout.wait import no_instances

RETRY_TIMEOUT_SECONDS: Final = 30.0
DURATION_SECONDS_MAX: Final = 30 * 24 * 3600

_check_option: Final = click.option(
    "--check",
    metavar="COMMAND",
    default="",
    help="A shell command that must succeed while each step bakes, and at its end.",
)
_prefix_argument: Final = click.argument("prefix", default="", type=str)


class RolloutGroup(ClientGroup):
    """A group whose default command is ``start``."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Insert ``start`` if the first argument is a source rather than a command."""
        rest = list(args)
        while rest and rest[0].startswith("-") and rest[0] != "--":
            text = rest.pop(0)
            if self.takes_next(text) and text not in ctx.help_option_names:
                del rest[:1]
        is_source = bool(rest) and rest[0] not in self.commands and not ctx.resilient_parsing
        return super().parse_args(ctx, ["start", *args] if is_source else args)


@click.group(cls=RolloutGroup, switches=["--prune", "--keys-only", "--no-check"])
def rollout() -> None:
    """Give a change to instances in steps, and roll it back if they reject it.

    'kvstore rollout DIR' is short for 'kvstore rollout start DIR', whose --help lists the options.

    Example: kvstore rollout ./config --steps 1,25%,100% --bake 2m --check ./healthy.sh -m 'why'
    """


@rollout.command(forms=("simple",))
@source_options
@click.option(
    "--steps",
    default="1,25%,100%",
    show_default=True,
    help="How many of the affected instances have the change after each step.",
)
@click.option(
    "--bake",
    type=DurationType(),
    default=60.0,
    help="How long the instances of each step must stay alive.  [default: 1m]",
)
@click.option(
    "--timeout",
    type=DurationType(),
    default=60.0,
    help="How long to wait for confirmations, and for --check.  [default: 1m]",
)
@_check_option
@message_option
@click.option("--prune", is_flag=True, help="Delete keys that are not in DIR.")
@dry_run_option
@keys_only_option
@client_command
def start(client: Client, location: Path, **options: Any) -> int:
    """Roll out the keys from a folder or file.

    Each step gives the change to more instances, and continues when they have confirmed it and
    stayed alive for --bake. The change is rolled back if one rejects it or dies, or if --check
    fails. The real keys change in one transaction at the end.
    """
    record = _settings(options)
    source = read_source(location, options)
    plan = plan_for(Store(client.transport), source, prune=options["prune"])
    show_plan(plan, keys_only=options["keys_only"])
    show_notices(plan, location)
    if not plan.changes:
        print("nothing to change")
        return 0
    check_not_emptying(plan)
    record.prefix = plan.prefix
    record.changes = [
        t.RolloutChange(
            each.key,
            each.before.revision if each.before else 0,
            deleted=each.value is None,
            value=each.value or b"",
        )
        for each in plan.changes
    ]
    api = RolloutApi(client.transport)

    def store(*, dry_run: bool) -> t.Rollout | None:
        with attributed(options["message"], source.commit):
            return with_retries(
                lambda: run(api.start(record, dry_run=dry_run)), seconds=RETRY_TIMEOUT_SECONDS
            ).rollout

    store(dry_run=True)
    instances = run(api.status(plan.prefix, [each.key for each in plan.changes])).instances
    affected = sum(instance.affected for instance in instances)
    if not affected:
        raise no_instances(plan.prefix, len(instances))
    if options["dry_run"]:
        print(f"dry run: {plan.counts()}, affecting {affected} of {len(instances)} instances")
        return 0
    stored = store(dry_run=False)
    assert stored is not None, "response has no rollout"
    return _drive(api, stored, options["check"])


@rollout.command(forms=("simple", "json"))
@_prefix_argument
@client_command
def status(client: Client, prefix: str) -> None:
    """Show the instances under PREFIX, their revisions, and its rollouts."""
    write_status(run(RolloutApi(client.transport).status(os.fsencode(prefix))))


@rollout.command(forms=("simple",))
@_prefix_argument
@_check_option
@click.option("--no-check", is_flag=True, help="Resume without the check that the rollout had.")
@client_command
def resume(client: Client, prefix: str, check: str, no_check: bool) -> int:
    """Continue a paused rollout, from the beginning of its current step."""
    if check and no_check:
        raise click.UsageError("--check and --no-check are mutually exclusive")
    api = RolloutApi(client.transport)
    paused = _in_progress(api, prefix)
    if paused.has_check and not (check or no_check):
        raise click.UsageError(
            "this rollout was started with --check, and the command is not stored: "
            "pass --check COMMAND again, or --no-check"
        )
    return _drive(api, paused, check)


@rollout.command(forms=("simple",))
@_prefix_argument
@client_command
def abort(client: Client, prefix: str) -> None:
    """End a rollout, and return its instances to the stable values."""
    api = RolloutApi(client.transport)
    current = _in_progress(api, prefix)
    reason = "'kvstore rollout abort' was run"
    request = t.RolloutUpdateRequest(
        current.prefix, current.id, t.RolloutAction.ABORT, reason=reason
    )
    ended = run(api.update(request))
    if ended.state is t.RolloutState.COMMITTED:
        raise click.ClickException(f"too late: {outcome_of(ended)}; 'kvstore revert' undoes it")
    print(outcome_of(ended))


def _settings(options: dict[str, Any]) -> t.Rollout:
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
    return t.Rollout(
        id=secrets.token_hex(8),
        steps=steps,
        bake_ms=math.ceil(options["bake"] * 1000),
        timeout_ms=math.ceil(options["timeout"] * 1000),
        has_check=bool(options["check"]),
    )


def _in_progress(api: RolloutApi, prefix: str) -> t.Rollout:
    """Return the only rollout in progress under a prefix.

    Raises:
        click.ClickException: There is none, or more than one.
    """
    rollouts = run(api.status(os.fsencode(prefix))).rollouts
    current = [each for each in rollouts if each.in_progress]
    if len(current) > 1:
        names = some_of([f"'{escape_bytes(each.prefix)}'" for each in current])
        raise click.ClickException(f"several rollouts are in progress; name one of {names}")
    if not current:
        last = max(rollouts, key=lambda each: each.revision, default=None)
        detail = "" if last is None else f"; {outcome_of(last)}"
        raise click.ClickException(f"no rollout is in progress{detail}")
    return current[0]


def _drive(api: RolloutApi, stored: t.Rollout, check: str) -> int:
    """Drive a rollout to its end. If that is interrupted, leave it paused.

    Raises:
        click.ClickException: The rollout was rolled back or aborted.
    """
    driver = Driver(api, stored, ShellCheck(check) if check else None, _say)
    previous = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        ended = run(driver.drive())
    except (KeyboardInterrupt, KvError) as error:
        if error != ErrorKind.ROLLOUT_DRIVEN.error():
            print_status(f"the rollout is paused unless it has ended; {resume_hint(stored)}")
            run(driver.pause())
        raise
    finally:
        signal.signal(signal.SIGTERM, previous)
    if ended.state is not t.RolloutState.COMMITTED:
        raise click.ClickException(outcome_of(ended))
    print(outcome_of(ended))
    return 0


def _say(line: str) -> None:
    print(line, flush=True)
