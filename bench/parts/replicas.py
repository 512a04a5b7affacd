"""The leader's CPU per put with 10,000 watchers on two read replicas. Takes 30 s per round."""

import contextlib
import statistics
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from bench import generator
from bench.figures import BenchError, Goal, Section, Table
from bench.generator import Watch
from bench.growth import raise_file_limit, running, section
from bench.parts import Options, say
from bench.processes import wait_quiet
from bench.systems import READY_SECONDS, STOP_SECONDS, System, ours
from kvstore.cli.serve.cluster_nodes import HOST, LocalNode, check_ports, plan
from kvstore.cli.serve.processes import NodeProcess, stop_all
from kvstore.client import Client
from kvstore.errors import KvError

FIRST_PORT: Final = 18_400
REPLICA_PORTS: Final = (18_700, 18_800)
WATCHERS: Final = 10_000
WATCHERS_QUICK: Final = 200
RATE: Final = 100
SECONDS_MIN: Final = 8
"""Long enough for a replica that cannot keep up to become stale."""
CONNECTIONS: Final = 16
GOAL_RATIO: Final = 1.5

TEXT: Final = """\
Three voters and two read replicas run on this machine. The generator (`bench/generator`) puts
{rate} keys per second through the leader. In every other run, {watchers:,} watchers follow the
prefix of these keys, each over its own connection and half on each replica, so every put becomes
{watchers:,} events. CPU time is measured from the first put to the last event. Values are medians
of {rounds} rounds of {seconds} s. etcd's learners do not serve watches.

If the replicas saturate the machine's cores, puts reach the leader in batches, which lowers its CPU
per put. A replica that is starved of CPU for five seconds closes its watchers, which counts as an
error."""


class Turn(NamedTuple):
    """One run, and the position of the leader in its CPU times."""

    run: Watch
    leader: int

    @property
    def leader_us(self) -> float:
        """The leader's CPU time per put."""
        return self.run.cpu_us[self.leader] / self.run.puts.done

    @property
    def replicas_us(self) -> float:
        """The CPU time of both replicas per put."""
        return sum(self.run.cpu_us[-len(REPLICA_PORTS) :]) / self.run.puts.done

    @property
    def faults(self) -> int:
        """Failed puts, closed watchers, and missing, duplicate or unexpected events."""
        run = self.run
        return run.puts.errors + run.ended + run.missing + run.duplicates + run.strange


def measure(options: Options, base_dir: Path) -> Section:
    """Load one cluster alternately without and with watchers.

    Raises:
        BenchError: The cluster did not start, or the generator failed.
    """
    generator.build()
    watchers = WATCHERS_QUICK if options.quick else WATCHERS
    seconds = options.seconds if options.quick else max(options.seconds, SECONDS_MIN)
    raise_file_limit(watchers + 1_000)
    system = ours(FIRST_PORT, nodes=3)
    turns: dict[int, list[Turn]] = {0: [], watchers: []}
    with running(system, base_dir), _replicas(system, base_dir / system.name) as replicas:
        pids = [*system.pids, *replicas.values()]
        for number in range(options.rounds):
            for count in sorted(turns, reverse=number % 2 == 1):
                wait_quiet(pids)
                leader = system.leader()
                run = generator.watch(
                    system.urls[leader],
                    RATE,
                    seconds,
                    CONNECTIONS,
                    count,
                    pids,
                    [*replicas],
                )
                turn = Turn(run, leader)
                turns[count].append(turn)
                say(
                    f"replicas: {count:,} watchers: {turn.leader_us:.0f} µs per put on the leader, "
                    f"{run.missing} events missing, {run.ended} watchers closed"
                )
    text = TEXT.format(rate=RATE, watchers=watchers, rounds=options.rounds, seconds=seconds)
    runs = turns[0], turns[watchers]
    return section("replicas", "Read replicas", text, [system], [table(runs)], [], [goal(*runs)])


@contextlib.contextmanager
def _replicas(system: System, directory: Path) -> Iterator[dict[str, int]]:
    """Add and start the replicas, and yield their PIDs by client URL."""
    nodes = plan(directory / "replicas", REPLICA_PORTS, [port + 1 for port in REPLICA_PORTS])
    check_ports(nodes)
    children: dict[str, NodeProcess] = {}
    try:
        for node in nodes:
            with Client(system.urls) as client:
                client.member_add([node.peer_url], replica=True)
            children[node.client_url] = _start(node, system.peer_ports[0])
            _wait_ready(node, children[node.client_url])
        yield {url: child.pid for url, child in children.items()}
    finally:
        stop_all(list(children.values()), seconds=STOP_SECONDS)


def _start(node: LocalNode, contact_port: int) -> NodeProcess:
    name = f"replica-{node.name}"
    arguments = [
        *(sys.executable, "-m", "kvstore.cli", "serve"),
        f"--name={name}",
        f"--data-dir={node.data_dir.absolute()}",
        f"--listen-client-urls={node.client_url}",
        f"--advertise-client-urls={node.client_url}",
        f"--listen-peer-urls={node.peer_url}",
        f"--initial-advertise-peer-urls={node.peer_url}",
        f"--initial-cluster=voter=http://{HOST}:{contact_port},{name}={node.peer_url}",
        "--initial-cluster-state=existing",
    ]
    return NodeProcess(name, arguments, node.log_path)


def _wait_ready(node: LocalNode, child: NodeProcess) -> None:
    deadline = time.monotonic() + READY_SECONDS
    while child.is_alive() and time.monotonic() < deadline:
        with contextlib.suppress(KvError), Client([node.client_url], timeout=1) as client:
            status = client.status()
            if status.isReplica and not status.errors:
                return
        time.sleep(0.1)
    raise BenchError(f"{child.name} did not become ready:\n{child.log_tail()}")


def _leader_us(turns: Sequence[Turn]) -> float:
    return statistics.median(turn.leader_us for turn in turns)


def table(runs: Sequence[Sequence[Turn]]) -> Table:
    """Tabulate the results with one row per number of watchers."""
    header = ["watchers", "leader's CPU µs per put", "replicas' CPU µs per put", "events/s"]
    rows = [
        [
            f"{turns[0].run.watchers:,}",
            f"{_leader_us(turns):,.0f}",
            f"{statistics.median(turn.replicas_us for turn in turns):,.0f}",
            f"{statistics.median(turn.run.rate for turn in turns):,.0f}",
            str(sum(turn.faults for turn in turns)),
        ]
        for turns in runs
    ]
    return Table(header=[*header, "errors"], rows=rows)


def goal(unwatched: Sequence[Turn], watched: Sequence[Turn]) -> Goal:
    """Compare the leader's CPU per put with the goal. Any lost event fails it."""
    ratio = _leader_us(watched) / _leader_us(unwatched)
    return Goal(
        what=f"the leader's CPU per put with {watched[0].run.watchers:,} watchers on two replicas",
        wanted=f"at most {GOAL_RATIO:g} times that without watchers",
        result=f"{ratio:.2f} times",
        met=ratio <= GOAL_RATIO and not any(turn.faults for turn in watched),
    )
