"""Baselines with different guarantees: Redis and PySyncObj. Takes about three minutes."""

from __future__ import annotations

import contextlib
import statistics
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, Protocol

import msgspec

from bench import baselines, grpc_load, load
from bench.baselines import PySyncObj, Redis
from bench.figures import BenchError, Section, Table
from bench.growth import both, running
from bench.load import Run, cpu_seconds
from bench.machine import machine, measured_on
from bench.parts import Options, say
from bench.processes import wait_quiet
from bench.systems import System, ours

FIRST_PORT: Final = 17_000
APART: Final = 300
REDIS_PORT: Final = 17_600
PYSYNCOBJ_PORTS: Final = {False: 17_700, True: 17_710}
"""Keyed by whether batching is disabled."""
CALLS: Final = 64
WARM_SECONDS: Final = 1

SETTLE_SECONDS: Final = 5.0
"""PySyncObj polls continuously and may never become idle."""
NONE: Final = "–"
PLAIN_CLAIMS: Final = (
    ["a put survives disk loss: there is only one copy", "all three, on one node", NONE],
    ["reads and watches at past revisions", "Redis, PySyncObj", NONE],
)
"""Missing guarantees that follow from the setup or design and need no source citation."""

TEXT: Final = """\
These stores are baselines, not direct comparisons: they offer different guarantees, and the last
table lists the ones they lack. The load generators (wrk, h2load and redis-benchmark) keep
{calls} puts of 256 bytes in flight, spread over 10,000 keys, or on one key for gRPC. The stores
in a table run at the same time and are loaded in alternating order. Values are medians of
{rounds} rounds of about {seconds} s. CPU is the time of all of a store's processes per put;
child processes that rewrite a file (Redis, PySyncObj) are only partly counted.

Redis runs with `--appendonly yes --appendfsync always --save ''` and otherwise default settings,
and uses its own protocol. Like kvstore and etcd, it syncs before it responds. It rewrites its
file in the background whenever the file doubles in size; kvstore and etcd are compacted after
each round.

PySyncObj is a Raft library for Python. It runs three nodes with a replicated dict, and keeps its
journal and dumps on disk (`journalFile`, `fullDumpFile`). By default, puts wait for the next
heartbeat, of which there are ten per second; with `appendEntriesUseBatch=False`, each put is
sent immediately. PySyncObj has no client port, so the load runs in the leader's process. This
favors it, because there is no client connection or request decoding, although its CPU time
includes the load generator. Its missing guarantees come from the named files of the installed
source."""


class PutTarget(Protocol):
    """A store that accepts a put workload."""

    @property
    def pids(self) -> Sequence[int]:
        """The store's processes."""

    def put(self, seconds: int) -> Run:
        """Keep 64 puts in flight for ``seconds``."""


class Store(msgspec.Struct, frozen=True, kw_only=True):
    """A table row: a store and the protocol used to write to it."""

    name: str
    how: str
    """The protocol and number of connections."""
    loaded: PutTarget

    @property
    def title(self) -> str:
        """The row's title, which is unique within a table."""
        return f"{self.name}, {self.how}"


class Group(msgspec.Struct, kw_only=True):
    """Stores that run at the same time."""

    stores: list[Store] = []
    systems: list[System] = []
    """The stores that keep history and need compaction."""
    versions: list[str] = []
    missing: list[str] = []
    """One note for each store that is not installed."""
    claims: list[list[str]] = []
    """Table rows of missing guarantees: guarantee, store and source file."""


class ProtocolLoad:
    """A kvstore or etcd cluster, loaded over one protocol."""

    def __init__(self, system: System, kind: str) -> None:
        self._system = system
        self._kind = kind

    @property
    def pids(self) -> Sequence[int]:
        """The nodes' processes."""
        return self._system.pids

    def put(self, seconds: int) -> Run:
        """Send puts to the leader over 64 connections."""
        leader = self._system.leader_url()
        if self._kind == "gRPC":
            run = grpc_load.run(leader, "put", CALLS, 1, seconds)
        else:
            run = load.run([leader], "put", CALLS, seconds, seed=1)
        return msgspec.structs.replace(run, leader_moved=self._system.leader_url() != leader)


Results = Mapping[str, Sequence[Run]]
"""Runs keyed by store title."""


def measure(options: Options, base_dir: Path) -> Section:
    """Measure the single-node stores, then the three-node stores.

    Raises:
        BenchError: A store did not start, or a run failed.
    """
    load.wrk()
    grpc_load.h2load()
    tables: list[Table] = []
    remarks: list[str] = []
    versions: list[str] = []
    claims: list[list[str]] = []
    for title, start in (("One node", _start_one), ("Three nodes", _start_three)):
        with contextlib.ExitStack() as stack:
            group = start(stack, base_dir, options.quick)
            if not options.quick:
                # Background work from one store's fill must not slow down another's first run.
                pids = [pid for store in group.stores for pid in store.loaded.pids]
                wait_quiet(pids, SETTLE_SECONDS)
            results = take_turns(group, options)
            remarks += group.missing + moved(results) + truncation_notes(group.stores)
        tables.append(table(title, group.stores, results))
        claims += group.claims
        versions += [version for version in group.versions if version not in versions]
    text = TEXT.format(calls=CALLS, rounds=options.rounds, seconds=options.seconds)
    return Section(
        part="peers",
        title="Other stores as baselines",
        text="\n\n".join([text, *remarks]),
        measured_on=measured_on(versions),
        machine=machine(),
        tables=[*tables, missing_guarantees(claims)],
    )


