"""One shared configuration change for a fleet with TLS and tokens, in kvstore and etcd.

The clients are in ``bench/kubernetes/restfleet``.
"""

import contextlib
import json
import os
import subprocess
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final, NamedTuple

from bench import go, load, rolling_restart
from bench.figures import BenchError, Goal, Section, Table
from bench.fleet_stores import BASE, LAYER, EtcdData, FleetData, KvstoreData
from bench.growth import POLL_SECONDS, raise_file_limit, running, seconds_until, section
from bench.parts import Options, say
from bench.processes import memory
from bench.systems import System, etcd, free_first_port, ours, write_certificates

PROGRAM: Final = go.PROGRAMS / "rest-fleet"
CLIENTS_QUICK: Final = 60
CLIENTS_PER_SERVICE: Final = 30
CLIENTS_PER_PROCESS: Final = 5_000
"""Each client may connect to every member, and a process has a limit on open files."""
CHANGES: Final = 3
CHANGE_PAUSE_SECONDS: Final = 6.0
CHANGE_SECONDS_GOAL: Final = 10.0
WAIT_SECONDS_MAX: Final = 100.0

TEXT: Final = f"""\
Each client has its own TLS connections, follows a shared layer and its service's layer of 50 keys
each, and renews a registration with a TTL of 30 s. A service has {CLIENTS_PER_SERVICE} clients and
one token. One shared value changes {CHANGES} times, each time after {CHANGE_PAUSE_SECONDS:.0f} s
without a failed request. Three servers share the cores with the clients.

- `poll` gets the merged document with long polls of 30 s.
- `report` also reports each revision. After a timeout of 5 s, it retries on another member.
- `clientv3` has two watches and a lease, and gets only the changed key.

If a fleet loses registrations in a rolling restart, a smaller one follows. Each row is one run.
A generator collects garbage only at 4 GiB, because that would delay all of its clients together."""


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
SMALLER: Final = Workload("kvstore", "report", 9_500)
"""Runs only if requests of the last fleet failed."""
RESTARTED_SIZES: Final = (5_000, 3_000)
"""These follow until a fleet keeps its registrations through a rolling restart."""


class Run(NamedTuple):
    """One fleet's results. A registration has expired if it is missing or was created again."""

    workload: Workload
    version: str
    cores: float
    client_bytes: float
    slowest_change_seconds: float
    failures: int
    failing_seconds: float
    expired: int
    longest_stop_seconds: float


class Change(NamedTuple):
    """The seconds from a write until every client has it, and until the last failed request."""

    delivery_seconds: float
    failing_seconds: float


class Fleet:
    """The running generators."""

    def __init__(self, processes: Sequence[subprocess.Popen[str]], clients: int) -> None:
        self._processes = processes
        self._clients = clients

    def count(self, event: str, command: str = "") -> int:
        """Send a command, and return how often an event has occurred in all clients."""
        totals = Counter[str]()
        for process in self._processes:
            assert process.stdout is not None, "it is a pipe"
            with contextlib.suppress(BrokenPipeError):
                print(command, file=process.stdin, flush=True)
            line = process.stdout.readline()
            if not line:
                raise BenchError(f"the fleet generator exited with code {process.wait()}")
            totals.update(json.loads(line))
        return totals[event]

    def has_all(self, event: str) -> bool:
        """Whether an event has occurred in every client."""
        return self.count(event) >= self._clients

    def wait_for(self, event: str) -> bool:
        """Wait until an event has occurred in every client, and return whether it has."""
        return seconds_until(lambda: self.has_all(event), WAIT_SECONDS_MAX) is not None

    def start(self) -> None:
        """Start the loops once all clients have loaded. Raises ``BenchError`` if some fail."""
        self.wait_for("loaded")
        self.count("loaded", "start")
        if not self.wait_for("registered"):
            raise BenchError(f"only {self.count('registered'):,} clients registered in time")


