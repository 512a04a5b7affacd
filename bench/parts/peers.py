"""kvstore, etcd, ZooKeeper and NATS, each with its usual Go client. Takes about 3 minutes."""

import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import mean, median
from typing import Final

import msgspec

from bench import go, peer_systems
from bench.figures import BenchError, Goal, Section, Table
from bench.growth import running, section
from bench.parts import Options, plural, say
from bench.peer_systems import Cluster
from bench.processes import memory, wait_quiet
from bench.systems import System, etcd, ours

GRPC: Final = "kvstore gRPC"
REST: Final = "kvstore REST"
NATS: Final = "NATS"
PROGRAM: Final = go.PROGRAMS / "peers"
JVM_WARM_SECONDS: Final = 8
OTHERS: Final = ("etcd", "ZooKeeper", NATS)
FIGURES: Final = {
    "put": "puts/s",
    "get": "gets/s",
    "get_strong": "strongest gets/s",
    "p50": "one writer's p50 ms",
    "p99": "one writer's p99 ms",
    "memory": "MB per node",
}
RATE_GOALS: Final = (
    ("gRPC puts, beside NATS", "put", GRPC, 1.1),
    ("REST puts, beside NATS", "put", REST, 1.0),
    ("gRPC gets, beside NATS' possibly stale ones", "get", GRPC, 1.0),
)
COST_GOALS: Final = (
    ("one writer's latency", "p50", "ZooKeeper"),
    ("one writer's latency", "p50", NATS),
    ("memory per node after the load", "memory", "etcd"),
    ("memory per node after the load", "memory", NATS),
)
TEXT: Final = """\
The clients are etcd's `clientv3`, `net/http` for REST, `go-zookeeper` and `nats.go`. 64 callers are
spread over all nodes and 1,000 keys with values of 256 bytes, for {rounds} of {seconds} s. NATS has
`sync_interval: always`, so that it also syncs each write on a majority.

ZooKeeper's and NATS' gets may be stale. For the strongest gets, ZooKeeper calls `sync` first, and
NATS reads from the leader; neither confirms its leadership.

Memory is the mean of the three nodes after the last round. ZooKeeper and NATS keep only the last
version of a key. kvstore and etcd keep every version, because nothing compacts them here, and one
kvstore cluster holds the puts of both its clients. The data is therefore unequal; see
[Memory with equal data](#memory-with-equal-data)."""

type Results = Mapping[str, Sequence[Mapping[str, float]]]
"""The figures of each system, in round order. Only the last round has ``memory``."""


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
        wait_quiet([pid for _, cluster, _ in targets for pid in cluster.pids])
        for name, cluster, _ in targets:
            results[name][-1]["memory"] = mean(memory(pid).resident for pid in cluster.pids) / 1e6
    text = TEXT.format(rounds=plural(options.rounds, "round"), seconds=options.seconds)
    versions = [peer.version, zookeeper.version, nats.version]
    return section("peers", "Usual clients", text, versions, tables(results), goals(results))


def _cluster(system: System) -> Cluster:
    addresses = [url.removeprefix("http://") for url in system.urls]
    return Cluster(system.version, addresses, system.pids)


def _load(cluster: Cluster, client: str, seconds: int, *flags: str) -> dict[str, float]:
    command = [str(PROGRAM), f"-client={client}", f"-time={seconds}s", *flags, *cluster.addresses]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode == 0:
        figures = msgspec.json.decode(result.stdout, type=dict[str, float])
        if not figures["errors"]:
            return {"get_strong": figures["get"], **figures}
    raise BenchError(f"{cluster.version}: a call failed: {result.stderr.strip()}")


def _values(results: Results, figure: str, name: str) -> list[float]:
    return [figures[figure] for figures in results[name] if figure in figures]


def _ratio(results: Results, figure: str, name: str, peer: str) -> float:
    pairs = zip(_values(results, figure, name), _values(results, figure, peer), strict=True)
    return median(own / other for own, other in pairs)


def tables(results: Results) -> list[Table]:
    """Return a table of the figures, and one of kvstore's ratios to the other systems."""
    names = (GRPC, REST, *OTHERS)
    pairs = [(own, other) for own in (GRPC, REST) for other in OTHERS]
    medians, ratios = [], []
    for figure, title in FIGURES.items():
        style = ".2f" if figure in {"p50", "p99"} else ",.0f"
        medians.append([title, *(f"{median(_values(results, figure, n)):{style}}" for n in names)])
        ratios.append([title, *(f"{_ratio(results, figure, *pair):.2f}" for pair in pairs)])
    header = ["", *(f"{own.removeprefix('kvstore ')}/{other}" for own, other in pairs)]
    return [
        Table(header=["", *names], rows=medians),
        Table(header=header, rows=ratios, caption="Ratios of kvstore to the other systems."),
    ]


def goals(results: Results) -> list[Goal]:
    """Compare rates with NATS', and latency and memory with the systems that do best."""
    compared = []
    for what, figure, name, least in RATE_GOALS:
        ratio = _ratio(results, figure, name, NATS)
        wanted, result = f"at least {least:g} times NATS", f"{ratio:.2f} times NATS' rate"
        compared.append(Goal(what=what, wanted=wanted, result=result, met=ratio >= least))
    for title, figure, other in COST_GOALS:
        ratio = _ratio(results, figure, GRPC, other)
        theirs = f"{other}'" if other == NATS else f"{other}'s"
        what, result = f"{title}, beside {other}", f"{ratio:.2f} times {theirs}"
        compared.append(Goal(what=what, wanted=f"at most {theirs}", result=result, met=ratio <= 1))
    return compared
