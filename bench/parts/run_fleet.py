"""Instances of ``kvstore run`` through a change, a rolling restart, a pause and an overload."""

import contextlib
import os
import signal
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from bench import fleet_client, rolling_restart
from bench.figures import BenchError, Goal, Section, Table
from bench.fleet_processes import LAG, Fleet, busy_cores
from bench.fleet_stores import BASE, CLIENTS_PER_SERVICE, KvstoreData, add_services, cluster_flags
from bench.growth import POLL_SECONDS, running, seconds_until, section
from bench.parts import Options, say
from bench.systems import System, free_first_port, ours, previous, write_certificates
from kvstore.errors import KvError

STARTING_MAX: Final = 8
"""Each generator starts few instances together, so that a slow machine only prolongs the start."""
EXCESS_STARTS_PER_SECOND: Final = 250
DEAD_INSTANCES: Final = 3
DEAD_FIRST: Final = 60_000
"""The number of the first instance that is killed, which no other fleet uses."""
IDLE_SECONDS: Final = 10.0
PAUSE_SECONDS: Final = 12.0
OVERLOAD_SECONDS: Final = 30.0
OPERATOR_PAUSE_SECONDS: Final = 1.0
STALL_SECONDS: Final = 20.0
COLLAPSE_SHARE: Final = 0.2
"""A start or change is given up if it stalls, or has this many late renewals per instance."""
WAIT_SECONDS_MAX: Final = 90.0

MESSAGES_GOAL: Final = 30
CHANGE_SECONDS_GOAL: Final = 150.0
DEAD_SECONDS_GOAL: Final = 25.0
RECOVERY_SECONDS_GOAL: Final = 60.0

TEXT: Final = f"""\
A Go program (`bench/fleet`) sends the requests of many instances of `kvstore run --file --service
--health`, with TLS, and with each release's timeouts and retries. A service has
{CLIENTS_PER_SERVICE} instances and one token. Three members share the cores with the instances.
The TLS key exchange uses the group P-256. Each column is one run of these steps:

1. One shared value changes, and every instance drains and restarts in its turn. Concurrently,
   {DEAD_INSTANCES} instances are killed, one after another.
2. The members restart in turn.
3. All members pause for {PAUSE_SECONDS:.0f} s.
4. The fleet doubles in a burst, and the new instances are killed after {OVERLOAD_SECONDS:.0f} s.
   In that time, an operator repeatedly connects, writes a key and reads it, with default timeouts.

A fleet has recovered once every instance has renewed its registration within one TTL. If it
collapses, the remaining steps are skipped, and the operator calls the collapsed cluster."""


class Workload(NamedTuple):
    """A fleet, and whether it also goes through the pause and the overload."""

    instances_goal: int
    ttl_seconds: int
    has_incidents: bool
    is_previous: bool = False
    percent: int = 100

    @property
    def instances(self) -> int:
        """The size that runs."""
        return self.instances_goal * self.percent // 100


WORKLOADS: Final = (
    Workload(5_000, 10, has_incidents=True),
    Workload(5_000, 10, has_incidents=True, is_previous=True),
    Workload(10_000, 30, has_incidents=False),
)
WORKLOADS_QUICK: Final = (
    Workload(60, 10, has_incidents=True),
    Workload(60, 10, has_incidents=False, is_previous=True),
)


class Idle(NamedTuple):
    """The members' cores, and the load of one instance."""

    cores: float
    messages_per_minute: float
    connections: float


class Change(NamedTuple):
    """The times from the write, or from a kill. None means that the wait was given up."""

    delivery_seconds: float | None
    restarts_seconds: float | None
    dead_seconds: float | None
    expired: int


class Restart(NamedTuple):
    """A rolling restart. ``expired`` is None if the fleet did not recover."""

    expired: int | None
    late: int
    connections: int
    stop_seconds: float
    lag_seconds: float


class Recovery(NamedTuple):
    """The time from the end of an incident until the fleet recovered, or None if it did not."""

    seconds: float | None


class Operator(NamedTuple):
    """An operator's attempts during an overload."""

    attempts: int
    failures: int
    slowest_seconds: float


