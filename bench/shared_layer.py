"""Delivers a change in one shared layer to many services, each with a layer of its own."""

import contextlib
import json
from collections.abc import Sequence
from statistics import median
from typing import Final

from bench import load
from bench.figures import Table
from bench.http_api import HttpApi, Request
from bench.processes import wait_quiet
from bench.waiters import Waiters

SERVICES: Final = 100
QUICK_SERVICES: Final = 10
SHARED_KEYS: Final = 500
OWN_KEYS: Final = 50
_SECTION_KEYS: Final = 10


def measure(url: str, pid: int, services: int, changes: int) -> list[float]:
    """Return the CPU seconds that a member needs to deliver each change to all services."""
    api = HttpApi(url)
    _store(api, "base/", SHARED_KEYS)
    for number in range(services):
        _store(api, f"service{number}/", OWN_KEYS)
    targets = [f"/v1/config?prefix=base/&prefix=service{n}/&format=json" for n in range(services)]
    # No service overrides the last section.
    key = f"base/section{SHARED_KEYS // _SECTION_KEYS - 1}/option0"
    results = []
    for change in range(changes):
        with contextlib.closing(Waiters()) as waiters:
            for target in targets:
                api.send(Request("GET", target))
                waiters.connect(url, f"{target}&watch", 1)
            wait_quiet([pid])
            marker, before = f"change-{change}", load.cpu_seconds([pid])
            api.send(Request("PUT", f"/v1/kv/{key}", marker))
            waiters.receive(marker.encode())
            results.append(load.cpu_seconds([pid]) - before)
    return results


def table(cpu_seconds: Sequence[float], services: int) -> Table:
    """Return the median cost of a change."""
    milliseconds = 1000 * median(cpu_seconds)
    return Table(
        header=["change", "CPU ms", "CPU ms per service"],
        rows=[
            [
                "one value of a shared layer",
                f"{milliseconds:,.0f}",
                f"{milliseconds / services:.1f}",
            ]
        ],
        caption=f"{services} services watch their JSON documents at one follower. Each reads a "
        f"shared layer of {SHARED_KEYS} keys, and overrides {OWN_KEYS} of them.",
    )


def _store(api: HttpApi, prefix: str, keys: int) -> None:
    section = {f"option{n}": (prefix, n, True)[n % 3] for n in range(_SECTION_KEYS)}
    document = {f"section{n}": section for n in range(keys // _SECTION_KEYS)}
    api.send(Request("PUT", f"/v1/config?prefix={prefix}&format=json", json.dumps(document)))
