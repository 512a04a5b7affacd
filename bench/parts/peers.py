"""kvstore, etcd, ZooKeeper and NATS, each with its usual Go client. Takes about 6 minutes."""

from __future__ import annotations

import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import median
from typing import Final, TypeAlias

import msgspec

from bench import go, peer_systems
from bench.figures import BenchError, Goal, Section, Table
from bench.growth import running
from bench.machine import machine, measured_on
from bench.parts import Options, say
from bench.peer_systems import Cluster
from bench.systems import System, etcd, ours

GRPC: Final = "kvstore gRPC"
REST: Final = "kvstore REST"
NATS: Final = "NATS"
PROGRAM: Final = go.PROGRAMS / "peers"
JVM_WARM_SECONDS: Final = 15
RATE_GOALS: Final = {GRPC: 1.1, REST: 1.0}
CAPTIONS: Final = {
    "put": "Puts per second, 64 callers.",
    "get": "Gets per second, 64 callers. ZooKeeper's and NATS' may be stale.",
    "get_strong": "Gets per second with each system's strongest consistency. ZooKeeper calls "
    "`sync` first, and NATS reads from the leader; neither confirms its leadership.",
    "p50": "Median put latency of one caller, in ms.",
    "p99": "99th percentile of that latency, in ms.",
}
TEXT: Final = """\
Each system has three nodes, and 1,000 keys with values of 256 bytes. The clients are etcd's
`clientv3`, `net/http` for REST, `go-zookeeper` and `nats.go`. The 64 callers are spread over all
nodes, and the single caller visits the nodes in turn. Ratios are medians over {rounds} rounds.

All four systems sync a write on a majority before they acknowledge it. NATS' key-value store needs
`sync_interval: always` for that, which is set here. kvstore and etcd keep every version of a key,
and their reads are linearizable. ZooKeeper and NATS keep only the last version."""

Results: TypeAlias = Mapping[str, Sequence[Mapping[str, float]]]
"""The figures of each system, in round order."""


def measure(options: Options, base_dir: Path) -> Section:
    """Load the systems in turn. The idle ones stay up, because a pause would cause elections.

    Raises:
        BenchError: A system did not start, or a call failed.
    """
    go.build(peer_systems.SOURCES, ".", PROGRAM)
    with (
        running(ours(), base_dir) as own,
        running(etcd(), base_dir) as peer,
        peer_systems.zookeeper(base_dir) as zookeeper,
        peer_systems.nats(base_dir) as nats,
    ):
        targets = [
            (GRPC, _cluster(own), "etcd"),
            (NATS, nats, "nats"),
            (REST, _cluster(own), "rest"),
            ("ZooKeeper", zookeeper, "zookeeper"),
            ("etcd", _cluster(peer), "etcd"),
        ]
        for _, cluster, client in targets:
            seconds = JVM_WARM_SECONDS if cluster is zookeeper and not options.quick else 1
            _load(cluster, client, seconds, "-prepare")
        results: dict[str, list[dict[str, float]]] = {name: [] for name, _, _ in targets}
        for number in range(1, options.rounds + 1):
            for name, cluster, client in targets:
                figures = _load(cluster, client, options.seconds)
                results[name].append(figures)
                say(f"round {number}: {name}: {figures['put']:,.0f}/s, {figures['p50']:.2f} ms")
            targets.reverse()
    return Section(
        part="peers",
        title="Usual clients",
        text=TEXT.format(rounds=options.rounds),
        measured_on=measured_on([own.version, peer.version, zookeeper.version, nats.version]),
        machine=machine(),
        tables=[_table(results, figure) for figure in CAPTIONS],
        goals=_goals(results),
    )


def _cluster(system: System) -> Cluster:
    addresses = [url.removeprefix("http://") for url in system.urls]
    return Cluster(system.version, addresses)


def _load(cluster: Cluster, client: str, seconds: int, *flags: str) -> dict[str, float]:
    command = [str(PROGRAM), f"-client={client}", f"-time={seconds}s", *flags, *cluster.addresses]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode == 0:
        figures = msgspec.json.decode(result.stdout, type=dict[str, float])
        if not figures["errors"]:
            return {"get_strong": figures["get"], **figures}
    raise BenchError(f"{cluster.version}: a call failed: {result.stderr.strip()}")


def _ratio(results: Results, figure: str, name: str, peer: str) -> float:
    pairs = zip(results[name], results[peer], strict=True)
    return median(own[figure] / other[figure] for own, other in pairs)


def _table(results: Results, figure: str) -> Table:
    style = ".2f" if figure in {"p50", "p99"} else ",.0f"
    rows = []
    for name in (GRPC, REST, "etcd", "ZooKeeper", NATS):
        values = [figures[figure] for figures in results[name]]
        spread = f"{min(values):{style}} to {max(values):{style}}"
        ratios = [f"{_ratio(results, figure, own, name):.2f}" for own in (GRPC, REST)]
        rows.append([name, f"{median(values):{style}}", spread, *ratios])
    header = ["system", "median", "spread", f"{GRPC} / system", f"{REST} / system"]
    return Table(header=header, rows=rows, caption=CAPTIONS[figure])


def _goals(results: Results) -> list[Goal]:
    goals = []
    for name, rate_min in RATE_GOALS.items():
        rate, latency = _ratio(results, "put", name, NATS), _ratio(results, "p50", name, NATS)
        goals += [
            Goal(
                what=f"{name} with a Go client: put, 64 callers",
                wanted=f"at least {rate_min:g} times NATS",
                result=f"{rate:.2f} times NATS' rate",
                met=rate >= rate_min,
            ),
            Goal(
                what=f"{name} with a Go client: put, 1 caller",
                wanted="at most NATS' median latency",
                result=f"{latency:.2f} times NATS' latency",
                met=latency <= 1,
            ),
        ]
    return goals
