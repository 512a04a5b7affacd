"""``kvstore top``: a live view of the members, and of the heaviest clients and prefixes."""

import sys
from contextlib import suppress
from typing import Final

import click
import msgspec
lazy from rich.console import Console, Group, RenderableType
lazy from rich.live import Live
lazy from rich.table import Table
lazy from rich.text import Text

from kvstore.cli.admin.usage import ROWS_MAX, Usage, UsageReader, UsageTable, notes, tables
from kvstore.cli.common.escaping import escape_text, write_lines
from kvstore.cli.common.global_options import (
    ClientCommand,
    DurationType,
    client_command,
    current_options,
)
from kvstore.cli.common.output import write_line, write_table
from kvstore.cli.common.param_types import cluster_option, target_client
from kvstore.cli.common.termination import terminable
from kvstore.client import Client, UnreachableError
from kvstore.errors import Code
from kvstore.health.models import ClusterHealth, MemberHealth
from kvstore.tools.doctor.probe import ask
from kvstore.util.durations import format_duration
from kvstore.util.sizes import format_size
lazy from kvstore.cli.admin.keyboard import single_keys, was_typed

ASK_SECONDS: Final = 6.0
"""A member waits up to four seconds for its peers."""
INTERVAL_SECONDS_MIN: Final = 0.2
USAGE_WAIT_SECONDS: Final = 0.2
"""How long a redraw waits for usage reports. A later one appears at the next refresh."""
DRAW_SECONDS: Final = 1.0
"""The longest interval between redraws, so that the table follows terminal resizes."""

HEADS: Final = (
    "member", "role", "puts/s", "gets/s", "lag", "size", "quota", "sync", "watchers",
    "connections", "up",
)  # fmt: skip
WIDTHS: Final = ((110, 11), (80, 8), (60, 6), (0, 3))
"""Pairs of a minimum terminal width and the number of columns shown."""


@click.command(cls=ClientCommand, forms=("simple", "json", "table"))
@click.option(
    "--interval",
    type=DurationType(),
    default=1.0,
    help="Refresh interval, such as 500ms or 5s.  [default: 1s]",
)
@click.option("--once", is_flag=True, help="Print the tables once and exit.")
@click.option(
    "--depth",
    type=click.IntRange(1, 3),
    default=2,
    show_default=True,
    help="Number of path segments in a busy prefix.",
)
@click.option(
    "--limit",
    type=click.IntRange(1, ROWS_MAX),
    default=10,
    show_default=True,
    help="Maximum number of clients or prefixes per table.",
)
@cluster_option
@client_command
def top(
    client: Client, *, interval: float, once: bool, depth: int, limit: int, cluster: bool
) -> int:
    """Show the members, and the heaviest clients and prefixes.

    Press q or Ctrl-C to quit. Lag is in log entries, and sync is the typical and 99th percentile
    disk sync time. Without a terminal, the tables are printed once. Clients and prefixes require
    the root role, and cover the calls to the given --endpoints in the last 30 to 60 seconds. To
    cover all members and to survive a member failure, use --cluster.

    The last table shows what uses the space. As in du, a prefix includes everything under it.
    """
    with target_client(client, cluster=cluster) as all_members:
        source = FiguresReader(all_members)
        usage = UsageReader(all_members, depth, limit)
        if once or current_options().write_out != "simple" or not _is_interactive():
            return _print_once(source, usage)
        with terminable(), suppress(KeyboardInterrupt):
            _live(source, usage, max(interval, INTERVAL_SECONDS_MIN))
        return 0


class FiguresReader:
    """Reads the cluster's health from the first endpoint that responds and has a leader."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._endpoints = list(client.transport.endpoints)
        self._cluster_id = ""
        self.error = ""
        """Why the last query failed."""
        self.notice = ""
        """Set when the cluster ID differs from the first one seen."""

    def health(self) -> ClusterHealth | None:
        """Return the cluster's health, or None if no endpoint responds."""
        errors = []
        health = None
        for endpoint in list(self._endpoints):
            result = ask(self._client, endpoint, ASK_SECONDS)
            if result.health is None:
                errors.append(f"{result.seen.url}: {result.seen.error}")
            elif result.health.leader:
                health = result.health
                break
            else:
                # A partitioned member reports all others as down, so its view is the last resort.
                health = health or result.health
            # Start the next query with another endpoint.
            self._endpoints.append(self._endpoints.pop(0))
        self.error = "; ".join(errors) if health is None else ""
        if health is not None:
            if self._cluster_id not in ("", health.cluster_id):
                self.notice = (
                    f"the cluster ID changed from {self._cluster_id} to {health.cluster_id}"
                )
            self._cluster_id = health.cluster_id
        return health


def _is_interactive() -> bool:
    console = Console()
    return sys.stdin.isatty() and console.is_terminal and not console.is_dumb_terminal


