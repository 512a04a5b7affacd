"""Turns the gateways' running totals into the traffic of periods that all instances share."""

from collections.abc import Iterable
from typing import Final

import kvstore.types as t
from kvstore.rollouts.machine.shares import Counts

RECENT_SECONDS: Final = 10.0
"""The recent part of a period is between one and two times this long."""

_NO_TRAFFIC: Final = t.Traffic()


class Ledger:
    """A service's traffic since this driver first saw it.

    The gateways' totals fall when a process leaves, and jump when it returns. The ledger adds only
    the differences between two listings from the same processes, so its own totals never do.

    Attributes:
        totals: Replaced and never changed, so that a period can keep it as its starting point.
        before: The traffic before the rollout. It is changed in place.
        last: Its end, in windows of growing length. Empty if the gateways do not publish them.
    """

    def __init__(self) -> None:
        self.totals: Counts = {}
        self.before: dict[str, t.Traffic] = {}
        self.last: list[dict[str, t.Traffic]] = []
        self._listed: dict[str, tuple[int, t.Traffic]] = {}
        """The source and the totals of each instance in the last listing."""

    def add(self, instances: Iterable[t.InstanceReport]) -> Counts:
        """Take a listing, and return the traffic since the previous one."""
        added: dict[str, t.Traffic] = {}
        totals, previous, self._listed = dict(self.totals), self._listed, {}
        for each in instances:
            name, health = each.registration, each.health
            if health is None or health.traffic is None:
                continue
            self._listed[name] = health.source, health.traffic
            if health.earlier_traffic is not None and health.earlier_traffic.requests:
                self.before[name] = health.earlier_traffic
            self.last += ({} for _ in health.last_traffic[len(self.last) :])
            for window, count in zip(self.last, health.last_traffic, strict=False):
                window[name] = count
            source, traffic = previous.get(name, self._listed[name])
            has_grown = source == health.source and health.traffic != traffic
            if has_grown and (new := health.traffic - traffic).is_valid:
                added[name] = new
                totals[name] = self.totals.get(name, _NO_TRAFFIC) + new
        self.totals = totals
        return added


class Period:
    """The time since a moment, and its recent part, in which a long bake dilutes nothing.

    Attributes:
        includes_warm_up: Whether a canary looked worse in it while warming up.
    """

    def __init__(self, ledger: Ledger, now: float) -> None:
        self.began = self._marked_at = now
        self.includes_warm_up = False
        self._ledger = ledger
        self._start = self._recent_start = self._mark = ledger.totals

    def advance(self, now: float) -> None:
        """Move the recent part forward."""
        if now >= self._marked_at + RECENT_SECONDS:
            self._recent_start, self._mark, self._marked_at = self._mark, self._ledger.totals, now

    def whole(self) -> Counts:
        """Return the traffic of the whole period."""
        return self._since(self._start)

    def recent(self) -> Counts:
        """Return the traffic of the recent part."""
        return self._since(self._recent_start)

    def _since(self, start: Counts) -> Counts:
        totals = self._ledger.totals
        return {name: each - start.get(name, _NO_TRAFFIC) for name, each in totals.items()}
