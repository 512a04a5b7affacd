"""The ``kvstore policy`` commands."""

import json
import re
from collections.abc import Callable
from copy import copy
from functools import partial
from typing import Any, BinaryIO, Final

import click

from kvstore.cli.common.global_options import ClientGroup, client_command
from kvstore.cli.common.output import cell, note_skipped, show, show_lines, write_table
from kvstore.cli.common.param_types import encoded
from kvstore.cli.common.stdin import read_text
from kvstore.client import Client
from kvstore.errors import ErrorKind, KvError
from kvstore.types import (
    Policy,
    PolicyLoss,
    PolicySetResponse,
    accumulated_rules,
    history_limit_text,
    inherited_rules,
    rules_by_prefix,
)
from kvstore.util.durations import whole_seconds
from kvstore.util.sizes import format_size, size_bytes

_COUNT: Final = re.compile(r"[0-9]{1,12}")
_FORMS: Final = ("simple", "json")
_SWITCHES: Final = (
    "check_formats",
    "require_message",
    "require_rollout",
    "require_approval",
    "secret",
)
_HEADERS: Final = ("prefix", "values", "history", "message", "secret", "used", "quota", "changes")


@click.group(cls=ClientGroup)
def policy() -> None:
    """Validate, attribute, retain and mask the keys under a prefix."""


def _bake_seconds(text: str) -> int:
    seconds = whole_seconds(f"{text}s" if text.isdecimal() else text)
    if seconds is None:
        raise click.BadParameter(f"{text!r} is not a duration, such as 90s or 5m")
    return seconds


def _switch_options(name: str, on_help: str, off_help: str) -> Callable[[Any], Any]:
    """Declare ``--NAME`` and ``--no-NAME``."""
    on = click.option(f"--{name}", type=click.BOOL, help=on_help)
    off = click.option(f"--no-{name}", is_flag=True, help=off_help)
    return lambda command: on(off(command))


@policy.command("set", forms=_FORMS)
@click.argument("prefix")
@click.option(
    "--schema",
    type=click.File("rb"),
    help="A JSON Schema file that describes the prefix as one object, or - for standard input.",
)
@click.option("--no-schema", is_flag=True, help="Remove the schema.")
@_switch_options(
    "check-formats",
    "Check the schema's 'format' keywords, such as uri and date-time.",
    "Ignore the 'format' keywords.",
)
@_switch_options(
    "gateway",
    "Validate gateway routes, consumers and issuers.",
    "Stop validating gateway documents.",
)
@click.option(
    "--keep-history",
    metavar="COUNT|DURATION",
    multiple=True,
    help="Keep past versions after compaction, such as 50 or 90d. Repeat it to set both limits. "
    "0 removes the limits, and deletes the retained versions.",
)
@_switch_options(
    "require-message", "Reject writes without a message.", "Accept writes without a message."
)
@_switch_options(
    "require-rollout", "Reject every change that is not a rollout.", "Accept direct changes."
)
@_switch_options(
    "require-approval",
    "Require rollouts, and hold each until another user approves it.",
    "Run rollouts without an approval.",
)
@click.option(
    "--min-bake",
    metavar="DURATION",
    type=_bake_seconds,
    help="Require rollouts that begin with a canary step and bake at least this long; 0 for none.",
)
@_switch_options(
    "secret", "Mask the values unless a user asks to reveal them.", "Stop masking the values."
)
@click.option(
    "--quota", metavar="SIZE", help="Limit the prefix and its history, such as 100MB; 0 for none."
)
@click.option(
    "--force",
    is_flag=True,
    help="Set the policy even if existing values violate it, or if it unmasks stored secrets.",
)
@click.option(
    "--dry-run",
    is_flag=True,
    help="Only list the existing values that violate it, and the rules that keys would lose.",
)
@client_command
def set_(
    client: Client,
    prefix: str,
    schema: BinaryIO | None,
    keep_history: tuple[str, ...],
    quota: str | None,
    *,
    min_bake: int | None,
    no_schema: bool,
    gateway: bool | None,
    no_gateway: bool,
    force: bool,
    dry_run: bool,
    **switches: bool,
) -> None:
    """Change the given rules of the policy of PREFIX, and keep the others.

    The policy is created if necessary. It adds to the rules of enclosing policies, and cannot lift
    them; only the nearest schema applies. 'policy set' and 'policy update' are the same command.
    """
    has_schema = _switch("schema", on=True if schema else None, off=no_schema)
    gateway = _switch("gateway", on=gateway, off=no_gateway)
    versions, seconds = _history_limits(keep_history)
    rules: dict[str, Any] = {
        "schema": None if has_schema is None else _read_schema(schema) if schema else "",
        "format": None if gateway is None else "gateway" if gateway else "",
        "keep_versions": versions,
        "keep_seconds": seconds,
        "min_bake_seconds": min_bake,
        "quota_bytes": None if quota is None else _size_bytes(quota),
    }
    for name in _SWITCHES:
        rules[name] = _switch(name.replace("_", "-"), on=switches[name], off=switches[f"no_{name}"])
    is_update = click.get_current_context().info_name == "update"
    if is_update and all(value is None for value in rules.values()):
        raise click.UsageError("no rule to change; pass one, such as --quota 100MB or --no-secret")
    change = partial(client.policy_update, encoded(prefix), force=force, **rules)
    response = _run_change(change, force=force, dry_run=dry_run)
    if prefix and not prefix.endswith("/") and response.previous is None:
        click.echo(f"The policy covers every key that starts with {cell(prefix)}.", err=True)
    if dry_run:
        result = (
            "Policy would be updated" if is_update else "No value under this prefix violates it"
        )
    else:
        result = "Policy updated" if is_update else "Policy set"
    show_lines(response, result)


