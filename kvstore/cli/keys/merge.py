"""A line-based three-way merge, as in Git.

A change made by only one side is accepted. Overlapping or adjacent changes are both kept, with
conflict markers.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from kvstore.cli.common.diff import Edit, edits

YOURS: Final = b"<<<<<<< yours"
BETWEEN: Final = b"======="
THEIRS: Final = b">>>>>>> stored"


def merge(old: bytes, yours: bytes, theirs: bytes) -> tuple[bytes, int]:
    """Merge two edits of ``old``, and return the result and the number of conflicts."""
    before = old.split(b"\n")
    mine, others = (edits(before, text.split(b"\n")) for text in (yours, theirs))
    merged: list[bytes] = []
    conflicts = 0
    position = 0
    for start, end in _regions([*mine, *others]):
        merged += before[position:start]
        unchanged = before[start:end]
        one, other = _within(before, mine, start, end), _within(before, others, start, end)
        if other in (one, unchanged):
            merged += one
        elif one == unchanged:
            merged += other
        else:
            conflicts += 1
            merged += _marked(one, other)
        position = end
    return b"\n".join([*merged, *before[position:]]), conflicts


def _marked(one: Sequence[bytes], other: Sequence[bytes]) -> Sequence[bytes]:
    """Add conflict markers, leaving common leading and trailing lines outside them."""
    changes = edits(one, other)
    start, end = changes[0].start, changes[-1].end
    theirs = other[start : len(other) - (len(one) - end)]
    return [*one[:start], YOURS, *one[start:end], BETWEEN, *theirs, THEIRS, *one[end:]]


def is_marked(text: bytes) -> bool:
    """Return whether any conflict markers remain."""
    return not {YOURS, THEIRS}.isdisjoint(line.rstrip() for line in text.split(b"\n"))


def _regions(changes: Sequence[Edit]) -> Iterator[tuple[int, int]]:
    """Yield the changed regions of the original, joining adjacent edits."""
    start = end = -1
    for edit in sorted(changes, key=lambda each: each[:2]):
        if edit.start > end:
            if end >= 0:
                yield start, end
            start, end = edit.start, edit.end
        end = max(end, edit.end)
    if end >= 0:
        yield start, end


def _within(
    before: Sequence[bytes], changes: Sequence[Edit], start: int, end: int
) -> Sequence[bytes]:
    """Return one side's version of a region."""
    lines: list[bytes] = []
    for edit in changes:
        if start <= edit.start and edit.end <= end:
            lines += [*before[start : edit.start], *edit.lines]
            start = edit.end
    return [*lines, *before[start:end]]