@dataclass
class Run:
    """One fleet's results. A step that was skipped is None."""

    workload: Workload
    version: str
    started: int = 0
    idle: Idle | None = None
    change: Change | None = None
    restart: Restart | None = None
    pause: Recovery | None = None
    operator: Operator | None = None
    excess: Recovery | None = None


class Steps:
    """The steps of a run, on a started cluster that has its services."""

    def __init__(
        self, system: System, data: KvstoreData, command: Sequence[str], workload: Workload
    ) -> None:
        self._system = system
        self._data = data
        self._workload = workload
        self._fleet = Fleet(command)
        self._doomed = Fleet(command, DEAD_FIRST)

    def close(self) -> None:
        """Kill all instances."""
        self._fleet.close()
        self._doomed.close()

    def start(self) -> int:
        """Start the fleet, and return how many instances run."""
        for _ in range(DEAD_INSTANCES):
            self._doomed.add(1)
        self._fleet.add(self._workload.instances, f"-starting={STARTING_MAX}")
        self._wait_for_all("runs 0")
        return self._fleet.counters()["runs 0"]

    def idle(self) -> Idle:
        """Measure the fleet while nothing changes."""
        before = self._fleet.counters()
        cores = busy_cores(self._system.pids, IDLE_SECONDS)
        after, instances = self._fleet.counters(), self._fleet.clients
        rate = (after["requests"] - before["requests"]) * 60 / IDLE_SECONDS / instances
        return Idle(cores, rate, after["open connections"] / instances)

    def change(self) -> Change:
        """Change the shared layer, and wait until all instances have restarted."""
        began = time.monotonic()
        self._data.write(BASE, {"version": 1})
        with ThreadPoolExecutor(1) as killer:
            dead_seconds = killer.submit(self._kill_doomed)
            delivery = time.monotonic() - began if self._wait_for_all("version 1") else None
            has_restarted = delivery is not None and self._wait_for_all("runs 1")
            restarts = time.monotonic() - began if has_restarted else None
        expired = self._fleet.counters()["expired"]
        return Change(delivery, restarts, dead_seconds.result(), expired)

    def _kill_doomed(self) -> float | None:
        """Kill one instance after another, and return the longest time that a key remained."""
        services, slowest = self._workload.instances // CLIENTS_PER_SERVICE, 0.0
        for remaining in reversed(range(DEAD_INSTANCES)):
            self._doomed.shrink(remaining)
            key = fleet_client.registration_key(DEAD_FIRST + remaining, services)
            seconds = seconds_until(partial(self._is_gone, key), WAIT_SECONDS_MAX)
            if seconds is None:
                return None
            slowest = max(slowest, seconds)
        return slowest

    def _is_gone(self, key: str) -> bool:
        with contextlib.suppress(BenchError):
            return not self._data.has_key(key)
        return False

    def restart(self) -> Restart:
        """Restart the members in turn."""
        registered, before = self._data.registrations(), self._fleet.counters("mark")
        stop_seconds = rolling_restart.restart_all(self._system)
        lag_seconds = self._fleet.counters()[LAG] / 1000
        has_recovered = self._recover().seconds is not None
        expired = len(registered - self._data.registrations()) if has_recovered else None
        during = self._fleet.counters() - before
        return Restart(expired, during["late"], during["connections"], stop_seconds, lag_seconds)

    def pause(self) -> Recovery:
        """Pause all members together."""
        for pid in self._system.pids:
            os.kill(pid, signal.SIGSTOP)
        time.sleep(PAUSE_SECONDS)
        for pid in self._system.pids:
            os.kill(pid, signal.SIGCONT)
        return self._recover()

    def add_excess(self) -> None:
        """Double the fleet."""
        self._fleet.add(self._workload.instances, f"-rate={EXCESS_STARTS_PER_SECOND}")

    def remove_excess(self) -> Recovery:
        """Kill the instances of ``add_excess``."""
        self._fleet.shrink(self._workload.instances)
        return self._recover()

    def operate(self, seconds: float) -> Operator:
        """Act as an operator whose every command is a new client."""
        until, times, failures = time.monotonic() + seconds, [], 0
        while (began := time.monotonic()) < until:
            try:
                with self._data.operator() as store:
                    store.put("operator/note", "overloaded")
                    store.get("operator/note")
            except KvError:
                failures += 1
            times.append(time.monotonic() - began)
            time.sleep(OPERATOR_PAUSE_SECONDS)
        return Operator(len(times), failures, max(times))

    def _recover(self) -> Recovery:
        ttl_seconds = self._workload.ttl_seconds
        return Recovery(self._fleet.seconds_until_renewed(ttl_seconds, WAIT_SECONDS_MAX))

    def _wait_for_all(self, event: str) -> bool:
        """Wait until an event has occurred in every instance, and return False on a collapse."""
        count, progress_at = 0, time.monotonic()
        while time.monotonic() < progress_at + STALL_SECONDS + self._workload.ttl_seconds:
            counters = self._fleet.counters()
            if counters[event] >= self._fleet.clients:
                return True
            if counters["late"] > COLLAPSE_SHARE * self._fleet.clients:
                break
            if counters[event] > count:
                count, progress_at = counters[event], time.monotonic()
            time.sleep(POLL_SECONDS)
        return False


