"""The processes of a gateway chaos run and the faults injected into them."""

import contextlib
import os
import random
import signal
import socket
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from kvstore.client import Client, KvError, prefix_end
from kvstore.types.prefixes import GATEWAYS_TEXT
from tests.chaos import members
from tests.chaos.gateways.backend import SERVICE, TTL_SECONDS
from tests.chaos.gateways.freshness import BOUND_SECONDS, QUORUM, is_stale
from tests.chaos.gateways.outcomes import BACKENDS, Outage
from tests.chaos.members import hold
from tests.chaos.nemesis import Fault
from tests.chaos.relay import HEALTHY, NetworkConditions, Relay, between
from tests.e2e.cluster import HOST, free_ports
from tests.e2e.commands import KVSTORE
from tests.e2e.processes import Member, Program, start_all, wait_for

WORKERS: Final = (1, 2)
"""Per gateway."""
READY_SECONDS: Final = 60.0
PAUSE_SECONDS: Final = 2.0
"""Shorter than the lease TTL."""
STORE_FAULT_SECONDS: Final = BOUND_SECONDS + 5
"""Long enough for the freshness check to detect a gateway that stays on the member."""


class Server(Program):
    """A program that listens on a port, possibly with several processes."""

    def __init__(
        self, name: str, port: int, arguments: Sequence[str], directory: Path, metrics_port: int = 0
    ) -> None:
        super().__init__(name, arguments, directory / f"{name}.log")
        self.port = port
        self.metrics_port = metrics_port

    def start(self) -> None:
        """Start the server and wait until it is listening."""
        super().start()
        wait_for(f"{self.name} listens", self._listens, READY_SECONDS)

    def _listens(self, port: int = 0) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((HOST, port or self.port)) == 0

    def wait_end(self) -> int:
        """Wait until all its processes have exited or released the port."""
        wait_for(
            f"{self.name} is gone",
            lambda: not (self.is_running or self._listens() or self._listens(self.metrics_port)),
            READY_SECONDS,
        )
        return super().wait_end()

    def workers(self) -> list[int]:
        """Return a gateway's worker processes."""
        if not self.is_running:
            return []
        children = Path(f"/proc/{self.pid}/task/{self.pid}/children").read_text().split()
        return list(map(int, children)) or [self.pid]

    def kill_all(self) -> None:
        """SIGKILL all its processes."""
        os.killpg(self.pid, signal.SIGKILL)
        self.wait_end()