def measure(options: Options, base_dir: Path) -> Section:
    """Run each fleet against a new cluster.

    Raises:
        BenchError: A cluster or a fleet did not start.
    """
    go.build(go.ETCD_MODULE, "./restfleet", PROGRAM)
    quick = Workload("kvstore", "report", CLIENTS_QUICK, 10, restarts=True)
    runs = [run(base_dir, workload) for workload in ([quick] if options.quick else WORKLOADS)]
    restarted = runs[-1]
    if restarted.failures and not options.quick:
        runs.append(run(base_dir, SMALLER))
    for clients in () if options.quick else RESTARTED_SIZES:
        if restarted.expired:
            restarted = run(base_dir, restarted.workload._replace(clients=clients))
            runs.append(restarted)
    versions = [each.version for each in runs]
    return section("rest_fleet", "A REST fleet", TEXT, versions, [table(runs)], goals(runs))


def run(base_dir: Path, workload: Workload) -> Run:
    """Take a new cluster and its fleet through all steps."""
    say(f"REST fleet: {workload.system}: {workload.loop}: {workload.clients:,} clients")
    raise_file_limit(3 * min(workload.clients, CLIENTS_PER_PROCESS) + 4_000)
    with _cluster(workload.system, base_dir) as (system, data):
        add_services(data, workload.clients, base_dir)
        empty_bytes = _resident_bytes(system.pids)
        with _started(system.urls, workload, base_dir) as fleet:
            fleet.start()
            at_start = data.registrations()
            cores = busy_cores(system.pids, workload.ttl_seconds / 3)
            changes = [_change(data, fleet, each + 1) for each in range(CHANGES)]
            client_bytes = (_resident_bytes(system.pids) - empty_bytes) / workload.clients
            failures, stops = fleet.count("failures"), [0.0]
            if workload.restarts:
                stops = [rolling_restart.restart_node(system, n) for n in range(len(system.urls))]
            if failures or workload.restarts:
                # A missed renewal shows only when the TTL ends.
                time.sleep(workload.ttl_seconds + 2)
            expired = workload.clients - len(at_start & data.registrations())
    return Run(
        workload,
        system.version,
        cores,
        client_bytes,
        slowest_change_seconds=max(each.delivery_seconds for each in changes),
        failures=failures,
        failing_seconds=max(each.failing_seconds for each in changes),
        expired=expired,
        longest_stop_seconds=max(stops),
    )


