"""Starting and loading the baseline stores, Redis and PySyncObj."""

from __future__ import annotations

import csv
import importlib.metadata
import importlib.util
import re
import select
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import IO, Final

import msgspec

from bench.figures import BenchError
from bench.load import Run
from bench.pysyncobj_node import END_SECONDS_MAX, Status
from bench.systems import KEYS, VALUE
from kvstore.cli.serve.cluster_nodes import HOST
from kvstore.cli.serve.processes import NodeProcess, stop_all

CONNECTIONS: Final = 64
READY_SECONDS: Final = 30.0
SLOWER_MAX: Final = 10
WARM_PUTS: Final = 5_000

_SET_CALLS: Final = re.compile(r"cmdstat_set:calls=(\d+)")
_FAILED: Final = re.compile(r"cmdstat_set:.*?rejected_calls=(\d+),failed_calls=(\d+)")
_TRUNCATION_MESSAGE: Final = "truncating already-applied log entries"


class Redis:
    """A Redis server that syncs its append-only file before responding."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._children: list[NodeProcess] = []
        self._per_second = 0.0
        self.version = f"Redis {_redis_version()}"

    @property
    def pids(self) -> list[int]:
        """The server's process."""
        return [child.pid for child in self._children]

    def start(self, base_dir: Path) -> None:
        """Start the server with no data and estimate its throughput.

        Raises:
            BenchError: Redis did not start or is not configured to sync every write.
        """
        directory = base_dir / "redis"
        directory.mkdir()
        options = ["--appendonly", "yes", "--appendfsync", "always", "--save", ""]
        place = ["--bind", HOST, "--port", str(self._port), "--dir", str(directory.absolute())]
        arguments = ["redis-server", *place, *options]
        self._children = [NodeProcess("redis", arguments, base_dir / "redis.log")]
        deadline = time.monotonic() + READY_SECONDS
        while "aof_enabled:1" not in self._try_command("INFO persistence"):
            if not self._children[0].is_alive() or time.monotonic() > deadline:
                log_tail = self._children[0].log_tail()
                raise BenchError(f"Redis did not start on port {self._port}:\n{log_tail}")
            time.sleep(0.05)
        if "always" not in self._command("CONFIG GET appendfsync"):
            raise BenchError("Redis does not sync each write (CONFIG GET appendfsync)")
        self._per_second = self._put(WARM_PUTS, READY_SECONDS).rate

    def put(self, seconds: int) -> Run:
        """Send puts over 64 connections for about ``seconds``; redis-benchmark only takes a count.

        Raises:
            BenchError: redis-benchmark failed, or Redis applied fewer puts than were sent.
        """
        puts = max(round(self._per_second * seconds), CONNECTIONS)
        # The count comes from the previous run's rate, and the machine may have slowed down since.
        run = self._put(puts, SLOWER_MAX * seconds + READY_SECONDS)
        self._per_second = run.rate
        return run

    def _put(self, puts: int, seconds_max: float) -> Run:
        before = self._command("INFO commandstats")
        options = [*("-t", "set"), *("-d", str(len(VALUE))), *("-r", str(KEYS)), "--csv"]
        place = [*("-h", HOST), *("-p", str(self._port)), *("-c", str(CONNECTIONS))]
        response = subprocess.run(
            ["redis-benchmark", *place, *options, "-n", str(puts), "--precision", "3"],
            capture_output=True,
            text=True,
            timeout=seconds_max,
            check=False,
        )
        run = parse_redis(response.stdout, puts)
        if response.returncode != 0 or run is None:
            raise BenchError(f"redis-benchmark failed: {response.stderr or response.stdout}")
        after = self._command("INFO commandstats")
        if sets_done(after) - sets_done(before) < puts:
            raise BenchError(f"redis-benchmark counted {puts} puts, but Redis applied fewer")
        return run

    def _command(self, command: str) -> str:
        """Send an inline command and return the raw response. Arguments cannot contain spaces."""
        with socket.create_connection((HOST, self._port), timeout=READY_SECONDS) as connection:
            connection.sendall(f"{command}\r\nQUIT\r\n".encode())
            with connection.makefile("rb") as responses:
                return responses.read().decode(errors="replace")

    def _try_command(self, command: str) -> str:
        try:
            return self._command(command)
        except OSError:
            return ""

    def stop(self) -> None:
        """Stop the server."""
        stop_all(self._children)


def redis() -> str | None:
    """Return a path if both redis-server and redis-benchmark are installed, otherwise None."""
    return shutil.which("redis-server") and shutil.which("redis-benchmark")


def _redis_version() -> str:
    response = subprocess.run(
        ["redis-server", "--version"], capture_output=True, text=True, check=True
    )
    match = re.search(r"v=(\S+)", response.stdout)
    return match[1] if match else "(unknown version)"


def parse_redis(output: str, puts: int) -> Run | None:
    """Parse the output of ``redis-benchmark --csv``. Return None if it is malformed."""
    rows = list(csv.DictReader(output.splitlines()))
    try:
        (row,) = rows
        return Run(
            requests=puts,
            duration_us=round(puts / float(row["rps"]) * 1e6),
            p50_us=round(float(row["p50_latency_ms"]) * 1e3),
            p99_us=round(float(row["p99_latency_ms"]) * 1e3),
            rejected=0,
            broken=0,
        )
    except (ValueError, KeyError, ZeroDivisionError):
        return None


def sets_done(stats: str) -> int:
    """Return the number of SET commands in ``INFO commandstats``.

    Raises:
        BenchError: Some commands were rejected or failed.
    """
    calls, failed = _SET_CALLS.search(stats), _FAILED.search(stats)
    if failed is not None and failed.groups() != ("0", "0"):
        raise BenchError(f"Redis rejected puts: {failed[0]}")
    return int(calls[1]) if calls else 0