def measure(options: Options, base_dir: Path) -> Section:
    """Run each fleet against a new cluster.

    Raises:
        BenchError: A cluster or a generator did not start.
    """
    fleet_client.build()
    scaled = [each._replace(percent=options.fleet_percent) for each in WORKLOADS]
    runs = [run(base_dir, each) for each in (WORKLOADS_QUICK if options.quick else scaled)]
    versions = [each.version for each in runs]
    return section("run_fleet", "Supervised instances", TEXT, versions, [table(runs)], goals(runs))


def run(base_dir: Path, workload: Workload) -> Run:
    """Take a new cluster and its fleet through all steps."""
    ca_file, flags = write_certificates(base_dir)
    release = previous if workload.is_previous else ours
    client = fleet_client.PREVIOUS if workload.is_previous else fleet_client.CURRENT
    with running(release(free_first_port(), extra=flags, ca_file=ca_file), base_dir) as system:
        say(f"run fleet: {system.version}: {workload.instances:,} instances")
        data = KvstoreData(system)
        add_services(data, workload.instances, base_dir)
        command = fleet_client.command(client, workload.ttl_seconds)
        command += cluster_flags(system, base_dir)
        result = Run(workload, system.version)
        with contextlib.closing(Steps(system, data, command, workload)) as steps:
            if not take_steps(steps, result):
                result.operator = steps.operate(OVERLOAD_SECONDS)
    return result


def take_steps(steps: Steps, result: Run) -> bool:
    """Fill in the results, and return False if the fleet collapsed before the overload."""
    result.started = steps.start()
    if result.started < result.workload.instances:
        return False
    result.idle = steps.idle()
    result.change = steps.change()
    say(f"{result.idle}, {result.change}")
    if result.change.restarts_seconds is None:
        return False
    result.restart = steps.restart()
    say(f"{result.restart}")
    if result.restart.expired is None:
        return False
    if result.workload.has_incidents:
        result.pause = steps.pause()
        if result.pause.seconds is None:
            return False
        steps.add_excess()
        result.operator = steps.operate(OVERLOAD_SECONDS)
        result.excess = steps.remove_excess()
    return True


def table(runs: Sequence[Run]) -> Table:
    """Tabulate the results with one column per fleet."""
    columns = [_cells(each) for each in runs]
    names = dict.fromkeys(name for column in columns for name in column)
    return Table(
        header=["", *(each.version for each in runs)],
        rows=[[name, *(column.get(name, "") for column in columns)] for name in names],
        caption="A renewal is late if its instance had to assume that the registration expired. "
        "An empty cell is a step that was skipped.",
    )


