"""``kvstore history``: list the changes of a key or prefix, and restore a key."""

import sys
from collections.abc import Iterator, Sequence
from datetime import datetime
from itertools import groupby
from typing import Any

import click

from kvstore import types as t
from kvstore.cli.common.consequences import warn_about_rollouts
from kvstore.cli.common.escaping import escape_bytes, escape_truncated, write_lines
from kvstore.cli.common.global_options import ClientCommand, client_command, current_options
from kvstore.cli.common.message import message_option
from kvstore.cli.common.output import write_line
from kvstore.cli.common.param_types import encoded, reveal_option
from kvstore.cli.common.time_options import parse_time
from kvstore.cli.keys.revision_details import VALUE_WIDTH, attribution, by, details, local_time
from kvstore.client.browse import milliseconds
from kvstore.client.lowlevel import run
from kvstore.errors import ErrorKind
from kvstore.tools.common.retry import print_status
from kvstore.types import MASK, calls
from kvstore.util.quoting import command
lazy from kvstore.changes.policies import Policies
lazy from kvstore.cli.common.changing import make_change
lazy from kvstore.cli.common.diff import difference
lazy from kvstore.cli.common.output_json import encode_printable, named
lazy from kvstore.cli.keys.hints import likely_command
lazy from kvstore.cli.keys.recent_changes import EARLIEST, show_recent_changes
lazy from kvstore.client import Client, Item, KeyVersion, PrefixChange, Store
lazy from kvstore.documents.planning.changes import PlannedChange, batch_of
lazy from kvstore.documents.type_markers import is_implied, is_marker
lazy from kvstore.tools.gitops.past import requiring_prefix_history


@click.command(cls=ClientCommand, forms=("simple", "json"))
@click.argument("key", required=False)
@click.option("--prefix", is_flag=True, help="Show the changes of all keys that begin with KEY.")
@click.option(
    "--since",
    type=parse_time,
    metavar="TIME",
    help="List the revisions since this time: 1h (ago), 14:03 (today) or '2026-12-22 14:03'.",
)
@click.option("--author", metavar="NAME", help="Show only the changes of this user or token.")
@click.option(
    "--all", "all_keys", is_flag=True, help="With --since, include leased and reserved keys."
)
@click.option(
    "--limit",
    type=click.IntRange(min=0),
    default=0,
    help="Show only this many of the latest changes (--prefix) or revisions (--since).",
)
@click.option(
    "--diff",
    "differences",
    type=bool,
    metavar="",
    help="Show the changes between versions.  [default: if any has a message or commit, or has a "
    "user and is under a policy or shown at a terminal]",
)
@click.option(
    "--restore",
    "revision",
    type=click.IntRange(min=1),
    metavar="REVISION",
    help="Restore the value that KEY had at this revision.",
)
@click.option("--force", is_flag=True, help="With --restore, write even if that breaks a reader.")
@message_option
@reveal_option
@client_command
def history(
    client: Client,
    key: str | None,
    revision: int | None,
    message: str,
    limit: int,
    *,
    prefix: bool,
    since: datetime | None,
    author: str | None,
    all_keys: bool,
    differences: bool | None,
    reveal: bool,
    force: bool,
) -> None:
    """Show the earlier versions of KEY, and who changed it and why.

    Prints the revision, time, user and message of each version, oldest first, with its value or a
    diff. Compaction discards old versions unless a policy keeps them; the oldest available revision
    is reported on standard error.

    With --prefix, each revision is listed with the keys that it changed.

    With --since, KEY is an optional prefix. The list has every change that you may read, newest
    first, including the rollouts that were rolled back. --author without KEY lists them in the
    same way, as far back as the history reaches.
    """
    if author is not None and revision is not None:
        raise click.UsageError("--author cannot be combined with --restore")
    if since is not None or (key is None and author is not None):
        if revision is not None or message or differences:
            raise click.UsageError("--since cannot be combined with --restore, --message or --diff")
        start = EARLIEST if since is None else milliseconds(since)
        request = t.RecentChangesRequest(
            encoded(key or ""), start, limit=limit, all_keys=all_keys, reveal=reveal
        )
        show_recent_changes(client, request, author)
        return
    if all_keys:
        raise click.UsageError("--all requires --since")
    if key is None:
        raise click.UsageError("Missing argument 'KEY'. To list all recent changes, use --since 1h")
    if prefix and revision is not None:
        raise click.UsageError("to restore a prefix, use 'kvstore revert --prefix P --to REVISION'")
    if limit and not prefix:
        raise click.UsageError("--limit requires --prefix or --since")
    store = Store(client.transport)
    name = encoded(key)
    if revision is not None:
        _restore(store, name, revision, force=force)
        return
    if message or force:
        raise click.UsageError(f"{'--message' if message else '--force'} requires --restore")
    warn_about_rollouts(client.transport, name)
    if prefix or (name.endswith(b"/") and not store.history(name)):
        _show_prefix(store, name, limit, author, differences=differences, reveal=reveal)
    else:
        _show_key(client, name, author, differences=differences, reveal=reveal)


