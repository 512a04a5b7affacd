"""The REST requests of services, beside etcd and Consul. Takes about two minutes per round."""

import contextlib
import time
from collections.abc import Mapping, Sequence
from itertools import groupby
from pathlib import Path
from statistics import median
from typing import Final

import msgspec

from bench import grpc_load, load, rest_load, rounds, shared_layer
from bench.consul import Consul
from bench.disk import DiskWaiter, sync_seconds
from bench.figures import Goal, Section, Table
from bench.growth import raise_file_limit, running
from bench.http_api import HttpApi, Request
from bench.load import Run
from bench.machine import machine, measured_on
from bench.parts import Options, plural, say
from bench.parts.secure import write_certificates
from bench.processes import memory, wait_quiet
from bench.rest_load import KEYS, PREFIX, VALUE, Cluster, Load, V3Cluster
from bench.systems import System, etcd, free_first_port, ours
from bench.waiters import Waiters


class Comparison(msgspec.Struct, frozen=True):
    """A kvstore workload and its target, relative to a workload of another system."""

    title: str
    load: Load
    goal: float | None = None
    other_load: Load | None = None
    """The other system's workload, if it differs."""


PLAIN: Final = "REST: "
SECURE: Final = "REST with TLS and a token: "
OWN_HTTP1: Final = "HTTP/1.1"
"""The name of kvstore itself as the other system."""

_ETCD: Final = (
    Comparison("`GET /v1/kv/KEY`", Load("get"), 3),
    Comparison("`PUT /v1/kv/KEY`", Load("put"), 3),
    Comparison("`GET /v1/config`, 50 keys", Load("config"), 5),
    Comparison("`GET /v1/services/web`, 20 instances", Load("discover"), 3),
    Comparison("heartbeat, `PUT /v1/services/…?ttl=`", Load("heartbeat"), 2),
)
_CONSUL: Final = (
    Comparison("get, beside Consul's default read", Load("get"), 1),
    Comparison("get, beside Consul's consistent read", Load("get"), 1, Load("consistent get")),
    Comparison("put, beside Consul's", Load("put"), 1),
    Comparison("50 keys, beside Consul's default read", Load("config")),
    Comparison("20 instances, beside Consul's default read", Load("discover")),
)
COMPARISONS: Final = {
    PLAIN: {
        "etcd": (
            *_ETCD,
            Comparison("20 instances, at the leader", Load("discover", members="leader"), 3),
            Comparison("heartbeat, at the leader", Load("heartbeat", members="leader"), 2),
        ),
        "Consul": _CONSUL,
    },
    SECURE: {
        "etcd": (
            *_ETCD,
            Comparison("get over HTTP/2", Load("get", "HTTP/2")),
            Comparison("put over HTTP/2", Load("put", "HTTP/2")),
            Comparison("get over HTTP/2, at a follower", Load("get", "HTTP/2", "follower"), 4),
            Comparison("heartbeat, at a follower", Load("heartbeat", "HTTP/1.1", "follower"), 2),
            Comparison(
                "`GET /v1/config?format=json`, 50 keys, at a follower",
                Load("document", "HTTP/1.1", "follower"),
                5,
                Load("config", "HTTP/1.1", "follower"),
            ),
        ),
        "Consul": _CONSUL,
        OWN_HTTP1: tuple(
            Comparison(
                f"{call} over HTTP/2, at a follower, beside HTTP/1.1",
                Load(call, "HTTP/2", "follower"),
                0.8,
                Load(call, "HTTP/1.1", "follower"),
            )
            for call in ("get", "put")
        ),
    },
}
"""The comparisons by setting and other system."""

WAITS: Final = {
    "long poll of `/v1/kv`": f"/v1/kv/{PREFIX}?prefix&wait=5m",
    "long poll of `/v1/config`": f"/v1/config?prefix={PREFIX}&wait=5m",
    "server-sent events": f"/v1/kv/{PREFIX}?prefix&watch",
}
CLIENTS: Final = 10_000
QUICK_CLIENTS: Final = 500
WARM_CLIENTS: Final = 10
SPARE_FILES: Final = 2_000
CHANGES_MAX: Final = 3
NOTIFY_SECONDS_GOAL: Final = 2.0
CLIENT_BYTES_GOAL: Final = 30_000

TEXT: Final = """\
64 connections are divided among the nodes, unless a row names one. wrk sends HTTP/1.1 requests,
each with a different `traceparent` header. The rows for HTTP/2 or a follower are from h2load, whose
connections all send the same sequence of URLs with one body. Gets and puts use 10,000 keys of 256
bytes, a configuration has 50 keys, and a service has 20 instances. With TLS, the
nodes also use mutual TLS, and the token may access only these keys and services.

etcd gets the nearest JSON call: a range, a put or a lease keep-alive. Consul gets its KV and health
endpoints; its default reads skip the quorum round. Rates exclude the first half second, which has
the TLS handshakes. The range is that of the ratio over {rounds} of {seconds} s."""

