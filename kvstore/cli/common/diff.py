"""Line-based diffs of values, for display in a terminal."""

import difflib
import zlib
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import msgspec

from kvstore.cli.common.escaping import escape_bytes
from kvstore.types import MASK
from kvstore.util.private_keys import any_private_key, split_at_private_keys

CONTEXT_LINES: Final = 2
WIDTH_MAX: Final = 1_000
COMPARED_LINES_MAX: Final = 20_000
"""If the changes span more lines than this, the whole span is treated as changed."""


class Edit(NamedTuple):
    """A replacement of the lines from ``start`` up to ``end``."""

    start: int
    end: int
    lines: Sequence[bytes]


def edits(before: Sequence[bytes], after: Sequence[bytes]) -> list[Edit]:
    """Return the edits that turn ``before`` into ``after``, in order."""
    same = 0
    shorter = min(len(before), len(after))
    while same < shorter and before[same] == after[same]:
        same += 1
    tail = 0
    while tail < shorter - same and before[-1 - tail] == after[-1 - tail]:
        tail += 1
    old, new = before[same : len(before) - tail], after[same : len(after) - tail]
    if not old and not new:
        return []
    if not old or not new or len(old) + len(new) > COMPARED_LINES_MAX:
        return [Edit(same, same + len(old), new)]
    return [
        Edit(same + start, same + end, new[new_start:new_end])
        for kind, start, end, new_start, new_end in difflib.SequenceMatcher(
            None, old, new
        ).get_opcodes()
        if kind != "equal"
    ]


def is_text(value: bytes) -> bool:
    """Return whether an editor can round-trip the value."""
    try:
        value.decode()
    except UnicodeDecodeError:
        return False
    return b"\0" not in value


def difference(
    before: bytes | None, after: bytes | None, *, masked: bool = False, reveal: bool = False
) -> list[str]:
    """Return the changed lines with ``-`` and ``+``, and their context. None is a missing value.

    Single-line JSON is pretty-printed first, to show which part changed. With ``masked``, each
    value is replaced with the mask. So are private keys, unless ``reveal`` is set.
    """
    if masked:
        return _masks(before, after)
    if not reveal and any_private_key(before, after):
        return _difference_around_keys(before, after)
    return _plain_difference(before, after)


def _masks(before: bytes | None, after: bytes | None) -> list[str]:
    sides = (("-", before), ("+", after))
    return [mark + MASK.decode() for mark, value in sides if value is not None]


def _difference_around_keys(before: bytes | None, after: bytes | None) -> list[str]:
    """Mask only the private keys, so that a reviewer sees the settings that change beside them."""
    old, new = (split_at_private_keys(value or b"") for value in (before, after))
    # A key that one side lacks may still be there, with a damaged first line.
    if len(old) != len(new) or not all(map(is_text, old + new)):
        return [*_masks(before, after), "(has a private key; --reveal shows the whole value)"]
    for index in range(1, len(old), 2):
        label = b"" if old[index] == new[index] else b" (changed private key)"
        old[index] = _mask_lines(old[index])
        new[index] = _mask_lines(new[index]) + label
    return _plain_difference(b"".join(old), b"".join(new))


def _mask_lines(text: bytes) -> bytes:
    """Mask each line, so that the following ones keep their numbers."""
    return b"\n".join(MASK for _ in text.split(b"\n"))


def _plain_difference(before: bytes | None, after: bytes | None) -> list[str]:
    old, new = (_readable(value) for value in (before, after))
    if old == new and before != after:
        old, new = ([] if value is None else value.split(b"\n") for value in (before, after))
    lines: list[str] = []
    shown_upto = 0
    for edit in edits(old, new):
        start = max(edit.start - CONTEXT_LINES, shown_upto)
        if start > shown_upto and lines:
            lines += _marked(" ", old[shown_upto : min(shown_upto + CONTEXT_LINES, start)])
            shown_upto = min(shown_upto + CONTEXT_LINES, start)
        if start > shown_upto:
            lines.append(f"@ line {start + 1}")
        lines += _marked(" ", old[start : edit.start])
        lines += _marked("-", old[edit.start : edit.end])
        lines += _marked("+", edit.lines)
        shown_upto = edit.end
    return lines + list(_marked(" ", old[shown_upto : shown_upto + CONTEXT_LINES] if lines else []))


def shortened(lines: Sequence[str], lines_max: int) -> Iterator[str]:
    """Truncate a diff in length and width."""
    for line in lines[:lines_max]:
        yield line if len(line) <= WIDTH_MAX else f"{line[:WIDTH_MAX]}…"
    if len(lines) > lines_max:
        yield f"… and {len(lines) - lines_max} more lines"


def _marked(mark: str, lines: Sequence[bytes]) -> Iterator[str]:
    return (f"{mark}{escape_bytes(line)}" for line in lines)


def _readable(value: bytes | None) -> Sequence[bytes]:
    if value is None:
        return []
    if not is_text(value):
        return [b"(%d binary bytes, CRC-32 %08x)" % (len(value), zlib.crc32(value))]
    if value[:1] in (b"{", b"[") and b"\n" not in value.strip():
        try:
            return msgspec.json.format(value, indent=2).split(b"\n")
        except msgspec.DecodeError:
            pass
    return value.split(b"\n")
