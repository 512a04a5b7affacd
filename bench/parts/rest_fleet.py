"""A shared change and a rolling restart for a fleet with TLS and tokens, in kvstore and etcd.

The clients are in ``bench/kubernetes/restfleet``.
"""

import contextlib
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final, NamedTuple

from bench import go, rolling_restart
from bench.figures import BenchError, Goal, Section, Table
from bench.fleet_processes import Fleet, busy_cores
from bench.fleet_stores import (
    BASE,
    CLIENTS_PER_SERVICE,
    EtcdData,
    FleetData,
    KvstoreData,
    add_services,
    cluster_flags,
)
from bench.growth import POLL_SECONDS, running, section
from bench.parts import Options, say
from bench.processes import memory
from bench.systems import System, etcd, free_first_port, ours, write_certificates

PROGRAM: Final = go.PROGRAMS / "rest-fleet"
CLIENTS_QUICK: Final = 60
CHANGE_PAUSE_SECONDS: Final = 6.0
"""A change has ended once no request has failed for this long, which exceeds their timeout."""
QUARTERS: Final = 4
RESTARTS_MAX: Final = 3
RESTARTED_CLIENTS_GOAL: Final = 5_000
CHANGE_SECONDS_GOAL: Final = 10.0
WAIT_SECONDS_MAX: Final = 100.0

TEXT: Final = f"""\
Each client has its own TLS connections, follows a shared layer and its service's layer of 50 keys
each, and renews a registration with a TTL of 30 s. A service has {CLIENTS_PER_SERVICE} clients and
one token. One shared value changes. Three servers share the cores with the clients.
The TLS key exchange uses the group P-256.

- `poll` gets the merged document with long polls of 30 s.
- `report` also reports each revision. After a timeout of 5 s, it retries on another member.
- `clientv3` has two watches and a lease, and gets only the changed key.

The members then restart in turn under the reporting clients. If registrations expire,
a quarter of the initial fleet leaves, and the restart is repeated. Each row is one run."""


class Workload(NamedTuple):
    """A fleet whose clients all run the same loop, and whether the members restart under it."""

    system: str
    loop: str
    clients: int
    ttl_seconds: int = 30
    restarts: bool = False


WORKLOADS: Final = (
    Workload("kvstore", "poll", 10_000),
    Workload("etcd", "clientv3", 10_000),
    Workload("kvstore", "report", 10_000, restarts=True),
)


class Restart(NamedTuple):
    """A rolling restart. ``expired`` is None if the fleet did not recover."""

    clients: int
    expired: int | None
    failures: int
    longest_stop_seconds: float


class Run(NamedTuple):
    """One fleet's results. A registration has expired if it is missing or was created again."""

    workload: Workload
    version: str
    cores: float
    client_bytes: float
    change: Change
    expired: int | None
    restarts: Sequence[Restart] = ()


class Change(NamedTuple):
    """The seconds from a write until every client has it, and until the last failed request."""

    delivery_seconds: float
    failing_seconds: float
    failures: int


