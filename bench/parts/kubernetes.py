"""Kubernetes' load, beside the previous release and etcd. Takes about 3 minutes."""

from pathlib import Path
from statistics import mean
from typing import Final

import msgspec

from bench import go
from bench.comparison import ETCD, Comparison, alternating
from bench.figures import Goal, Section
from bench.growth import running, section
from bench.parts import Options, plural, say
from bench.processes import memory, wait_quiet
from bench.systems import etcd, ours, previous
from kvstore.version import PREVIOUS_VERSION

PROGRAM: Final = go.PROGRAMS / "pods"
PODS: Final = 10_000
PODS_QUICK: Final = 1_000
MEMORY: Final = "after the load"
TEXT: Final = """\
The client that kube-apiserver uses stores {pods:,} pods of 2 KiB with 32 callers, while it watches
each of their 200 namespaces. A list reads all pods in pages of 500. There are {rounds}, with new
clusters in each. Memory is the mean of the three nodes, and nothing is compacted."""


class _Phase(msgspec.Struct):
    name: str
    rate: float


def measure(options: Options, base_dir: Path) -> Section:
    """Run the load on a new cluster of each system in turn.

    Raises:
        BenchError: A system did not start, or a call failed.
    """
    go.build(go.ETCD_MODULE, "./pods", PROGRAM)
    pods = PODS_QUICK if options.quick else PODS
    systems = (ours(), previous(), etcd())
    rates, sizes = Comparison(), Comparison()
    for system in alternating(systems, options.rounds):
        with running(system, base_dir):
            phases = go.run(PROGRAM, (f"-pods={pods}", *system.urls), list[_Phase])
            wait_quiet(system.pids)
            sizes.add(MEMORY, system.name, mean(memory(p).resident for p in system.pids) / 2**20)
        for phase in phases:
            rates.add(phase.name, system.name, phase.rate)
        say(f"kubernetes: {system.name}: {', '.join(f'{each.rate:.1f}' for each in phases)}")
    worst = min(rates.ratio(row, ETCD) for row in rates.rows)
    goals = [
        Goal(
            what="Kubernetes' load, worst case",
            wanted="at least etcd's rate",
            result=f"{worst:.2f} times etcd's rate",
            met=worst >= 1,
        ),
        sizes.at_most("memory after Kubernetes' load", [MEMORY], PREVIOUS_VERSION, 1),
    ]
    return section(
        "kubernetes",
        "Load from Kubernetes",
        TEXT.format(pods=pods, rounds=plural(options.rounds, "round")),
        [system.version for system in systems],
        [rates.table("per second", ",.1f"), sizes.table("MiB per node", ".0f")],
        goals,
    )