def _cells(result: Run) -> dict[str, str]:
    cells = {
        "instances": f"{result.workload.instances:,}",
        "TTL, s": f"{result.workload.ttl_seconds}",
        "instances that started": f"{result.started:,}",
    }
    if idle := result.idle:
        cells["idle: cores of all members"] = f"{idle.cores:.2f}"
        cells["idle: requests per instance and minute"] = f"{idle.messages_per_minute:.0f}"
        cells["idle: connections per instance"] = f"{idle.connections:.1f}"
    if change := result.change:
        cells["change: until all have it"] = _seconds(change.delivery_seconds)
        cells["change: until all have restarted"] = _seconds(change.restarts_seconds)
        cells["change: until a dead instance has left"] = _seconds(change.dead_seconds)
        cells["start and change: expired registrations"] = f"{change.expired:,}"
    if restart := result.restart:
        cells["rolling restart: expired registrations"] = _count(restart.expired)
        cells["rolling restart: late renewals"] = f"{restart.late:,}"
        cells["rolling restart: new connections"] = f"{restart.connections:,}"
        cells["rolling restart: longest stop"] = _seconds(restart.stop_seconds)
        cells["rolling restart: generator's longest lag"] = _seconds(restart.lag_seconds)
    if result.pause:
        cells["pause: until recovered"] = _seconds(result.pause.seconds)
    if operator := result.operator:
        cells["overload: operator's failures"] = f"{operator.failures} of {operator.attempts}"
        cells["overload: operator's slowest attempt"] = _seconds(operator.slowest_seconds)
    if result.excess:
        cells["overload: until recovered"] = _seconds(result.excess.seconds)
    return cells


def goals(runs: Sequence[Run]) -> list[Goal]:
    """Return the goals of this release's fleets. A step that was skipped misses its goals."""
    result = []
    for each in runs:
        if each.workload.is_previous:
            continue
        fleet = f"{each.workload.instances:,} instances of `run`"
        expired = None
        if each.change and each.restart and each.restart.expired is not None:
            expired = each.change.expired + each.restart.expired
        what = f"expiries in a change and a rolling restart, {fleet}"
        what += f" with a TTL of {each.workload.ttl_seconds} s"
        wanted = f"none among {each.workload.instances_goal:,}"
        is_met = expired == 0 and each.workload.percent == 100
        result.append(Goal(what=what, wanted=wanted, result=_count(expired), met=is_met))
        if each.workload.has_incidents:
            result += _goals_at_capacity(each, fleet)
    return result


def _goals_at_capacity(result: Run, fleet: str) -> list[Goal]:
    change, operator = result.change, result.operator if result.excess else None
    messages = round(result.idle.messages_per_minute) if result.idle else None
    return [
        _within(
            f"a change with restarts, {fleet}",
            change.restarts_seconds if change else None,
            CHANGE_SECONDS_GOAL,
        ),
        _within(
            "a dead instance's removal during that change",
            change.dead_seconds if change else None,
            DEAD_SECONDS_GOAL,
        ),
        _within(
            f"recovery from a pause of {PAUSE_SECONDS:.0f} s, {fleet}",
            result.pause.seconds if result.pause else None,
            RECOVERY_SECONDS_GOAL,
        ),
        Goal(
            what="an operator's failures with twice that fleet",
            wanted="none",
            result=_count(operator.failures if operator else None),
            met=operator is not None and not operator.failures,
        ),
        _within(
            "recovery once the excess has left",
            result.excess.seconds if result.excess else None,
            WAIT_SECONDS_MAX,
        ),
        Goal(
            what="idle requests of `run` per minute",
            wanted=f"at most {MESSAGES_GOAL}",
            result=_count(messages),
            met=messages is not None and messages <= MESSAGES_GOAL,
        ),
    ]


def _within(what: str, seconds: float | None, seconds_max: float) -> Goal:
    is_met = seconds is not None and seconds <= seconds_max
    wanted = f"at most {seconds_max:.0f} s"
    return Goal(what=what, wanted=wanted, result=_seconds(seconds), met=is_met)


def _seconds(seconds: float | None) -> str:
    return "collapsed" if seconds is None else f"{seconds:.1f} s"


def _count(count: int | None) -> str:
    return "collapsed" if count is None else f"{count:,}"
