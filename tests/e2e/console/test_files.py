"""Tests that the console and the CLI agree on file formats."""

import random
from base64 import b64decode, b64encode
from typing import Any

import pytest
from playwright.sync_api import Page

from kvstore.changes.folders.normalize import value_of
from kvstore.changes.folders.tree import files_of
from kvstore.documents.parsing.key_file import Document, write_document
from kvstore.documents.parsing.reader import read_file
from kvstore.errors import ConfigError

pytestmark = [pytest.mark.e2e, pytest.mark.long]

READ = """async (strings) => {
  const { readDocument } = await import("/ui/lib/files/document.js");
  const { fromBase64, toBase64 } = await import("/ui/lib/bytes.js");
  const results = [];
  for (const text of strings) {
    try {
      const { prefix, items, isExact } = await readDocument(fromBase64(text), "a.yaml");
      const pairs = items.map(({ name, value }) => [toBase64(name), toBase64(value)]);
      results.push([toBase64(prefix), pairs, isExact]);
    } catch (error) {
      if (!error.problems) throw error;
      results.push(error.problems.join(" "));
    }
  }
  return results;
}"""

WRITE = """async ([prefix, pairs]) => {
  const { filesOf, writeYaml } = await import("/ui/lib/files/document.js");
  const { fromBase64, toBase64 } = await import("/ui/lib/bytes.js");
  const items = pairs.map((pair) => pair.map(fromBase64)).map(([name, value]) => ({ name, value }));
  const document = { prefix: fromBase64(prefix), items };
  const files = Array.from(await filesOf(document), ([path, data]) => [path, toBase64(data)]);
  return [(await writeYaml(document)).join(""), files];
}"""

VALUES = """async (contents) => {
  const { readTree } = await import("/ui/lib/files/document.js");
  const { fromBase64, toBase64 } = await import("/ui/lib/bytes.js");
  const values = [];
  for (const content of contents) {
    try {
      const { items } = await readTree(new Map([["a", fromBase64(content)]]), new Uint8Array());
      values.push(toBase64(items[0].value));
    } catch (error) {
      if (!error.problems) throw error;
      values.push(null);
    }
  }
  return values;
}"""

VALID = [
    "prefix: ''\n",
    "prefix: a/\nkeys:\n",
    "prefix: a/\nkeys: {}\nexact: true",
    (
        "# a comment\n---\nprefix: a/ # another\nkeys:\n  a: on\n  b: 1.10\n  c: 0755\n"
        "  d: 2026-12-22\n...\n"
    ),
    (
        "keys:\n    a b: c d  \n    'it''s': 'it''s'\n"
        '    "a\\tb": "\\u00e9\\x41\\U0001f600"\nprefix: x\n'
    ),
    (
        "prefix: x\nkeys:\n  a: |\n    one\n      two\n\n    three\n\n\n  b: |-\n    x\n"
        "  c: |+\n    x\n\n  d: >\n    a\n    b\n\n    c\n      d\n    e\n"
    ),
    "prefix: x\nkeys:\n  a: |2\n      x\n  b: >-\n   a\n   b\n",
    "prefix: x\nkeys:\n  a: |\n    x",
    (
        "prefix: x\nkeys:\n  a: one\n    two\n\n    three\n  b: 'one\n    two'\n"
        '  c: "one \\\n    two\n\n    three"\n'
    ),
    "prefix: x\nkeys:\n  ? a long\n  : one\n  ? 'b'\n  : |\n    x\n",
    (
        'prefix: x\nkeys:\n  a: !!binary "/wA="\n  b: !!binary |\n    /w\n    A=\n'
        '  !!binary "/w==": !!str 5\n'
    ),
    ('{"prefix": "x", "keys": {"a": "b", "\\ud83d\\ude00": "\\u0000", "n": 1.10}}'),
    '{\n\t"prefix": "x",\n\t"keys": {\n\t\t"a": "b"\n\t}\n}\n',
    "prefix: x\r\nkeys:\r\n  a: |\r\n    one\r\n    two\r\n",
    "\ufeffprefix: x\nkeys: {a: b, c: d e, 'f': \"g\"}\n",
    (
        "prefix: x\nkeys:\n  a:\n  b: http://c/d#e\n  c: a#b\n  d: -5\n  e: ?x\n  f: :x\n"
        "  g: <img src=x>\n"
    ),
    "prefix: x\nkeys:\n  a:\n    on the next line\n  b:\n    'quoted'\n",
]
INVALID = [
    "",
    "x",
    "- a\n",
    "prefix:\n",
    "keys:\n  a: b\n",
    "prefix: x\nother: y\n",
    "prefix: x\nexact: yes\n",
    "prefix: x\nkeys:\n  a: b: c\n",
    "prefix: x\nkeys:\n  a: [b]\n",
    "prefix: x\nkeys:\n  a: {b: c}\n",
    "prefix: x\nkeys:\n  a:\n    b: c\n",
    "prefix: x\nkeys:\n  a: b\n  a: c\n",
    "prefix: x\nkeys:\n  a: *b\n",
    "prefix: x\nkeys:\n  a: 'b\n",
    'prefix: x\nkeys:\n  a: "\\q"\n',
    "prefix: x\nkeys:\n\ta: b\n",
    "prefix: x\nkeys:\n  a: b\n c: d\n",
    "prefix: x\n---\nprefix: y\n",
    "prefix: x\nkeys:\n  a: !!int 5\n",
    "prefix: x\nkeys:\n  a: !!binary '%'\n",
    "prefix: x\nkeys:\n  a: @b\n",
    '{"prefix": "x", "keys": {"a": "\\ud83d"}}',
    '{"prefix": "x"',
    "prefix: x\nkeys: y\n",
]


