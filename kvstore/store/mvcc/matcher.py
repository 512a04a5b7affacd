"""Sliced substring search over many, possibly large, byte strings."""

from collections.abc import Callable, Iterable, Sequence
from itertools import compress, repeat
from operator import contains
from typing import Final

from kvstore.util.time_slicing import Budget, Sliced

CHUNK_BYTES: Final = 1 << 18
"""Bytes scanned between budget checks."""


class Matcher:
    """A substring matcher.

    Args:
        text: The non-empty byte string to search for.
        ignore_case: Whether to ignore case in valid UTF-8.
    """

    def __init__(self, text: bytes, *, ignore_case: bool = False) -> None:
        self._fold: Callable[[bytes], bytes] | None = None
        if ignore_case:
            self._fold = bytes.lower if text.isascii() else _lower
        self._text = text if self._fold is None else self._fold(text)

    def rules_out(self, strings: Sequence[bytes]) -> bool:
        """Return True if none of the strings can match.

        Scanning their concatenation is twice as fast, and most batches have no match.
        """
        if sum(map(len, strings)) > CHUNK_BYTES:
            return False
        joined = b"\0".join(strings)
        return self._text not in (joined if self._fold is None else self._fold(joined))

    def among[T](
        self, items: Sequence[T], strings: Sequence[bytes], budget: Budget
    ) -> Sliced[list[T]]:
        """Return the items whose corresponding string matches."""
        if sum(map(len, strings)) <= CHUNK_BYTES:
            folded: Iterable[bytes] = strings if self._fold is None else map(self._fold, strings)
            return list(compress(items, map(contains, folded, repeat(self._text))))
        matches = []
        for item, text in zip(items, strings, strict=True):
            if (yield from self.find(text, budget)) >= 0:
                matches.append(item)
        return matches

    def find(self, text: bytes, budget: Budget) -> Sliced[int]:
        """Return the byte offset of the first match, or -1.

        The offset is approximate when ignoring case, because lowercasing can change byte lengths.
        """
        # A match may span two chunks.
        overlap = 2 * len(self._text)
        for start in range(0, len(text), CHUNK_BYTES):
            chunk = text[start : start + CHUNK_BYTES + overlap]
            offset = (chunk if self._fold is None else self._fold(chunk)).find(self._text)
            if offset >= 0:
                return start + offset
            if budget.spent():
                yield
        return -1


def _lower(text: bytes) -> bytes:
    return text.decode("utf-8", "surrogateescape").lower().encode("utf-8", "surrogateescape")
