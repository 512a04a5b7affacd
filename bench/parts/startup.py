"""Startup time of the server and the CLI. Takes about 30 seconds.

The server is timed from process start, with no data, to the first acknowledged put. The CLI is
timed as a whole process against a running node.
"""

import shutil
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from bench import go
from bench.figures import BenchError, Goal, Section, Table
from bench.growth import both, post_until_ok, running, section
from bench.parts import Options, say
from bench.systems import System

ROUNDS: Final = 5
ROUNDS_QUICK: Final = 2
PUT: Final = b'{"key":"c3RhcnQ=","value":"MQ=="}'
KEY: Final = "start"
SERVE_SECONDS_MAX: Final = 0.6
GET_SECONDS_MAX: Final = 0.2
COMMAND_SECONDS_MAX: Final = 30.0

TEXT: Final = """\
The server is one node with no data, and its program files are in the page cache. It is timed
from process start to the first acknowledged put, with a connection attempt every 5 ms. The CLI
is timed from start to exit for a linearizable get of one key from a running node. The systems
alternate, and the table shows the median and range of {rounds} rounds.

etcd is a native binary; kvstore has to start a Python interpreter first."""


def measure(options: Options, base_dir: Path) -> Section:
    """Time the server and the CLI of both systems in turn.

    Raises:
        BenchError: A server did not start, or a command failed.
    """
    rounds = ROUNDS_QUICK if options.quick else ROUNDS
    systems = both()
    serve: dict[str, list[float]] = defaultdict(list)
    get: dict[str, list[float]] = defaultdict(list)
    for number in range(rounds):
        for system in systems if number % 2 == 0 else systems[::-1]:
            with running(system, base_dir):
                serve[system.name].append(_time_fresh_start(system))
                get[system.name].append(_run(_get_command(system)))
            say(
                f"startup: round {number + 1}: {system.name}: serve "
                f"{serve[system.name][-1]:.2f} s, get {get[system.name][-1]:.2f} s"
            )
    table = Table(
        header=["from start to", *(f"{system.name}, s" for system in systems)],
        rows=[
            ["first put acknowledged", *(_spread(serve[one.name]) for one in systems)],
            ["`get` finished", *(_spread(get[one.name]) for one in systems)],
        ],
    )
    goals = [
        _goal("`kvstore serve`, empty data, to the first put", serve, SERVE_SECONDS_MAX),
        _goal("`kvstore get`, the whole process", get, GET_SECONDS_MAX),
    ]
    text = TEXT.format(rounds=rounds)
    return section("startup", "Startup", text, systems, [table], [], goals)


def _time_fresh_start(system: System) -> float:
    """Restart a system with no data and return the seconds to its first put."""
    system.stop()
    shutil.rmtree(system.data_dirs[0])
    start = time.monotonic()
    system.restart(0)
    post_until_ok(system, "/v3/kv/put", PUT)
    return time.monotonic() - start


def _get_command(system: System) -> Sequence[str]:
    """Return the system's CLI command for a get."""
    program = [sys.executable, "-m", "kvstore.cli"] if system.name == "kvstore" else [go.etcdctl()]
    return [*program, "get", KEY, f"--endpoints={system.urls[0]}"]


def _run(command: Sequence[str]) -> float:
    start = time.monotonic()
    response = subprocess.run(
        command, capture_output=True, text=True, timeout=COMMAND_SECONDS_MAX, check=False
    )
    took = time.monotonic() - start
    if response.returncode != 0 or KEY not in response.stdout:
        raise BenchError(
            f"{' '.join(command)} failed: {response.stderr.strip() or response.stdout}"
        )
    return took


def _spread(values: Sequence[float]) -> str:
    return f"{statistics.median(values):.2f} ({min(values):.2f} to {max(values):.2f})"


def _goal(what: str, timings: dict[str, list[float]], most: float) -> Goal:
    median = statistics.median(timings["kvstore"])
    return Goal(what=what, wanted=f"under {most} s", result=f"{median:.2f} s", met=median < most)