_update: Final = copy(set_)
_update.name = "update"
policy.add_command(_update)


@policy.command(forms=_FORMS)
@click.argument("prefix")
@click.option("--schema", is_flag=True, help="Print only the schema.")
@client_command
def get(client: Client, prefix: str, *, schema: bool) -> None:
    """Show the policy of exactly PREFIX."""
    response = client.policy_list(encoded(prefix), exact=True)
    if not response.policies:
        raise click.ClickException(f"{cell(prefix)} has no policy; see 'kvstore policy list'")
    (stored,), (used_bytes,) = response.policies, response.used_bytes
    if schema and not stored.schema:
        raise click.ClickException(f"the policy of {cell(prefix)} has no schema")
    lines = []
    if not schema:
        rules = accumulated_rules(stored.prefix, client.policy_list(stored.prefix).policies)
        fields = zip(_HEADERS, _row(stored, rules, used_bytes), strict=True)
        lines = [f"{name.title()}: {cell(value)}" for name, value in fields]
    if stored.schema:
        lines.append(json.dumps(json.loads(stored.schema), indent=2))
    show_lines(response, *lines)


@policy.command("list", forms=_FORMS)
@click.argument("prefix", default="")
@client_command
def list_(client: Client, prefix: str) -> None:
    """List all policies, or those that apply to keys under PREFIX."""
    response = client.policy_list(encoded(prefix))
    rules = rules_by_prefix(response.policies).values()
    rows = map(_row, response.policies, rules, response.used_bytes, strict=False)
    show(response, lambda: write_table(_HEADERS, rows))
    note_skipped(response.skipped)


@policy.command(forms=_FORMS)
@click.argument("prefix")
@click.option(
    "--force",
    is_flag=True,
    help="Delete it even if that unmasks stored secrets or destroys retained history.",
)
@click.option("--dry-run", is_flag=True, help="Only list the rules that keys would lose.")
@client_command
def delete(client: Client, prefix: str, *, force: bool, dry_run: bool) -> None:
    """Delete the policy of PREFIX.

    The keys stay, and follow any enclosing policies. Each lost rule is named.
    """
    response = client.policy_delete(encoded(prefix), force=force, dry_run=dry_run)
    _report_losses(response.losses, force=force)
    show_lines(response, "Policy would be deleted" if dry_run else "Policy deleted")


def _switch(name: str, *, on: bool | None, off: bool) -> bool | None:
    """Combine ``--NAME`` and ``--no-NAME``; return None if neither was given."""
    if on and off:
        raise click.UsageError(f"--{name} and --no-{name} cannot be used together")
    return False if off else on


