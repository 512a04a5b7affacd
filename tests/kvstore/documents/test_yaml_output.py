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
from tests.support.yaml_documents import documents, strings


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
        *("none", "yesterday", "100%", "a@b", "<a>", "2026-01", "12:60", "1,a"),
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


@pytest.mark.parametrize("text", ["8080,8443", "1,2,3", "0,15,30", "-1,5", "1,5.5", "0x1,f"])
def test_digits_with_commas_are_quoted_for_ruby(text):
    assert written({"a": text, "b": "eu,us"}) == f'a: "{text}"\nb: eu,us\n'


def test_time_with_a_negative_year_is_quoted_for_ruby():
    assert written({"a": "-2027-01-01T01:02:03Z"}) == 'a: "-2027-01-01T01:02:03Z"\n'