def _show_key(
    client: Client, name: bytes, author: str | None, *, differences: bool | None, reveal: bool
) -> None:
    store = Store(client.transport)
    versions = store.history(name, reveal=reveal)
    oldest = store.revisions().oldest
    if oldest.revision > 1:
        has_retained = len(versions) > 1 and versions[1].revision <= oldest.revision
        first = versions[0] if has_retained else oldest
        print_status(
            f"history is available from revision {first.revision}: {local_time(first.time)}; "
            f"{t.KEEP_HISTORY_ADVICE}"
        )
    if not versions:
        shown = escape_bytes(name)
        hint = f"for the keys under it, use: kvstore history --prefix {command(name)}"
        if name.startswith(b"/"):
            hint = likely_command(client, "history", name, is_prefix=False) or hint
        raise click.ClickException(f"no history for the key {shown}; {hint}")
    if author is not None and all(each.user != author for each in versions):
        raise click.ClickException(f"no history for the key {escape_bytes(name)}{by(author)}")
    shows_details = True
    if differences is None:
        differences = _shows_diffs(store, name, [(name, each) for each in versions])
        # Scripts read the rest of each line as the value.
        shows_details = differences or sys.stdout.isatty()
    as_json = current_options().write_out == "json"
    before: bytes | None = None
    for version in versions:
        value = version.item.value if version.item is not None else None
        if author not in (None, version.user):
            before = value
            continue
        masked = version.masked or (value is None and before == MASK)
        lines = None
        if differences:
            lines = difference(before, value, masked=masked, reveal=reveal or as_json)
        if as_json:
            write_line(encode_printable(_to_object(version, lines)))
        elif lines is not None:
            write_lines(*_heading(version), *lines, "")
        else:
            what = "(deleted)" if value is None else escape_truncated(value, VALUE_WIDTH)
            columns = [str(version.revision), local_time(version.time), what]
            if shows_details:
                columns += details(version)
            write_lines("  ".join(columns))
        before = value


def _show_prefix(
    store: Store,
    prefix: bytes,
    limit: int,
    author: str | None,
    *,
    differences: bool | None,
    reveal: bool,
) -> None:
    with requiring_prefix_history():
        changes = _latest_changes(store, prefix, limit, author, reveal=reveal)
    is_limited = 0 < limit <= len(changes)
    if is_limited:
        print_status(f"stopped at --limit {limit}; any earlier changes are not listed")
    oldest = store.revisions().oldest
    if oldest.revision > 1 and (not is_limited or changes[0].written.revision <= oldest.revision):
        print_status(
            f"changes before revision {oldest.revision} ({local_time(oldest.time)}) are "
            "compacted, and listed only if they are still current or a policy keeps them; "
            f"{t.KEEP_HISTORY_ADVICE}"
        )
    if not changes:
        raise click.ClickException(
            f"no history under the prefix {escape_bytes(prefix)}{by(author)}"
        )
    shows_details = True
    if differences is None:
        differences = _shows_diffs(store, prefix, [(it.key_bytes, it.written) for it in changes])
        shows_details = differences or sys.stdout.isatty()
    if current_options().write_out == "json":
        for change in changes:
            # The object has the value itself, so masking a private key in its diff hides nothing.
            lines = _diff_of(change, reveal=True) if differences else None
            fields = _to_object(change.written, lines)
            write_line(encode_printable(named("key", change.key_bytes) | fields))
        return
    for revision, group in groupby(changes, lambda change: change.written.revision):
        first, *rest = group
        heading = [f"revision {revision}, {local_time(first.written.time)}"]
        if shows_details:
            heading += details(first.written)
        write_lines(*heading)
        for change in (first, *rest):
            item, name = change.written.item, escape_bytes(change.key_bytes)
            kind = "deleted" if item is None else "added" if item.version == 1 else "changed"
            if change.previous is not None and item is not None:
                name += _type_change(change.previous.type, change.written.type)
            if differences:
                write_lines(f"{kind} {name}", *_diff_of(change, reveal=reveal))
            else:
                value = "" if item is None else f"  {escape_truncated(item.value, VALUE_WIDTH)}"
                write_lines(f"{kind} {name}{value}")
        write_lines("")


def _shows_diffs(store: Store, prefix: bytes, versions: Sequence[tuple[bytes, KeyVersion]]) -> bool:
    """Choose the default of ``--diff``, given each version with its key."""
    if any(version.message or version.commit for _, version in versions):
        return True
    authored = [key for key, version in versions if version.user]
    if not authored or sys.stdout.isatty() or current_options().write_out == "json":
        return bool(authored)
    # Every authenticated write has an author, so a script gets diffs only under a policy.
    policies = run(Policies.read(store.transport.invoke, prefix))
    return any(policies.match(key) != t.Policy() for key in authored)


