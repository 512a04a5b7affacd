"""The readers that users have declared gone.

Every member has copies of a reader, and would get it back from the others. So nothing is deleted:
listings omit the reads from before the declaration, which members copy as a note of its own.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Final

import msgspec

from kvstore.member.rpc.readers.table import REMEMBERED_SECONDS

FORGOTTEN_MAX: Final = 1024
"""How many declarations a member keeps. Beyond that, the readers of the oldest are listed again."""


class Forgetting(msgspec.Struct, gc=False):
    """A declaration that an address no longer reads any layer under a prefix."""

    prefix: bytes
    address: str
    age_seconds: float = 0.0


class ForgottenReaders:
    """One member's declarations.

    Args:
        clock: Returns the monotonic time in seconds.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._times: dict[str, dict[bytes, float]] = {}
        """By address and prefix. None of the inner dictionaries is empty."""

    def merge(self, note: Forgetting, as_of: float) -> bool:
        """Take a declaration whose age counts from a monotonic time."""
        times = self._times.setdefault(note.address, {})
        time = as_of - note.age_seconds
        times[note.prefix] = max(time, times.get(note.prefix, time))
        if len(dated := list(self._dated())) > FORGOTTEN_MAX:
            _, address, prefix = min(dated)
            del self._times[address][prefix]
            if not self._times[address]:
                del self._times[address]
        return True

    def changed_since(self, since: float) -> list[Forgetting]:
        """Return the declarations since a monotonic time that can still concern a reader."""
        now = self._clock()
        since = max(since, now - REMEMBERED_SECONDS)
        return [Forgetting(p, a, now - time) for time, a, p in self._dated() if time >= since]

    def covers(self, address: str, layers: Sequence[bytes], age_seconds: float) -> bool:
        """Check whether a read of this age is forgotten."""
        return any(
            self._clock() - time <= age_seconds and any(each.startswith(prefix) for each in layers)
            for prefix, time in self._times.get(address, {}).items()
        )

    def _dated(self) -> Iterator[tuple[float, str, bytes]]:
        for address, times in self._times.items():
            for prefix, time in times.items():
                yield time, address, prefix
