"""Fleets of REST clients with TLS and tokens, through configuration changes and a rolling restart.

The clients are in ``bench/rest_fleet``.
"""

from __future__ import annotations

import contextlib
import json
import subprocess
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from bench import go, load, rolling_restart
from bench.figures import BenchError, Goal, Section, Table
from bench.fleet_load import seconds_until
from bench.growth import raise_file_limit, running, section
from bench.http_api import HttpApi
from bench.parts import Options, say
from bench.parts.secure import write_certificates
from bench.rest_load import V3Cluster, prefix_range
from bench.systems import System, free_first_port, ours

SOURCES: Final = Path(__file__).parents[1] / "rest_fleet"
PROGRAM: Final = go.PROGRAMS / "rest-fleet"
CLIENTS_QUICK: Final = 60
CLIENTS_PER_SERVICE: Final = 30
CLIENTS_PER_PROCESS: Final = 2_500
"""Each client may connect to every member, and a process has a limit on open files."""
START_RATE: Final = 65
"""Clients per second. Two slow cores cannot do 100 TLS handshakes beside 1,000 renewals."""
CHANGES: Final = 4
CHANGE_PAUSE_SECONDS: Final = 3.0
WAIT_SECONDS_MAX: Final = 100.0
LAYER: Final = {
    f"section{part}": {f"option{number}": f"value {part}-{number}" for number in range(10)}
    for part in range(5)
}

TEXT: Final = f"""\
Each client has its own HTTP/2 connections with TLS, reads a shared layer and its service's layer of
50 keys each, and keeps a registration. A service has {CLIENTS_PER_SERVICE} clients and one token.
The shared layer changes {CHANGES} times, and then each member restarts.

- `example` is the loop of `examples/go`: polls of 30 s, and independent renewals of the
  registration and the report, with a TTL of 30 s.
- `serial` polls for 3 s, and only then renews both, with a TTL of 10 s.
- `poll` is `example` without reports."""


class Workload(NamedTuple):
    """A fleet whose clients all run the same loop."""

    loop: str
    clients: int
    ttl_seconds: int


WORKLOADS: Final = (
    Workload("example", 3_000, 30),
    Workload("serial", 3_000, 10),
    Workload("poll", 10_000, 30),
)


class Run(NamedTuple):
    """One fleet's results. A registration has expired if it is missing or was created again."""

    workload: Workload
    requests_per_second: float
    cores: float
    slowest_change_seconds: float
    expired_in_changes: int
    expired_in_restart: int
    longest_stop_seconds: float


class Fleet:
    """The running generators."""

    def __init__(self, processes: Sequence[subprocess.Popen[str]], clients: int) -> None:
        self._processes = processes
        self._clients = clients

    def count(self, event: str) -> int:
        """Return how often an event has occurred in all clients."""
        totals = Counter[str]()
        for process in self._processes:
            assert process.stdout is not None, "it is a pipe"
            with contextlib.suppress(BrokenPipeError):
                print(file=process.stdin, flush=True)
            line = process.stdout.readline()
            if not line:
                raise BenchError(f"the fleet generator exited with code {process.wait()}")
            totals.update(json.loads(line))
        return totals[event]

    def wait_for(self, event: str, seconds: float) -> bool:
        """Wait until an event has occurred in every client, and return whether it has."""
        return seconds_until(lambda: self.count(event) >= self._clients, seconds) is not None


def measure(options: Options, base_dir: Path) -> Section:
    """Run each fleet against a new cluster.

    Raises:
        BenchError: The cluster or a fleet did not start.
    """
    go.build(SOURCES, ".", PROGRAM)
    ca_file, flags = write_certificates(base_dir)
    system = ours(free_first_port(), extra=flags, ca_file=ca_file)
    workloads = [Workload("example", CLIENTS_QUICK, 10)] if options.quick else WORKLOADS
    runs = [run(system, base_dir, workload) for workload in workloads]
    return section("rest_fleet", "A REST fleet", TEXT, [system], [table(runs)], [], goals(runs))


