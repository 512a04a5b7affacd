"""The CPU time of commands, and the memory of ``kvstore run``. Takes about half a minute."""

import os
import resource
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from bench import releases
from bench.comparison import ETCD, OURS, Comparison, alternating
from bench.figures import BenchError, Goal, Section
from bench.growth import running, section
from bench.parts import Options
from bench.processes import memory
from bench.systems import ours
from kvstore.version import PREVIOUS_VERSION

RUNS_PER_ROUND: Final = 5
CPU_FACTOR_MAX: Final = 0.6
RUN_MIB_MAX: Final = 30
RUN_SECONDS: Final = 7.0
"""Long enough to start the program, register it and send the first reports."""
KEY: Final = "config/shop/db/host"
COMMANDS: Final = {"put": ("put", KEY, "db1"), "get": ("get", KEY), "history": ("history", KEY)}
RUN: Final = ("run", "--prefix=config/shop/", "--service=shop", "--address=127.0.0.1:8080")
TEXT: Final = """\
Both releases are installed with pip, and their commands call the same node, as does `etcdctl`.
A time is the median of {runs} runs, and includes the start of Python. `run` supervises and
registers one program."""


def measure(options: Options, base_dir: Path) -> Section:
    """Run each command of both releases and of ``etcdctl`` against one node.

    Raises:
        BenchError: A release could not be installed, or a command failed.
    """
    builds = {OURS: releases.current(), PREVIOUS_VERSION: releases.previous()}
    programs = builds | {ETCD: "etcdctl"}
    runs = options.rounds * RUNS_PER_ROUND
    costs, sizes = Comparison(), Comparison()
    with running(ours(nodes=1), base_dir) as node:
        environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(base_dir),
            "KVSTORE_ENDPOINTS": node.urls[0],
            "ETCDCTL_ENDPOINTS": node.urls[0],
        }
        for row, arguments in COMMANDS.items():
            for name in alternating(list(builds if row == "history" else programs), runs):
                costs.add(row, name, _cpu_seconds([programs[name], *arguments], environment) * 1e3)
        for name, program in builds.items():
            sizes.add("`run`", name, _resident_bytes(program, environment) / 2**20)
    size = sizes.value("`run`")
    goals = [
        costs.at_most(
            "CPU time of a command, worst case", COMMANDS, PREVIOUS_VERSION, CPU_FACTOR_MAX
        ),
        Goal(
            what="memory of `run`",
            wanted=f"at most {RUN_MIB_MAX} MiB",
            result=f"{size:.1f} MiB",
            met=size <= RUN_MIB_MAX,
        ),
    ]
    etcdctl = subprocess.check_output(["etcdctl", "version"], text=True).split()[2]
    versions = [f"kvstore {PREVIOUS_VERSION}", f"etcdctl {etcdctl}"]
    tables = [costs.table("CPU ms", ".0f"), sizes.table("MiB", ".1f")]
    return section("start", "Commands", TEXT.format(runs=runs), versions, tables, goals)


def _cpu_seconds(command: Sequence[str], environment: dict[str, str]) -> float:
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    if result.returncode != 0:
        raise BenchError(f"{' '.join(command)} failed: {result.stderr.strip()}")
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def _resident_bytes(program: str, environment: dict[str, str]) -> int:
    with subprocess.Popen([program, *RUN, "--", "sleep", "60"], env=environment) as process:
        try:
            time.sleep(RUN_SECONDS)
            return memory(process.pid).resident
        finally:
            process.terminate()
