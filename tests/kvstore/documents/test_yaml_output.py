"""The style of YAML output, and its meaning to YAML 1.1 and 1.2 readers."""

import json
from typing import Any

import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.documents.output import encode_document
from kvstore.documents.parsing.leaves import with_digits
from kvstore.documents.parsing.reader import parse_file
from kvstore.documents.values import parse_document
from tests.kvstore.shared.policy.test_document import TRICKY, numbers

FRAGMENTS = (
    *TRICKY,
    *"-?:,[]{}#&*!|>'\"%@`~=<. _+eExob019yYnN\\\t\n\r\0\xa0\u200d\u3000",
    *("---", "...", "\n\n", "\n ", " \n", ".inf", ".NaN", "True", "Off", "1:30", "2001-1-1"),
    *(" 1:02:03", "0x1F", "<<<<<<< ", "word", "a line of ordinary text, forty characters\n"),
)
strings = st.lists(
    st.sampled_from(FRAGMENTS) | st.text(st.characters(codec="utf-8"), max_size=2), max_size=6
).map("".join)
names = strings.filter(lambda name: not name.startswith("\xa0")) | st.just("k" * 1001)
values = st.recursive(
    strings | st.none() | st.booleans() | st.integers() | numbers,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(names, inner, max_size=3),
    max_leaves=8,
)
documents = st.dictionaries(names, values, max_size=3)


def written(document: dict[str, Any]) -> str:
    return encode_document(document, "yaml").decode()


@pytest.mark.long
@settings(max_examples=500)
@given(documents)
def test_both_versions_read_the_same_document(document: dict[str, Any]) -> None:
    text, expected = written(document), json.dumps(document)
    for loader in (yaml.SafeLoader, getattr(yaml, "CSafeLoader", yaml.SafeLoader)):
        assert json.dumps(yaml.load(text, loader)) == expected  # both are safe
    assert json.dumps(parse_document(text)) == expected


@given(st.dictionaries(st.just("a"), strings | st.lists(strings, max_size=2), min_size=1))
def test_output_is_imported_without_warnings(document: dict[str, Any]) -> None:
    warnings: list[str] = []
    root = parse_file(written(document).encode(), "yaml", warnings.append)
    assert (with_digits(root), warnings) == (document, [])


@pytest.mark.parametrize(
    "text",
    [
        *("localhost", "größe 😀", "10.0.0.1", "1.2.3", "http://a:80/b?c=d#e", "${HOME}/x", "5s"),
        *("--flag", "-Xmx1g", "it's", 'say "hi"', "C:\\a", "a,b [c] {d}", "/a/*", "0.0.0.0:80"),
        *("none", "yesterday", "100%", "a@b", "<a>", "2026-01", "12:60", "1,2"),
    ],
)
def test_ordinary_text_is_not_quoted(text: str) -> None:
    assert written({text: text}) == f"{text}: {text}\n"


@pytest.mark.parametrize("text", ["y", "N", "1e3", "0o7", "0X1f", "1,000", ":80", "2001-1-1", "="])
def test_text_that_only_some_readers_convert_is_quoted(text: str) -> None:
    assert written({text: text}) == f'"{text}": "{text}"\n'


def test_document_looks_handwritten() -> None:
    document = {
        "servers": [{"host": "a", "tags": ["x"]}, [1, [2]], {}, "one\ntwo"],
        "script": "set -e\n\n\techo 'größe'\n",
        "indented": "  a\nb\n\n",
        "pattern": '*\\."',
        "windows": "a line that ends with a carriage return\r\n" + "  and another one\r\n" * 3,
    }
    assert written(document).splitlines() == [
        "servers:",
        "  - host: a",
        "    tags:",
        "      - x",
        "  - - 1",
        "    - - 2",
        "  - {}",
        "  - |-",
        "    one",
        "    two",
        "script: |",
        "  set -e",
        "",
        "  \techo 'größe'",
        "indented: |2+",
        "    a",
        "  b",
        "",
        "pattern: '*\\.\"'",
        'windows: "a line that ends with a carriage return\\r\\n\\',
        "  \\  and another one\\r\\n\\",
        "  \\  and another one\\r\\n\\",
        '  \\  and another one\\r\\n"',
    ]
