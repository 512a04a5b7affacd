"""One chaos round: run clients on fresh keys, inject faults and check the history.

Checking is superlinear in the length of the history, so each round is checked separately. A call
with an unknown outcome may still apply in a later round, but only to its own round's keys.
"""

import random
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from typing import Final

import kvstore.types as t
from kvstore.client import prefix_end
from tests.chaos.faults import Fault
from tests.chaos.go_client import GoWriter
from tests.chaos.members import World, hold
from tests.chaos.recording import CATCH_UP_SECONDS, RemoteClient, RemoteClients, Watcher, everything
from tests.chaos.report import Report, say
from tests.checking.all_checks import check_history
from tests.checking.history import Outcome
from tests.e2e.processes import wait_for

CLIENTS: Final = {
    "register": 6,
    "append": 2,
    "bank": 1,
    "transactions": 2,
    "leases": 2,
    "locks": 3,
    "candidate": 2,
}
"""The number of clients for each simulator workload."""
CALM_SECONDS: Final = 1.0
TWO_FAULTS: Final = 0.5
"""The probability that a second fault overlaps the first, where allowed."""
SECOND_FAULT_SECONDS: Final = 3.0
LOOK_SECONDS: Final = 0.2
PROGRESS_SECONDS: Final = 4.0


def draw(faults: Sequence[Fault], rng: random.Random) -> Iterator[list[Fault]]:
    """Yield one or two faults per round, using every kind before repeating any."""
    while faults:
        for first in rng.sample(faults, len(faults)):
            others = [fault for fault in faults if not fault.alone and fault is not first]
            if first.alone or not others or rng.random() >= TWO_FAULTS:
                yield [first]
            else:
                yield [first, rng.choice(others)]


class Round:
    """One round of a run.

    Args:
        world: The cluster.
        number: The round number, from 1. Together with the seed it determines all random choices.
        seed: The run's seed.
        report: Collects statistics.
    """

    def __init__(self, world: World, number: int, seed: int, report: Report) -> None:
        self._world = world
        self._number = number
        self._rng = random.Random(f"{seed} {number}")
        self._report = report
        self._clients = RemoteClients(
            [member.client_url for member in world.members], number, self._rng
        )
        self._printed_at = time.monotonic()
        self.history = self._clients.history

    def run(self, faults: Sequence[Fault], go_program: Path | None = None) -> None:
        """Run the workload, inject and heal faults, and check the history.

        Raises:
            ViolationError: A guarantee was violated.
        """
        world, clients = self._world, self._clients
        truth = Watcher(clients, everything())
        revision = wait_for("the current revision", lambda: truth.seen, CATCH_UP_SECONDS)
        world.revision_seen = lambda: truth.seen
        watchers = [
            Watcher(clients, wanted, clients.new_client_number())
            for wanted in _watch_requests(clients.prefix, revision, self._rng)
        ]
        for kind, count in CLIENTS.items():
            for _ in range(count):
                clients.start_workload(kind)
        go_writer = GoWriter(go_program, world, self._number) if go_program else None
        threading.Event().wait(CALM_SECONDS)
        self._inject_faults(faults)
        world.settle()
        threading.Event().wait(CALM_SECONDS)
        clients.finish()
        if go_writer is not None:
            go_writer.finish()
        last = self._end()
        for watcher in (truth, *watchers):
            watcher.wait_seen(last)
        world.check_equal(last)
        world.check_running()
        world.check_logs()
        for watcher in watchers:
            watcher.stop()
            self.history.watches += watcher.watches
        # A lease may have expired since; the ground truth must cover all that clients saw.
        truth.wait_seen(max(max(watcher.events_by_revision(), default=0) for watcher in watchers))
        truth.stop()
        clients.close()
        self._check_history(truth, revision, " and ".join(fault.name for fault in faults))

    def _inject_faults(self, faults: Sequence[Fault]) -> None:
        """Inject the faults and check that no member fails unexpectedly."""
        with ThreadPoolExecutor() as pool:
            breaking = {
                pool.submit(self._inject, fault, self._clients.new_rng(), after): fault.name
                for fault, after in zip(faults, (0.0, SECOND_FAULT_SECONDS), strict=False)
            }
            left = set(breaking)
            while left:
                done, left = wait(breaking, LOOK_SECONDS)
                self._world.check_running()
                for one in done:
                    one.result()
                self._print_progress(" and ".join(breaking[one] for one in left))
        for one, name in breaking.items():
            self._report.saw_fault(name, happened=one.result())

    def _inject(self, fault: Fault, rng: random.Random, seconds_max: float) -> bool:
        hold(rng, 0.0, seconds_max)
        return fault.run(self._world, rng)

    def _print_progress(self, what: str) -> None:
        now = time.monotonic()
        if now - self._printed_at < PROGRESS_SECONDS:
            return
        self._printed_at = now
        counts = Counter(operation.outcome for operation in self.history.operations)
        say(
            f"{self._report.seconds:6.0f} s  round {self._number}  {what or 'no faults'}: "
            + ", ".join(f"{counts[outcome]} {outcome.value}" for outcome in Outcome)
        )

    def _end(self) -> int:
        """Make a final write to the healed cluster and return its revision."""
        clients = self._clients
        client = RemoteClient(clients, "last words")
        key = clients.prefix + b"end"

        def last_write() -> int:
            put = clients.do(client.ask(t.PutRequest(key, client.value())))
            gone = clients.do(client.ask(t.DeleteRangeRequest(key)))
            return int(gone.header.revision) if put and gone else 0

        revision = wait_for("the final write", last_write, CATCH_UP_SECONDS)
        everywhere = t.RangeRequest(clients.prefix, prefix_end(clients.prefix))
        for member in clients.members:
            clients.do(client.call(everywhere, host=member))
        return revision

    def _check_history(self, truth: Watcher, revision: int, faults: str) -> None:
        history, prefix = self.history, self._clients.prefix
        history.ended_at = time.monotonic()
        name = f"round {self._number}"
        self._report.saw_round(history, self._clients.waits, f"{name}, {faults}")
        # Events that were compacted before they were received are unknown.
        if not any(
            response.compact_revision for watch in truth.watches for _, response in watch.responses
        ):
            for each, (at, events) in sorted(truth.events_by_revision().items()):
                own = [event for event in events if event.kv and event.kv.key.startswith(prefix)]
                if own:
                    history.truth[each], history.truth_at[each] = own, at
        doubts = check_history(history, since=revision, compacted=self._world.compactions)
        self._report.doubts += [f"{name}: {doubt}" for doubt in doubts]
        self._report.check_seconds.append(time.monotonic() - history.ended_at)


def _watch_requests(prefix: bytes, revision: int, rng: random.Random) -> list[t.WatchCreateRequest]:
    """Return the round's watch requests: all keys or a subset, from now or a past revision."""
    end, registers = prefix_end(prefix), prefix + b"register/"
    part = t.WatchCreateRequest(
        registers, prefix_end(registers), revision + 1, progress_notify=True
    )
    part.filters = [rng.choice((t.FilterType.NOPUT, t.FilterType.NODELETE))]
    return [
        t.WatchCreateRequest(prefix, end, revision + 1, progress_notify=True, prev_kv=True),
        t.WatchCreateRequest(prefix, end, progress_notify=True, fragment=True),
        part,
        # Start far back, so that rounds with a compaction report it.
        t.WatchCreateRequest(prefix, end, max(revision - 200, 1), progress_notify=True),
    ]
