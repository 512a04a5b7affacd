"""Any keys and values round-trip through YAML, and scalars are not converted."""

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from kvstore.documents.parsing.key_file import Document, read_document, write_document
from kvstore.errors import ConfigError
from tests.kvstore.changes.folders.keys import KEYS, MARKUP, NASTY, VALUES


def keys_in(text: str) -> dict[bytes, bytes]:
    return dict(read_document(f"prefix: a/\nkeys:\n{text}".encode(), "x.yaml").values)


def test_scalars_are_read_as_written():
    written = (
        "on", "off", "yes", "1.10", "0755", "0x1F", "1e3", "1_000", "2026-12-22", "12:30:45", "~",
        "null", "true", "No", ".inf", "", "http://a:80/x", "a: b".replace(": ", ":"), "-5", "+1",
    )  # fmt: skip
    text = "".join(f"  k{location}: {value}\n" for location, value in enumerate(written))
    assert list(keys_in(text).values()) == [value.encode() for value in written]


def test_every_parser_reads_the_output_as_strings():
    values = dict.fromkeys((b"on", b"1.10", b"0755", b"2026-12-22", b"null", b"a b", b"=", b"<<"))
    document = Document(b"config/", {key: key for key in values})
    loaded = yaml.safe_load(write_document(document))
    assert loaded == {"prefix": "config/", "keys": {key.decode(): key.decode() for key in values}}


def test_output_is_readable():
    document = Document(
        b"config/", {b"db/port": b"5432", b"host": b"db1", b"motd": b"Hello,\nAda.\n"}
    )
    assert write_document(document).decode().splitlines()[1:] == [
        "prefix: config/",
        "keys:",
        '  db/port: "5432"',
        "  host: db1",
        "  motd: |",
        "    Hello,",
        "    Ada.",
    ]


def test_invisible_characters_are_escaped():
    data = write_document(
        Document(b"", {MARKUP: b"\x1b[31m\xe2\x80\xae", b"\n": "\u2028".encode()})
    )
    text = data.decode()
    assert text.isascii()
    assert text.replace("\n", "").isprintable()


@given(st.binary(max_size=4), st.dictionaries(KEYS, VALUES, max_size=5), st.booleans())
def test_all_keys_and_values_round_trip(prefix, values, is_exact):
    document = Document(prefix, values, is_exact)
    assert read_document(write_document(document), "x") == document


def test_awkward_keys_round_trip_with_both_parsers(monkeypatch):
    document = Document(b"a", {key: key for key in NASTY} | {b"y" * 5000: b"\n\n a\n \n\n"})
    assert read_document(write_document(document), "x") == document
    monkeypatch.delattr(yaml, "CSafeLoader", raising=False)
    assert read_document(write_document(document), "x") == document


@pytest.mark.parametrize("allows_libyaml", [True, False])
def test_json_is_accepted(allows_libyaml, monkeypatch):
    if not allows_libyaml:
        monkeypatch.delattr(yaml, "CSafeLoader", raising=False)
    text = '{"prefix": "a/", "keys": {"x": "\\ud83d\\ude00", "n": 1.10}}'
    assert read_document(text.encode(), "x").values == {b"x": "😀".encode(), b"n": b"1.10"}


def test_editor_encodings_are_accepted():
    text = "prefix: a/\r\nkeys:\r\n  é: |\r\n    x\r\n    y\r\n"
    for encoding in ("utf-8", "utf-8-sig", "utf-16"):
        assert read_document(text.encode(encoding), "x").values == {"é".encode(): b"x\ny\n"}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "x.yaml, line 1: empty document: expected 'prefix: config/'"),
        ("keys:\n  a: b\n", "missing prefix: add a line"),
        ("prefix:\nkeys:\n", "line 1: empty prefix: write prefix: '' to select every key"),
        ("prefix: a\nkey: b\n", "line 2: expected prefix, keys or exact"),
        ("prefix: a\nkeys:\n  a: 1\n  a: 2\n", "line 4: duplicate of line 3"),
        ("prefix: a\nkeys:\n  a:\n    b: 1\n", "line 4: a value must be a string"),
        ("prefix: a\nkeys:\n  a: [1]\n", "line 3: a value must be a string"),
        ("prefix: a\nkeys: [a]\n", "line 2: expected a mapping"),
        (
            "prefix: a\nkeys:\n  a: &x 1\n  b: *x\n",
            "line 4: invalid YAML: aliases are not supported",
        ),
        ("prefix: a\nkeys:\n  a: !!int 1\n", "line 3: unsupported tag"),
        ("prefix: a\nkeys:\n  a: !!binary '*'\n", "line 3: !!binary must be followed by base64"),
        ("prefix: a\nexact: on\n", "line 2: expected exact: true"),
        ("prefix: a\n---\nprefix: b\n", "only one of the documents"),
        ("prefix: a\nkeys:\n\ta: 1\n", "line 3: invalid YAML: .*spaces instead of tabs"),
        ("prefix: a\nkeys:\n  a: 'x\n", "an earlier quote or bracket is not closed"),
        ('prefix: a\nkeys:\n  a: "\\ud83d"\n', "unpaired surrogate"),
        ("prefix: a\nkeys:\n  a: \x07\n", "line 3: invalid YAML: a control character"),
        ("- a\n", "expected a mapping"),
        ("prefix:\u00a0a\n", "line 1: replace the no-break space"),
        ("prefix: a\nkeys: " + "[" * 100_000, "nested more than 64 levels"),
    ],
)
def test_errors_name_the_line_and_the_fix(text, message):
    with pytest.raises(ConfigError, match=message):
        read_document(text.encode(), "x.yaml")
