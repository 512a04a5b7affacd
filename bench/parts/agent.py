"""Blocking queries at one ``kvstore agent``. Takes about 30 s."""

import base64
import contextlib
import subprocess
import sys
import time
from pathlib import Path
from statistics import median
from typing import Final

from bench import load, rest_load
from bench.figures import BenchError, Goal, Section, Table
from bench.growth import raise_file_limit, running
from bench.http_api import HttpApi, Request
from bench.machine import machine, measured_on
from bench.parts import Options, say
from bench.parts.rest import CHANGES_MAX, NOTIFY_SECONDS_GOAL, QUICK_CLIENTS, SPARE_FILES
from bench.processes import wait_quiet
from bench.rest_load import KEYS, PREFIX, VALUE, V3Cluster
from bench.systems import System, free_first_port, ours
from bench.waiters import Waiters

CLIENTS: Final = 5_000
PING: Final = "/v1/agent/self"
WAITS: Final = {
    "one key": f"/v1/kv/{max(KEYS)}?wait=5m",
    "50 keys, with `recurse`": f"/v1/kv/{PREFIX}?recurse&wait=5m",
}
TEXT: Final = """\
{clients:,} clients each have a connection to one agent of a three-node cluster, and send the same
blocking query. The time runs from the start of a put at the leader until the last client has the
new value. Values have 256 bytes. CPU time is the agent's, for all clients together."""


def measure(options: Options, base_dir: Path) -> Section:
    """Measure how long one change takes to reach all blocking queries.

    Raises:
        BenchError: A process did not start, or a client was not notified.
    """
    clients = QUICK_CLIENTS if options.quick else CLIENTS
    raise_file_limit(clients + SPARE_FILES)
    rows, goals = [], []
    with running(ours(free_first_port()), base_dir) as system, contextlib.ExitStack() as stack:
        rest_load.fill(V3Cluster(system))
        url, pid = _start_agent(stack, system, base_dir)
        for title, target in WAITS.items():
            changes = range(min(options.rounds, CHANGES_MAX))
            times, cpu = zip(
                *(_notify(system, url, pid, target, clients) for _ in changes), strict=True
            )
            say(f"{title}: {clients:,} queries woke in {median(times):.2f} s")
            rows.append([title, f"{median(times):.2f}", f"{max(times):.2f}", f"{median(cpu):.2f}"])
            goals.append(
                Goal(
                    what=f"Agent: waking {clients:,} blocking queries, {title}",
                    wanted=f"at most {NOTIFY_SECONDS_GOAL:g} s",
                    result=f"{max(times):.2f} s",
                    met=max(times) <= NOTIFY_SECONDS_GOAL,
                )
            )
    table = Table(
        header=["query", "median s", "slowest s", "CPU s"],
        rows=rows,
        caption=f"Time to wake {clients:,} blocking queries.",
    )
    return Section(
        part="agent",
        title="The Consul agent",
        text=TEXT.format(clients=clients),
        measured_on=measured_on([system.version]),
        machine=machine(),
        tables=[table],
        goals=goals,
    )


def _start_agent(stack: contextlib.ExitStack, system: System, base_dir: Path) -> tuple[str, int]:
    options = [f"--endpoints={','.join(system.urls)}", f"--data-dir={base_dir / 'agent'}"]
    command = [sys.executable, "-m", "kvstore", "agent", "--listen=127.0.0.1:0", *options]
    process = stack.enter_context(subprocess.Popen(command, stderr=subprocess.PIPE, text=True))
    stack.callback(process.kill)
    assert process.stderr is not None, "stderr is a pipe"
    line = process.stderr.readline()
    if "is listening on" not in line:
        raise BenchError(f"the agent did not start: {line}")
    return f"http://{line.split()[-1]}", process.pid


def _notify(system: System, url: str, pid: int, target: str, clients: int) -> tuple[float, float]:
    """Return the elapsed time and the agent's CPU time for one change."""
    revision = V3Cluster(system).revision()
    # Whole groups of three bytes have the same Base64 form whatever follows them.
    marker = f"changed-{revision:010}"
    put = Request("PUT", f"/v1/kv/{max(KEYS)}", marker + VALUE[len(marker) :])
    leader = HttpApi(system.leader_url())
    with contextlib.closing(Waiters()) as waiters:
        waiters.connect(url, f"{target}&index={revision}", clients, PING)
        wait_quiet([pid])
        cpu_before, started_at = load.cpu_seconds([pid]), time.monotonic()
        leader.send(put)
        waiters.receive(base64.b64encode(marker.encode()))
        return time.monotonic() - started_at, load.cpu_seconds([pid]) - cpu_before
