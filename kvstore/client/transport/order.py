"""The order in which a client tries its endpoints, and the pauses between its attempts."""

import itertools
import os
from collections.abc import Iterator, Sequence
from typing import Final

PAUSES_SECONDS: Final = (0.05, 0.1, 0.2, 0.4)
PAUSE_SECONDS_MAX: Final = 0.5
BACKOFF_MAX: Final = 4
"""Pauses double while all endpoints are too busy, up to this factor."""
LEAVING_SHARE: Final = 0.25
"""The chance that a client moves away from a member that is alive, but was too busy for a call."""


class EndpointOrder[T]:
    """A client stays on the endpoint that worked last, and tries the others when that one fails.

    The others follow in list order, or in a random order that changes with each move, so that the
    clients of a stopped member spread over the rest.

    Attributes:
        current: The endpoints to try. It is replaced and never modified, so threads can share it.
    """

    def __init__(self, endpoints: Sequence[T], *, is_random: bool = False) -> None:
        self.current: list[T] = []
        self.replace(endpoints, is_random=is_random)

    def replace(self, endpoints: Sequence[T], *, is_random: bool) -> None:
        """Use a new list. Stay on the current endpoint if it is in the list."""
        self._is_random = is_random
        order = _shuffled(endpoints) if is_random else list(endpoints)
        self.current = _rotated(order, self.current[0]) if self.current else order

    def starting_at(self, endpoint: T) -> list[T]:
        """Return the order from an endpoint on, or the current order if it is no longer listed."""
        return _rotated(self.current, endpoint)

    def after(self, endpoint: T) -> T:
        """Return the endpoint to try when this one has failed."""
        order = self.starting_at(endpoint)
        return order[1] if order[0] == endpoint and len(order) > 1 else order[0]

    def prefer(self, endpoint: T) -> None:
        """Try this endpoint first from now on."""
        if self.current[0] != endpoint:
            first, *others = self.starting_at(endpoint)
            self.current = [first, *(_shuffled(others) if self._is_random else others)]


def pauses() -> Iterator[float]:
    """Yield the pause after each round of failed attempts, without jitter."""
    return itertools.chain(PAUSES_SECONDS, itertools.repeat(PAUSE_SECONDS_MAX))


def jittered(seconds: float) -> float:
    """Return 50% to 150% of a pause, so that clients that failed together do not retry together."""
    return seconds * (0.5 + _random())


def leaves_busy_member() -> bool:
    """Decide at random, because all of a member's clients together would overload the next one."""
    return _random() < LEAVING_SHARE


def _rotated[T](order: list[T], first: T) -> list[T]:
    position = order.index(first) if first in order else 0
    return order[position:] + order[:position]


def _shuffled[T](endpoints: Sequence[T]) -> list[T]:
    return sorted(endpoints, key=lambda _: _random())


def _random() -> float:
    # Not the random module: an application may give every instance the same seed.
    return int.from_bytes(os.urandom(4)) / 2**32
