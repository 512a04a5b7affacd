"""How many instances of ``kvstore run`` a cluster holds through a change and a rolling restart."""

import contextlib
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from bench import rolling_restart
from bench.figures import Goal, Section, Table
from bench.fleet_stores import BASE, KvstoreData
from bench.growth import raise_file_limit, running, section
from bench.parts import Options, say
from bench.parts.rest_fleet import CLIENTS_PER_SERVICE, Fleet, add_services, busy_cores
from bench.systems import System, free_first_port, ours, write_certificates

SIZES: Final = (3_000, 2_000, 1_000)
SIZE_QUICK: Final = 30
TTL_SECONDS: Final = 10
MESSAGES_GOAL: Final = 30
RESTART_EVENTS: Final = ("late", "connections", "connect timeouts")

TEXT: Final = f"""\
One process runs the product's client code for many instances of `kvstore run --file --service
--health`, with TLS and the default TTL of {TTL_SECONDS} s. A service has {CLIENTS_PER_SERVICE}
instances and one token. One shared value changes, and every instance drains and restarts in its
turn. Then the three members restart in turn. They share the cores with the instances.
The TLS key exchange uses the group P-256. Some systems prefer P-384, whose handshakes cost four to
six times as much. If a fleet loses registrations, a smaller one follows. Each column is one run."""


class Run(NamedTuple):
    """One fleet's results. A time is None if some instances never finished that step."""

    instances: int
    cores: float
    messages_per_minute: float
    delivery_seconds: float | None
    turns_seconds: float | None
    late_in_change: int
    late_in_restart: int
    expired_in_restart: int
    connections_in_restart: int
    stop_seconds: float
    lag_seconds: float
    connect_timeouts: int

    @property
    def holds(self) -> bool:
        """Whether every instance got the change, and no registration can have expired."""
        has_losses = self.late_in_change or self.expired_in_restart
        return self.turns_seconds is not None and not has_losses


def measure(options: Options, base_dir: Path) -> Section:
    """Run ever smaller fleets, until the cluster holds one."""
    runs = []
    for instances in [SIZE_QUICK] if options.quick else SIZES:
        runs.append(run(base_dir, instances))
        if runs[-1].holds:
            break
    return section_of(runs)


def run(base_dir: Path, instances: int) -> Run:
    """Take a new cluster and its fleet through all steps."""
    say(f"run fleet: {instances:,} instances")
    raise_file_limit(3 * instances + 1_000)
    ca_file, flags = write_certificates(base_dir)
    with running(ours(free_first_port(), extra=flags, ca_file=ca_file), base_dir) as system:
        data = KvstoreData(system)
        add_services(data, instances, base_dir)
        with _started(system, instances, base_dir) as fleet:
            fleet.wait_for("runs 0")
            time.sleep(TTL_SECONDS / 3)
            messages = fleet.count("messages")
            cores = busy_cores(system.pids, TTL_SECONDS)
            rate = (fleet.count("messages") - messages) * 60 / TTL_SECONDS / instances
            began = time.monotonic()
            data.write(BASE, {"version": 1})
            delivery = time.monotonic() - began if fleet.wait_for("version 1") else None
            turns = time.monotonic() - began if fleet.wait_for("runs 1") else None
            registered = data.registrations()
            before = {event: fleet.count(event, "reset") for event in RESTART_EVENTS}
            stops = [rolling_restart.restart_node(system, each) for each in range(len(system.urls))]
            # A missed renewal shows only when the TTL ends.
            time.sleep(TTL_SECONDS + 2)
            during = {event: fleet.count(event) - count for event, count in before.items()}
            return Run(
                instances,
                cores,
                rate,
                delivery,
                turns,
                late_in_change=before["late"],
                late_in_restart=during["late"],
                expired_in_restart=instances - len(registered & data.registrations()),
                connections_in_restart=during["connections"],
                stop_seconds=max(stops),
                lag_seconds=fleet.count("lag ms") / 1000,
                connect_timeouts=during["connect timeouts"],
            )


@contextlib.contextmanager
def _started(system: System, instances: int, base_dir: Path) -> Iterator[Fleet]:
    command = [
        *(sys.executable, "-m", "bench.run_instances", f"--instances={instances}", *system.urls),
        *(f"--ttl={TTL_SECONDS}", f"--ca={system.ca_file}", f"--tokens={base_dir}/tokens"),
    ]
    pipe = subprocess.PIPE
    # Linux shares CPU time by session, and each member has its own.
    with subprocess.Popen(
        command, stdin=pipe, stdout=pipe, text=True, start_new_session=True
    ) as process:
        try:
            yield Fleet([process], instances)
        finally:
            process.kill()


def section_of(runs: Sequence[Run]) -> Section:
    """Present the results, with one column per fleet."""
    columns = [_cells(each) for each in runs]
    table = Table(
        header=["Instances", *(f"{each.instances:,}" for each in runs)],
        rows=[[name, *(each[name] for each in columns)] for name in columns[0]],
        caption="A renewal is late if its instance had to assume that the registration expired.",
    )
    messages = runs[-1].messages_per_minute
    goal = Goal(
        what="idle messages of `run` per minute",
        wanted=f"at most {MESSAGES_GOAL}",
        result=f"{messages:.0f}",
        met=messages <= MESSAGES_GOAL,
    )
    return section("run_fleet", "Supervised instances", TEXT, [], [table], [goal])


def _cells(result: Run) -> dict[str, str]:
    return {
        "idle: cores of all members": f"{result.cores:.2f}",
        "idle: messages per instance and minute": f"{result.messages_per_minute:.0f}",
        "change: s until all have it": _seconds(result.delivery_seconds),
        "change: s until all have restarted": _seconds(result.turns_seconds),
        "start and change: late renewals": f"{result.late_in_change:,}",
        "rolling restart: late renewals": f"{result.late_in_restart:,}",
        "rolling restart: expired registrations": f"{result.expired_in_restart:,}",
        "rolling restart: new connections": f"{result.connections_in_restart:,}",
        "rolling restart: connection timeouts": f"{result.connect_timeouts:,}",
        "rolling restart: longest stop, s": _seconds(result.stop_seconds),
        "rolling restart: generator's longest lag, s": _seconds(result.lag_seconds),
    }


def _seconds(seconds: float | None) -> str:
    return "timed out" if seconds is None else f"{seconds:.1f}"
