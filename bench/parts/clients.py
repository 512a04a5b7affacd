"""Get and put rates of Python client libraries."""

import importlib
import importlib.metadata
import statistics
from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from bench import client_load
from bench.client_load import ClientRun
from bench.figures import Goal, Section, Table
from bench.growth import running
from bench.machine import machine, measured_on
from bench.parts import Options, plural, say
from bench.processes import wait_quiet
from bench.systems import ours

BARE: Final = "http.client"
NAMES: Final = {
    BARE: "`http.client`, bare",
    "connect": "**kvstore**, `connect`",
    "etcd3gw": "etcd3gw",
    "aconnect": "**kvstore**, `aconnect`",
    "aetcd": "aetcd",
}
OTHERS: Final = ("etcd3gw", "aetcd")
CALLERS: Final = (1, 64)
CALLS: Final = ("get", "put")

TEXT: Final = """\
One Python client at a time runs in its own process against a local kvstore node, with 10,000
keys, 256-byte values and linearizable gets. Callers are threads, except with `aconnect` and
aetcd, where they are tasks on one event loop. Callers share one client, except with etcd3gw and
`http.client`. aetcd uses gRPC; the others use HTTP/JSON.

There are {rounds} rounds of {seconds} s, with the clients in alternating order. Rates are
medians. Ratios are medians of the per-round ratios to a bare `http.client`, which sends prebuilt
requests and only checks that the response contains the value. CPU is the client process's time
per call.
"""

type Results = Mapping[tuple[str, str, int], Sequence[ClientRun]]
"""Runs in round order, keyed by client, call and number of callers."""


def measure(options: Options, base_dir: Path) -> Section:
    """Run each client against one node. Takes 50 s per round.

    Raises:
        BenchError: The node did not start, or a client failed.
    """
    clients, absent = _importable()
    system = ours(nodes=1)
    results: dict[tuple[str, str, int], list[ClientRun]] = defaultdict(list)
    with running(system, base_dir):
        system.fill()
        for number in range(options.rounds):
            wait_quiet(system.pids)
            for callers in CALLERS:
                for call in CALLS:
                    for client in clients if number % 2 == 0 else clients[::-1]:
                        run = client_load.run(
                            client, system.urls[0], call, callers, options.seconds
                        )
                        results[client, call, callers].append(run)
                        progress = f"{client}, {callers} × {call}: {run.rate:,.0f}/s"
                        say(f"clients: round {number + 1}: {progress}")
            system.compact()
    text = TEXT.format(rounds=options.rounds, seconds=options.seconds)
    text += "".join(f"\n{name} was skipped: {reason}." for name, reason in absent.items())
    tables = [table(results, clients, callers) for callers in CALLERS]
    versions = [f"{each} {importlib.metadata.version(each)}" for each in OTHERS if each in clients]
    return Section(
        part="clients",
        title="Python clients",
        text=text,
        measured_on=measured_on([system.version, *versions]),
        machine=machine(),
        tables=tables,
        goals=_goals(results) if "aetcd" in clients else [],
    )


def _goals(results: Results) -> list[Goal]:
    goals = []
    for client, callers in zip(("connect", "aconnect"), CALLERS, strict=True):
        own, other = (
            statistics.median(run.rate for run in results[name, "get", callers])
            for name in (client, "aetcd")
        )
        what = f"gets of `{client}`, {plural(callers, 'caller')}"
        result = f"{own / other:.2f} times aetcd's rate"
        goals.append(Goal(what=what, wanted="at least aetcd's", result=result, met=own >= other))
    return goals


def _importable() -> tuple[list[str], dict[str, str]]:
    """Return the available clients, and the reason why each other one is unavailable."""
    absent = {}
    for name in OTHERS:
        try:
            importlib.import_module(name)
        except Exception as error:  # noqa: BLE001 - old generated code may raise anything
            absent[name] = f"it cannot be imported ({error})"
    return [name for name in NAMES if name not in absent], absent


def table(results: Results, clients: Sequence[str], callers: int) -> Table:
    """Tabulate each client's rate, ratio and CPU time."""
    rows = []
    for client in clients:
        row = [NAMES[client]]
        for call in CALLS:
            runs, bare = results[client, call, callers], results[BARE, call, callers]
            ratios = [run.rate / other.rate for run, other in zip(runs, bare, strict=True)]
            cpu = statistics.median(run.cpu_seconds / run.calls for run in runs)
            rate = statistics.median(run.rate for run in runs)
            row += [f"{rate:,.0f}", f"{statistics.median(ratios):.2f}", f"{cpu * 1e6:,.0f}"]
        rows.append(row)
    header = ["client"]
    for call in CALLS:
        header += [f"{call}s/s", "ratio", "CPU µs"]
    return Table(header=header, rows=rows, caption=f"{callers} caller{'s' if callers > 1 else ''}:")
