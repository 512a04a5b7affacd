"""The YAML format for keys and values, also used for a folder's settings file.

::

    prefix: config/
    keys:
      db/port: "5432"
      motd: |
        Hello.
    # hint number:a0 "db/port"

Scalars are read as strings, exactly as written: ``on``, ``1.10``, ``0755`` and dates are not
converted. Hints are comments.
"""

import base64
import json
import re
from collections import abc
from contextlib import suppress
from typing import Final, NamedTuple

from kvstore.documents.yaml_output import yaml_lines
from kvstore.errors import ConfigError
from kvstore.util.text_encoding import decode_text
from kvstore.util.yaml_reader import (
    TAG,
    Mapping,
    Node,
    Scalar,
    YamlError,
    only_document,
    read_yaml,
    space_hint,
)

FIELDS: Final = frozenset({"prefix", "keys", "exact", "masked", "stamp"})
HEADING: Final = "# Written by 'kvstore export'. 'kvstore diff' and 'kvstore apply' read it.\n"

_BOOLEANS: Final = {"true": True, "false": False}
_HINT: Final = re.compile(r'^# hint (\S+) (".*")[ \t\r]*$', re.MULTILINE)


class Document(NamedTuple):
    """The keys under a prefix.

    Attributes:
        prefix: The prefix of all keys.
        values: The values, by key without the prefix.
        is_exact: For a folder, whether its files are used byte for byte.
        has_masks: Whether the export replaced secret values with the mask.
        hints: The encoded hints, by key without the prefix.
    """

    prefix: bytes
    values: abc.Mapping[bytes, bytes]
    is_exact: bool = False
    has_masks: bool = False
    hints: abc.Mapping[bytes, str] = frozendict()


def write_document(document: Document) -> bytes:
    """Serialize a document, with its keys sorted."""
    fields: dict[str, object] = {"prefix": document.prefix}
    optional = {
        "exact": document.is_exact,
        "masked": document.has_masks,
        "keys": dict(sorted(document.values.items())),
    }
    fields |= {name: value for name, value in optional.items() if value}
    lines = [HEADING, *yaml_lines(fields)]
    for name, hint in sorted(document.hints.items()):
        lines.append(hint_line(name, hint) + "\n")
    return "".join(lines).encode()


def hint_line(name: bytes, hint: str) -> str:
    """Return the comment that gives a hint to a key, named without its prefix."""
    return f"# hint {hint} {json.dumps(name.decode(errors='surrogateescape'))}"


def read_document(data: bytes, source: str) -> Document:
    """Like ``read_key_file``, but return only the document."""
    return read_key_file(data, source)[0]


def read_key_file(data: bytes, source: str) -> tuple[Document, frozenset[bytes]]:
    """Parse an exported or handwritten document, and return the keys of its quoted values too.

    Args:
        data: The file's content.
        source: Its name in messages.

    Raises:
        ConfigError: The document is invalid. The message names the line, the cause and the fix.
    """
    text = decode_text(data, source)
    try:
        root = only_document(read_yaml(text, alias_bytes_max=0))
    except YamlError as error:
        raise ConfigError(f"{source}, line {error.line}: invalid YAML: {error}") from None
    try:
        return _document(root)._replace(hints=dict(_hints(text))), frozenset(_quoted_keys(root))
    except YamlError as error:
        problem = space_hint(text, error.line) or error
        raise ConfigError(f"{source}, line {error.line}: {problem}") from None


def scalar_bytes(node: Scalar) -> bytes:
    """Return a scalar's content, decoding ``!!binary``. Raises ``YamlError`` if it is invalid."""
    if node.tag == TAG + "binary":
        with suppress(ValueError):
            return base64.b64decode("".join(node.text.split()), validate=True)
        raise node.error("!!binary must be followed by base64")
    try:
        return node.text.encode()
    except UnicodeEncodeError:
        raise node.error("unpaired surrogate in an escape sequence") from None


def _hints(text: str) -> abc.Iterator[tuple[bytes, str]]:
    for match in _HINT.finditer(text):
        try:
            yield json.loads(match[2]).encode(errors="surrogateescape"), match[1]
        except ValueError:
            line = text.count("\n", 0, match.start()) + 1
            raise YamlError("the key of a hint must be a JSON string", line) from None


def _quoted_keys(root: Node | None) -> abc.Iterator[bytes]:
    for field, _, keys in _entries(root) if root is not None else ():
        if field == b"keys" and isinstance(keys, Mapping):
            for name, _, value in _entries(keys):
                if isinstance(value, Scalar) and (value.tag or not value.is_plain):
                    yield name


def _document(root: Node | None) -> Document:
    if root is None:
        raise YamlError("empty document: expected 'prefix: config/' and 'keys:'", 1)
    prefix: bytes | None = None
    values: dict[bytes, bytes] = {}
    is_exact = has_masks = False
    for name, key, value in _entries(root):
        if name == b"prefix":
            prefix = _string(value)
            if not prefix and isinstance(value, Scalar) and value.is_plain:
                # With --prune, a forgotten prefix would delete every key.
                raise value.error("empty prefix: write prefix: '' to select every key in the store")
        elif name == b"exact":
            is_exact = _boolean("exact", value)
        elif name == b"masked":
            has_masks = _boolean("masked", value)
        elif name == b"stamp":
            continue  # ``Stamp.find`` reads it.
        elif name != b"keys":
            raise key.error(
                "expected prefix, keys or exact: put keys under 'keys:', "
                "or set the prefix and format options for a nested file"
            )
        elif not isinstance(value, Scalar) or value.text:
            values = {name: _string(each) for name, _, each in _entries(value)}
    if prefix is None:
        raise root.error("missing prefix: add a line such as 'prefix: config/'")
    return Document(prefix, values, is_exact=is_exact, has_masks=has_masks)


def _entries(node: Node) -> abc.Iterator[tuple[bytes, Scalar, Node]]:
    """Yield each entry's name, key and value."""
    if not isinstance(node, Mapping):
        raise node.error("expected a mapping of 'name: value' lines")
    seen: dict[bytes, int] = {}
    for key, value in node.entries:
        name = _string(key)
        if name in seen:
            raise key.error(f"duplicate of line {seen[name]}: remove one")
        seen[name] = key.line
        yield name, key, value


def _boolean(name: str, node: Node) -> bool:
    value = _BOOLEANS.get(_string(node).decode(errors="replace"))
    if value is None:
        raise node.error(f"expected {name}: true or {name}: false")
    return value


def _string(node: Node) -> bytes:
    if not isinstance(node, Scalar):
        raise node.error(
            "a value must be a string: write a/b: x for the key a/b, and use a | block for "
            "a YAML or JSON value"
        )
    if node.tag not in ("", "!", TAG + "str", TAG + "binary"):
        raise node.error(f"unsupported tag {node.tag}: remove it")
    return scalar_bytes(node)
