"""The heaviest clients and prefixes for ``kvstore top``, added up over the members."""

import threading
import time
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from kvstore.cli.common.escaping import escape_bytes, escape_text
from kvstore.client.lowlevel import is_unknown_call
from kvstore.errors import Code, KvError
from kvstore.types import ClientUsage, PrefixUsage, TopRequest, TopResponse, calls
from kvstore.util.sizes import format_size

if TYPE_CHECKING:
    from kvstore.client import Client, Endpoint

ROWS_MAX: Final = 100
"""Each member's longest list. A client may be heavy in total without leading on any member."""
SIZES_SECONDS: Final = 30.0
"""The interval between size reports, for which a member scans its store."""
NAME_WIDTH: Final = 40
_LOAD_HEADS: Final = ("cpu", "reads/s", "writes/s", "bytes/s")


class Load(msgspec.Struct):
    """The rates of a client or a prefix. ``name`` is escaped, and ``cpu`` is in cores."""

    name: str
    cpu: float = 0.0
    reads_per_second: float = 0.0
    writes_per_second: float = 0.0
    bytes_per_second: float = 0.0


class ClientLoad(Load):
    """A client's rates, one of its addresses, and its calls that are waiting now."""

    address: str = ""
    queued: int = 0


class Size(msgspec.Struct):
    """The current keys and values under a prefix."""

    name: str
    keys: int
    bytes: int


class Space(Size):
    """All versions under a prefix, or of one key, and the part of them that is history."""

    history_bytes: int
    is_key: bool


class Usage(msgspec.Struct):
    """The combined reports of ``members`` members, and why any endpoints are missing."""

    members: int = 0
    clients: list[ClientLoad] = []
    busiest: list[Load] = []
    largest: list[Size] = []
    sampled: bool = False
    errors: list[str] = []
    space: list[Space] = []
    measuring: bool = False
    space_age_seconds: int = 0


class UsageTable(NamedTuple):
    """A table whose first column is a name."""

    heads: tuple[str, ...]
    rows: list[list[str]]


class UsageReader:
    """Queries every endpoint in the background, so that a frozen member delays nothing else."""

    def __init__(self, client: Client, depth: int, limit: int) -> None:
        self._client = client
        self._depth = depth
        self._limit = limit
        self._endpoints = list(client.transport.endpoints)
        self._threads: dict[str, threading.Thread] = {}
        self._results: dict[str, TopResponse | str] = {}
        self._sizes = TopResponse()
        self._sizes_at = 0.0

    def refresh(self, wait_seconds: float) -> Usage:
        """Start a query for each idle endpoint, wait briefly, and combine the latest reports."""
        now = time.monotonic()
        for endpoint in self._endpoints:
            url = endpoint.url
            if url not in self._threads or not self._threads[url].is_alive():
                # Any member knows the sizes, so ask a single healthy one once they are known.
                sizes = now >= self._sizes_at
                if sizes and isinstance(self._results.get(url), TopResponse):
                    self._sizes_at = now + SIZES_SECONDS
                thread = threading.Thread(target=self._query, args=(endpoint, sizes), daemon=True)
                self._threads[url] = thread
                thread.start()
        for thread in self._threads.values():
            thread.join(max(now + wait_seconds - time.monotonic(), 0.0))
        results = {url: self._results.get(url, "no response yet") for url in self._threads}
        return combine(results, self._sizes, self._limit)

    def _query(self, endpoint: Endpoint, sizes: bool) -> None:
        request = TopRequest(ROWS_MAX, self._depth, sizes=sizes, space=sizes)
        try:
            report = self._client.call(calls.TOP, request, endpoint)
        except KvError as error:
            self._results[endpoint.url] = _reason(error)
            return
        if report.measuring:
            self._sizes_at = 0.0
        elif sizes:
            self._sizes, self._sizes_at = report, time.monotonic() + SIZES_SECONDS
        self._results[endpoint.url] = report


def _reason(error: KvError) -> str:
    if error.code == Code.PERMISSION_DENIED:
        return "this requires the root role"
    if is_unknown_call(error):
        return "this server does not report usage"
    return error.message


