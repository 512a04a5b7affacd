"""Text and JSON output for ``kvstore rollout``."""

import sys
from collections.abc import Mapping

import msgspec

import kvstore.types as t
from kvstore.changes.rollouts import next_steps, state_of
from kvstore.cli.common.escaping import write_lines
from kvstore.cli.common.global_options import current_options
from kvstore.cli.common.output import counted, write_line
from kvstore.cli.common.output_json import named
from kvstore.cli.rollout.approve import judging_options, show_changes
from kvstore.client import Client
from kvstore.documents.type_markers import subject_of
from kvstore.rollouts.messages import awaited_check
from kvstore.shared.runtime.json_log import timestamp
from kvstore.tools.rollout.rejections import rejected_changes
from kvstore.util.quoting import escape_bytes, escape_text, some_of


def outcome_of(rollout: t.Rollout) -> str:
    """Describe how a rollout ended."""
    subject = f"the rollout of '{escape_bytes(rollout.prefix)}'"
    if rollout.state is t.RolloutState.COMMITTED:
        return f"{subject} was committed as revision {rollout.revision}"
    ending = "rolled back" if rollout.state is t.RolloutState.ROLLED_BACK else "aborted"
    # The author's own command rolls back because of what it observes, not on their decision.
    if rollout.ended_by and (ending == "aborted" or rollout.ended_by != rollout.user):
        ending += f" by {escape_text(rollout.ended_by)}"
    detail = "" if rollout.rejection is None else f": {rollout.rejection.error}"
    return f"{subject} was {ending}: {escape_text(rollout.reason + detail)}"


def is_returning(instance: t.InstanceReport, rollout: t.Rollout) -> bool:
    """Return whether an instance still has candidates that were rolled back or aborted."""
    return rollout.is_withdrawn and instance.has(rollout.id)


def resume_hint(rollout: t.Rollout) -> str:
    """Name the commands that continue or end a rollout once it is paused."""
    return next_steps(msgspec.structs.replace(rollout, state=t.RolloutState.PAUSED))


def write_status(client: Client, status: t.RolloutStatusResponse) -> None:
    """Print rollouts and instances, without any values."""
    if current_options().write_out == "json":
        write_line(msgspec.json.encode(_to_object(status)))
        return
    for rollout in sorted(status.rollouts, key=lambda each: (not each.in_progress, -each.revision)):
        print(*_lines_of(rollout, awaited_check(rollout, status.instances)), "", sep="\n")
    write_instances(status, rejected_changes(client, status.instances))


def write_instances(status: t.RolloutStatusResponse, rejected: Mapping[str, int]) -> None:
    """Print a table of the instances that report, given the changes that they rejected."""
    if not status.instances:
        print("no instance reports")
        return
    canaries = {canary.id for rollout in status.rollouts for canary in rollout.canaries}
    rows = [["INSTANCE", "REGISTRATION", "PREFIXES", "STATUS"]]
    for each in status.instances:
        state = _state_of(each, rejected) + (" (canary)" if each.id in canaries else "")
        if each.rollout and any(is_returning(each, rollout) for rollout in status.rollouts):
            state += " (still has the candidates)"
        state += "".join(f" ({note})" for note in each.notes())
        if each.kept_files:
            state += f" (keeps files of deleted keys: {escape_text(', '.join(each.kept_files))})"
        if each.file_access and (warning := each.file_access.warning()):
            state += f" (warning: {escape_text(warning)})"
        if each.reads_files and sys.stdout.isatty():
            state += " (reads files)"
        registration = escape_text(each.registration.partition("/")[2])
        prefixes = ",".join(map(escape_bytes, each.prefixes))
        rows.append([escape_text(each.name), registration, prefixes, state])
    # Scripts parse the columns, so only a terminal gets the registrations.
    if not (sys.stdout.isatty() and any(each.registration for each in status.instances)):
        rows = [[name, *rest] for name, _, *rest in rows]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for *cells, state in rows:
        print(*map(str.ljust, cells, widths, strict=False), state, sep="  ")


def write_history(rollouts: list[t.Rollout], *, values: bool) -> None:
    """Print rollouts, optionally with their diffs."""
    if current_options().write_out == "json":
        objects = [_rollout_object(each, values=values) for each in rollouts]
        write_line(msgspec.json.encode({"rollouts": objects}))
        return
    for rollout in rollouts:
        write_lines(*_lines_of(rollout))
        if values:
            show_changes(rollout)
        if rollout.omitted_changes:
            write_lines(f"… and {counted(rollout.omitted_changes, 'more key')}")
        write_lines("")
    if not rollouts:
        print("no rollouts")


def _state_of(instance: t.InstanceReport, rejected: Mapping[str, int]) -> str:
    if instance.error:
        revision = rejected.get(instance.id, instance.revision)
        doubt = "" if instance.rollout or instance.id in rejected else " or earlier"
        return f"rejected revision {revision}{doubt}: {escape_text(instance.error)}"
    return f"applied revision {instance.revision}" if instance.revision else "starting"


def _lines_of(rollout: t.Rollout, failing_check: str = "") -> list[str]:
    names = (subject_of(each.key) for each in rollout.changes)
    keys = some_of(list(map(escape_bytes, dict.fromkeys(names))))
    details = {
        "keys": keys,
        "user": escape_text(rollout.user),
        "approved by": escape_text(rollout.approved_by),
        "driver": "the leader" if rollout.by_leader and rollout.in_progress else "",
        **judging_options(rollout),
        "verdict": escape_text(rollout.verdict),
        "requests": "" if rollout.is_withdrawn else escape_text(rollout.reason),
        "waiting": escape_text(rollout.waiting or failing_check),
        "warning": escape_text(rollout.unjudged),
        "message": escape_text(rollout.message),
        "commit": escape_text(rollout.commit),
        "updated": timestamp(rollout.time) if rollout.time else "",
    }
    lines = [f"  {name}: {value}" for name, value in details.items() if value]
    if not rollout.in_progress:
        return [outcome_of(rollout), *lines]
    head = f"the rollout of '{escape_bytes(rollout.prefix)}' is {state_of(rollout)}"
    if not rollout.awaits_approval:
        head += (
            f" at step {rollout.step} of {len(rollout.steps)} "
            f"({escape_text(','.join(rollout.steps))}), "
            f"on {counted(len(rollout.canaries), 'instance')}"
        )
    is_paused = rollout.state is t.RolloutState.PAUSED
    return [head, *lines, *([f"  {resume_hint(rollout)}"] if is_paused else [])]


def _to_object(status: t.RolloutStatusResponse) -> dict[str, object]:
    """Convert a status to the REST API's fields."""
    return {
        "revision": 0 if status.header is None else status.header.revision,
        "instances": [instance.described() for instance in status.instances],
        "rollouts": [_rollout_object(each, values=False) for each in status.rollouts],
    }


def _rollout_object(rollout: t.Rollout, *, values: bool) -> dict[str, object]:
    changes = []
    for each in rollout.changes:
        fields: dict[str, object] = {**named("key", each.key), "deleted": each.deleted}
        if values:
            fields |= {"masked": each.masked, "truncated": each.truncated}
            fields |= {} if each.deleted else named("value", each.value)
            fields |= named("old_value", each.old_value) if each.base_revision else {}
        changes.append(fields)
    time = timestamp(rollout.time) if rollout.time else None
    return (
        rollout.described() | named("prefix", rollout.prefix) | {"time": time, "changes": changes}
    )
