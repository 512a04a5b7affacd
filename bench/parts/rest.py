"""The REST requests of services, beside etcd and Consul. Takes about a minute per round."""

import contextlib
from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

from bench import load, rest_load
from bench.consul import Consul
from bench.disk import DiskWaiter, sync_seconds
from bench.figures import Goal, Section, Table
from bench.growth import running, section
from bench.load import Run
from bench.parts import Options, plural, say
from bench.processes import wait_quiet
from bench.rest_load import Cluster, V3Cluster
from bench.systems import etcd, free_first_port, ours, write_certificates


class Workload(NamedTuple):
    """A request, and kvstore's target rate relative to etcd's."""

    call: str
    title: str
    goal: float


WORKLOADS: Final = (
    Workload("get", "`GET /v1/kv/KEY`", 3),
    Workload("config", "`GET /v1/config`, 50 keys", 5),
    Workload("discover", "`GET /v1/services/web`, 20 instances", 3),
    # Last, because writes leave work in the background.
    Workload("put", "`PUT /v1/kv/KEY`", 3),
)
PLAIN: Final = "REST"
SECURE: Final = "REST with TLS and a token"
WARM_SECONDS: Final = 1

TEXT: Final = """\
64 connections are divided among the nodes. wrk sends HTTP/1.1 requests, each with a different
`traceparent` header. Gets and puts use 10,000 keys of 256 bytes, a configuration has 50 keys, and a
service has 20 instances. With TLS, the nodes also use mutual TLS, and the token may access only
these keys and services.

etcd gets the nearest JSON call: a range or a put. Consul gets its KV and health endpoints, whose
default reads skip the quorum round. Rates exclude the first half second, which has the TLS
handshakes. The range is that of the ratio over {rounds} of {seconds} s."""

type Runs = Mapping[tuple[str, str], Sequence[Run]]
"""Runs in round order, keyed by system and call."""


def measure(options: Options, base_dir: Path) -> Section:
    """Load the systems without and with TLS.

    Raises:
        BenchError: A program is missing, a system did not start, or a run was invalid.
    """
    load.wrk()
    tables: list[Table] = []
    all_goals: list[Goal] = []
    versions: list[str] = []
    for setting in (PLAIN, SECURE):
        with contextlib.ExitStack() as stack:
            clusters = _start(stack, base_dir, secure=setting == SECURE)
            runs = _take_turns(clusters, options, base_dir)
        tables += [table(runs, setting, peer.name) for peer in clusters[1:]]
        all_goals += goals(runs, setting)
        versions += [cluster.version for cluster in clusters]
    text = TEXT.format(rounds=plural(options.rounds, "round"), seconds=options.seconds)
    return section("rest", "REST", text, versions, tables, all_goals)


def _start(stack: contextlib.ExitStack, directory: Path, *, secure: bool) -> list[Cluster]:
    """Start and fill kvstore, etcd and, without TLS, Consul."""
    ca_file, flags = write_certificates(directory) if secure else ("", [])
    clusters: list[Cluster] = []
    for create in (ours, etcd):
        system = create(free_first_port(), extra=flags, ca_file=ca_file)
        say(f"starting {system.version}, three nodes{' with TLS' if secure else ''}")
        cluster = V3Cluster(stack.enter_context(running(system, directory)))
        if secure:
            cluster.enable_authentication()
        clusters.append(cluster)
    if not secure:
        consul = Consul()
        say(f"starting {consul.version}, three nodes")
        stack.callback(consul.stop)
        consul.start(directory)
        clusters.append(consul)
    for each in clusters:
        rest_load.fill(each)
        rest_load.run(each, "get", WARM_SECONDS, directory)
    return clusters


def _take_turns(clusters: Sequence[Cluster], options: Options, directory: Path) -> Runs:
    runs: dict[tuple[str, str], list[Run]] = defaultdict(list)
    disk = DiskWaiter(lambda: sync_seconds(directory / "disk"), options.rounds)
    for number in range(options.rounds):
        for workload in WORKLOADS:
            for cluster in clusters[:: -1 if number % 2 else 1]:
                if workload.call == "put":
                    disk.wait()
                run = rest_load.run(cluster, workload.call, options.seconds, directory)
                runs[cluster.name, workload.call].append(run)
                say(f"round {number + 1}: {cluster.name}: {workload.call}: {run.rate:,.0f}/s")
        for cluster in clusters:
            cluster.compact()
        wait_quiet([pid for cluster in clusters for pid in cluster.pids])
    return runs


def _ratios(runs: Runs, call: str, peer: str) -> list[float]:
    """Return each round's ratio of rates. A slow period of the machine affects both systems."""
    pairs = zip(runs["kvstore", call], runs[peer, call], strict=True)
    return [own.rate / other.rate for own, other in pairs]


def table(runs: Runs, setting: str, peer: str) -> Table:
    """Compare the rates and tail latencies with another system's. The caption reports errors."""
    names = ("kvstore", peer)
    rows = []
    for workload in WORKLOADS:
        sides = [runs[name, workload.call] for name in names]
        ratios = _ratios(runs, workload.call, peer)
        rows.append(
            [
                workload.title,
                *(f"{median(run.rate for run in side):,.0f}" for side in sides),
                f"**{median(ratios):.2f}**",
                f"{min(ratios):.2f}–{max(ratios):.2f}",
                *(f"{median(run.p99_us for run in side) / 1000:.1f}" for side in sides),
            ]
        )
    caption = f"{setting}: compared with {peer}."
    for name in names:
        if errors := sum(run.errors for each in WORKLOADS for run in runs[name, each.call]):
            caption += f" {name} had {plural(errors, 'error')}."
    header = ["workload", "kvstore/s", f"{peer}/s", "ratio", "range"]
    return Table(header=[*header, "kvstore p99 ms", f"{peer} p99 ms"], rows=rows, caption=caption)


def goals(runs: Runs, setting: str) -> list[Goal]:
    """Return each workload's goal, relative to etcd."""
    ratios = {each: median(_ratios(runs, each.call, "etcd")) for each in WORKLOADS}
    return [
        Goal(
            what=f"{setting}: {workload.title}",
            wanted=f"at least {workload.goal:g} times etcd",
            result=f"{ratio:.2f} times etcd's rate",
            met=ratio >= workload.goal,
        )
        for workload, ratio in ratios.items()
    ]