class PySyncObj:
    """A three-node PySyncObj cluster with one wrapper process per node."""

    def __init__(self, first_port: int, *, unbatched: bool) -> None:
        self._addresses = [f"{HOST}:{first_port + number}" for number in range(3)]
        self._unbatched = unbatched
        self._processes: list[subprocess.Popen[str]] = []
        self._logs: list[Path] = []
        self.version = f"PySyncObj {importlib.metadata.version('pysyncobj')}"

    @property
    def pids(self) -> list[int]:
        """The nodes' processes."""
        return [process.pid for process in self._processes]

    def start(self, base_dir: Path) -> None:
        """Start the nodes on empty journals and wait for a leader.

        Raises:
            BenchError: No leader was elected.
        """
        directory = base_dir / f"pysyncobj-{self._unbatched}"
        directory.mkdir()
        for number, address in enumerate(self._addresses):
            others = [other for other in self._addresses if other != address]
            command = [
                *(sys.executable, "-m", "bench.pysyncobj_node", address, *others),
                f"--journal={directory / f'journal-{number}'}",
                *(["--unbatched"] if self._unbatched else []),
            ]
            self._logs.append(directory / f"log-{number}")
            with self._logs[-1].open("w") as log:
                self._processes.append(
                    subprocess.Popen(
                        command,
                        stdin=subprocess.PIPE,
                        stdout=subprocess.PIPE,
                        stderr=log,
                        text=True,
                        # The subprocess imports this package.
                        cwd=Path(__file__).parents[1],
                    )
                )
        self.leader()

    def leader(self) -> int:
        """Return the index of the current leader.

        Raises:
            BenchError: There is no leader, or a node exited.
        """
        deadline = time.monotonic() + READY_SECONDS
        while time.monotonic() < deadline:
            for number in range(len(self._processes)):
                if self._status(number).leads:
                    return number
            time.sleep(0.05)
        raise BenchError(f"{self.version} has no leader after {READY_SECONDS:.0f} s")

    def put(self, seconds: int) -> Run:
        """Keep 64 puts in flight on the leader for ``seconds``.

        Raises:
            BenchError: A node exited, or acknowledged puts were not applied.
        """
        leader = self.leader()
        before = self._status(leader).applied
        run = msgspec.json.decode(
            self._send_command(leader, f"load {seconds}", seconds + END_SECONDS_MAX), type=Run
        )
        grown = self._status(leader).applied - before
        if grown < run.succeeded:
            raise BenchError(f"{self.version}: {run.succeeded} puts acknowledged, {grown} applied")
        moved = self.leader() != leader
        return msgspec.structs.replace(run, leader_moved=moved)

    def _status(self, number: int) -> Status:
        return msgspec.json.decode(self._send_command(number, "status"), type=Status)

    def _send_command(self, number: int, command: str, seconds: float = 0.0) -> str:
        process = self._processes[number]
        stdin, stdout = _pipe(process.stdin), _pipe(process.stdout)
        response = ""
        try:
            stdin.write(f"{command}\n")
            stdin.flush()
            # Each command has a one-line reply, so no data is buffered where select cannot see it.
            if select.select([stdout], [], [], seconds + READY_SECONDS)[0]:
                response = stdout.readline()
        except OSError as error:
            raise BenchError(f"node {number} of {self.version} has exited: {error}") from error
        if not response:
            raise BenchError(f"node {number} of {self.version} did not respond; see its log")
        return response

    def truncation_count(self) -> int:
        """Return how often the nodes logged that they truncated applied entries."""
        return sum(log.read_text().count(_TRUNCATION_MESSAGE) for log in self._logs)

    def stop(self) -> None:
        """Stop the nodes."""
        for process in self._processes:
            process.kill()
            process.communicate()


def _pipe(pipe: IO[str] | None) -> IO[str]:
    assert pipe is not None, "the process was started with this pipe"
    return pipe


def pysyncobj() -> Path | None:
    """Return the library's source directory, or None if it is not installed."""
    spec = importlib.util.find_spec("pysyncobj")
    if spec is None or spec.origin is None:
        return None
    return Path(spec.origin).parent


class Claim(msgspec.Struct, frozen=True, kw_only=True):
    """A guarantee that a library lacks, with the evidence in its source."""

    guarantee: str
    file: str
    text: str
    present: bool
    """Whether the evidence is the presence of ``text`` in the file, or its absence."""


PYSYNCOBJ_CLAIMS: Final = (
    Claim(
        guarantee="an acknowledged put survives power loss: the journal is memory-mapped and is "
        "never synced while a node runs",
        file="syncobj.py",
        text="flush",
        present=False,
    ),
    Claim(
        guarantee="term and vote survive power loss: they are written before they are sent, but "
        "not synced",
        file="journal.py",
        text="fsync",
        present=False,
    ),
    Claim(
        guarantee="damage to the journal is noticed: there are no checksums",
        file="journal.py",
        text="crc",
        present=False,
    ),
    Claim(
        guarantee="network input is treated only as data: it is unpickled, from any sender "
        "unless a password is set",
        file="tcp_connection.py",
        text="pickle.loads(",
        present=True,
    ),
)
"""Checked against version 0.3.17."""


def verified_claims(source: Path, claims: Sequence[Claim] = PYSYNCOBJ_CLAIMS) -> list[Claim]:
    """Return the claims that the installed version's source still supports."""
    verified = []
    for claim in claims:
        path = source / claim.file
        if path.is_file() and (claim.text in path.read_text()) == claim.present:
            verified.append(claim)
    return verified
