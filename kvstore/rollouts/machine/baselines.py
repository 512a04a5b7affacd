"""How a service and each of its instances did without the change, for one signal."""

from collections.abc import Iterable

import kvstore.types as t
from kvstore.rollouts.machine import shares
from kvstore.rollouts.machine.shares import CLEAR, LIKELY, POSSIBLE, Counts, Measure
from kvstore.util.error_counts import MARGIN, ErrorCount


class Baselines:
    """One baseline for each instance, and the service's past.

    A baseline is a period in which the instance did not have the change. It has the counts of the
    other instances too, because only they show whether it stood out. It is the time before the
    rollout, unless the instance has stood out more since.

    Args:
        signal: One of ``SIGNALS``.
        before: The traffic before the rollout. It grows as the gateways report it.
    """

    def __init__(self, signal: str, before: Counts) -> None:
        self.signal = signal
        self._before = before
        self._later: dict[str, Counts] = {}
        """The baselines that are not ``before``."""
        self._past: Counts = {}
        """The later period that best describes the whole service."""

    def add(self, period: Counts) -> None:
        """Take the traffic of the instances that did not have the change during a period."""
        bucket = self._bucket(period)
        measure = Measure(self.signal, bucket)
        for name in shares.outliers(measure.shares(period), LIKELY):
            if _severity(name, period, measure) > _severity(name, self._of(name), measure):
                self._later[name] = period
        if bucket == self._bucket(self._past):
            self._past = _representative([self._past, period], measure)
        else:
            self._past = max(self._past, period, key=self._bucket)

    def usual(self, measure: Measure) -> ErrorCount:
        """Return the service's past, without the instances that stood out."""
        return shares.typical(measure.shares(_representative([self._before, self._past], measure)))

    def usual_bucket(self) -> int:
        """Return the first bucket of the responses that would have been slow in the past."""
        return max(self._bucket(self._before), self._bucket(self._past))

    def periods(self, names: Iterable[str]) -> list[Counts]:
        """Return the distinct baselines of some instances."""
        return list({id(each): each for each in map(self._of, names)}.values())

    def stood_out(self, measure: Measure) -> set[str]:
        """Return the instances that are clearly worse than their peers in their baselines."""
        return {
            name
            for period in self.periods([*self._before, *self._later])
            for name in shares.outliers(measure.shares(period), CLEAR)
            if self._of(name) is period
        }

    def _of(self, name: str) -> Counts:
        return self._later.get(name, self._before)

    def _bucket(self, period: Counts) -> int:
        return shares.slow_bucket(period.values()) if self.signal == t.SIGNAL_LATENCY else 0


def _severity(name: str, period: Counts, measure: Measure) -> tuple[bool, float]:
    """Rank how much an instance stands out in a period."""
    counts = measure.shares(period)
    return name in shares.outliers(counts, CLEAR), shares.total_of(counts, [name]).share


def _representative(periods: list[Counts], measure: Measure) -> Counts:
    """Return the longer of two periods, unless the other is worse. Adding them would dilute it."""
    totals = [shares.typical(measure.shares(each)) for each in periods]
    shorter, longer = sorted(range(2), key=totals.__getitem__)
    is_worse = totals[shorter].exceeds(totals[longer], MARGIN / 2, POSSIBLE)
    return periods[shorter if is_worse else longer]