def _read_schema(file: BinaryIO) -> str:
    text = read_text(file, "--schema")
    try:
        # Whitespace would count toward the size limit.
        return json.dumps(json.loads(text), separators=(",", ":"))
    except (ValueError, RecursionError) as error:
        raise click.ClickException(f"{file.name} is not valid JSON: {error}") from None


def _history_limits(options: tuple[str, ...]) -> tuple[int | None, int | None]:
    """Return the number of versions and of seconds to keep; None for a limit that is not given.

    A zero removes every limit that no other option sets.
    """
    versions = seconds = omitted = None
    for text in options:
        if _COUNT.fullmatch(text):
            limit = int(text)
            versions = limit or versions
        elif (duration := whole_seconds(text)) is not None:
            limit = duration
            seconds = limit or seconds
        else:
            message = f"{text!r} is neither a count, such as 50, nor a duration, such as 90d or 12h"
            raise click.BadParameter(message, param_hint="--keep-history")
        if not limit:
            omitted = 0
    return versions or omitted, seconds or omitted


def _size_bytes(text: str) -> int:
    size = size_bytes(text)
    if size is None:
        message = f"{text!r} is not a size, such as 500000, 100MB or 1GiB"
        raise click.BadParameter(message, param_hint="--quota")
    return size


def _row(stored: Policy, rules: Policy, used_bytes: int) -> list[Any]:
    """Describe the rules that apply under a policy, and mark those of enclosing policies."""
    inherited = set(inherited_rules(stored, rules))

    def marked(text: str, *fields: str) -> str:
        return f"{text} (inherited)" if inherited.intersection(fields) else text

    checks = [
        marked("schema" if rules.schema else "", "schema"),
        marked("formats" if rules.check_formats else "", "check_formats"),
        marked(rules.format, "format"),
    ]
    rollout = "approved rollout" if rules.require_approval else "rollout"
    rollout += f", bake {rules.min_bake_seconds}s or more" if rules.min_bake_seconds else ""
    rollout = marked(rollout, "require_rollout", "require_approval", "min_bake_seconds")
    return [
        stored.prefix.decode(errors="backslashreplace"),
        ", ".join(filter(None, checks)) or "any",
        history_limit_text(stored) or "until compaction",
        "required" if stored.require_message else "optional",
        marked("yes" if rules.secret else "no", "secret"),
        format_size(used_bytes, decimal=True),
        format_size(stored.quota_bytes, decimal=True) if stored.quota_bytes else "none",
        rollout if rules.require_rollout else "direct",
    ]


def _run_change(
    change: Callable[..., PolicySetResponse], *, force: bool, dry_run: bool
) -> PolicySetResponse:
    """Set or update a policy, and print the violations and the lost rules."""
    try:
        response = change(dry_run=dry_run)
    except KvError as error:
        if not ErrorKind.POLICY_VIOLATION.matches(error):
            raise
        # The error has room for only a few violations.
        _print_violations(change(dry_run=True))
        raise click.ClickException(
            "the policy was not set, because existing values violate it; fix them, or use --force"
        ) from None
    _print_violations(response)
    _report_losses(response.losses, force=force)
    for warning in response.warnings:
        click.echo(f"warning: {cell(warning)}", err=True)
    if dry_run and response.violations:
        raise click.ClickException("existing values violate the policy")
    return response


def _report_losses(losses: list[PolicyLoss], *, force: bool) -> None:
    """Print the lost rules, and fail a dry run whose change would be rejected."""
    for loss in losses:
        click.echo(cell(loss.message), err=True)
    if not force and (reasons := [each.needs_force for each in losses if each.needs_force]):
        raise click.ClickException(f"the change needs --force: {cell(', and '.join(reasons))}")


def _print_violations(response: PolicySetResponse) -> None:
    for violation in response.violations:
        key = cell(violation.key.decode(errors="backslashreplace"))
        click.echo(": ".join(filter(None, (key, violation.location, violation.message))), err=True)
    if response.more:
        click.echo("… and more", err=True)