def combine(results: dict[str, TopResponse | str], sizes: TopResponse, limit: int) -> Usage:
    """Add up the reports by endpoint URL, counting each member once. A string is an error."""
    reports: dict[int, TopResponse] = {}
    failures: dict[str, list[str]] = {}
    for url, result in results.items():
        if isinstance(result, str):
            failures.setdefault(result, []).append(url)
        else:
            reports[result.header.member_id if result.header else 0] = result
    clients: dict[tuple[bool, str], ClientLoad] = {}
    prefixes: dict[bytes, Load] = {}
    for report in reports.values():
        for client in report.clients:
            name = escape_text(client.user or client.address) or "(Unix socket)"
            total = clients.setdefault((bool(client.user), name), ClientLoad(name))
            total.address = total.address or escape_text(client.address)
            total.queued += client.queued
            _add(total, client, report.window_ms)
        for row in report.busiest:
            load = prefixes.setdefault(row.prefix, Load(escape_bytes(row.prefix)))
            _add(load, row, report.window_ms)
    return Usage(
        len(reports),
        sorted(clients.values(), key=lambda load: -load.cpu)[:limit],
        sorted(prefixes.values(), key=lambda load: -load.cpu)[:limit],
        [Size(escape_bytes(row.prefix), row.keys, row.bytes) for row in sizes.largest[:limit]],
        sizes.sampled,
        [f"{', '.join(urls)}: {reason}" for reason, urls in failures.items()],
        [
            Space(escape_bytes(row.prefix), row.keys, row.bytes, row.history_bytes, row.is_key)
            for row in sizes.space[: limit + 1]
        ],
        measuring=not sizes.space and any(report.measuring for report in reports.values()),
        space_age_seconds=sizes.space_age_ms // 1000,
    )


def _add(total: Load, row: ClientUsage | PrefixUsage, window_ms: int) -> None:
    seconds = max(window_ms, 1000) / 1000
    total.cpu += row.cost_us / 1e6 / seconds
    total.reads_per_second += row.reads / seconds
    total.writes_per_second += row.writes / seconds
    total.bytes_per_second += row.bytes / seconds


def tables(usage: Usage) -> list[UsageTable]:
    """Return the tables that have rows."""
    result = [
        UsageTable(
            ("client", *_LOAD_HEADS, "queued", "address"),
            [[*_cells(load), str(load.queued), _cell(load.address)] for load in usage.clients],
        ),
        UsageTable(("busiest prefix", *_LOAD_HEADS), [_cells(load) for load in usage.busiest]),
        _space_table(usage.space) if usage.space else _estimates_table(usage),
    ]
    return [table for table in result if table.rows]


def _space_table(space: list[Space]) -> UsageTable:
    rows = []
    for row in space:
        sizes = format_size(row.bytes, decimal=True), format_size(row.history_bytes, decimal=True)
        name = _cell(row.name, " (key)" if row.is_key else "")
        rows.append([name or "(all keys)", *sizes, str(row.keys)])
    return UsageTable(("largest prefix or key", "size", "in history", "keys"), rows)


def _estimates_table(usage: Usage) -> UsageTable:
    """Return the sizes from a member that has not measured the space yet."""
    about = "~" if usage.sampled else ""
    rows = [
        [
            _cell(row.name) or "(no prefix)",
            about + format_size(row.bytes, decimal=True),
            f"{about}{row.keys}",
        ]
        for row in usage.largest
    ]
    return UsageTable(("largest prefix", "size without history", "keys"), rows)


def _cell(text: str, suffix: str = "") -> str:
    width = NAME_WIDTH - len(suffix)
    return (text if len(text) <= width else text[: width - 3] + "...") + suffix


def _cells(load: Load) -> list[str]:
    return [
        _cell(load.name) or "(no prefix)",
        f"{load.cpu:.1%}",
        f"{load.reads_per_second:.1f}",
        f"{load.writes_per_second:.1f}",
        format_size(round(load.bytes_per_second), decimal=True),
    ]


def notes(usage: Usage, members: int) -> list[str]:
    """Return what is missing from the usage of a cluster with this many members."""
    lines = [f"no usage from {error}" for error in usage.errors]
    if not lines and 0 < usage.members < members:
        lines.append(f"usage covers {usage.members} of {members} members; use --cluster for all")
    if usage.measuring:
        lines.append("still measuring the sizes")
    elif usage.space_age_seconds:
        lines.append(f"the sizes were measured {usage.space_age_seconds} s earlier")
    return lines
