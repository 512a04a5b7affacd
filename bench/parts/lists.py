"""Page latency as a list grows. Takes about five minutes.

Clients such as Kubernetes and the console read a list one page at a time, at the revision of the
first page, while other clients write. Each page starts after the last key of the previous one.
"""

import base64
import contextlib
import http.client
import json
import statistics
import threading
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from bench.figures import BenchError, Goal, Section, Table
from bench.filling import fill
from bench.growth import FIRST_PORT, PORTS_APART, both, running, section
from bench.parts import Options, say
from bench.processes import wait_quiet
from bench.systems import System

SIZES: Final = (1_000, 10_000, 100_000, 1_000_000)
SIZES_QUICK: Final = (1_000, 10_000)
PAGE_KEYS: Final = 500
PAGES_A_TURN: Final = 40
WRITES_PER_SECOND: Final = 200
PORTS_A_SIZE: Final = 10
CALL_SECONDS_MAX: Final = 60.0
RATIO_MAX: Final = 1.5
KINDS: Final = {
    "now": "latest revision",
    "then": "list's starting revision",
    "last": "last keys, descending",
}

Times = dict[str, dict[str, dict[int, list[float]]]]
"""Milliseconds by kind, system and size."""

TEXT: Final = """\
One node holds the given number of keys (32-byte keys, 128-byte values). A client reads over
HTTP/JSON, one request at a time, while another creates {writes} keys per second. A page has
{page} keys. The client reads {pages} pages at the latest revision, the same number at the list's
starting revision, and then the last ten keys in descending order. The tables show the median
page latency over {rounds} rounds that alternate between systems and sizes.

Adjacent keys were written 10,000 writes apart, so they are far apart in kvstore's memory. This
is why its pages get slower in large lists; keys written in order do not show the effect."""


def measure(options: Options, base_dir: Path) -> Section:
    """Read lists of each size from both systems in turn.

    Raises:
        BenchError: A node failed.
    """
    sizes = SIZES_QUICK if options.quick else SIZES
    rounds = 1 if options.quick else options.rounds
    times: Times = defaultdict(lambda: defaultdict(lambda: defaultdict(list)))
    with contextlib.ExitStack() as stack:
        nodes = []
        for number, size in enumerate(sizes):
            for system in both(FIRST_PORT + number * PORTS_A_SIZE, apart=PORTS_APART):
                stack.enter_context(running(system, base_dir / f"lists-{size}"))
                say(f"lists: {system.name}: preparing {size:,} keys")
                fill(system.urls[0], range(size))
                nodes.append((system, size))
        wait_quiet([system.pids[0] for system, _ in nodes])
        for number in range(rounds):
            for system, size in nodes if number % 2 == 0 else nodes[::-1]:
                with _writer(system.urls[0], f"new-{number}"):
                    for kind, milliseconds in _read(system, size).items():
                        times[kind][system.name][size] += milliseconds
                        middle = statistics.median(milliseconds)
                        say(f"lists: {system.name}: {size:,} keys, {KINDS[kind]}: {middle:.2f} ms")
    text = TEXT.format(writes=WRITES_PER_SECOND, page=PAGE_KEYS, pages=PAGES_A_TURN, rounds=rounds)
    return section(
        "lists",
        "Paginated lists",
        text,
        both(),
        [_table(kind, times[kind], sizes) for kind in KINDS],
        [],
        [_goal(kind, times[kind]["kvstore"]) for kind in ("now", "then")],
    )


def _read(system: System, size: int) -> dict[str, list[float]]:
    """Read one list of each kind and return each request's latency in milliseconds."""
    address = urlsplit(system.urls[0])
    connection = http.client.HTTPConnection(address.netloc, timeout=CALL_SECONDS_MAX)
    pages = min(PAGES_A_TURN, size // PAGE_KEYS)
    try:
        newest = json.loads(_call(connection, "range", _range(b"key-", limit=1)))
        began = int(newest["header"]["revision"])
        return {
            "now": _pages(connection, pages, 0),
            "then": _pages(connection, pages, began),
            "last": [
                _timed(connection, _range(b"key-", limit=10, sort_order="DESCEND"))[0]
                for _ in range(5)
            ],
        }
    finally:
        connection.close()


def _pages(connection: http.client.HTTPConnection, pages: int, revision: int) -> list[float]:
    key = b"key-"
    elapsed = []
    for _ in range(pages):
        milliseconds, response = _timed(connection, _range(key, limit=PAGE_KEYS, revision=revision))
        elapsed.append(milliseconds)
        key = base64.b64decode(response["kvs"][-1]["key"]) + b"\0"
    return elapsed


def _range(key: bytes, **fields: object) -> dict[str, object]:
    options = {name: value for name, value in fields.items() if value}
    low, high = base64.b64encode(key).decode(), base64.b64encode(b"key.").decode()
    return {"key": low, "range_end": high, **options}


def _timed(
    connection: http.client.HTTPConnection, request: dict[str, object]
) -> tuple[float, dict[str, Any]]:
    start = time.monotonic()
    response = _call(connection, "range", request)
    elapsed = time.monotonic() - start
    return elapsed * 1000, json.loads(response)


def _call(connection: http.client.HTTPConnection, call: str, request: dict[str, object]) -> bytes:
    connection.request("POST", f"/v3/kv/{call}", json.dumps(request))
    response = connection.getresponse()
    text = response.read()
    if response.status != http.client.OK:
        raise BenchError(f"{call} failed: {response.status} {text[:200].decode()}")
    return text


@contextlib.contextmanager
def _writer(url: str, prefix: str) -> Iterator[None]:
    """Create keys at a steady rate within the range that is being read."""
    stop = threading.Event()

    def write() -> None:
        connection = http.client.HTTPConnection(urlsplit(url).netloc, timeout=CALL_SECONDS_MAX)
        number = 0
        while not stop.wait(1 / WRITES_PER_SECOND):
            key = base64.b64encode(b"key-%05d/%s" % (number % 10_000, prefix.encode())).decode()
            _call(connection, "put", {"key": key, "value": "bmV3"})
            number += 1
        connection.close()

    thread = threading.Thread(target=write, daemon=True)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join(CALL_SECONDS_MAX)


def _table(kind: str, by_system: dict[str, dict[int, list[float]]], sizes: Sequence[int]) -> Table:
    return Table(
        header=["keys", *(f"{name}, ms" for name in by_system)],
        rows=[
            [
                f"{size:,}",
                *(f"{statistics.median(by_size[size]):.2f}" for by_size in by_system.values()),
            ]
            for size in sizes
        ],
        caption=f"A page at the {KINDS[kind]}" if kind != "last" else f"The {KINDS[kind]}",
    )


def _goal(kind: str, by_size: dict[int, list[float]]) -> Goal:
    smallest, largest = min(by_size), max(by_size)
    growth = statistics.median(by_size[largest]) / statistics.median(by_size[smallest])
    return Goal(
        what=f"a page of {PAGE_KEYS} at the {KINDS[kind]}, {smallest:,} to {largest:,} keys",
        wanted=f"at most {RATIO_MAX} times as long",
        result=f"{growth:.2f} times as long",
        met=growth <= RATIO_MAX,
    )