def measure(options: Options, base_dir: Path) -> Section:
    """Run each fleet against a new cluster.

    Raises:
        BenchError: A cluster or a fleet did not start.
    """
    go.build(go.ETCD_MODULE, "./restfleet", PROGRAM)
    quick = Workload("kvstore", "report", CLIENTS_QUICK, 10, restarts=True)
    scaled = [it._replace(clients=it.clients * options.fleet_percent // 100) for it in WORKLOADS]
    runs = [run(base_dir, workload) for workload in ([quick] if options.quick else scaled)]
    versions = [each.version for each in runs]
    tables = [change_table(runs), restart_table(runs)]
    return section("rest_fleet", "A REST fleet", TEXT, versions, tables, goals(runs))


def run(base_dir: Path, workload: Workload) -> Run:
    """Take a new cluster and its fleet through all steps."""
    say(f"REST fleet: {workload.system}: {workload.loop}: {workload.clients:,} clients")
    with _cluster(workload.system, base_dir) as (system, data):
        add_services(data, workload.clients, base_dir)
        empty_bytes = _resident_bytes(system.pids)
        with _started(system, workload, base_dir) as fleet:
            at_start = data.registrations()
            cores = busy_cores(system.pids, workload.ttl_seconds / 3)
            change = _change(data, fleet)
            client_bytes = (_resident_bytes(system.pids) - empty_bytes) / workload.clients
            has_settled = not change.failures or _recovers(fleet, workload)
            expired = len(at_start - data.registrations()) if has_settled else None
            restarts = (
                restart_until_held(system, data, fleet, workload) if workload.restarts else []
            )
    return Run(workload, system.version, cores, client_bytes, change, expired, restarts)


def restart_until_held(
    system: System, data: FleetData, fleet: Fleet, workload: Workload
) -> list[Restart]:
    """Restart the members under an ever smaller fleet, until it keeps its registrations."""
    restarts = [_restart(system, data, fleet, workload)]
    while restarts[-1].expired != 0 and len(restarts) < RESTARTS_MAX:
        fleet.shrink(fleet.clients - workload.clients // QUARTERS)
        if not _recovers(fleet, workload):
            break
        restarts.append(_restart(system, data, fleet, workload))
    return restarts


def _restart(system: System, data: FleetData, fleet: Fleet, workload: Workload) -> Restart:
    before, failures = data.registrations(), fleet.counters()["failures"]
    stop_seconds = rolling_restart.restart_all(system)
    expired = None
    if _recovers(fleet, workload):
        # The listing may still have had clients that have left the fleet.
        expired = max(fleet.clients - len(before & data.registrations()), 0)
    result = Restart(fleet.clients, expired, fleet.counters()["failures"] - failures, stop_seconds)
    say(f"{result}")
    return result


def _recovers(fleet: Fleet, workload: Workload) -> bool:
    return fleet.seconds_until_renewed(workload.ttl_seconds, 2 * workload.ttl_seconds) is not None


@contextlib.contextmanager
def _cluster(name: str, base_dir: Path) -> Iterator[tuple[System, FleetData]]:
    ca_file, flags = write_certificates(base_dir)
    if name == "kvstore":
        with running(ours(free_first_port(), extra=flags, ca_file=ca_file), base_dir) as system:
            yield system, KvstoreData(system)
    else:
        flags += ["--bcrypt-cost=4", "--auth-token-ttl=3600"]
        with running(etcd(free_first_port(), extra=flags, ca_file=ca_file), base_dir) as system:
            yield system, EtcdData(system)


@contextlib.contextmanager
def _started(system: System, workload: Workload, base_dir: Path) -> Iterator[Fleet]:
    """Start the loops once all clients have loaded. Raises ``BenchError`` if some fail."""
    command = [
        *(str(PROGRAM), f"-loop={workload.loop}", f"-ttl={workload.ttl_seconds}s"),
        *cluster_flags(system, base_dir),
        # A multiple of the renewal interval spreads the renewals evenly.
        f"-ramp={workload.ttl_seconds}s",
    ]
    with contextlib.closing(Fleet(command)) as fleet:
        for _ in range(QUARTERS):
            fleet.add(workload.clients // QUARTERS)
        fleet.seconds_until_all("loaded", WAIT_SECONDS_MAX)
        fleet.counters("start")
        if fleet.seconds_until_all("registered", WAIT_SECONDS_MAX) is None:
            count = fleet.counters()["registered"]
            raise BenchError(f"only {count:,} clients registered in time; lower --fleet-percent")
        yield fleet


def _resident_bytes(pids: Sequence[int]) -> int:
    return sum(each.resident - each.mapped for each in map(memory, pids))


def _change(data: FleetData, fleet: Fleet) -> Change:
    """Change the shared layer, and wait until all have it and requests no longer fail."""
    failures = fleet.counters()["failures"]
    delivery: float | None = None
    began, elapsed, failing = time.monotonic(), 0.0, 0.0
    with ThreadPoolExecutor(1) as writer:
        written = writer.submit(data.write, BASE, {"version": 1})
        while elapsed < WAIT_SECONDS_MAX + CHANGE_PAUSE_SECONDS:
            counters = fleet.counters()
            # An overloaded generator takes seconds to respond.
            elapsed = time.monotonic() - began
            if counters["failures"] > failures:
                failures, failing = counters["failures"], elapsed
            if delivery is None:
                delivery = elapsed if counters["version 1"] >= fleet.clients else None
            elif elapsed > max(delivery, failing) + CHANGE_PAUSE_SECONDS:
                break
            time.sleep(POLL_SECONDS)
        written.result()
    change = Change(elapsed if delivery is None else delivery, failing, failures)
    say(f"{change}")
    return change


def _seconds(seconds: float) -> str:
    return f"{seconds:.1f}" if seconds < WAIT_SECONDS_MAX else f"over {WAIT_SECONDS_MAX:.0f}"


def _expired(count: int | None) -> str:
    return "collapsed" if count is None else f"{count:,}"


def change_table(runs: Sequence[Run]) -> Table:
    """Tabulate the changes with one row per fleet."""
    caption = (
        "A change lasts from the start of the write until every client has it. Cores and memory "
        "are the totals of all servers. The last failure is timed from the write."
    )
    return Table(
        header=[
            *("System", "Loop", "Clients", "Change, s", "Idle cores", "KiB per client"),
            *("Failed requests", "Last failure, s", "Expired registrations"),
        ],
        rows=[
            [
                each.workload.system,
                f"`{each.workload.loop}`",
                f"{each.workload.clients:,}",
                _seconds(each.change.delivery_seconds),
                f"{each.cores:.2f}",
                f"{each.client_bytes / 1024:.0f}",
                f"{each.change.failures:,}",
                _seconds(each.change.failing_seconds) if each.change.failing_seconds else "",
                _expired(each.expired),
            ]
            for each in runs
        ],
        caption=caption,
    )


def restart_table(runs: Sequence[Run]) -> Table:
    """Tabulate the rolling restarts with one row per size."""
    return Table(
        header=["Reporting clients", "Expired registrations", "Failed requests", "Longest stop, s"],
        rows=[
            [
                f"{each.clients:,}",
                _expired(each.expired),
                f"{each.failures:,}",
                _seconds(each.longest_stop_seconds),
            ]
            for result in runs
            for each in result.restarts
        ],
        caption="A rolling restart. A stopping member fails the long polls that it holds.",
    )


def goals(runs: Sequence[Run]) -> list[Goal]:
    """Return the goals for kvstore's changes, registrations and stops."""
    own = [each for each in runs if each.workload.system == "kvstore"]
    slowest = max(each.change.delivery_seconds for each in own)
    failures = sum(each.change.failures for each in own)
    restarts = [restart for each in own for restart in each.restarts]
    stop_seconds = max(each.longest_stop_seconds for each in restarts)
    held = max((each.clients for each in restarts if each.expired == 0), default=0)
    return [
        Goal(
            what="a shared change in a REST fleet",
            wanted=f"at most {CHANGE_SECONDS_GOAL:.0f} s",
            result=f"{_seconds(slowest)} s",
            met=slowest <= CHANGE_SECONDS_GOAL,
        ),
        Goal(
            what="failed requests in that change",
            wanted="none",
            result=f"{failures:,}",
            met=not failures,
        ),
        Goal(
            what="reporting clients that keep their registrations in a rolling restart",
            wanted=f"at least {RESTARTED_CLIENTS_GOAL:,}",
            result=f"{held:,}",
            met=held >= RESTARTED_CLIENTS_GOAL,
        ),
        Goal(
            what="a member's stop under long polls",
            wanted=f"less than {rolling_restart.STOP_SECONDS_MAX:.0f} s",
            result=f"{stop_seconds:.1f} s",
            met=stop_seconds < rolling_restart.STOP_SECONDS_MAX,
        ),
    ]
