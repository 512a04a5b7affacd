"""``kvstore history --since``: list the revisions since a time."""

from collections.abc import Iterator
from typing import Any, Final

from msgspec.structs import asdict, replace

from kvstore import types as t
from kvstore.cli.common.escaping import escape_bytes, escape_text, write_lines
from kvstore.cli.common.global_options import current_options
from kvstore.cli.common.output import write_line
from kvstore.cli.common.output_json import encode_printable, named
from kvstore.cli.keys.revision_details import VALUE_WIDTH, attribution, by, details, local_time
from kvstore.client import Client
from kvstore.client.browse import time_of
from kvstore.client.lowlevel import is_unknown_call
from kvstore.errors import Code, KvError
from kvstore.tools.common.retry import print_status
from kvstore.types import calls
from kvstore.util.prefixes import common_prefix

EARLIEST: Final = 1
"""The time that selects the whole history."""

_LISTED_WITH_ALL: Final = ("leased", "reserved")


def show_recent_changes(
    client: Client, request: t.RecentChangesRequest, author: str | None
) -> None:
    """Print each page as it arrives, and then explain on standard error what is missing."""
    notes: dict[str, str] = {}
    count, limit = 0, request.limit
    # The limit counts only the author's revisions.
    for page in _pages(client, request if author is None else replace(request, limit=0)):
        selected = [each for each in page.revisions if author in (None, each.user)]
        shown = selected[: limit - count] if limit else selected
        for summary in shown:
            if current_options().write_out == "json":
                write_line(encode_printable(_to_object(summary)))
            else:
                write_lines(*_lines(summary), "")
        for reason, warning in zip(page.skipped, page.warnings, strict=True):
            notes[reason] = f"{warning}; add --all" if reason in _LISTED_WITH_ALL else warning
        count += len(shown)
        if (page.next_revision or len(shown) < len(selected)) and 0 < limit <= count:
            notes["more"] = f"stopped at --limit {limit}; earlier revisions are not listed"
            break
    if not count:
        since = "" if request.since == EARLIEST else f" since {local_time(time_of(request.since))}"
        print_status(f"no changes{by(author)} to list{since}")
    for note in notes.values():
        print_status(escape_text(note))


def _pages(client: Client, request: t.RecentChangesRequest) -> Iterator[t.RecentChangesResponse]:
    while True:
        try:
            page = client.call(calls.RECENT_CHANGES, request)
        except KvError as error:
            if not is_unknown_call(error):
                raise
            raise KvError(
                Code.UNIMPLEMENTED,
                "this server does not support --since",
                hint="select a current kvstore member with --endpoints",
            ) from error
        yield page
        if not page.next_revision:
            return
        remaining = max(request.limit - len(page.revisions), 0)
        request = replace(request, revision=page.next_revision, limit=remaining)


def _lines(summary: t.RevisionSummary) -> Iterator[str]:
    yield f"revision {summary.revision}, {local_time(time_of(summary.time))}"
    yield from details(summary)
    is_withdrawn = False
    if (rollout := summary.rollout) is not None:
        is_withdrawn = rollout.state != "committed"
        ending = f"rollout {rollout.id} {rollout.state.replace('_', ' ')}"
        if rollout.ended_by:
            ending += f" by {rollout.ended_by}"
        yield escape_text(f"{ending}: {rollout.reason}" if rollout.reason else ending)
    for changed in summary.keys:
        is_tried = is_withdrawn and not changed.key.startswith(t.SYSTEM_PREFIX)
        action = f"would have {changed.action}" if is_tried else changed.action
        yield f"{action} {escape_bytes(changed.key)}  {_values(changed)}".rstrip()
    if summary.omitted_keys:
        yield f"and {summary.omitted_keys:,} more"


def _values(changed: t.ChangedKey) -> str:
    """Show the old and the new value, or the parts around their first difference."""
    if changed.action == "deleted":
        return ""
    values = [changed.old_value, changed.value] if changed.has_old_value else [changed.value]
    escaped, start = [escape_bytes(each) for each in values], 0
    if changed.has_old_value and max(map(len, escaped)) > VALUE_WIDTH:
        shared = common_prefix([text.encode() for text in escaped]).decode(errors="ignore")
        start = max(len(shared) - VALUE_WIDTH // 4, 0)
    shown = [text[start : start + VALUE_WIDTH] for text in escaped]
    return " -> ".join(shown) + ("  (excerpt)" if changed.truncated or shown != escaped else "")


def _to_object(summary: t.RevisionSummary) -> dict[str, Any]:
    """Convert a revision to the REST API's format."""
    fields: dict[str, Any] = {"revision": summary.revision, "time": time_of(summary.time)}
    fields |= attribution(summary)
    if summary.expired:
        fields["expired"] = True
    if summary.rollout is not None:
        fields["rollout"] = asdict(summary.rollout)
    keys = list(map(_key_object, summary.keys))
    return fields | {"keys": keys, "omitted_keys": summary.omitted_keys}


def _key_object(changed: t.ChangedKey) -> dict[str, Any]:
    fields: dict[str, Any] = {"action": changed.action}
    for name, value in changed.byte_fields().items():
        fields |= named(name, value)
    flags = {"truncated": changed.truncated, "masked": changed.masked}
    types = {"old_type": changed.old_type, "type": changed.type}
    return fields | {name: value for name, value in (flags | types).items() if value}
