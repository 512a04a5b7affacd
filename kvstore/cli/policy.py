"""The ``kvstore policy`` commands."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from functools import partial
from typing import Any, BinaryIO, Final

import click

from kvstore.cli.common.global_options import ClientGroup, client_command
from kvstore.cli.common.output import cell, note_skipped, show, show_lines, write_table
from kvstore.cli.common.param_types import encoded
from kvstore.cli.common.stdin import read_text
from kvstore.client import Client
from kvstore.errors import ErrorKind, KvError
from kvstore.types import Policy, PolicyLoss, PolicySetResponse, history_limit_text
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


_min_bake_option: Final = click.option(
    "--min-bake",
    metavar="DURATION",
    type=_bake_seconds,
    help="Require rollouts that begin with a canary step and bake at least this long; 0 for none.",
)
_schema_option: Final = click.option(
    "--schema",
    type=click.File("rb"),
    help="A JSON Schema file that describes the prefix as one object, or - for standard input.",
)
_history_option: Final = click.option(
    "--keep-history",
    metavar="COUNT|DURATION",
    multiple=True,
    help="Keep past versions after compaction, such as 50 or 90d. Repeat it to set both limits. "
    "If omitted, the keys keep their current limit; 0 deletes the retained versions.",
)
_quota_option: Final = click.option(
    "--quota", metavar="SIZE", help="Limit the prefix and its history, such as 100MB; 0 for none."
)
_force_option: Final = click.option(
    "--force", is_flag=True, help="Set the policy even if existing values violate it."
)
_dry_run_option: Final = click.option(
    "--dry-run",
    is_flag=True,
    help="Only list the existing values that violate it, and the rules that keys would lose.",
)
_GATEWAY_HELP: Final = "Validate gateway routes, consumers and issuers."
_MESSAGE_HELP: Final = "Reject writes without a message."
_ROLLOUT_HELP: Final = "Reject every change that is not a rollout, also under nested policies."
_APPROVAL_HELP: Final = "Require rollouts, and hold each until another user approves it."
_FORMATS_HELP: Final = "Check the schema's 'format' keywords, such as uri and date-time."
_SECRET_HELP: Final = "Mask the values unless a user asks to reveal them."  # noqa: S105 # help text


@policy.command("set", forms=_FORMS)
@click.argument("prefix")
@_schema_option
@click.option("--check-formats", is_flag=True, help=_FORMATS_HELP)
@click.option("--gateway", is_flag=True, help=_GATEWAY_HELP)
@_history_option
@click.option("--require-message", is_flag=True, help=_MESSAGE_HELP)
@click.option("--require-rollout", is_flag=True, help=_ROLLOUT_HELP)
@click.option("--require-approval", is_flag=True, help=_APPROVAL_HELP)
@_min_bake_option
@click.option("--secret", is_flag=True, help=_SECRET_HELP)
@_quota_option
@_force_option
@_dry_run_option
@client_command
def set_(
    client: Client,
    prefix: str,
    schema: BinaryIO | None,
    keep_history: tuple[str, ...],
    quota: str | None,
    *,
    min_bake: int | None,
    gateway: bool,
    force: bool,
    dry_run: bool,
    **switches: bool,
) -> None:
    """Create the policy of PREFIX, or replace its rules.

    Omitted rules are turned off, except for the history limit. Each rule that keys lose is named.
    To change only some rules, use 'kvstore policy update'.
    """
    versions, seconds = _history_limits(keep_history)
    new = Policy(
        prefix=encoded(prefix),
        schema=_read_schema(schema) if schema else "",
        keep_versions=versions or 0,
        keep_seconds=seconds or 0,
        quota_bytes=_size_bytes(quota) if quota else 0,
        format="gateway" if gateway else "",
        min_bake_seconds=min_bake or 0,
        **switches,
    )
    removes = bool(keep_history) and not (versions or seconds)
    change = partial(client.policy_set, new, force=force, remove_history=removes)
    response = _run_change(change, dry_run=dry_run)
    if not prefix.endswith("/") and prefix:
        click.echo(
            f"warning: the policy covers every key that starts with {cell(prefix)}", err=True
        )
    show_lines(response, "No value under this prefix violates it" if dry_run else "Policy set")


@policy.command(forms=_FORMS)
@click.argument("prefix")
@_schema_option
@click.option("--no-schema", is_flag=True, help="Remove the schema.")
@click.option("--check-formats", type=click.BOOL, help=_FORMATS_HELP)
@click.option("--no-check-formats", is_flag=True, help="Ignore the 'format' keywords.")
@click.option("--gateway", type=click.BOOL, help=_GATEWAY_HELP)
@click.option("--no-gateway", is_flag=True, help="Stop validating gateway documents.")
@_history_option
@click.option("--require-message", type=click.BOOL, help=_MESSAGE_HELP)
@click.option("--no-require-message", is_flag=True, help="Accept writes without a message.")
@click.option("--require-rollout", type=click.BOOL, help=_ROLLOUT_HELP)
@click.option("--no-require-rollout", is_flag=True, help="Accept direct changes.")
@click.option("--require-approval", type=click.BOOL, help=_APPROVAL_HELP)
@click.option("--no-require-approval", is_flag=True, help="Run rollouts without an approval.")
@_min_bake_option
@click.option("--secret", type=click.BOOL, help=_SECRET_HELP)
@click.option("--no-secret", is_flag=True, help="Stop masking the values.")
@_quota_option
@_force_option
@_dry_run_option
@client_command
def update(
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
    """Change the given rules of the policy of PREFIX, and keep the others."""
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
    if all(value is None for value in rules.values()):
        raise click.UsageError("no rule to change; pass one, such as --quota 100MB or --no-secret")
    change = partial(client.policy_update, encoded(prefix), force=force, **rules)
    response = _run_change(change, dry_run=dry_run)
    show_lines(response, "Policy would be updated" if dry_run else "Policy updated")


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
    fields = zip(_HEADERS, _row(stored, used_bytes), strict=True)
    lines = [] if schema else [f"{name.title()}: {cell(value)}" for name, value in fields]
    if stored.schema:
        lines.append(json.dumps(json.loads(stored.schema), indent=2))
    show_lines(response, *lines)


@policy.command("list", forms=_FORMS)
@click.argument("prefix", default="")
@client_command
def list_(client: Client, prefix: str) -> None:
    """List all policies, or those that apply to keys under PREFIX."""
    response = client.policy_list(encoded(prefix))
    rows = map(_row, response.policies, response.used_bytes)
    show(response, lambda: write_table(_HEADERS, rows))
    note_skipped(response.skipped)


@policy.command(forms=_FORMS)
@click.argument("prefix")
@click.option("--dry-run", is_flag=True, help="Only list the rules that keys would lose.")
@client_command
def delete(client: Client, prefix: str, *, dry_run: bool) -> None:
    """Delete the policy of PREFIX, and the history that only it retained.

    The keys stay, and follow the enclosing policy if there is one. Each lost rule is named.
    """
    response = client.policy_delete(encoded(prefix), dry_run=dry_run)
    _print_losses(response.losses)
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


def _row(stored: Policy, used_bytes: int) -> list[Any]:
    checks = [
        "schema" if stored.schema else "",
        "formats" if stored.check_formats else "",
        stored.format,
    ]
    rollout = "approved rollout" if stored.require_approval else "rollout"
    rollout += f", bake {stored.min_bake_seconds}s or more" if stored.min_bake_seconds else ""
    return [
        stored.prefix.decode(errors="backslashreplace"),
        ", ".join(filter(None, checks)) or "any",
        history_limit_text(stored) or "until compaction",
        "required" if stored.require_message else "optional",
        "yes" if stored.secret else "no",
        format_size(used_bytes, decimal=True),
        format_size(stored.quota_bytes, decimal=True) if stored.quota_bytes else "none",
        rollout if stored.require_rollout else "direct",
    ]


def _run_change(change: Callable[..., PolicySetResponse], *, dry_run: bool) -> PolicySetResponse:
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
    _print_losses(response.losses)
    for warning in response.warnings:
        click.echo(f"warning: {cell(warning)}", err=True)
    if dry_run and response.violations:
        raise click.ClickException("existing values violate the policy")
    return response


def _print_losses(losses: list[PolicyLoss]) -> None:
    for loss in losses:
        click.echo(f"warning: {cell(loss.message)}", err=True)


def _print_violations(response: PolicySetResponse) -> None:
    for violation in response.violations:
        key = cell(violation.key.decode(errors="backslashreplace"))
        click.echo(": ".join(filter(None, (key, violation.location, violation.message))), err=True)
    if response.more:
        click.echo("… and more", err=True)
