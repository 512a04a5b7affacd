"""A fleet of 5,000 and of 8,000 clients that starts, loses its leader, restarts, and goes through a
rolling restart of the nodes. Takes about 20 minutes.
"""

import base64
import contextlib
import json
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import msgspec

from bench import fleet_load, rolling_restart
from bench.figures import BenchError, Goal, Section, Table
from bench.fleet_load import TTL_SECONDS, Fleet, State, seconds_until
from bench.generator import CpuMeter
from bench.growth import both, post, raise_file_limit, running, section
from bench.parts import Options, say
from bench.processes import kill_own
from bench.systems import System

STEADY_CLIENTS: Final = 5_000
CLIENTS: Final = 8_000
CLIENTS_QUICK: Final = 200
ROUNDS_MAX: Final = 3
START_RATE: Final = 1_000
STEADY_START_RATE: Final = 200
"""Slow enough for both systems to start, so that their renewals can be compared."""
BUSY_PROCESSES: Final = 2
WAIT_SECONDS_MAX: Final = 60.0
CALL_SECONDS_MAX: Final = 5.0
RESTART_GOAL_SECONDS: Final = 40.0
CPU_GOAL_RATIO: Final = 0.7

TEXT: Final = f"""\
Each simulated program uses etcd's Go client with its own connection, watches one key, and keeps
another under a lease of {TTL_SECONDS} s. Each column is one run. A run starts {START_RATE:,}
programs per second ({STEADY_START_RATE} with {STEADY_CLIENTS:,} clients), measures the cluster's
CPU time while they renew, and kills the leader. Then all programs restart together. A busy run
keeps its leader, and has {BUSY_PROCESSES} endless loops for up to {WAIT_SECONDS_MAX:.0f} s of the
restart.

A lease is lost if it expires, or if its program gives up waiting for a response. The generator
shares the cores and can be seconds late. Except in the failover, a lease counts against the
generator if no renewal was sent for a whole TTL, or if it did not expire and no response took 5 s.

{rolling_restart.TEXT}"""


class Failover(msgspec.Struct, frozen=True, kw_only=True):
    """The effects of killing the leader."""

    seconds: float | None
    """The time until every watch had a new write, or None if that took too long."""
    lost: int
    elections: int


class Start(msgspec.Struct, frozen=True, kw_only=True):
    """A start of the fleet, up to one TTL after all programs were ready."""

    seconds: float | None
    """The time until all programs were ready, or None if that took too long."""
    cpu_seconds: float
    """The cluster's CPU time until then."""
    cores: float
    """The cluster's CPU use afterward."""
    elections: int
    state: State


class Run(msgspec.Struct, frozen=True, kw_only=True):
    """One cluster's results. Later steps are None if the run did not include them."""

    system: str
    clients: int
    is_busy: bool
    start: Start
    failover: Failover | None = None
    restart: Start | None = None

    @property
    def starts(self) -> list[Start]:
        """The start and the restart."""
        return [self.start] if self.restart is None else [self.start, self.restart]

    @property
    def has_survived(self) -> bool:
        """Whether the fleet started twice, without an election or a lost lease."""
        return self.restart is not None and all(
            each.seconds is not None and not each.elections and each.state.lost == each.state.late
            for each in self.starts
        )


def measure(options: Options, base_dir: Path) -> Section:
    """Run the fleet against each system in turn.

    Raises:
        BenchError: A system did not start, or the generator failed.
    """
    fleet_load.build()
    systems = ours, theirs = both(nodes=3)
    plan = [(ours, CLIENTS_QUICK, False), (theirs, CLIENTS_QUICK, False)]
    if not options.quick:
        plan = [(ours, STEADY_CLIENTS, False), (theirs, STEADY_CLIENTS, False)]
        plan += [(ours, CLIENTS, False)] * min(options.rounds, ROUNDS_MAX)
        plan += [(ours, CLIENTS, True), (theirs, CLIENTS, False)]
    runs = [run(system, base_dir, clients, is_busy=is_busy) for system, clients, is_busy in plan]
    tables = [table(runs), rolling_restart.table(_restart_nodes(options, base_dir, ours, theirs))]
    return section("fleet", "A fleet", TEXT, systems, tables, [], goals(runs))


