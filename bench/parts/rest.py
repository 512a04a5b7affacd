"""The REST requests of services, beside etcd and Consul. Takes about 80 s per round."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import median
from typing import Final

import msgspec

from bench import load, rest_load, rounds
from bench.consul import Consul
from bench.disk import DiskWaiter, sync_seconds
from bench.figures import Goal, Section, Table
from bench.growth import raise_file_limit, running
from bench.http_api import HttpApi, Request
from bench.load import Run
from bench.machine import machine, measured_on
from bench.parts import Options, say
from bench.parts.secure import write_certificates
from bench.processes import memory, wait_quiet
from bench.rest_load import CALLS, KEYS, PREFIX, VALUE, Cluster, V3Cluster
from bench.systems import System, etcd, free_first_port, ours
from bench.waiters import Waiters


class Comparison(msgspec.Struct, frozen=True):
    """A kvstore workload and its target, relative to a workload of another system."""

    title: str
    call: str
    goal: float | None = None
    other_call: str = ""
    """The other system's workload, if its name differs from ``call``."""


COMPARISONS: Final = {
    "etcd": (
        Comparison("`GET /v1/kv/KEY`", "get", 3),
        Comparison("`PUT /v1/kv/KEY`", "put", 3),
        Comparison("`GET /v1/config`, 50 keys", "config", 5),
        Comparison("`GET /v1/services/web`, 20 instances", "discover", 3),
        Comparison("heartbeat, `PUT /v1/services/…?ttl=`", "heartbeat", 2),
    ),
    "Consul": (
        Comparison("get, beside Consul's default read", "get", 1),
        Comparison("get, beside Consul's consistent read", "get", 1, "consistent get"),
        Comparison("put, beside Consul's", "put", 1),
        Comparison("50 keys, beside Consul's default read", "config"),
        Comparison("20 instances, beside Consul's default read", "discover"),
    ),
}
PLAIN: Final = "REST: "
SECURE: Final = "REST with TLS and a token: "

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
Each system runs three nodes on this machine. wrk (one thread, 64 connections) sends requests to
the leader, each with a different `traceparent` header. There are 50 keys of 256 bytes, and 20
instances of one service. A kvstore node uses one core, while etcd and Consul use all.

etcd gets the nearest JSON call: a range, a put or a lease keep-alive. Consul gets `/v1/kv/KEY`,
`/v1/kv/PREFIX?recurse` and `/v1/health/service/web?passing`. Reads of kvstore and etcd are
linearizable. Consul's default reads skip the quorum round, and its `?consistent` reads do not.
Its heartbeats stay on the local agent, so they are not compared. With TLS, the nodes also use
mutual TLS, and the token belongs to a user who may access only these keys and services.

The systems stay running and are loaded in alternating order, for {rounds} rounds of {seconds} s.
Rates and CPU times exclude the first half second of each run, which includes the TLS handshakes.
Rates are medians over the rounds, and each ratio is the median of the per-round ratios. A run is
invalid if more than 1% of its requests fail, its writes were not applied, a sampled response lacks
its data, or the responses are smaller than that sample.

The {clients:,} waiting clients each have a plain connection to one follower of a new cluster, and
wait on the 50 keys. The time runs from the start of a put until the last client has the new value;
a long poll returns all 50 keys. Memory is the growth of the follower's resident memory, and
excludes the kernel's socket buffers."""

Runs = Mapping[tuple[str, str], Sequence[Run]]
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
    clients = QUICK_CLIENTS if options.quick else CLIENTS
    raise_file_limit(clients + SPARE_FILES)
    tables: list[Table] = []
    goals: list[Goal] = []
    clusters: list[Cluster] = []
    text = [TEXT.format(rounds=options.rounds, seconds=options.seconds, clients=clients)]
    for where, name in ((PLAIN, "plain"), (SECURE, "secure")):
        directory = base_dir / name
        directory.mkdir()
        with contextlib.ExitStack() as stack:
            clusters = _start(stack, options, directory, secure=where == SECURE)
            runs = _take_turns(clusters, options, directory)
        for other in COMPARISONS:
            results = paired(runs, other)
            tables += rounds.tables(results, ("kvstore", other), where)
            goals += rounds.goals(results, ("kvstore", other), where)
            text += [where + note for note in rounds.moved(results)]
    changes = min(options.rounds, CHANGES_MAX)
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
        rest_load.run(each, "get", options.seconds, directory)
    return clusters


def _take_turns(clusters: Sequence[Cluster], options: Options, directory: Path) -> Runs:
    runs: dict[tuple[str, str], list[Run]] = {}
    disk = DiskWaiter(lambda: sync_seconds(directory / "disk"), options.rounds)
    pids = [pid for cluster in clusters for pid in cluster.pids]
    for number in range(options.rounds):
        order = clusters if number % 2 == 0 else clusters[::-1]
        for name in ("get", "consistent get", "config", "discover", "heartbeat", "put"):
            for cluster in (each for each in order if name in CALLS[each.name]):
                if name == "put":
                    disk.wait()
                run = rest_load.run(cluster, name, options.seconds, directory)
                runs.setdefault((cluster.name, name), []).append(run)
                say(f"round {number + 1}: {cluster.name}: {name}: {rounds.describe(run)}")
        for cluster in order:
            cluster.compact()
        wait_quiet(pids)
    return runs


def paired(runs: Runs, other: str) -> rounds.Results[Comparison]:
    """Pair kvstore's runs with those of another system."""
    return {
        each: {
            "kvstore": runs["kvstore", each.call],
            other: runs[other, each.other_call or each.call],
        }
        for each in COMPARISONS[other]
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
        caption=f"Time to notify {clients:,} clients, and the member's CPU and memory per client.",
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
