"""Stored bytes are printed as harmless text on one line."""

import io
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.cli.common.escaping import (
    escape_bytes,
    escape_truncated,
    supports_unicode,
    write_lines,
)

NASTY = b"\x1b]0;title\x07\x1b[31mred\r\n\xff\x9b\xc2\x9b\xe2\x80\xae\0"
"""A window title, a color, newlines, invalid UTF-8, a C1 control, a bidi override and NUL."""


def test_printable_text_is_unchanged():
    for text in ("config/db", "<img src=x onerror=alert(1)>", "größe 漢字", 'say "it\'s"', ""):
        assert escape_bytes(text.encode()) == text


def test_control_sequences_are_escaped():
    assert escape_bytes(NASTY) == (r"\x1b]0;title\x07\x1b[31mred\x0d\n\xff\x9b\u009b\u202e\x00")
    assert escape_bytes(b"a\\n") == r"a\\n"
    assert escape_bytes(b"a\n") == r"a\n"


@given(st.binary(), st.binary())
def test_escaping_is_injective_and_printable(one, other):
    assert (escape_bytes(one) == escape_bytes(other)) is (one == other)
    assert escape_bytes(one).isprintable()


@given(st.binary(), st.integers(1, 20))
def test_truncation_never_splits_an_escape(data, width):
    whole, brief = escape_bytes(data), escape_truncated(data, width)
    assert len(brief) <= width
    if brief != whole:
        assert len(whole) > width
        assert brief.endswith("…")
        assert whole.startswith(brief[:-1])
        assert any(escape_bytes(data[:length]) == brief[:-1] for length in range(len(data)))


def test_truncation_reads_only_the_start():
    assert escape_truncated(b"a" * 50_000_000, 5) == "aaaa…"
    assert escape_truncated("ä".encode() * 5, 5) == "äääää"


@pytest.mark.parametrize(
    ("locale", "encoding", "takes"),
    [
        ({"LANG": "de_DE.UTF-8"}, "utf-8", True),
        ({"LC_ALL": "en_US.utf8", "LANG": "C"}, "utf-8", True),
        ({}, "utf-8", True),
        ({"LC_ALL": "C", "LANG": "de_DE.UTF-8"}, "utf-8", False),
        ({"LANG": "C", "LC_CTYPE": "C.UTF-8"}, "utf-8", False),
        ({"LANG": "de_DE.ISO-8859-1"}, "iso-8859-1", False),
        ({"LANG": "de_DE.UTF-8"}, "ascii", False),
    ],
)
def test_locale_decides_whether_non_ascii_is_escaped(monkeypatch, locale, encoding, takes):
    for name in ("LC_ALL", "LC_CTYPE", "LANG"):
        monkeypatch.delenv(name, raising=False)
    for name, value in locale.items():
        monkeypatch.setenv(name, value)
    sink = io.BytesIO()
    monkeypatch.setattr(sys, "stdout", io.TextIOWrapper(sink, encoding))
    assert supports_unicode() is takes
    write_lines("ä…", "𝄞")
    sys.stdout.flush()
    printed = sink.getvalue()
    assert printed == ("ä…\n𝄞\n".encode() if takes else b"\\u00e4...\n\\U0001d11e\n")