class World:
    """Three store members, two gateways and three backends.

    Args:
        directory: The directory for data, logs and journals.
        rng: The random number generator.
        planted: The name of a bug to plant in the gateways; empty for none.
    """

    def __init__(self, directory: Path, rng: random.Random, planted: str = "") -> None:
        self._rng = rng
        self._directory = directory
        (directory / "stores").mkdir()
        self.stores = members.World(directory / "stores", 3, rng.getrandbits(32))
        self.urls = [member.client_url for member in self.stores.members]
        self.outages: list[Outage] = []
        endpoints = ",".join(self.urls)
        ports = free_ports(len(BACKENDS) + len(WORKERS))
        backend = [sys.executable, "-m", "tests.chaos.gateways.backend"]
        self.backends = backends = [
            Server(name, port, [*backend, name, str(port), endpoints, str(directory)], directory)
            for name, port in zip(BACKENDS, ports, strict=False)
        ]
        with_bug = (sys.executable, "-m", "tests.chaos.gateways.planted", planted)
        kvstore = with_bug if planted else KVSTORE
        self.gateways = gateways = [
            Server(f"gateway{count}", port, [
                *kvstore, "gateway", f"--listen={HOST}:{port}", f"--endpoints={endpoints}",
                f"--workers={count}", f"--data-dir={directory / f'gateway{count}'}",
                f"--listen-metrics={HOST}:{metrics_port}", "--shutdown-delay=0s",
            ], directory, metrics_port)
            for count, port, metrics_port in zip(
                WORKERS, ports[len(BACKENDS) :], free_ports(len(WORKERS)), strict=True
            )
        ]  # fmt: skip
        self.faults = [
            Fault("backend killed", 0.6, partial(self.stopped, backends, Server.kill_all)),
            Fault("backend paused", 0.2, self._pause_backend),
            Fault("backend leaves", 0.2, self._drain_backend),
            Fault("gateway killed", 0.2, partial(self.stopped, gateways, Server.kill_all)),
            Fault("gateway stopped", 0.2, partial(self.stopped, gateways, Server.stop, True)),
            # Kill the supervisor: its workers shut down gracefully and release the port.
            Fault("supervisor killed", 0.2, partial(self.stopped, gateways[1:], Server.kill, True)),
            Fault("worker killed", 0.2, self._kill_worker),
            # These faults must not fail any call, even if gateways restart during them.
            Fault("store killed", 0.2, partial(self._kill_stores, 1)),
            Fault("all stores killed", 0.2, partial(self._kill_stores, 3)),
        ]
        self.store_faults = [
            Fault("store partitioned", 0.05, self._partition_store),
            Fault("store frozen", 0.05, self._freeze_store),
            Fault("quorum lost", 0.05, self._lose_quorum),
            Fault("store down for two TTLs", 0.05, self._outlast_leases),
        ]
        """Faults after which a gateway must fail over or report that it is stale."""

    def settle(self) -> None:
        """Start all stopped processes and wait until the gateways have cached all backends."""
        start_all(self.stores.members)
        self.stores.learn_names()
        for program in (*self.backends, *self.gateways):
            if not program.is_running:
                program.start()

        def have_cached() -> bool:
            copies = [path.read_bytes() for path in self._directory.glob("*/gateway.copy")]
            names = [f"{SERVICE}/{name}".encode() for name in BACKENDS]
            return sum(all(name in copy for name in names) for copy in copies) == len(WORKERS)

        wait_for("the gateways know all backends", have_cached, READY_SECONDS)
        wait_for("no gateway reports that it is stale", self._are_current, READY_SECONDS)

    def _are_current(self) -> bool:
        with contextlib.suppress(OSError):
            return not any(is_stale(gateway.metrics_port) for gateway in self.gateways)
        return False

    @contextmanager
    def stopped(
        self, programs: Sequence[Server], end: Callable[[Server], object], is_orderly: bool = False
    ) -> Iterator[None]:
        """Stop one of the programs, if any is running, and restart it afterward."""
        running = [program for program in programs if program.is_running]
        if not running:
            yield
            return
        program = self._rng.choice(running)
        outage = Outage(program.name, time.monotonic(), is_orderly=is_orderly)
        self.outages.append(outage)
        end(program)
        yield
        program.start()
        outage.ended = time.monotonic()

    @contextmanager
    def _pause_backend(self) -> Iterator[None]:
        """Pause a backend, which must not fail any call."""
        program = self._rng.choice([program for program in self.backends if program.is_running])
        program.pause()
        hold(self._rng, 0, PAUSE_SECONDS)
        program.resume()
        yield

    @contextmanager
    def _drain_backend(self) -> Iterator[None]:
        """Stop a backend gracefully. It waits for the registered gateways, so no call may fail."""
        program = self._rng.choice(self.backends)
        can_leave = all(each.is_running for each in (program, *self.stores.members))
        if can_leave:
            wait_for("all gateways are listed", self._are_listed, READY_SECONDS)
            program.stop()
        yield
        if can_leave:
            program.start()

    def _are_listed(self) -> bool:
        with contextlib.suppress(KvError), Client(self.urls) as client:
            records = client.get(GATEWAYS_TEXT, prefix_end(GATEWAYS_TEXT)).kvs
            # Each key ends with the process ID.
            listed = {int(kv.key.decode().rpartition("/")[2]) for kv in records}
            return listed >= {pid for program in self.gateways for pid in program.workers()}
        return False

    @contextmanager
    def _kill_worker(self) -> Iterator[None]:
        """Kill one of a gateway's two workers, which share a port."""
        program = self.gateways[1]
        workers = program.workers()
        if len(workers) == WORKERS[1]:
            now = time.monotonic()
            os.kill(self._rng.choice(workers), signal.SIGKILL)
            self.outages.append(Outage(program.name, now, time.monotonic()))
        yield

    @contextmanager
    def _kill_stores(self, count: int) -> Iterator[None]:
        for store in self._rng.sample(self.stores.members, count):
            store.discard()
        yield

    @contextmanager
    def _outlast_leases(self) -> Iterator[None]:
        """Keep all members down until every backend has given up its lease."""
        with self._kill_stores(3):
            hold(self._rng, 2 * TTL_SECONDS, 2 * TTL_SECONDS)
            yield

    def _most_watched(self) -> Member | None:
        """Return the running member with the most watchers, which a fault affects the most."""
        running = [member for member in self.stores.members if member.is_running]
        metric = "etcd_debugging_mvcc_watcher_total"
        return max(running, key=lambda member: member.metrics()[metric], default=None)

    @contextmanager
    def _freeze_store(self) -> Iterator[None]:
        if member := self._most_watched():
            member.pause()
            hold(self._rng, STORE_FAULT_SECONDS, STORE_FAULT_SECONDS)
            member.resume()
        yield

    @contextmanager
    def _partition_store(self) -> Iterator[None]:
        """Cut a member off from its peers, while gateways can still reach it."""
        if member := self._most_watched():
            self._isolate([member.name])
        yield

    @contextmanager
    def _lose_quorum(self) -> Iterator[None]:
        began = time.monotonic()
        self._isolate(self.stores.names)
        self.outages.append(Outage(QUORUM, began, began + STORE_FAULT_SECONDS))
        yield

    def _isolate(self, names: Sequence[str]) -> None:
        paths = between(names, self.stores.names) + between(self.stores.names, names)
        self.stores.wires.order(Relay.set, paths, NetworkConditions(blocked=True))
        hold(self._rng, STORE_FAULT_SECONDS, STORE_FAULT_SECONDS)
        self.stores.wires.order(Relay.set, paths, HEALTHY)
