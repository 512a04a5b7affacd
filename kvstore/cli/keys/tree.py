"""``kvstore tree``: keys as a hierarchy, with counts computed by the server."""

from collections.abc import Callable, Iterator
from datetime import datetime
from itertools import islice
from typing import Any, Final

import click

from kvstore.cli.common.consequences import warn_about_rollouts
from kvstore.cli.common.escaping import escape_bytes, supports_unicode, write_lines
from kvstore.cli.common.global_options import ClientCommand, client_command, current_options
from kvstore.cli.common.output import counted, note_skipped, write_line
from kvstore.cli.common.output_json import encode_printable, named
from kvstore.cli.common.param_types import encoded
from kvstore.cli.common.time_options import revision_at, revision_option
from kvstore.client import Child, Client, Store
from kvstore.documents.type_markers import is_marker_folder

LINES: Final = 200
LINES_MAX: Final = 100_000
DEPTH_MAX: Final = 100


class Branch:
    """A key, or a prefix that several keys share.

    Attributes:
        name: The full key or prefix.
        keys: The number of keys with this prefix, or 0 for a key.
        children: The children fetched so far.
        omitted: The number of keys in children that did not fit.
    """

    def __init__(self, name: bytes, keys: int) -> None:
        self.name = name
        self.keys = keys
        self.children: list[Branch] = []
        self.omitted = 0

    def open(self, children: list[Child], *, more: bool) -> None:
        """Add the fetched children."""
        self.children = [Branch(child.name_bytes, child.keys) for child in children]
        if more:
            self.omitted = self.keys - sum(child.keys or 1 for child in self.children)


type Ask = Callable[[bytes, int], tuple[list[Child], bool]]
"""Fetches a limited number of a prefix's children, and reports whether more exist."""


@click.command(cls=ClientCommand, forms=("simple", "json"))
@click.argument("prefix", default="")
@click.option(
    "--depth",
    type=click.IntRange(1, DEPTH_MAX),
    help="Levels to print.  [default: as many as fit into --limit]",
)
@click.option("--separator", default="/", show_default=True, help="Level separator.")
@click.option(
    "--limit",
    type=click.IntRange(1, LINES_MAX),
    default=LINES,
    show_default=True,
    help="Maximum number of keys and branches.",
)
@revision_option
@client_command
def tree(
    client: Client,
    prefix: str,
    depth: int | None,
    separator: str,
    limit: int,
    revision: int,
    moment: datetime | None,
) -> None:
    """Print the keys under PREFIX as a tree.

    Each branch shows its number of keys. Without PREFIX, prints all keys.
    """
    if not separator:
        raise click.UsageError("--separator must not be empty")
    ends = encoded(separator)
    root = Branch(encoded(prefix), 0)
    first = client.children(
        root.name, separator=ends, limit=1, revision=revision_at(client, revision, moment)
    )
    root.keys = first.count
    note_skipped(first.skipped)
    if not (revision or moment):
        warn_about_rollouts(client.transport, root.name)

    store = Store(client.transport)

    def ask(name: bytes, count: int) -> tuple[list[Child], bool]:
        children = store.children(name, separator=ends, revision=first.revision)
        fields = list(islice(children, count + 1))
        return fields[:count], len(fields) > count

    grow(root, ask, limit, depth)
    if current_options().write_out == "json":
        write_line(encode_printable({"revision": first.revision, **_to_object(root)}))
        return
    about = f"{counted(root.keys, 'key')}, revision {first.revision}"
    title = f"{escape_bytes(root.name) or 'all keys'}  ({about})"
    write_lines(title, *lines_of(root, ends, unicode=supports_unicode()))


def grow(root: Branch, ask: Ask, room: int, depth: int | None) -> None:
    """Expand a tree level by level.

    Args:
        root: The root, which is always expanded.
        ask: Fetches the children of each expanded branch.
        room: The maximum number of branches and keys.
        depth: The number of levels, or None for as many as fit completely.
    """
    closed = [root]
    for opened in range(depth or DEPTH_MAX):
        level = []
        for branch in closed:
            if not room:
                break
            children, more = ask(branch.name, room)
            if more and opened and depth is None:
                return
            room -= len(children)
            level.append((branch, children, more))
        if depth is None and len(level) < len(closed):
            return
        for branch, children, more in level:
            branch.open(children, more=more)
        closed = [child for branch, *_ in level for child in branch.children if child.keys]
        # Type markers are only counted.
        closed = [child for child in closed if not is_marker_folder(child.name)]
        if not closed:
            return


def lines_of(root: Branch, separator: bytes, *, unicode: bool) -> Iterator[str]:
    """Yield the lines below the root."""
    fork, last, bar = ("├── ", "└── ", "│   ") if unicode else ("|-- ", "`-- ", "|   ")

    def below(branch: Branch, indent: str) -> Iterator[str]:
        # Under the prefix "conf", the branch "config/" keeps its full name.
        known = branch.name.rfind(separator) + len(separator) if separator in branch.name else 0
        for position, child in enumerate(branch.children, start=1):
            is_last = position == len(branch.children) and not branch.omitted
            name = (
                escape_bytes(child.name[known:]) or f"(the key {escape_bytes(child.name)} itself)"
            )
            count = f"  ({child.keys:,})" if child.keys else ""
            yield f"{indent}{last if is_last else fork}{name}{count}"
            yield from below(child, indent + ("    " if is_last else bar))
        if branch.omitted:
            rest = counted(branch.omitted, "key")
            yield f"{indent}{last}… and {rest} more: raise --limit to see them"

    return below(root, "")


def _to_object(branch: Branch) -> dict[str, Any]:
    """Convert a branch and its expanded children to the REST API's format."""
    fields = named("prefix", branch.name) | {"keys": branch.keys}
    if branch.children or not branch.keys:
        fields["more"] = branch.omitted > 0
        fields["children"] = [
            _to_object(child) if child.keys else named("key", child.name)
            for child in branch.children
        ]
    return fields
