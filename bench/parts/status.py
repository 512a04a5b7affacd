"""The cost of one service's rollout status as the fleet around it grows. Takes about a minute."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median
from typing import Final

from bench.figures import BenchError, Goal, Section, Table
from bench.growth import running, section
from bench.load import cpu_seconds
from bench.parts import Options
from bench.systems import FILL_CLIENTS, System, free_first_port, ours
from kvstore import types as t
from kvstore.client import Client
from kvstore.types import calls

FLEETS: Final = (1_000, 10_000)
SERVICE_SIZE: Final = 20
REQUESTS: Final = 1_000
GROWTH_MAX: Final = 1.5
PREFIXES: Final = ("config/app007/", "config/app007")
TEXT: Final = f"""\
Each fleet reports to its own node. Every service has {SERVICE_SIZE} instances, which read a shared
prefix and their own. A client lists one service, as `kvstore rollout status` does. The instances
send no renewals during the run, so the node's CPU time is that of the listing alone."""


def measure(options: Options, base_dir: Path) -> Section:
    """List one service in a small and a large fleet, alternately.

    Raises:
        BenchError: A node did not start, or a listing is incomplete.
    """
    rows, goals = [], []
    with (
        running(ours(free_first_port(), nodes=1), base_dir / "small") as small,
        running(ours(free_first_port(), nodes=1), base_dir / "large") as large,
    ):
        for system, instances in zip((small, large), FLEETS, strict=True):
            _report(system, instances)
        for prefix in PREFIXES:
            pairs = [(_cpu(small, prefix), _cpu(large, prefix)) for _ in range(options.rounds)]
            growth = median(in_large / in_small for in_small, in_large in pairs)
            costs = [f"{median(each) * 1e6:,.0f}" for each in zip(*pairs, strict=True)]
            rows.append([f"`{prefix}`", *costs, f"{growth:.2f}"])
            goals.append(
                Goal(
                    what=f"status of `{prefix}` in a fleet ten times as large",
                    wanted=f"at most {GROWTH_MAX:g} times the CPU time",
                    result=f"{growth:.2f} times the CPU time",
                    met=growth <= GROWTH_MAX,
                )
            )
    header = ["prefix", *(f"{instances:,} instances" for instances in FLEETS), "ratio"]
    table = Table(header=header, rows=rows, caption="CPU time per listing, in µs.")
    return section("status", "Rollout status", TEXT, [small], [table], [], goals)


def _report(system: System, instances: int) -> None:
    def report_every(first: int) -> None:
        with Client(system.urls) as client:
            for number in range(first, instances, FILL_CLIENTS):
                prefixes = [b"config/common/", b"config/app%03d/" % (number // SERVICE_SIZE)]
                reporter = t.Reporter(prefixes, f"instance-{number}", "first")
                client.call(calls.CONFIG_REPORT, t.ConfigReportRequest(reporter, 1, ttl=300))

    with ThreadPoolExecutor(FILL_CLIENTS) as clients:
        list(clients.map(report_every, range(FILL_CLIENTS)))


def _cpu(system: System, prefix: str) -> float:
    request = t.RolloutStatusRequest(prefix.encode())
    with Client(system.urls) as client:
        listed = len(client.call(calls.ROLLOUT_STATUS, request).instances)
        if listed != SERVICE_SIZE:
            raise BenchError(f"{prefix} has {listed} instances; expected {SERVICE_SIZE}")
        before = cpu_seconds(system.pids)
        for _ in range(REQUESTS):
            client.call(calls.ROLLOUT_STATUS, request)
        return (cpu_seconds(system.pids) - before) / REQUESTS