Runs = Mapping[tuple[str, Load], Sequence[Run]]
"""Runs in round order, keyed by system and workload."""


class Notification(msgspec.Struct, frozen=True, kw_only=True):
    """The cost of notifying all waiting clients of one change."""

    seconds: float
    cpu_seconds: float
    waiting_bytes: float
    """The member's memory per client before the change."""
    peak_bytes: float
    """The member's peak memory per client, including the responses."""


def measure(options: Options, base_dir: Path) -> Section:
    """Load the three systems without and with TLS, then measure waiting clients.

    Raises:
        BenchError: A program is missing, a system did not start, or a run was invalid.
    """
    load.wrk()
    grpc_load.h2load()
    clients = QUICK_CLIENTS if options.quick else CLIENTS
    raise_file_limit(clients + SPARE_FILES)
    tables: list[Table] = []
    goals: list[Goal] = []
    clusters: list[Cluster] = []
    text = [TEXT.format(rounds=plural(options.rounds, "round"), seconds=options.seconds)]
    for where, name in ((PLAIN, "plain"), (SECURE, "secure")):
        directory = base_dir / name
        directory.mkdir()
        with contextlib.ExitStack() as stack:
            clusters = _start(stack, options, directory, secure=where == SECURE)
            runs = _take_turns(clusters, schedule(where), options, directory)
        for other in COMPARISONS[where]:
            results = paired(runs, where, other)
            caption = f"{where}compared with {other}."
            tables.append(rounds.comparison(results, ("kvstore", other), caption))
            goals += rounds.goals(results, ("kvstore", other), where)
            text += [where + note for note in rounds.moved(results)]
    changes = min(options.rounds, CHANGES_MAX)
    tables.append(_shared_layer(options, changes, base_dir))
    waits = {title: _wait(title, clients, changes, base_dir) for title in WAITS}
    return Section(
        part="rest",
        title="REST",
        text="\n\n".join(text),
        measured_on=measured_on(cluster.version for cluster in clusters),
        machine=machine(),
        tables=[*tables, waiting_table(waits, clients)],
        goals=goals + waiting_goals(waits, clients),
    )


def _start(
    stack: contextlib.ExitStack, options: Options, directory: Path, *, secure: bool
) -> list[Cluster]:
    ca_file, flags = write_certificates(directory) if secure else ("", [])
    clusters: list[Cluster] = []
    for create in (ours, etcd):
        system = create(free_first_port(), extra=flags, ca_file=ca_file)
        say(f"starting {system.version}, three nodes{' with TLS' if secure else ''}")
        cluster = V3Cluster(stack.enter_context(running(system, directory)))
        if secure:
            cluster.enable_authentication()
        clusters.append(cluster)
    consul = Consul(ca_file)
    say(f"starting {consul.version}, three nodes{' with TLS' if secure else ''}")
    stack.callback(consul.stop)
    consul.start(directory)
    clusters.append(consul)
    for each in clusters:
        rest_load.fill(each)
        rest_load.run(each, Load("get"), options.seconds, directory)
    return clusters


def _sides(comparison: Comparison, other: str) -> dict[str, tuple[str, Load]]:
    """Return the system and workload of both sides, by the names in the tables."""
    system = "kvstore" if other == OWN_HTTP1 else other
    return {
        "kvstore": ("kvstore", comparison.load),
        other: (system, comparison.other_load or comparison.load),
    }


def schedule(where: str) -> list[tuple[str, Load]]:
    """Return the runs of one round. Similar workloads are adjacent, and the puts are last."""
    runs = {
        side
        for other, comparisons in COMPARISONS[where].items()
        for each in comparisons
        for side in _sides(each, other).values()
    }
    calls = ("consistent get", "get", "config", "document", "discover", "heartbeat", "put")
    return sorted(runs, key=lambda run: (calls.index(run[1].call), run[1].members, run[1], run[0]))


def _take_turns(
    clusters: Sequence[Cluster], order: list[tuple[str, Load]], options: Options, directory: Path
) -> Runs:
    runs: dict[tuple[str, Load], list[Run]] = {}
    disk = DiskWaiter(lambda: sync_seconds(directory / "disk"), options.rounds)
    by_name = {cluster.name: cluster for cluster in clusters}
    for number in range(options.rounds):
        for _, similar in groupby(order, lambda run: run[1].call):
            for name, workload in list(similar)[:: -1 if number % 2 else 1]:
                if workload.call == "put":
                    disk.wait()
                run = rest_load.run(by_name[name], workload, options.seconds, directory)
                runs.setdefault((name, workload), []).append(run)
                say(f"round {number + 1}: {name}: {', '.join(workload)}: {rounds.describe(run)}")
        for cluster in clusters:
            cluster.compact()
        wait_quiet([pid for cluster in clusters for pid in cluster.pids])
    return runs