def _start_one(stack: contextlib.ExitStack, base_dir: Path, quick: bool) -> Group:
    """Start one node each of kvstore, etcd and Redis."""
    group = Group(systems=both(FIRST_PORT, apart=APART))
    for system in group.systems:
        stack.enter_context(running(system, base_dir))
        system.fill()
        group.stores += protocol_rows(system, ("JSON",) if quick else ("JSON", "gRPC"))
        group.versions.append(system.version)
    if baselines.redis() is None:
        group.missing.append(
            "Redis is not installed (apt-get install redis-server), so it was skipped."
        )
        return group
    redis = Redis(REDIS_PORT)
    stack.callback(redis.stop)
    redis.start(base_dir)
    how = f"native protocol, {CALLS} connections"
    group.stores.append(Store(name="Redis", how=how, loaded=redis))
    group.versions.append(redis.version)
    return group


def _start_three(stack: contextlib.ExitStack, base_dir: Path, quick: bool) -> Group:
    """Start three nodes each of kvstore and PySyncObj."""
    system = stack.enter_context(running(ours(FIRST_PORT), base_dir))
    system.fill()
    group = Group(systems=[system], stores=protocol_rows(system, ("JSON",)))
    group.versions.append(system.version)
    source = baselines.pysyncobj()
    if source is None:
        group.missing.append(
            "PySyncObj is not installed (pip install pysyncobj), so it was skipped."
        )
        return group
    for unbatched in (True,) if quick else (False, True):
        store = PySyncObj(PYSYNCOBJ_PORTS[unbatched], unbatched=unbatched)
        stack.callback(store.stop)
        store.start(base_dir)
        if not quick:
            store.put(WARM_SECONDS)
        how = "unbatched" if unbatched else "default settings"
        group.stores.append(Store(name="PySyncObj", how=how, loaded=store))
        if unbatched:
            group.versions.append(store.version)
            group.claims = [
                [claim.guarantee, store.version, f"`{claim.file}`"]
                for claim in baselines.verified_claims(source)
            ]
    return group


def protocol_rows(system: System, kinds: Sequence[str]) -> list[Store]:
    """Return one row per protocol for kvstore or etcd."""
    return [
        Store(
            name=system.name,
            how=f"{kind}, {CALLS} connections",
            loaded=ProtocolLoad(system, kind),
        )
        for kind in kinds
    ]


def take_turns(group: Group, options: Options) -> Results:
    """Load each store once per round, in alternating order.

    Raises:
        BenchError: A store exited, or a run failed.
    """
    results: dict[str, list[Run]] = {store.title: [] for store in group.stores}
    for number in range(options.rounds):
        for store in group.stores if number % 2 == 0 else group.stores[::-1]:
            pids = store.loaded.pids
            before = cpu_seconds(pids)
            run = store.loaded.put(options.seconds)
            cpu_us = round((cpu_seconds(pids) - before) * 1e6)
            if not run.succeeded:
                raise BenchError(f"{store.title}: no put succeeded ({run.errors} errors)")
            results[store.title].append(msgspec.structs.replace(run, cpu_us=cpu_us))
            say(f"peers: round {number + 1}: {store.title}: {_describe(run)}")
        for system in group.systems:
            system.compact()
    return results


def _describe(run: Run) -> str:
    summary = f"{run.rate:,.0f}/s, p50 {run.p50_us / 1000:.2f} ms, p99 {run.p99_us / 1000:.2f} ms"
    return summary + (f", {run.errors} errors" if run.errors else "")


def moved(results: Results) -> list[str]:
    """Return a note for each run in which the leader changed."""
    return [
        f"The leader changed in round {number} of {title}: some puts went to a follower."
        for title, runs in results.items()
        for number, run in enumerate(runs, start=1)
        if run.leader_moved
    ]


def truncation_notes(stores: Sequence[Store]) -> list[str]:
    """Return a note for each store whose nodes truncated applied log entries."""
    counts = {
        store.title: store.loaded.truncation_count()
        for store in stores
        if isinstance(store.loaded, PySyncObj)
    }
    return [
        f"{title}: its nodes logged {count:,} truncations of log entries that they had already "
        "applied, so they may have diverged."
        for title, count in counts.items()
        if count
    ]


def table(title: str, stores: Sequence[Store], results: Results) -> Table:
    """Tabulate each store's medians and total errors."""
    rows = []
    for store in stores:
        runs = results[store.title]
        rates = [run.rate for run in runs]
        rows.append(
            [
                store.title,
                f"{statistics.median(rates):,.0f}",
                f"{min(rates):,.0f} to {max(rates):,.0f}",
                f"{statistics.median(run.p50_us for run in runs) / 1000:.2f}",
                f"{statistics.median(run.p99_us for run in runs) / 1000:.2f}",
                f"{statistics.median(run.cpu_us / run.succeeded for run in runs):,.1f}",
                str(sum(run.errors for run in runs)),
            ]
        )
    columns = ("puts/s", "spread", "p50 ms", "p99 ms", "CPU µs per put", "errors")
    return Table(header=[title, *columns], rows=rows)


def missing_guarantees(claims: Sequence[Sequence[str]]) -> Table:
    """Tabulate the guarantees that the stores lack."""
    rows = [list(row) for row in (*PLAIN_CLAIMS, *claims)]
    return Table(header=["missing guarantee", "by", "source"], rows=rows)
