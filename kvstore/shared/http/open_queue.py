"""The order in which a server opens the connections that have to wait.

In a severe overload, a fleet's clients dial faster than the server can open connections. An
operator's dial would be one among thousands, and its client gives up after two seconds. So the
hosts that are known to be part of the overload, the *crowd*, wait in a lane of their own, which
takes turns with that of all other hosts. Its newest connection goes first, because the older ones
are about to be abandoned.
"""

from bisect import insort
from collections import deque
from collections.abc import Callable, Container, Iterator
from math import inf
from operator import attrgetter
from typing import Final, NamedTuple

from kvstore.shared.http.handshake_window import HandshakeWindow

NEWEST_FIRST_SECONDS: Final = 1.0
"""After this wait, every other call, handshake or connection comes from the back of its queue.

In strict order, everyone would wait equally long, and could all miss their deadlines.
"""
CROWD_SECONDS: Final = 30.0
"""The crowd is forgotten once nobody has joined it for this long."""
CROWD_MAX: Final = 50_000

type Open = Callable[[float], bool]
"""Opens a connection that has waited for some seconds, or returns False if its client has left."""


class Unopened(NamedTuple):
    """A connection that waits."""

    arrived: float
    open: Open
    address: str


class OpenQueue:
    """The connections that wait to be opened. It reads no clock.

    Attributes:
        handshakes: The unfinished handshakes, which hold back their own address.
    """

    def __init__(self) -> None:
        self.handshakes = HandshakeWindow()
        self._ordinary: deque[Unopened] = deque()
        self._crowded: deque[Unopened] = deque()
        self._held: dict[str, deque[Unopened]] = {}
        """The connections whose address owed too many handshakes. No address has an empty entry."""
        self._crowd: set[str] = set()
        self._crowd_until = -inf
        self._is_crowds_turn = self._takes_newest = False

    def __bool__(self) -> bool:
        return bool(self._ordinary or self._crowded or self._held)

    def __len__(self) -> int:
        return sum(map(len, self._lanes()))

    def __iter__(self) -> Iterator[Unopened]:
        return (each for lane in self._lanes() for each in lane)

    def waited_seconds(self, now: float) -> float:
        """Return how long the oldest connection has waited."""
        return max([now - lane[0].arrived for lane in self._lanes() if lane], default=0.0)

    def add_to_crowd(self, address: str, now: float) -> None:
        """Record that an address is part of a severe overload."""
        if now >= self._crowd_until:
            self._crowd.clear()
        self._crowd_until = now + CROWD_SECONDS
        if len(self._crowd) < CROWD_MAX:
            self._crowd.add(address)

    def is_in_crowd(self, address: str, now: float) -> bool:
        """Return whether an address is part of a severe overload."""
        return now < self._crowd_until and address in self._crowd

    def is_next(self, address: str, now: float) -> bool:
        """Return whether a new connection has no other one to wait for."""
        if self._ordinary or self._crowded or address in self._held:
            return False
        return not self.handshakes.is_full_for(address, now)

    def add(self, connection: Unopened) -> None:
        """Queue a connection that has just arrived."""
        is_in_crowd = self.is_in_crowd(connection.address, connection.arrived)
        (self._crowded if is_in_crowd else self._ordinary).append(connection)

    def has_ready(self, now: float) -> bool:
        """Return whether ``take`` may find a connection."""
        return bool(self._ordinary or self._crowded or self._released(now))

    def take(self, now: float) -> Unopened | None:
        """Remove and return the next connection, unless all wait for their address's handshakes."""
        while (connection := self._pop(now)) is not None:
            address = connection.address
            if not self.handshakes.is_full_for(address, now):
                if not self._held.get(address):
                    self._held.pop(address, None)
                return connection
            insort(self._held.setdefault(address, deque()), connection, key=attrgetter("arrived"))
        return None

    def remove(self, dropped: Container[Open]) -> list[Unopened]:
        """Remove and return the connections with these functions."""
        removed = [each for each in self if each.open in dropped]
        for lane in self._lanes():
            kept = [each for each in lane if each.open not in dropped]
            lane.clear()
            lane.extend(kept)
        self._held = {address: lane for address, lane in self._held.items() if lane}
        return removed

    def _lanes(self) -> tuple[deque[Unopened], ...]:
        return self._ordinary, self._crowded, *self._held.values()

    def _released(self, now: float) -> list[deque[Unopened]]:
        is_full_for = self.handshakes.is_full_for
        return [lane for address, lane in self._held.items() if not is_full_for(address, now)]

    def _pop(self, now: float) -> Unopened | None:
        lanes = [lane for lane in (self._ordinary, *self._released(now)) if lane]
        self._is_crowds_turn = not self._is_crowds_turn
        if self._crowded and (self._is_crowds_turn or not lanes):
            return self._crowded.pop()
        if not lanes:
            return None
        oldest = min(lanes, key=lambda lane: lane[0].arrived)
        is_long = now - oldest[0].arrived >= NEWEST_FIRST_SECONDS
        self._takes_newest = is_long and not self._takes_newest
        if self._takes_newest:
            return max(lanes, key=lambda lane: lane[-1].arrived).pop()
        return oldest.popleft()
