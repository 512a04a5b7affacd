"""Statistics that show how much a run exercised."""

import sys
import time
from collections import Counter
from collections.abc import Mapping

from tests.checking.history import History, Outcome


def say(message: str) -> None:
    """Print a line and flush it."""
    sys.stdout.write(message + "\n")
    sys.stdout.flush()


class Report:
    """Totals across all rounds."""

    def __init__(self) -> None:
        self._began = time.monotonic()
        self.operations: Counter[tuple[str, Outcome]] = Counter()
        self.faults: Counter[str] = Counter()
        self.idle: Counter[str] = Counter()
        """Faults with no observed effect."""
        self.outages: dict[str, tuple[float, str]] = {}
        """The longest wait in seconds, and when it occurred, by client kind."""
        self.doubts: list[str] = []
        """Checks that were inconclusive."""
        self.rounds = 0
        self.watches = 0
        self.events = 0
        self.check_seconds: list[float] = []
        """One entry per round."""

    @property
    def seconds(self) -> float:
        """The time since the run started."""
        return time.monotonic() - self._began

    def saw_fault(self, name: str, *, happened: bool) -> None:
        """Record a finished fault."""
        (self.faults if happened else self.idle)[name] += 1

    def saw_round(self, history: History, outages: Mapping[str, float], when: str) -> None:
        """Record a finished round and the clients' longest waits."""
        self.rounds += 1
        self.operations.update((each.method, each.outcome) for each in history.operations)
        self.watches += len(history.watches)
        self.events += sum(
            len(response.events) for watch in history.watches for _, response in watch.responses
        )
        for name, seconds in outages.items():
            self.outages[name] = max(self.outages.get(name, (0.0, "")), (seconds, when))

    def summary(self) -> str:
        """Return a one-line summary of the run."""
        ended = Counter(outcome for _, outcome in self.operations.elements())
        outcomes = ", ".join(f"{ended[outcome]} {outcome.value}" for outcome in Outcome)
        return (
            f"{self.rounds} rounds in {self.seconds:.0f} s: {ended.total()} operations "
            f"({outcomes}), {self.events} events in {self.watches} watches, "
            f"{self.faults.total()} faults of {len(self.faults)} kinds, "
            f"{len(self.doubts)} undecided"
        )

    def table(self, notes: Mapping[str, int]) -> str:
        """Return a table of operations, faults, outages and inconclusive checks."""
        rows = [f"{'operation':<20}{'ok':>9}{'rejected':>9}{'unknown':>9}"]
        for method in sorted({method for method, _ in self.operations}):
            counts = "".join(f"{self.operations[method, outcome]:>9}" for outcome in Outcome)
            rows.append(f"{method:<20}{counts}")
        rows += ["", f"{'fault':<38}{'happened':>9}{'in vain':>9}"]
        rows += [
            f"{name:<38}{self.faults[name]:>9}{self.idle[name]:>9}"
            for name in sorted({*self.faults, *self.idle})
        ]
        rows += [f"  {message}: {count}" for message, count in sorted(notes.items()) if count]
        rows += ["", "longest time until a client was served"]
        rows += [
            f"{name:<20}{seconds:>7.1f} s  ({when})"
            for name, (seconds, when) in sorted(self.outages.items())
        ]
        rows += ["", *(f"inconclusive: {message}" for message in self.doubts)]
        longest = max(self.check_seconds, default=0.0)
        rows.append(f"checking a round took at most {longest:.1f} s")
        return "\n".join(rows)
