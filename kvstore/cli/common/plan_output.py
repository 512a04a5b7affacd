"""Prints the changes of a plan, as diffs or as JSON."""

import os
import sys
from typing import Any, Final

import click

from kvstore.changes.plan import Plan
from kvstore.cli.common.diff import difference, shortened
from kvstore.cli.common.escaping import escape_bytes, write_lines
from kvstore.cli.common.output import write_line
from kvstore.cli.common.output_json import encode_printable, named
from kvstore.documents.layers import is_unquoted
from kvstore.documents.planning.changes import PlannedChange
from kvstore.types import MASK, is_secret_value

LINES_MAX: Final = 200
"""The maximum number of diff lines shown per key."""

_COLORS: Final = {"-": "red", "+": "green"}


def show_plan(plan: Plan, *, keys_only: bool, reveal: bool = False) -> None:
    """Print the changes, in color on a terminal. Secrets are masked unless ``reveal`` is set."""
    colors = sys.stdout.isatty() and not os.environ.get("NO_COLOR")
    for change in plan.value_changes:
        lines = [f"{change.kind} {escape_bytes(change.key)}{_lease_note(change)}"]
        if not keys_only:
            before = None if change.before is None else change.before.value
            # Without a policy, ``difference`` masks only the private keys in a value.
            masked = not reveal and plan.policies.is_secret(change.key)
            diff = difference(before, change.value, masked=masked, reveal=reveal)
            lines += shortened(diff, LINES_MAX)
        if colors:
            heading, *rest = lines
            lines = [click.style(heading, bold=True)]
            lines += [
                click.style(line, fg=_COLORS[line[0]]) if line[0] in _COLORS else line
                for line in rest
            ]
        write_lines(*lines)
    unquoted = {each.key for each in plan.changes if is_unquoted(each.new_type, each.value or b"")}
    for key, kind in plan.retyped().items():
        effect = "unquoted in YAML" if key in unquoted else kind
        write_lines(f"retyped {escape_bytes(key)}: {effect}")
    for key in plan.moved():
        write_lines(f"moved {escape_bytes(key)}")


def show_outcome(plan: Plan, revision: int | None) -> None:
    """Print the line that ends a plan. Without a revision, nothing was written."""
    if not plan.changes:
        print("nothing to change")
    else:
        print(f"{plan.counts()}, revision {revision}" if revision else f"dry run: {plan.counts()}")


def _lease_note(change: PlannedChange) -> str:
    if change.before is None or not change.before.lease:
        return ""
    if change.value is None:
        return " (has a lease)"
    return f" (keeps lease {change.before.lease:x}, and expires with it)"


def show_json(plan: Plan, *, keys_only: bool, reveal: bool = False, **result: Any) -> None:
    """Print the changes and their result as one JSON object, with the REST API's field names."""
    changes = [
        _to_object(each, keys_only=keys_only, masked=not reveal and _is_secret(plan, each))
        for each in plan.value_changes
    ]
    for key, kind in plan.retyped().items():
        changes.append({"change": "retyped", **named("key", key), "type": kind})
    changes += [{"change": "moved", **named("key", key)} for key in plan.moved()]
    fields = named("prefix", plan.prefix) | {"revision": plan.revision, "changes": changes}
    if plan.kept_secrets:
        fields["kept_secrets"] = [named("key", key) for key in plan.kept_secrets]
    if plan.rollouts:
        fields["rollouts"] = [named("prefix", r.prefix) | r.described() for r in plan.rollouts]
    write_line(encode_printable(fields | result))


def _is_secret(plan: Plan, change: PlannedChange) -> bool:
    before = None if change.before is None else change.before.value
    return is_secret_value(plan.policies, change.key, before, change.value)


def _to_object(change: PlannedChange, *, keys_only: bool, masked: bool) -> dict[str, Any]:
    fields = {"change": change.kind} | named("key", change.key)
    if not keys_only:
        if change.before is not None:
            fields |= named("old_value", MASK if masked else change.before.value)
        if change.value is not None:
            fields |= named("value", MASK if masked else change.value)
        if masked:
            fields["masked"] = True
    return fields
