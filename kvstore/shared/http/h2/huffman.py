"""A decoder for HPACK's Huffman code (RFC 7541 §5.2).

Deadlines and trace IDs are new in every call, so no cache helps with them. The hpack library's
state machine takes half a byte at a time; two of its steps are combined here, which is four times
as fast. A state's row is built when it is first reached, and all rows together take about 2 MB.
"""

from array import array
from typing import Final

from hpack.huffman_table import HUFFMAN_COMPLETE, HUFFMAN_EMIT_SYMBOL, HUFFMAN_FAIL, HUFFMAN_TABLE

_FAILED: Final = len(HUFFMAN_TABLE) // 16
"""The state after an invalid code, which is never left. The library's states are those below it."""

type _Row = tuple[tuple[bytes, ...], array[int]]
"""The decoded text and the next state, for each byte. Cache misses dominate, so it is compact."""

_rows: Final[list[_Row | None]] = [None] * _FAILED
_rows.append(((b"",) * 256, array("H", [_FAILED] * 256)))
_strings: Final[dict[bytes, bytes]] = {}
"""One object for each text, which all rows share."""
_final_states: Final = {0}
"""The states in which a string may end, among those that the rows lead to."""


def decode_huffman(string: bytes) -> bytes:
    """Decode a string.

    Raises:
        IndexError: The string has an invalid code or invalid padding.
    """
    state = 0
    chunks = []
    for byte in string:
        strings, states = _rows[state] or _build_row(state)
        chunks.append(strings[byte])
        state = states[byte]
    if state not in _final_states:
        raise IndexError("bad Huffman code")
    return b"".join(chunks)


def _build_row(state: int) -> _Row:
    strings, states = [], array("H")
    for middle, first_flags, first in HUFFMAN_TABLE[state * 16 : state * 16 + 16]:
        start = _text(first_flags, first)
        for end, flags, second in HUFFMAN_TABLE[middle * 16 : middle * 16 + 16]:
            text = start + _text(flags, second)
            strings.append(_strings.setdefault(text, text))
            states.append(_FAILED if (first_flags | flags) & HUFFMAN_FAIL else end)
            if flags & HUFFMAN_COMPLETE:
                _final_states.add(end)
    row = _rows[state] = tuple(strings), states
    return row


def _text(flags: int, symbol: int) -> bytes:
    return symbol.to_bytes() if flags & HUFFMAN_EMIT_SYMBOL else b""