def add_services(data: FleetData, clients: int, base_dir: Path) -> None:
    """Store the layers of a fleet's services, and write their tokens to the file ``tokens``."""
    names = [f"s{number}" for number in range(clients // CLIENTS_PER_SERVICE)]
    data.write(BASE, {"version": 0, "base": LAYER})
    for name in names:
        data.write(f"config/{name}/", LAYER)
    (base_dir / "tokens").write_text("\n".join(map(data.add_service, names)))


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
def _started(urls: Sequence[str], workload: Workload, base_dir: Path) -> Iterator[Fleet]:
    command = [
        *(str(PROGRAM), f"-loop={workload.loop}", f"-ttl={workload.ttl_seconds}s"),
        *(f"-urls={','.join(urls)}", f"-ca={base_dir}/ca.pem", f"-tokens={base_dir}/tokens"),
        # A multiple of the renewal interval spreads the renewals evenly.
        f"-ramp={workload.ttl_seconds}s",
    ]
    # Leave the servers as much CPU time as possible.
    environment = os.environ | {"GOGC": "off", "GOMEMLIMIT": "4GiB", "GOMAXPROCS": "1"}
    with contextlib.ExitStack() as stack:
        processes = []
        for first in range(0, workload.clients, CLIENTS_PER_PROCESS):
            share = [f"-first={first}", f"-n={min(CLIENTS_PER_PROCESS, workload.clients - first)}"]
            process = subprocess.Popen(
                [*command, *share],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
                env=environment,
                # Linux shares CPU time by session, and each server has its own. With less than
                # that share, a generator times out on responses that have already arrived.
                start_new_session=True,
            )
            processes.append(stack.enter_context(process))
            stack.callback(process.kill)
        yield Fleet(processes, workload.clients)


def _resident_bytes(pids: Sequence[int]) -> int:
    return sum(each.resident - each.mapped for each in map(memory, pids))


def busy_cores(pids: Sequence[int], seconds: float) -> float:
    """Return the cores that some processes use over the next seconds."""
    cpu_seconds = load.cpu_seconds(pids)
    time.sleep(seconds)
    return (load.cpu_seconds(pids) - cpu_seconds) / seconds


def _change(data: FleetData, fleet: Fleet, version: int) -> Change:
    """Change the shared layer, and wait until all have it and requests no longer fail."""
    event, failures = f"version {version}", fleet.count("failures")
    delivery: float | None = None
    began, elapsed, failing = time.monotonic(), 0.0, 0.0
    with ThreadPoolExecutor(1) as writer:
        written = writer.submit(data.write, BASE, {"version": version})
        while elapsed < WAIT_SECONDS_MAX + CHANGE_PAUSE_SECONDS:
            former_failures, failures = failures, fleet.count("failures")
            is_delivered = fleet.has_all(event)
            # An overloaded generator takes seconds to respond.
            elapsed = time.monotonic() - began
            if failures > former_failures:
                failing = elapsed
            if delivery is None:
                delivery = elapsed if is_delivered else None
            elif elapsed > max(delivery, failing) + CHANGE_PAUSE_SECONDS:
                break
            time.sleep(POLL_SECONDS)
        written.result()
    change = Change(elapsed if delivery is None else delivery, failing)
    say(f"change {version}: {change.delivery_seconds:.1f} s, {failures:,} failures so far")
    return change


def _seconds(seconds: float) -> str:
    return f"{seconds:.1f}" if seconds < WAIT_SECONDS_MAX else f"over {WAIT_SECONDS_MAX:.0f}"


def table(runs: Sequence[Run]) -> Table:
    """Tabulate the results with one row per fleet."""
    caption = (
        "A change lasts from the start of the write until every client has it. Cores and memory "
        "are the totals of all servers. Failed requests are counted before any restart, and the "
        "last failure is timed from the write before it."
    )
    return Table(
        header=[
            *("System", "Loop", "Clients", "Slowest change, s", "Idle cores", "KiB per client"),
            *("Failed requests", "Last failure, s", "Expired registrations"),
        ],
        rows=[
            [
                each.workload.system
                + (", with a rolling restart" if each.workload.restarts else ""),
                f"`{each.workload.loop}`",
                f"{each.workload.clients:,}",
                _seconds(each.slowest_change_seconds),
                f"{each.cores:.2f}",
                f"{each.client_bytes / 1024:.0f}",
                f"{each.failures:,}",
                _seconds(each.failing_seconds) if each.failing_seconds else "",
                f"{each.expired:,}",
            ]
            for each in runs
        ],
        caption=caption,
    )


def goals(runs: Sequence[Run]) -> list[Goal]:
    """Return the goals for kvstore's changes, registrations and stops."""
    own = [each for each in runs if each.workload.system == "kvstore"]
    slowest = max(each.slowest_change_seconds for each in own)
    expired = sum(each.expired for each in own)
    stop_seconds = max(each.longest_stop_seconds for each in own)
    reporting = [each for each in own if each.workload.loop == "report"]
    served = max((each.workload.clients for each in reporting if not each.failures), default=0)
    return [
        Goal(
            what=f"reporting clients that get {CHANGES} changes without a failure",
            wanted=f"at least {SMALLER.clients:,}",
            result=f"{served:,}",
            met=served >= SMALLER.clients,
        ),
        Goal(
            what="a shared change in a REST fleet",
            wanted=f"at most {CHANGE_SECONDS_GOAL:.0f} s",
            result=f"{_seconds(slowest)} s",
            met=slowest <= CHANGE_SECONDS_GOAL,
        ),
        Goal(
            what="expired registrations in a REST fleet",
            wanted="none",
            result=f"{expired:,}",
            met=not expired,
        ),
        Goal(
            what="a member's stop under long polls",
            wanted=f"less than {rolling_restart.STOP_SECONDS_MAX:.0f} s",
            result=f"{stop_seconds:.1f} s",
            met=stop_seconds < rolling_restart.STOP_SECONDS_MAX,
        ),
    ]
