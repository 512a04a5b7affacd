"""Tests for decoding text files and reporting encoding errors."""

import codecs

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.errors import ConfigError
from kvstore.util.text_encoding import decode_stored, decode_text

MARKS = {
    "utf-8": codecs.BOM_UTF8,
    "utf-16-le": codecs.BOM_UTF16_LE,
    "utf-16-be": codecs.BOM_UTF16_BE,
}
STORED_MARKS = MARKS | {"utf-32-le": codecs.BOM_UTF32_LE, "utf-32-be": codecs.BOM_UTF32_BE}


@given(st.text(st.characters(exclude_characters="\0\ufeff", exclude_categories=["Cs"])))
def test_text_with_a_byte_order_mark_is_decoded(text: str) -> None:
    for encoding, mark in MARKS.items():
        assert decode_text(mark + text.encode(encoding), "file") == text
    assert decode_text(text.encode(), "file") == text


@pytest.mark.parametrize(
    ("data", "cause"),
    [
        ("name: café\n".encode("cp1252"), "line 1 is not UTF-8 (byte 0xe9)"),
        ("a: 1\nb: ключ\n".encode("cp1251"), "line 2 is not UTF-8"),
        ("a: 1\n".encode("utf-16-le"), "line 1 contains a NUL byte"),
        ("a: 1\n".encode("utf-16-be"), "line 1 contains a NUL byte"),
        ("a: 1\n".encode("utf-32"), "line 1 contains a NUL byte"),
        (codecs.BOM_UTF8 + b"a\n\xe9", "line 2 is not UTF-8 (byte 0xe9)"),
        (codecs.BOM_UTF16_LE + b"a\0b", "line 1 is not UTF-16-LE"),
        (codecs.BOM_UTF16_LE + "a\nb".encode("utf-16-le") + b"\0", "line 2 is not UTF-16-LE"),
    ],
)
def test_unknown_encoding_is_rejected_with_a_line_number(data: bytes, cause: str) -> None:
    with pytest.raises(ConfigError) as raised:
        decode_text(data, "--config-file node.yaml")
    assert str(raised.value).startswith(f"--config-file node.yaml: {cause}")
    assert str(raised.value).endswith("save the file as UTF-8")


@pytest.mark.parametrize("encoding", STORED_MARKS)
def test_stored_document_is_decoded_in_every_encoding_that_was_served(encoding: str) -> None:
    assert decode_stored(STORED_MARKS[encoding] + "café".encode(encoding), "key") == "café"
