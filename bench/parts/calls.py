"""The CPU time of small gRPC calls, beside the previous release and etcd. Takes about 2 minutes."""

from pathlib import Path
from typing import Final

import msgspec

from bench import go
from bench.comparison import Comparison, alternating
from bench.figures import Section
from bench.fleet_stores import EtcdData
from bench.growth import running, section
from bench.load import cpu_seconds
from bench.parts import Options, plural, say
from bench.systems import System, etcd, ours, previous
from kvstore.version import PREVIOUS_VERSION

PROGRAM: Final = go.PROGRAMS / "calls"
CPU_FACTOR_MAX: Final = 1.15
SECONDS: Final = 1
WITHOUT_TOKEN: Final = {
    "put": ("-call=put",),
    "get": ("-call=get",),
    "get with a deadline": ("-call=get", "-deadline"),
    "get with a trace": ("-call=get", "-trace"),
    "Kubernetes' transaction": ("-call=txn",),
    "watch event, 20 watchers": ("-call=watch",),
}
WITH_TOKEN: Final = {
    "get with a token": ("-call=get",),
    "get with all three": ("-call=get", "-deadline", "-trace"),
}
TEXT: Final = """\
etcd's Go client has 50 callers on one connection to a single node, for {rounds} of {seconds} s.
They use 1,000 keys with values of 256 bytes. The time of a watch event includes its share of
the put."""


class _Run(msgspec.Struct):
    count: int
    seconds: float


def measure(options: Options, base_dir: Path) -> Section:
    """Run each workload on the systems in turn, first without authentication and then with it.

    Raises:
        BenchError: A system did not start, or a call failed.
    """
    go.build(go.ETCD_MODULE, "./calls", PROGRAM)
    costs, rates = Comparison(), Comparison()
    with (
        running(ours(nodes=1), base_dir) as own,
        running(previous(nodes=1), base_dir) as former,
        running(etcd(nodes=1), base_dir) as peer,
    ):
        systems = (own, former, peer)

        def compare(row: str, flags: tuple[str, ...], tokens: dict[System, str]) -> None:
            for system in alternating(systems, options.rounds):
                before = cpu_seconds(system.pids)
                arguments = (f"-time={SECONDS}s", f"-token={tokens.get(system, '')}", *flags)
                run = go.run(PROGRAM, (*arguments, *system.urls), _Run)
                costs.add(row, system.name, (cpu_seconds(system.pids) - before) / run.count * 1e6)
                rates.add(row, system.name, run.count / run.seconds)
            say(f"calls: {row}: {costs.ratio(row, former.name):.2f} times {former.name}'s time")

        for row, flags in WITHOUT_TOKEN.items():
            compare(row, flags, {})
        tokens = {system: EtcdData(system).add_service("app") for system in systems}
        for row, flags in WITH_TOKEN.items():
            compare(row, flags, tokens)
    what = "CPU time of a small gRPC call, worst case"
    return section(
        "calls",
        "Small gRPC calls",
        TEXT.format(rounds=plural(options.rounds, "round"), seconds=SECONDS),
        [system.version for system in systems],
        [costs.table("CPU µs per call", ".1f"), rates.table("calls per second", ",.0f")],
        [costs.at_most(what, costs.rows, PREVIOUS_VERSION, CPU_FACTOR_MAX)],
    )
