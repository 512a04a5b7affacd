"""Records the outcomes of write-once keys and compares them with a member's data."""

from collections.abc import Iterable, Sequence

from kvstore.errors import KvError, UnknownOutcomeError
from kvstore.types import KeyValue


class Writes:
    """The outcome of each write.

    ``acknowledged`` writes succeeded, ``rejected`` writes failed with an error that guarantees no
    effect, and the rest are ``unknown``.
    """

    def __init__(self) -> None:
        self.acknowledged: dict[bytes, bytes] = {}
        self.rejected: dict[bytes, str] = {}
        self.unknown: dict[bytes, bytes] = {}

    def note_failure(self, key: bytes, value: bytes, error: Exception) -> None:
        """Record a write that was not acknowledged."""
        if isinstance(error, KvError) and not isinstance(error, UnknownOutcomeError):
            self.rejected[key] = str(error)
        else:
            self.unknown[key] = value


def check_writes(records: Sequence[KeyValue], writes: Iterable[Writes]) -> None:
    """Compare a member's records with the outcomes that the writers saw.

    Raises:
        AssertionError: An acknowledged write was lost or changed, a write was applied twice, or a
            rejected write was applied.
    """
    held = {pair.key: pair.value for pair in records}
    possible: dict[bytes, bytes] = {}
    for each in writes:
        lost = [key for key, value in each.acknowledged.items() if held.get(key) != value]
        assert lost == [], f"{len(lost)} of {len(each.acknowledged)} acknowledged writes lost"
        possible |= each.acknowledged | each.unknown
    unexpected = [key for key, value in held.items() if possible.get(key) != value]
    assert unexpected == [], "found writes that were never made or were rejected"
    twice = [pair.key for pair in records if pair.version != 1]
    assert twice == [], "writes that were sent once were applied more than once"
