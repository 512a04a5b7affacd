"""The ``kvstore policy`` commands."""

from __future__ import annotations

import json
import math
import re
from typing import Any, BinaryIO, Final

import click

from kvstore.cli.common.global_options import ClientGroup, client_command
from kvstore.cli.common.output import cell, show, show_lines, size_text, write_table
from kvstore.cli.common.param_types import encoded
from kvstore.client import Client
from kvstore.errors import ConfigError, ErrorKind, KvError
from kvstore.types import Policy, PolicySetResponse
from kvstore.util.durations import seconds_with_days
from kvstore.util.text_encoding import decode_text

_DAY_SECONDS: Final = 86_400
_COUNT: Final = re.compile(r"[0-9]{1,12}")
_SIZE: Final = re.compile(r"([0-9]{1,12}(?:\.[0-9]{1,6})?) ?(?:([kmg])(i)?)?b?", re.IGNORECASE)
_FORMS: Final = ("simple", "json")
_HEADERS: Final = ("prefix", "values", "history", "message", "secret", "used", "quota")


@click.group(cls=ClientGroup)
def policy() -> None:
    """Validate, attribute, retain and mask the keys under a prefix."""


@policy.command("set", forms=_FORMS)
@click.argument("prefix")
@click.option(
    "--schema",
    type=click.File("rb"),
    help="A JSON Schema file that describes the prefix as one object, or - for standard input.",
)
@click.option("--gateway", is_flag=True, help="Validate gateway routes, consumers and issuers.")
@click.option(
    "--keep-history",
    metavar="COUNT|DURATION",
    multiple=True,
    help="Keep past versions after compaction, such as 50 or 90d. Repeat it to set both limits.",
)
@click.option("--require-message", is_flag=True, help="Reject writes without a message.")
@click.option("--secret", is_flag=True, help="Mask the values unless a user asks to reveal them.")
@click.option("--quota", metavar="SIZE", help="Limit the prefix and its history, such as 100MB.")
@click.option("--force", is_flag=True, help="Set the policy even if existing values violate it.")
@click.option("--dry-run", is_flag=True, help="Only list the existing values that violate it.")
@client_command
def set_(
    client: Client,
    prefix: str,
    schema: BinaryIO | None,
    keep_history: tuple[str, ...],
    quota: str | None,
    *,
    gateway: bool,
    require_message: bool,
    secret: bool,
    force: bool,
    dry_run: bool,
) -> None:
    """Create the policy of PREFIX, or replace all of its rules."""
    new = Policy(
        encoded(prefix),
        _read_schema(schema) if schema else "",
        *_history_limits(keep_history),
        require_message,
        secret,
        _size_bytes(quota) if quota else 0,
        "gateway" if gateway else "",
    )
    try:
        response = client.policy_set(new, force=force, dry_run=dry_run)
    except KvError as error:
        if not ErrorKind.POLICY_VIOLATION.matches(error):
            raise
        # The error has room for only a few violations.
        _print_violations(client.policy_set(new, dry_run=True))
        raise click.ClickException(
            "the policy was not set, because existing values violate it; fix them, or use --force"
        ) from None
    _print_violations(response)
    if dry_run and response.violations:
        raise click.ClickException("existing values violate the policy")
    if not prefix.endswith("/") and prefix:
        click.echo(
            f"Warning: the policy covers every key that starts with {cell(prefix)}", err=True
        )
    show_lines(response, "No existing value violates it" if dry_run else "Policy set")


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


@policy.command(forms=_FORMS)
@click.argument("prefix")
@client_command
def delete(client: Client, prefix: str) -> None:
    """Delete the policy of PREFIX, and the history that only it retained. The keys stay."""
    show_lines(client.policy_delete(encoded(prefix)), "Policy deleted")


def _read_schema(file: BinaryIO) -> str:
    try:
        text = decode_text(file.read(), file.name)
        # Whitespace would count toward the size limit.
        return json.dumps(json.loads(text), separators=(",", ":"))
    except ConfigError as error:
        raise click.ClickException(str(error)) from None
    except (ValueError, RecursionError) as error:
        raise click.ClickException(f"{file.name} is not valid JSON: {error}") from None


def _history_limits(options: tuple[str, ...]) -> tuple[int, int]:
    """Return the number of versions and of seconds to keep."""
    versions = seconds = 0
    for text in options:
        if _COUNT.fullmatch(text):
            versions = int(text)
            continue
        duration = seconds_with_days(text)
        if duration is None:
            message = f"{text!r} is neither a count, such as 50, nor a duration, such as 90d or 12h"
            raise click.BadParameter(message, param_hint="--keep-history")
        seconds = duration
    return versions, seconds


def _size_bytes(text: str) -> int:
    match = _SIZE.fullmatch(text)
    if match is None:
        message = f"{text!r} is not a size, such as 500000, 100MB or 1GiB"
        raise click.BadParameter(message, param_hint="--quota")
    power = " kmg".index((match[2] or " ").lower())
    return math.ceil(float(match[1]) * math.pow(1024 if match[3] else 1000, power))


def _row(stored: Policy, used_bytes: int) -> list[Any]:
    checks = ["schema" if stored.schema else "", stored.format]
    limits = [
        f"{stored.keep_versions} versions" if stored.keep_versions else "",
        _duration_text(stored.keep_seconds),
    ]
    return [
        stored.prefix.decode(errors="backslashreplace"),
        ", ".join(filter(None, checks)) or "any",
        ", ".join(filter(None, limits)) or "until compaction",
        "required" if stored.require_message else "optional",
        "yes" if stored.secret else "no",
        size_text(used_bytes),
        size_text(stored.quota_bytes) if stored.quota_bytes else "none",
    ]


def _duration_text(seconds: int) -> str:
    text = ""
    for unit, length in (("d", _DAY_SECONDS), ("h", 3600), ("m", 60), ("s", 1)):
        count, seconds = divmod(seconds, length)
        text += f"{count}{unit}" if count else ""
    return text


def _print_violations(response: PolicySetResponse) -> None:
    for violation in response.violations:
        key = cell(violation.key.decode(errors="backslashreplace"))
        click.echo(": ".join(filter(None, (key, violation.location, violation.message))), err=True)
    if response.more:
        click.echo("… and more", err=True)
