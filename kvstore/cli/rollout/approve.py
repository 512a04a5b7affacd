"""The review of a rollout that awaits approval."""

import sys
from collections.abc import Iterator

import click

import kvstore.types as t
from kvstore.cli.common.diff import difference
from kvstore.cli.common.escaping import write_lines
from kvstore.documents.hints import Hint
from kvstore.documents.type_markers import recorded_type, subject_of
from kvstore.util.quoting import escape_bytes, escape_text


def show_review(rollout: t.Rollout, *, reveal: bool) -> None:
    """Print who wants a change and why, and its whole diff: nothing unseen may be approved."""
    details = {
        "user": rollout.user,
        "message": rollout.message,
        "commit": rollout.commit,
        "steps": ",".join(rollout.steps),
        "bake": "" if rollout.steps == [t.NO_STEPS] else f"{rollout.bake_ms / 1000:g}s",
        "check": "a command that the author runs (--check)" if rollout.has_check else "none",
        **judging_options(rollout),
    }
    write_lines(*(f"{name}: {escape_text(text)}" for name, text in details.items() if text))
    show_changes(rollout, reveal=reveal)
    write_lines(f"digest: {rollout.digest}")


def judging_options(rollout: t.Rollout) -> dict[str, str]:
    """Describe the options that change how canaries are judged. Unused ones are empty."""
    return {
        "health": "ignored (--no-health)" if rollout.no_health else "",
        "ignored": escape_text(", ".join(rollout.ignore)),
        "traffic": "required (--require-traffic)" if rollout.require_traffic else "",
    }


def show_changes(rollout: t.Rollout, *, reveal: bool = False) -> None:
    """Print the diff of each key."""
    for change in rollout.changes:
        if kind := recorded_type(change.key, change.value or change.old_value):
            label = "old" if change.deleted else "new"
            write_lines(f"{label} type of {escape_bytes(subject_of(change.key))}: {kind}")
            continue
        before = change.old_value if change.base_revision else None
        after = None if change.deleted else change.value
        kind = "deleted" if after is None else "added" if before is None else "changed"
        lines = difference(before, after, masked=change.masked, reveal=reveal)
        write_lines(
            f"{kind} {escape_bytes(change.key)}{' (excerpt)' if change.truncated else ''}",
            *lines,
            *_hint_changes(change),
        )


def _hint_changes(change: t.RolloutChange) -> Iterator[str]:
    if not change.sets_hint:
        return
    old, new = Hint.decode(change.old_hint), Hint.decode(change.hint)
    if old.kind != new.kind:
        yield f"new type of {escape_bytes(change.key)}: {new.kind or 'none'}"
    if change.base_revision and old._replace(kind=new.kind) != new:
        yield f"new position of {escape_bytes(change.key)} in the document"


def confirm_review(rollout: t.Rollout) -> None:
    """Ask whether to approve the diff that was just shown.

    Raises:
        click.ClickException: There is no terminal, or the user declined.
    """
    if not sys.stdin.isatty():
        raise click.ClickException(
            f"not approved: there is no terminal; to approve this diff, pass --digest "
            f"{rollout.digest}, or --yes"
        )
    if not click.confirm("Approve this change?", err=True):
        raise click.ClickException("not approved; 'kvstore rollout abort' declines it")
