"""Parsing of configuration values."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.documents.values import DEPTH_MAX, ParseError, parse_document, without_newline

ALIAS_BOMB = "a0: &a0 [x]\n" + "".join(
    f"a{n + 1}: &a{n + 1} [{', '.join([f'*a{n}'] * 50)}]\n" for n in range(9)
)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("[NO, yes, 12:30, 2026-12-26]", ["NO", "yes", "12:30", "2026-12-26"]),
        ("[true, ~, 010, 0x1f, 1e3, '1', !!str 2]", [True, None, 10, 31, 1000.0, "1", "2"]),
        ("404: a\non: b", {"404": "a", "on": "b"}),
        ("a: &a {x: 1, y: 2}\nb: {<<: *a, y: 3}", {"a": {"x": 1, "y": 2}, "b": {"x": 1, "y": 3}}),
        ('\ufeff{\r\n\t"a": 1}\r\n', {"a": 1}),
        ("---\n# nothing\n", None),
        ("", None),
    ],
)
def test_documents_follow_the_yaml_core_schema(text, expected) -> None:
    assert parse_document(text) == expected


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ('{"a": 1,}', "invalid JSON at line 1, column"),
        ('{"a": 1, "a": 2}', "duplicate key"),
        ("a: 1\na: 2", "line 2, column 1: duplicate key"),
        ('{"a": NaN}', "not finite"),
        ("[" + "9" * 5000 + "]", "too large"),
        ("a:\n\tb: 1", "invalid YAML at line 2"),
        ("a: \0", "control character"),
        ("a: 1\n---\nb: 2", "only one of the documents"),
        ("&a [*a]", "undefined alias"),
        ("!!python/name:len", "unsupported tag"),
        (ALIAS_BOMB, "aliases expand to more than"),
        ("[" * 100_000, "nested more than"),
        ("[a, " * 100_000, "nested more than"),
        ("[" * (DEPTH_MAX + 1) + "1" + "]" * (DEPTH_MAX + 1), "nested more than"),
    ],
    ids=lambda text: repr(text[:20]),
)
def test_invalid_document_is_rejected_with_its_cause(text, reason) -> None:
    with pytest.raises(ParseError, match=reason):
        parse_document(text)


def test_document_at_the_depth_limit_is_accepted() -> None:
    text = "[" * DEPTH_MAX + "1" + "]" * DEPTH_MAX
    assert parse_document(text) == parse_document(f"# YAML\n{text}") == json.loads(text)


@settings(max_examples=100)
@given(st.text("[]{}:,-?&*!<|>\"'#%\\ \na1é", max_size=20))
def test_any_text_is_parsed_or_rejected(text) -> None:
    try:
        document = parse_document(text)
    except ParseError:
        return
    assert parse_document(json.dumps(document)) == document


def test_only_a_single_line_loses_its_newline() -> None:
    assert list(map(without_newline, ("a\n", "a\r\n", "a", "a\nb\n"))) == ["a", "a", "a", "a\nb\n"]