def run(system: System, base_dir: Path, workload: Workload) -> Run:
    """Take a new cluster and its fleet through all steps."""
    say(f"REST fleet: {workload.loop}: {workload.clients:,} clients")
    raise_file_limit(max(workload.clients, 3 * CLIENTS_PER_PROCESS) + 2_000)
    with running(system, base_dir):
        api = _set_up(system, workload.clients // CLIENTS_PER_SERVICE, base_dir / "tokens")
        with _started(system, workload, base_dir / "tokens") as fleet:
            if not fleet.wait_for("registered", workload.clients / START_RATE + WAIT_SECONDS_MAX):
                raise BenchError(f"only {fleet.count('registered'):,} clients registered in time")
            rate, cores = _steady_load(system, fleet, workload.ttl_seconds)
            at_start = _registrations(api)
            slowest = max(_change(api, fleet, number + 1) for number in range(CHANGES))
            # A missed renewal shows only when the TTL ends.
            time.sleep(workload.ttl_seconds)
            after_changes = _registrations(api)
            in_changes = workload.clients - len(at_start & after_changes)
            say(f"slowest change: {slowest:.1f} s; {in_changes:,} registrations expired")
            stops = [rolling_restart.restart_node(system, each) for each in range(len(system.urls))]
            # A new leader gives every lease a full TTL.
            time.sleep(workload.ttl_seconds + 2)
            in_restart = workload.clients - len(after_changes & _registrations(api))
    return Run(workload, rate, cores, slowest, in_changes, in_restart, max(stops))


def _set_up(system: System, services: int, tokens_file: Path) -> HttpApi:
    """Write the layers and each service's token, and return the API as an administrator."""
    cluster = V3Cluster(system)
    cluster.enable_authentication()
    api = cluster.root()
    # A login's token could expire during the run.
    api = api._replace(token=api.call("POST", "/v1/tokens", name="admin", roles=["root"])["token"])
    api.call("PUT", "/v1/config?prefix=config/base/&format=json", version=0, base=LAYER)
    tokens = []
    for name in (f"s{number}" for number in range(services)):
        api.call("PUT", f"/v1/config?prefix=config/{name}/&format=json", own=LAYER)
        api.call("POST", "/v3/auth/role/add", name=name)
        for kind, prefix in (("READ", "config/"), ("READWRITE", f"services/{name}/")):
            permission = {"permType": kind, **prefix_range(prefix)}
            api.call("POST", "/v3/auth/role/grant", name=name, perm=permission)
        tokens.append(api.call("POST", "/v1/tokens", name=name, roles=[name])["token"])
    tokens_file.write_text("\n".join(tokens))
    return api


@contextlib.contextmanager
def _started(system: System, workload: Workload, tokens_file: Path) -> Iterator[Fleet]:
    command = [
        *(str(PROGRAM), f"-loop={workload.loop}", f"-ttl={workload.ttl_seconds}s"),
        *(f"-urls={','.join(system.urls)}", f"-ca={system.ca_file}", f"-tokens={tokens_file}"),
        f"-ramp={workload.clients / START_RATE}s",
    ]
    with contextlib.ExitStack() as stack:
        processes = []
        for first in range(0, workload.clients, CLIENTS_PER_PROCESS):
            share = [f"-first={first}", f"-n={min(CLIENTS_PER_PROCESS, workload.clients - first)}"]
            process = subprocess.Popen(
                [*command, *share], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
            )
            processes.append(stack.enter_context(process))
            stack.callback(process.kill)
        yield Fleet(processes, workload.clients)


def _steady_load(system: System, fleet: Fleet, seconds: int) -> tuple[float, float]:
    """Return the requests per second, and the cores that the members use for them."""
    requests, cpu_seconds = fleet.count("requests"), load.cpu_seconds(system.pids)
    time.sleep(seconds)
    cores = (load.cpu_seconds(system.pids) - cpu_seconds) / seconds
    return (fleet.count("requests") - requests) / seconds, cores


def _change(api: HttpApi, fleet: Fleet, version: int) -> float:
    """Change the shared layer, and return the time until every client has it, or the wait ends."""
    began = time.monotonic()
    _call(api, "PATCH", "/v1/config?prefix=config/base/", version=version)
    fleet.wait_for(f"version {version}", WAIT_SECONDS_MAX)
    seconds = time.monotonic() - began
    time.sleep(CHANGE_PAUSE_SECONDS)
    return seconds


def _registrations(api: HttpApi) -> set[tuple[str, str]]:
    listing = _call(api, "POST", "/v3/kv/range", keys_only=True, **prefix_range("services/"))
    return {(each["key"], each["create_revision"]) for each in listing.get("kvs", [])}


def _call(api: HttpApi, method: str, target: str, **fields: object) -> Any:
    """Make an idempotent call, retrying while the member is overloaded."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while time.monotonic() < deadline:
        with contextlib.suppress(BenchError):
            return api.call(method, target, **fields)
        time.sleep(0.5)
    return api.call(method, target, **fields)


def table(runs: Sequence[Run]) -> Table:
    """Tabulate the results with one row per fleet."""
    return Table(
        header=[
            *("Loop", "Clients", "Requests/s", "Cores", "Slowest change, s"),
            *("Expired in changes", "Expired in the restart", "Longest stop, s"),
        ],
        rows=[
            [
                f"`{each.workload.loop}`",
                f"{each.workload.clients:,}",
                f"{each.requests_per_second:,.0f}",
                f"{each.cores:.2f}",
                f"{each.slowest_change_seconds:.1f}"
                if each.slowest_change_seconds < WAIT_SECONDS_MAX
                else f"over {WAIT_SECONDS_MAX:.0f}",
                f"{each.expired_in_changes:,}",
                f"{each.expired_in_restart:,}",
                f"{each.longest_stop_seconds:.1f}",
            ]
            for each in runs
        ],
        caption="Requests and cores are the totals of all members, before the first change.",
    )


def goals(runs: Sequence[Run]) -> list[Goal]:
    """Return the goals for the example's registrations, and for the longest stop."""
    example, stop_seconds = runs[0], max(each.longest_stop_seconds for each in runs)
    expired = example.expired_in_changes + example.expired_in_restart
    return [
        Goal(
            what=f"expired registrations of {example.workload.clients:,} copies of the Go example",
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