def paired(runs: Runs, where: str, other: str) -> rounds.Results[Comparison]:
    """Pair kvstore's runs with those of another system."""
    return {
        each: {name: runs[side] for name, side in _sides(each, other).items()}
        for each in COMPARISONS[where][other]
    }


def _wait(title: str, clients: int, changes: int, base_dir: Path) -> list[Notification]:
    # Use a new cluster, because memory that an earlier load freed would hide the growth.
    with running(ours(free_first_port()), base_dir) as system:
        rest_load.fill(V3Cluster(system))
        follower = (system.leader() + 1) % len(system.pids)
        _notify(system, follower, WAITS[title], WARM_CLIENTS, 0)
        idle_bytes = memory(system.pids[follower]).resident
        results = []
        for _ in range(changes):
            results.append(_notify(system, follower, WAITS[title], clients, idle_bytes))
            say(f"{title}: {clients:,} clients notified in {results[-1].seconds:.2f} s")
        return results


def _shared_layer(options: Options, changes: int, base_dir: Path) -> Table:
    services = shared_layer.QUICK_SERVICES if options.quick else shared_layer.SERVICES
    say(f"changing a layer that {services} services share")
    with running(ours(free_first_port()), base_dir) as system:
        follower = (system.leader() + 1) % len(system.pids)
        url, pid = system.urls[follower], system.pids[follower]
        return shared_layer.table(shared_layer.measure(url, pid, services, changes), services)


def _notify(
    system: System, member: int, target: str, clients: int, idle_bytes: int
) -> Notification:
    pid, revision = system.pids[member], V3Cluster(system).revision()
    marker = f"changed-after-{revision}"
    # The value ends the last key, so that a client has read all keys when it sees the marker.
    put = Request("PUT", f"/v1/kv/{max(KEYS)}", VALUE[len(marker) :] + marker)
    leader = HttpApi(system.leader_url())
    with contextlib.closing(Waiters()) as waiters:
        waiters.connect(system.urls[member], f"{target}&revision={revision}", clients)
        wait_quiet([pid])
        waiting_bytes = memory(pid).resident
        cpu_before, started_at = load.cpu_seconds([pid]), time.monotonic()
        leader.send(put)
        waiters.receive(marker.encode())
        result = Notification(
            seconds=time.monotonic() - started_at,
            cpu_seconds=load.cpu_seconds([pid]) - cpu_before,
            waiting_bytes=(waiting_bytes - idle_bytes) / clients,
            peak_bytes=(memory(pid).peak - idle_bytes) / clients,
        )
    wait_quiet([pid])
    return result


def waiting_table(waits: Mapping[str, Sequence[Notification]], clients: int) -> Table:
    """Return the time and memory of each way to wait. Memory is that of the first change."""
    return Table(
        header=["method", "median s", "slowest s", "CPU µs", "KB while waiting", "KB at the peak"],
        rows=[
            [
                title,
                f"{median(each.seconds for each in changes):.2f}",
                f"{max(each.seconds for each in changes):.2f}",
                f"{median(each.cpu_seconds for each in changes) * 1e6 / clients:,.0f}",
                f"{changes[0].waiting_bytes / 1e3:.1f}",
                f"{changes[0].peak_bytes / 1e3:.1f}",
            ]
            for title, changes in waits.items()
        ],
        caption=f"{clients:,} clients wait at one follower. The time runs from a put until the "
        "last one has the new value. CPU and memory are per client, without socket buffers.",
    )


def waiting_goals(waits: Mapping[str, Sequence[Notification]], clients: int) -> list[Goal]:
    """Return the goals for the slowest change, and for the memory before the first one."""
    goals = []
    for title, changes in waits.items():
        seconds, size = max(each.seconds for each in changes), changes[0].waiting_bytes
        goals += [
            Goal(
                what=f"{PLAIN}notifying {clients:,} clients, {title}",
                wanted=f"at most {NOTIFY_SECONDS_GOAL:g} s",
                result=f"{seconds:.2f} s",
                met=seconds <= NOTIFY_SECONDS_GOAL,
            ),
            Goal(
                what=f"{PLAIN}memory per waiting client, {title}",
                wanted=f"at most {CLIENT_BYTES_GOAL / 1e3:g} KB",
                result=f"{size / 1e3:.1f} KB",
                met=size <= CLIENT_BYTES_GOAL,
            ),
        ]
    return goals