def _restart_nodes(
    options: Options, base_dir: Path, ours: System, theirs: System
) -> list[rolling_restart.Restart]:
    clients = CLIENTS_QUICK if options.quick else STEADY_CLIENTS
    restarts = [
        rolling_restart.run(system, base_dir, clients, STEADY_START_RATE, is_balanced=is_balanced)
        for is_balanced in (False, True)
        for system in (ours, theirs)
    ]
    if not options.quick:
        restarts.append(rolling_restart.run(ours, base_dir, CLIENTS, START_RATE, is_balanced=False))
    return restarts


def run(system: System, base_dir: Path, clients: int, *, is_busy: bool) -> Run:
    """Take a new cluster through all steps."""
    say(f"fleet: {system.name}: {clients:,} clients{', busy machine' if is_busy else ''}")
    raise_file_limit(2 * clients + 1_000)
    failover = restart = None
    with running(system, base_dir), contextlib.ExitStack() as busy:
        term = _term(system)
        rate = STEADY_START_RATE if clients == STEADY_CLIENTS else START_RATE
        with fleet_load.started(system.urls, "first", clients, rate) as fleet:
            start = _start(system, fleet, clients, term)
            if start.seconds is not None and not is_busy:
                failover = _fail_over(system, fleet, clients)
            if is_busy:
                busy.enter_context(_busy_processes())
            term = _term(system)
        if start.seconds is not None:
            with fleet_load.started(system.urls, "second", clients) as fleet:
                restart = _start(system, fleet, clients, term, busy if is_busy else None)
    return Run(
        system=system.name,
        clients=clients,
        is_busy=is_busy,
        start=start,
        failover=failover,
        restart=restart,
    )


@contextlib.contextmanager
def _busy_processes() -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        for _ in range(BUSY_PROCESSES):
            # Linux may divide the CPU between sessions, and each node has its own.
            command = [sys.executable, "-c", "while True: pass"]
            loop = stack.enter_context(subprocess.Popen(command, start_new_session=True))
            stack.callback(loop.kill)
        yield


def _start(
    system: System, fleet: Fleet, clients: int, term: int, busy: contextlib.ExitStack | None = None
) -> Start:
    """Wait for a fleet that was just started. ``busy`` is closed if the fleet needs that."""

    def is_ready() -> bool:
        return fleet.state().ready == clients

    meter = CpuMeter(system.pids)
    meter.begin()
    seconds = seconds_until(is_ready, WAIT_SECONDS_MAX)
    if seconds is None and busy is not None:
        busy.close()
        more = seconds_until(is_ready, WAIT_SECONDS_MAX)
        seconds = None if more is None else WAIT_SECONDS_MAX + more
    meter.end()
    cpu_seconds = sum(meter.each_us) / 1e6
    meter.begin()
    time.sleep(TTL_SECONDS)
    meter.end()
    return Start(
        seconds=seconds,
        cpu_seconds=cpu_seconds,
        cores=sum(meter.each_us) / 1e6 / TTL_SECONDS,
        state=fleet.state(),
        elections=_term(system) - term,
    )


def _fail_over(system: System, fleet: Fleet, clients: int) -> Failover:
    """Kill the leader, wait until every lease was renewed or lost, and restart that node."""
    term, lost, position = _term(system), fleet.state().lost, system.leader()
    survivors = [url for each, url in enumerate(system.urls) if each != position]
    bell = str(time.time_ns())
    put = json.dumps({"key": _base64("bell"), "value": _base64(bell)}).encode()
    is_written = False

    def is_heard() -> bool:
        nonlocal is_written
        if not is_written:
            with contextlib.suppress(OSError, BenchError):
                post(survivors[0], "/v3/kv/put", put, 1.0)
                is_written = True
        return is_written and fleet.state(bell).heard == clients

    began = time.monotonic()
    kill_own(system.pids[position])
    seconds = seconds_until(is_heard, WAIT_SECONDS_MAX / 2)
    time.sleep(max(0.0, began + TTL_SECONDS + 4 - time.monotonic()))
    lost = fleet.state().lost - lost
    system.restart(position)
    system.wait_ready()
    return Failover(seconds=seconds, lost=lost, elections=_term(system) - term)