@pytest.fixture(autouse=True)
def _wait_for_session(page: Page) -> None:
    """Wait until the page knows the node's request limits."""
    page.locator("a.brand").wait_for()


def encoded(data: bytes) -> str:
    return b64encode(data).decode()


def read(page: Page, strings: list[bytes]) -> list[Any]:
    """Parse documents in the page, returning a Document or an error message for each."""
    actual: list[Any] = []
    for response in page.evaluate(READ, list(map(encoded, strings))):
        if isinstance(response, str):
            actual.append(response)
            continue
        prefix, items, is_exact = response
        values = {b64decode(name): b64decode(value) for name, value in items}
        actual.append(Document(b64decode(prefix), values, is_exact))
    return actual


def parse_in_python(text: bytes) -> Document | str:
    try:
        return read_file(text, "a.yaml").document
    except ConfigError as error:
        return str(error)


def test_valid_documents_parse_as_in_the_cli(page: Page) -> None:
    strings = [text.encode() for text in VALID]
    for text, actual in zip(VALID, read(page, strings), strict=True):
        assert actual == parse_in_python(text.encode()), text


def test_invalid_documents_fail_as_in_the_cli(page: Page) -> None:
    strings = [text.encode() for text in INVALID]
    for text, actual in zip(INVALID, read(page, strings), strict=True):
        assert actual == parse_in_python(text.encode()), text
        assert isinstance(actual, str), text
        assert actual.startswith("a.yaml, line " if "prefix" in text else "a.yaml"), text


def unusual_bytes(rng: random.Random) -> bytes:
    letters = [
        "a",
        "B",
        "/",
        "//",
        ".",
        "..",
        " ",
        "~",
        "%",
        "%41",
        "\n",
        "\t",
        "\r\n",
        "é",
        "e\u0301",
        "😀",
        "ß",
    ]
    letters += [
        "con",
        "git~1",
        "#",
        ":",
        "\x00",
        "\x1b",
        "\u2028",
        "\u200b",
        '"',
        "'",
        "\\",
        "Thumbs.db",
        "on",
        "5",
    ]
    data = "".join(rng.choices(letters, k=rng.randrange(6))).encode()
    return data + rng.choice([b"", b"", b"", b"\xff", b"\xc3", b"\xef\xbb\xbf"])


def test_exported_files_match_the_cli(page: Page) -> None:
    rng = random.Random(33)
    for _ in range(40):
        values = {unusual_bytes(rng): unusual_bytes(rng) for _ in range(40)}
        document = Document(b"config/", values)
        pairs = [[encoded(name), encoded(value)] for name, value in values.items()]
        text, files = page.evaluate(WRITE, [encoded(b"config/"), pairs])
        assert text == write_document(document).decode()
        actual = {path: b64decode(content) for path, content in files}
        del actual[".gitattributes"]
        assert actual == files_of(document)


def test_value_normalization_matches_the_cli(page: Page) -> None:
    rng = random.Random(7)
    contents = [unusual_bytes(rng) + unusual_bytes(rng) for _ in range(500)]
    for encoding in ("utf-8-sig", "utf-16", "utf-16-be", "utf-32", "utf-32-be", "latin-1"):
        mark = {"utf-16-be": b"\xfe\xff", "utf-32-be": b"\0\0\xfe\xff"}.get(encoding, b"")
        contents += [
            mark + text.encode(encoding) for text in ("ä\r\nb\r\n", "one\n", "a\nb\r\n", "")
        ]
    actual = page.evaluate(VALUES, list(map(encoded, contents)))
    for content, value in zip(contents, actual, strict=True):
        assert (value and b64decode(value)) == normalize(content), content
    assert actual.count(None) > 1


def normalize(content: bytes) -> bytes | str | None:
    """Return a file's value, or None if its encoding is unsupported."""
    try:
        return value_of(content) or ""
    except ConfigError:
        return None
