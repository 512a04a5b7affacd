"""Tests that transaction lines are parsed as etcdctl parses them, or rejected."""

import click
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.cli.keys.txn import parts_of
from kvstore.cli.keys.txn_parser import SPACE, comparison, trimmed, words
from tests.etcdctl.txn_cases import OPERANDS, VALUES

PLAIN = st.characters(exclude_characters=f"\n\t\f\r {SPACE}", exclude_categories=["Cs"])
ANY = st.characters(exclude_characters="\n", exclude_categories=["Cs"])


@pytest.mark.parametrize(("typed", "value"), VALUES.items())
def test_values_are_parsed_like_etcdctl(typed, value):
    assert [word for word in words(trimmed(f"put k {typed}")) if word != b"--"][2:] == [value]


@pytest.mark.parametrize(("typed", "value"), OPERANDS.items())
def test_operands_are_parsed_like_etcdctl(typed, value):
    assert comparison(f'value("k") = {typed}') == ("value", b"k", "=", value)


@given(st.text(PLAIN, min_size=1).filter(lambda text: text[0] not in "'\""))
def test_unquoted_word_is_kept_verbatim(text):
    assert words(f"put k {text}") == [b"put", b"k", text.encode()]


@given(st.text(ANY))
def test_any_string_can_be_quoted(text):
    escaped = text.replace("\\", "\\\\").replace('"', '\\"')
    assert words(f'put k "{escaped}"') == [b"put", b"k", text.encode()]
    assert comparison(f'value("{escaped}") = "{escaped}"') == (
        "value", text.encode(), "=", text.encode()
    )  # fmt: skip
    if "'" not in text:
        assert words(f"put k '{text}'") == [b"put", b"k", text.encode()]


@given(st.binary())
def test_all_bytes_can_be_written_as_escapes(data):
    escaped = "".join(f"\\x{byte:02x}" for byte in data)
    assert words(f'put k "{escaped}"') == [b"put", b"k", data]


@pytest.mark.parametrize(
    "line",
    [
        'put k "never closed',
        "put k 'never closed",
        r'put k "C:\temp\Users"',
        r'put k "\x4"',
        r'put k "\400"',
        r'put k "\ud800"',
        r'put k "\U00110000"',
        r'put k "\'"',
    ],
)
def test_input_that_etcdctl_would_alter_or_reject_is_rejected(line):
    with pytest.raises(click.UsageError):
        words(line)


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_all_newline_styles_are_accepted(end):
    text = end.join(['mod("k") > "0"', "", "put k a\t ", " put l b", "", "get k"])
    expected = [['mod("k") > "0"'], ["put k a", "put l b"], ["get k"]]
    assert parts_of(text) == expected
    assert parts_of(text + end + end + "more") == expected
