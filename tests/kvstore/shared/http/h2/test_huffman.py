"""Our Huffman decoder agrees with the hpack library's, and its table is bounded."""

import sys

import pytest
from hpack import Encoder, HPACKError, huffman_table
from hypothesis import example, given
from hypothesis import strategies as st

from kvstore.shared.http.h2 import huffman
from kvstore.shared.http.h2.huffman import decode_huffman


@given(st.binary(max_size=30))
def test_any_text_is_decoded(text: bytes) -> None:
    assert decode_huffman(Encoder().huffman_coder.encode(text)) == text


@given(st.binary(max_size=8))
@example(b"\xff")
@example(b"\x1f\xff")
@example(b"\xff\xff\xff\xff\x1f")
def test_invalid_codes_and_padding_are_rejected_like_hpack(string: bytes) -> None:
    try:
        expected = huffman_table.decode_huffman(string)
    except HPACKError:
        with pytest.raises(IndexError):
            decode_huffman(string)
    else:
        assert decode_huffman(string) == expected


def test_complete_table_is_small() -> None:
    rows = [huffman._build_row(state) for state in range(huffman._FAILED)]
    objects = {id(each): each for strings, states in rows for each in (strings, states, *strings)}
    assert sum(map(sys.getsizeof, [huffman._strings, *objects.values()])) < 2_200_000
    # Only up to seven bits of padding are final (RFC 7541 §5.2).
    assert len(huffman._final_states) == 8
