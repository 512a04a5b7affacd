"""Command deduplication, so that a retried proposal is applied at most once.

Each member numbers its commands from 1 in each incarnation (process lifetime). Every command
carries a low watermark, below which the member will never resend. The table therefore needs only a
member's latest incarnation, its watermark and the sequences applied above it. Commands usually
arrive in order, so a single counter is enough. One stalled proposal can leave 100,000 sequences
after a gap, so those are kept in bitmaps of 1,024: advancing the watermark then frees a hundred
blocks instead of 100,000 integers.
"""

import enum
from bisect import bisect_left
from collections.abc import Iterator
from itertools import compress
from typing import Final

from kvstore.errors import ErrorKind, KvError, StateError

OriginRow = tuple[int, int, int, tuple[int, ...]]
"""Member, incarnation, low watermark, and the applied sequences above it in ascending order."""

_BLOCK_BITS: Final = 10
_BLOCK_MASK: Final = (1 << _BLOCK_BITS) - 1
_DIGIT_VALUES: Final = bytes.maketrans(b"01", b"\x00\x01")


class Verdict(enum.IntEnum):
    """The result of checking a command for duplication."""

    FRESH = 0
    DUPLICATE = 1
    STALE = 2

    @property
    def error(self) -> KvError | None:
        """The response to a skipped command: None if it is a duplicate, an error if it is stale."""
        return None if self == Verdict.DUPLICATE else ErrorKind.STOPPED.error()


class _Origin:
    """One incarnation of one member. Every sequence below ``end`` counts as applied.

    Attributes:
        low_watermark: Sequences below this are never resent.
        end: The end of the contiguous range of applied sequences.
        blocks: Bitmaps of the applied sequences from ``end`` onward, by block number.
    """

    __slots__ = ("blocks", "end", "incarnation", "low_watermark")

    def __init__(self, incarnation: int) -> None:
        self.incarnation = incarnation
        self.low_watermark = 0
        self.end = 0
        self.blocks: dict[int, int] = {}

    def add(self, sequence: int) -> bool:
        """Record a sequence and return whether it was new."""
        if sequence < self.end:
            return False
        number = sequence >> _BLOCK_BITS
        bit = 1 << (sequence & _BLOCK_MASK)
        bits = self.blocks.get(number, 0)
        if bits & bit:
            return False
        if sequence == self.end:
            self.end = sequence + 1
        else:
            self.blocks[number] = bits | bit
        return True

    def __contains__(self, sequence: int) -> bool:
        if sequence < self.end:
            return True
        bits = self.blocks.get(sequence >> _BLOCK_BITS, 0)
        return bool(bits >> (sequence & _BLOCK_MASK) & 1)

    def raise_watermark(self, low_watermark: int) -> None:
        """Drop the sequences that will not be resent."""
        self.low_watermark = low_watermark
        if self.end < low_watermark:
            self.end = low_watermark
        if not self.blocks:
            return
        lowest = low_watermark >> _BLOCK_BITS
        for number in [number for number in self.blocks if number < lowest]:
            del self.blocks[number]

    def applied(self) -> tuple[int, ...]:
        """Return the applied sequences from the watermark onward, in ascending order."""
        sequences: list[int] = []
        for number, bits in sorted(self.blocks.items()):
            first = number << _BLOCK_BITS
            digits = f"{bits:b}"[::-1].encode().translate(_DIGIT_VALUES)
            sequences += compress(range(first, first + len(digits)), digits)
        return (
            *range(self.low_watermark, self.end),
            *sequences[bisect_left(sequences, self.end) :],
        )


class DedupTable:
    """The commands applied so far, by proposing member."""

    __slots__ = ("_origins",)

    def __init__(self) -> None:
        self._origins: dict[int, _Origin] = {}

    def admit(self, member: int, incarnation: int, sequence: int, low_watermark: int) -> Verdict:
        """Check a command for duplication, and record it if it is new.

        A command from an older incarnation is stale. No client is waiting for it, and it may be a
        duplicate because that incarnation's records have been dropped.
        """
        origin = self._origins.get(member)
        if origin is None or incarnation > origin.incarnation:
            origin = self._origins[member] = _Origin(incarnation)
        elif incarnation < origin.incarnation:
            return Verdict.STALE
        # The watermark travels with the command, so it never exceeds the command's sequence.
        if low_watermark > origin.low_watermark:
            origin.raise_watermark(low_watermark)
        if sequence == origin.end and not origin.blocks:
            # Inlined from ``add``: nearly all commands take this path.
            origin.end = sequence + 1
        elif not origin.add(sequence):
            return Verdict.DUPLICATE
        return Verdict.FRESH

    def admit_run(
        self, member: int, incarnation: int, first: int, count: int, low_watermark: int
    ) -> list[Verdict] | None:
        """Check a run of ``count`` commands with consecutive sequences starting at ``first``.

        Returns:
            The verdict for each command, or None if all are fresh (the common case).
        """
        origin = self._origins.get(member)
        if (
            origin is not None
            and origin.incarnation == incarnation
            and not origin.blocks
            and low_watermark <= first == origin.end
        ):
            if low_watermark > origin.low_watermark:
                origin.low_watermark = low_watermark
            origin.end = first + count
            return None
        sequences = range(first, first + count)
        verdicts = [self.admit(member, incarnation, each, low_watermark) for each in sequences]
        return verdicts if any(verdicts) else None

    def has_applied(self, member: int, incarnation: int, sequence: int) -> bool:
        """Return whether the command has been applied or can no longer be applied."""
        origin = self._origins.get(member)
        if origin is None or incarnation > origin.incarnation:
            return False
        return incarnation < origin.incarnation or sequence in origin

    def rows(self) -> Iterator[OriginRow]:
        """Yield snapshot rows in member order. Consume them before the next command."""
        for member, origin in sorted(self._origins.items()):
            yield member, origin.incarnation, origin.low_watermark, origin.applied()

    def restore(self, row: OriginRow) -> None:
        """Load a snapshot row.

        Raises:
            StateError: The member was already loaded.
        """
        member, incarnation, low_watermark, applied = row
        if member in self._origins:
            raise StateError(f"snapshot has duplicate dedup records for member {member:x}")
        origin = self._origins[member] = _Origin(incarnation)
        origin.low_watermark = origin.end = low_watermark
        for sequence in applied:
            origin.add(sequence)
