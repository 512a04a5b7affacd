"""Figures of this release, the previous one and etcd, side by side."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from statistics import median
from typing import Final

from bench.figures import Goal, Table
from kvstore.version import PREVIOUS_VERSION

OURS: Final = "kvstore"
ETCD: Final = "etcd"


class Comparison:
    """The values of some measurements, by row and system, in round order."""

    def __init__(self) -> None:
        self._values: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))

    @property
    def rows(self) -> list[str]:
        """The measurements, in the order of their first values."""
        return list(self._values)

    def add(self, row: str, system: str, value: float) -> None:
        """Record one round's value."""
        self._values[row][system].append(value)

    def value(self, row: str) -> float:
        """Return the median of this release's values."""
        return median(self._values[row][OURS])

    def ratio(self, row: str, other: str) -> float:
        """Return the median of the rounds' ratios of this release to another system."""
        values = self._values[row]
        return median(own / theirs for own, theirs in zip(values[OURS], values[other], strict=True))

    def table(self, unit: str, style: str) -> Table:
        """Return the medians in a format such as ``.1f``, and the ratios to the other systems."""
        others = (PREVIOUS_VERSION, ETCD)
        rows = [
            [
                row,
                *(f"{median(each[n]):{style}}" if n in each else "" for n in (OURS, *others)),
                *(f"{self.ratio(row, n):.2f}" if n in each else "" for n in others),
            ]
            for row, each in self._values.items()
        ]
        return Table(header=[unit, OURS, *others, *(f"ratio to {n}" for n in others)], rows=rows)

    def at_most(self, what: str, rows: Iterable[str], other: str, factor: float) -> Goal:
        """Return the goal that no row exceeds a multiple of another system's value."""
        return ratio_goal(what, max(self.ratio(row, other) for row in rows), other, factor)


def ratio_goal(what: str, ratio: float, other: str, factor: float = 1) -> Goal:
    """Return the goal that the ratio of a value to another system's does not exceed a factor."""
    wanted = f"at most {other}'s" if factor == 1 else f"at most {factor:g} times {other}'s"
    result = f"{ratio:.2f} times {other}'s"
    return Goal(what=what, wanted=wanted, result=result, met=ratio <= factor)


def alternating[T](systems: Sequence[T], rounds: int) -> Iterator[T]:
    """Yield each system once per round, and reverse their order between rounds."""
    for number in range(rounds):
        yield from systems[:: -1 if number % 2 else 1]