def _print_once(source: FiguresReader, reader: UsageReader) -> int:
    health = source.health()
    if health is None:
        raise UnreachableError(
            Code.UNAVAILABLE, f"no endpoint reported its health ({source.error})"
        )
    usage = reader.refresh(ASK_SECONDS)
    while usage.measuring:
        usage = reader.refresh(ASK_SECONDS)
    if current_options().write_out == "json":
        write_line(msgspec.json.encode({**msgspec.to_builtins(health), "usage": usage}))
        return 0
    write_table(HEADS, [row(member) for member in health.members])
    for table in tables(usage):
        write_table(*table)
    problems = [f"{each.severity}: {each.title}" for each in health.problems]
    if lines := [*problems, *notes(usage, len(health.members))]:
        write_lines(*map(escape_text, lines), stream=sys.stderr)
    return 0


def _live(source: FiguresReader, reader: UsageReader, interval: float) -> None:
    health: ClusterHealth | None = None
    usage = Usage()
    with single_keys(), Live(auto_refresh=False, screen=True) as live:
        left = 0.0
        while True:
            if left <= 0:
                health = source.health() or health
                usage = reader.refresh(USAGE_WAIT_SECONDS)
                left = interval
            screen = picture(live.console, health, source.error, source.notice, usage)
            live.update(screen, refresh=True)
            pause = min(left, DRAW_SECONDS)
            if was_typed("q", pause):
                return
            left -= pause


def picture(
    console: Console,
    health: ClusterHealth | None,
    error: str,
    notice: str = "",
    usage: Usage | None = None,
) -> RenderableType:
    """Render the members, and as many problems, clients and prefixes as fit."""
    columns = next(count for width, count in WIDTHS if console.width >= width)
    title = "kvstore top (out of date)" if error and health is not None else "kvstore top"
    table = Table(title=title, title_justify="left", caption="press q to quit")
    for number, heading in enumerate(HEADS[:columns]):
        table.add_column(heading, no_wrap=True, justify="left" if number < 2 else "right")
    members = () if health is None else health.members
    for member in members:
        # Text() keeps names from being parsed as markup.
        cells = [Text(cell) for cell in row(member)[:columns]]
        table.add_row(*cells, style="" if member.reachable else "red")
    lines = [(f"no response: {escape_text(error)}", "red")] if error else []
    if notice:
        lines.append((escape_text(notice), "red"))
    if health is not None and not error:
        lines += [(f"{it.severity}: {escape_text(it.title)}", "yellow") for it in health.problems]
        if health.problems:
            lines.append(("run 'kvstore doctor' for advice", ""))
        if usage is not None:
            lines += [(escape_text(note), "dim") for note in notes(usage, len(members))]
    room = max(console.height - len(members) - 7, 1)
    rest = [Text(line, style=style, no_wrap=True, overflow="ellipsis") for line, style in lines]
    shown = [] if usage is None or error else tables(usage)
    return Group(table, *rest[:room], *_usage_tables(shown, room - len(rest), console.width))


def _usage_tables(shown: list[UsageTable], height: int, width: int) -> list[RenderableType]:
    """Render tables in equal shares of the height. Each needs a gap, a heading and one row."""
    shown = shown[: max(height, 0) // 3]
    columns = 7 if width >= 100 else 5 if width >= 60 else 2
    result: list[RenderableType] = []
    for position, (heads, rows) in enumerate(shown):
        fitting = rows[: height // (len(shown) - position) - 2]
        height -= len(fitting) + 2
        table = Table(box=None)
        for number, heading in enumerate(heads[:columns]):
            table.add_column(heading, no_wrap=True, justify="right" if number else "left")
        for cells in fitting:
            table.add_row(*map(Text, cells[:columns]))
        result += [Text(), table]
    return result


def row(member: MemberHealth) -> list[str]:
    """Return a member's table cells. Unknown values are left empty."""
    role = member.role
    if not member.reachable:
        seconds = member.unreachable_seconds
        role = "down" if seconds is None else f"down for {format_duration(seconds)}"
    quota, size = member.db_quota_bytes, member.db_size_bytes
    usual, slow = member.sync_seconds, member.sync_p99_seconds
    return [
        escape_text(member.display_name),
        role,
        _number(member.puts_per_second),
        _number(member.gets_per_second),
        _number(member.lag),
        "" if size is None else format_size(size, decimal=True),
        f"{size / quota:.0%}" if quota and size is not None else "",
        ""
        if usual is None or slow is None
        else f"{format_duration(usual)}/{format_duration(slow)}",
        _number(member.watchers),
        _number(member.connections),
        "" if member.up_seconds is None else format_duration(member.up_seconds),
    ]


def _number(value: float | None) -> str:
    return "" if value is None else f"{value:.0f}"
