"""``kvstore search``: server-side search of keys and values."""

import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime
from typing import Any, Final

import click

from kvstore.cli.common.escaping import escape_bytes, write_lines
from kvstore.cli.common.global_options import ClientCommand, client_command, current_options
from kvstore.cli.common.output import counted, note_skipped, write_line
from kvstore.cli.common.output_json import encode_printable, named
from kvstore.cli.common.param_types import encoded, reveal_option
from kvstore.cli.common.time_options import revision_at, revision_option
from kvstore.client import Client, SearchResult, SearchResults
from kvstore.tools.common.retry import print_status
from kvstore.types import SearchPlace

FOUND_MAX: Final = 1000
REPORT_SECONDS: Final = 1.0
CLEARED: Final = "\r\x1b[K"
"""The terminal sequence that clears the current line."""
_PLACES: Final = {"keys": SearchPlace.KEYS, "values": SearchPlace.VALUES}


@click.command(cls=ClientCommand, forms=("simple", "json"))
@click.argument("text")
@click.argument("prefix", default="")
@click.option("--in", "place", type=click.Choice(list(_PLACES)), help="Search only keys or values.")
@click.option("--ignore-case", "-i", is_flag=True, help="Ignore case.")
@click.option(
    "--limit",
    type=click.IntRange(min=1),
    default=FOUND_MAX,
    show_default=True,
    help="Maximum number of keys.",
)
@revision_option
@reveal_option
@client_command
def search(
    client: Client,
    text: str,
    prefix: str,
    place: str | None,
    limit: int,
    revision: int,
    moment: datetime | None,
    *,
    ignore_case: bool,
    reveal: bool,
) -> None:
    """Search keys and values for TEXT.

    Matches are printed as they are found, with an excerpt of a matching value. PREFIX restricts the
    search to keys with that prefix. Secret values are searched only with --reveal.
    """
    if not text:
        raise click.UsageError("TEXT must not be empty; 'kvstore get' prints all keys")
    with client.search(
        encoded(text),
        encoded(prefix),
        place=_PLACES.get(place or "", SearchPlace.ANYWHERE),
        ignore_case=ignore_case,
        limit=limit,
        revision=revision_at(client, revision, moment),
        reveal=reveal,
    ) as hits:
        count = 0
        with _progress_line(hits) as clear_progress:
            for hit in hits:
                count += 1
                clear_progress()
                _write(hit)
                sys.stdout.flush()
    more = "; raise --limit to see more" if hits.more else ""
    print_status(
        f"{count:,} found in {counted(hits.total, 'key')}, at revision {hits.revision}{more}"
    )
    note_skipped(hits.skipped)


@contextmanager
def _progress_line(hits: SearchResults) -> Iterator[Callable[[], None]]:
    """Show a transient progress line on the terminal, and yield a function that clears it."""
    ended, is_shown = threading.Event(), threading.Event()

    def show() -> None:
        while not ended.wait(REPORT_SECONDS):
            searched = f"{hits.searched:,} of {counted(hits.total, 'key')} searched"
            print(end=f"{CLEARED}{searched}", file=sys.stderr, flush=True)
            is_shown.set()

    def clear() -> None:
        if is_shown.is_set():
            is_shown.clear()
            print(end=CLEARED, file=sys.stderr, flush=True)

    thread = threading.Thread(target=show, name="progress", daemon=True)
    if sys.stderr.isatty():
        thread.start()
    try:
        yield clear
    finally:
        ended.set()
        if thread.is_alive():
            thread.join()
        clear()


def _write(hit: SearchResult) -> None:
    if current_options().write_out == "json":
        write_line(encode_printable(_to_object(hit)))
        return
    excerpt = f"  {escape_bytes(hit.excerpt)}" if hit.excerpt is not None else ""
    write_lines(f"{escape_bytes(hit.key_bytes)}{excerpt}")


def _to_object(hit: SearchResult) -> dict[str, Any]:
    """Convert a match to the REST API's format."""
    fields = named("key", hit.key_bytes) | {"mod_revision": hit.revision}
    if hit.masked:
        fields["masked"] = True
    if hit.excerpt is None:
        return fields | {"in": "key"}
    return fields | {"in": "value"} | named("excerpt", hit.excerpt)
