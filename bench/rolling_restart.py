"""Restarts each node in turn under a fleet of clients, for the fleet part."""

import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from bench import fleet_load
from bench.figures import Table
from bench.fleet_load import TTL_SECONDS, seconds_until
from bench.growth import raise_file_limit, running
from bench.parts import say
from bench.systems import System

START_SECONDS_MAX: Final = 90.0
STOP_SECONDS_MAX: Final = 30.0
"""The stop timeout of the shipped units, after which the node is killed."""
PAUSE_SECONDS: Final = 2.0

TEXT: Final = f"""\
A rolling restart sends each node SIGTERM, starts it again, and continues {PAUSE_SECONDS:.0f} s
after it has a leader. Every lost lease counts, whatever the cause. With its default balancer,
etcd's client connects to every node."""


class Restart(msgspec.Struct, frozen=True, kw_only=True):
    """The effects of one rolling restart. They are None if the fleet did not start."""

    system: str
    clients: int
    is_balanced: bool
    lost: int | None = None
    longest_stop_seconds: float | None = None


def run(system: System, base_dir: Path, clients: int, rate: int, *, is_balanced: bool) -> Restart:
    """Start ``rate`` clients per second on a new cluster, and restart all its nodes."""
    result = Restart(system=system.name, clients=clients, is_balanced=is_balanced)
    say(f"fleet: {system.name}: rolling restart, {clients:,} clients, {_connections(result)}")
    connections = clients * len(system.peer_ports) if is_balanced else clients
    raise_file_limit(connections + 1_000)
    with (
        running(system, base_dir),
        fleet_load.started(system.urls, "rolling", clients, rate, is_balanced=is_balanced) as fleet,
    ):
        if seconds_until(lambda: fleet.state().ready == clients, START_SECONDS_MAX) is None:
            return result
        time.sleep(TTL_SECONDS / 2)
        lost = fleet.state().lost
        stops = [restart_node(system, position) for position in range(len(system.urls))]
        time.sleep(TTL_SECONDS + 4)
        lost = fleet.state().lost - lost
    return msgspec.structs.replace(result, lost=lost, longest_stop_seconds=max(stops))


def restart_node(system: System, position: int) -> float:
    """Restart a node, and return how long it took to stop."""
    began = time.monotonic()
    system.stop_node(position, STOP_SECONDS_MAX)
    seconds = time.monotonic() - began
    system.restart(position)
    system.wait_ready()
    time.sleep(PAUSE_SECONDS)
    return seconds


def _connections(restart: Restart) -> str:
    return "default balancer" if restart.is_balanced else "one connection each"


def table(restarts: Sequence[Restart]) -> Table:
    """Tabulate the results with one row per run."""
    return Table(
        header=["Rolling restart", "Clients", "Connections", "Leases lost", "Longest stop, s"],
        rows=[
            [
                each.system,
                f"{each.clients:,}",
                _connections(each),
                "did not start" if each.lost is None else f"{each.lost:,}",
                "" if each.longest_stop_seconds is None else f"{each.longest_stop_seconds:.1f}",
            ]
            for each in restarts
        ],
        caption=f"A node that has not stopped after {STOP_SECONDS_MAX:.0f} s is killed.",
    )