def _term(system: System) -> int:
    """Return the highest term that a node reports.

    Raises:
        BenchError: No node responded in time.
    """
    terms: list[int] = []

    def has_term() -> bool:
        for url in system.urls:
            with contextlib.suppress(OSError, BenchError):
                status = post(url, "/v3/maintenance/status", b"{}", CALL_SECONDS_MAX)
                terms.append(int(status["raftTerm"]))
        return bool(terms)

    if seconds_until(has_term, WAIT_SECONDS_MAX) is None:
        raise BenchError(f"no node of {system.name} reported its status")
    return max(terms)


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _seconds(seconds: float | None) -> str:
    return "too long" if seconds is None else f"{seconds:.1f}"


def _column(run: Run) -> dict[str, str]:
    column = {
        "start: s until all are ready": _seconds(run.start.seconds),
        "start: clients ready": f"{run.start.state.ready:,}",
        "cluster's CPU while they renew, cores": f"{run.start.cores:.2f}",
        "elections without a kill": str(sum(each.elections for each in run.starts)),
        "leases lost without a kill": f"{sum(e.state.lost - e.state.late for e in run.starts):,}",
        "of these, reported as expired": f"{sum(each.state.expired for each in run.starts):,}",
        "leases given up by a late generator": f"{sum(e.state.late for e in run.starts):,}",
        "longest time between two renewals sent, s": _seconds(
            max(each.state.longest_gap_seconds for each in run.starts)
        ),
        "longest wait for a node's response to a renewal, s": _seconds(
            max(each.state.longest_wait_seconds for each in run.starts)
        ),
    }
    if run.failover is not None:
        column["failover: s until every watch has a new write"] = _seconds(run.failover.seconds)
        column["failover: leases lost"] = f"{run.failover.lost:,}"
        column["failover: elections"] = str(run.failover.elections)
    if run.restart is not None:
        column["restart: s until all are back"] = _seconds(run.restart.seconds)
        column["restart: clients ready"] = f"{run.restart.state.ready:,}"
        column["restart: cluster's CPU, s"] = f"{run.restart.cpu_seconds:.1f}"
        column["restart: failed attempts"] = f"{run.restart.state.failed:,}"
    return column


def table(runs: Sequence[Run]) -> Table:
    """Tabulate the results with one column per run."""
    columns = [_column(run) for run in runs]
    names = dict.fromkeys(name for column in columns for name in column)
    return Table(
        header=["", *(f"{r.system}, {r.clients:,}{', busy' if r.is_busy else ''}" for r in runs)],
        rows=[[name, *(column.get(name, "") for column in columns)] for name in names],
        caption=f"A start may take {WAIT_SECONDS_MAX:.0f} s, and a failover half of that.",
    )


def goals(runs: Sequence[Run]) -> list[Goal]:
    """Compare the CPU time with etcd's, and count the largest runs that kvstore survived."""
    mine = [run for run in runs if run.system == "kvstore"]
    theirs = next(run for run in runs if run.system != "kvstore")
    ratio = mine[0].start.cores / theirs.start.cores
    have_started = mine[0].start.seconds is not None and theirs.start.seconds is not None
    largest = [run for run in mine if run.clients == mine[-1].clients and not run.is_busy]
    in_time = [
        run
        for run in largest
        if run.has_survived and run.restart and (run.restart.seconds or 0) <= RESTART_GOAL_SECONDS
    ]
    results = [
        Goal(
            what=f"CPU while {theirs.clients:,} clients renew",
            wanted=f"at most {CPU_GOAL_RATIO:g} times etcd's",
            result=f"{ratio:.2f} times etcd's" if have_started else "a fleet did not start",
            met=have_started and ratio <= CPU_GOAL_RATIO,
        ),
        Goal(
            what=f"start and restart of {largest[0].clients:,} clients",
            wanted=f"no election or lost lease, and all back within {RESTART_GOAL_SECONDS:.0f} s",
            result=f"{len(in_time)} of {len(largest)} runs",
            met=len(in_time) == len(largest),
        ),
    ]
    for run in mine:
        if run.is_busy:
            expired = sum(each.state.expired for each in run.starts)
            is_back = run.restart is not None and run.restart.seconds is not None
            elections = sum(each.elections for each in run.starts)
            results.append(
                Goal(
                    what=f"the same beside {BUSY_PROCESSES} busy processes",
                    wanted="no election or expired lease, and all back afterward",
                    result=f"{elections} elections, {expired:,} expired leases, "
                    + ("all back" if is_back else "not all back"),
                    met=is_back and not elections and not expired,
                )
            )
    return results