def _latest_changes(
    store: Store, prefix: bytes, limit: int, author: str | None, *, reveal: bool
) -> list[PrefixChange]:
    """Read a prefix's history, with type markers only where nothing but a type changed."""
    count = limit
    while True:
        changes = store.prefix_history(prefix, limit=count, reveal=reveal, author=author)
        written: dict[int, set[bytes]] = {}
        for each in changes:
            written.setdefault(each.written.revision, set()).add(each.key_bytes)
        shown = [c for c in changes if not is_implied(c.key_bytes, written[c.written.revision])]
        shown = shown[-limit:]
        has_markers = any(is_marker(each.key_bytes) for each in changes)
        # The oldest revision may be incomplete, and lack the keys of its markers.
        is_enough = (
            len(shown) == limit > 0 and shown[0].written.revision > changes[0].written.revision
        )
        if not 0 < count <= len(changes) or is_enough or not has_markers:
            return shown
        count *= 4


def _type_change(old: str, new: str) -> str:
    return "" if old == new else f" (type: {old or 'none'} -> {new or 'none'})"


def _diff_of(change: PrefixChange, *, reveal: bool) -> list[str]:
    versions = (change.previous, change.written)
    before, after = (each.item.value if each and each.item else None for each in versions)
    masked = any(each and each.masked for each in versions)
    return difference(before, after, masked=masked, reveal=reveal)


def _heading(version: KeyVersion) -> Iterator[str]:
    title = f"revision {version.revision}, {local_time(version.time)}"
    yield title if version.item is not None else f"{title}: deleted"
    yield from details(version)


def _to_object(version: KeyVersion, diff: Sequence[str] | None) -> dict[str, Any]:
    """Convert a version to the REST API's format, with the lines of its diff if given."""
    item = version.item
    what: dict[str, Any] = named("value", item.value) if item is not None else {"deleted": True}
    if version.masked:
        what["masked"] = True
    if version.expired:
        what["expired"] = True
    if version.type:
        what["type"] = version.type
    if diff is not None:
        what["diff"] = diff
    return {"revision": version.revision, "time": version.time, **attribution(version), **what}


def _item_at(store: Store, key: bytes, revision: int) -> Item | None:
    """Read a key at a revision, or the version written by it if a policy retains that."""
    known = store.revisions()
    first, last = known.oldest.revision, known.current.revision
    if first <= revision <= last:
        return store.get(key, revision=revision)
    for version in store.history(key, reveal=True):
        if version.revision == revision:
            return version.item
    why = "is compacted" if revision < first else "does not exist yet"
    raise click.ClickException(
        f"revision {revision} {why}: the oldest available is {first}, the current one is "
        f"{last}, and 'kvstore history KEY' lists a key's revisions"
    )


def _version_of(store: Store, item: Item | None) -> t.KeyVersion:
    """Return the version that wrote an item, which has its type and its hint."""
    if item is None:
        return t.KeyVersion()
    request = t.HistoryRequest(item.key_bytes, after=item.revision - 1, limit=1)
    versions = run(store.transport.invoke(calls.HISTORY, request)).versions
    if not versions or versions[0].revision != item.revision:
        raise ErrorKind.COMPACTED.error()
    return versions[0]


def _restore(store: Store, key: bytes, revision: int, *, force: bool) -> None:
    """Restore an earlier value with its hint, unless the key changes concurrently.

    Raises:
        click.ClickException: The revision is unavailable, the key did not exist then, or it changed
            concurrently.
        KvError: The revision was just compacted.
    """
    name = escape_bytes(key)
    old, now = _item_at(store, key, revision), store.get(key)
    if old is None:
        raise click.ClickException(
            f"at revision {revision} the key {name} did not exist; use 'kvstore del' to delete it"
        )
    past, current = _version_of(store, old), _version_of(store, now)
    change = PlannedChange(key, now, old.value, past.hint, current.hint)
    if change.is_done(now, current.hint):
        write_lines(f"{name} already has that value: nothing was written")
        return
    # As with a revert, history shows the value already.
    batch = batch_of([change], [change.condition()])
    request = t.ChangeRequest(batch=batch, force=force, unmask=True)
    result = make_change(store.transport, request).result
    assert result is not None, "a batch has a result"
    if not result.succeeded or result.header is None:
        raise click.ClickException(f"{name} changed concurrently: nothing was written")
    retyped = (
        "" if now is None or past.hint == current.hint else _type_change(current.type, past.type)
    )
    write_lines(
        f"{name} restored from revision {revision}, at revision {result.header.revision}{retyped}"
    )
