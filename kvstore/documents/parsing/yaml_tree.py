"""Converts a YAML document to the tree from which nested keys are made."""

import re
from typing import Final

from kvstore.documents.parsing.key_file import scalar_bytes
from kvstore.documents.parsing.nested import (
    Entry,
    FormatError,
    Node,
    Scalar,
    Table,
    is_letter,
    literal_scalar,
    unquoted,
)
from kvstore.documents.parsing.profiles import FileDocument
from kvstore.documents.values import BASED_INTEGER, NOT_FINITE_IN_YAML, unquoted_kind
from kvstore.util import yaml_reader
from kvstore.util.yaml_reader import TAG, YamlError

_TYPED: Final = frozenset(TAG + name for name in ("int", "float", "bool", "null"))
_UNTYPED: Final = frozenset(TAG + name for name in ("str", "binary", "timestamp", "map", "seq"))
_BOOLEANS: Final = {"True": "true", "TRUE": "true", "False": "false", "FALSE": "false"}
_NOT_FINITE: Final = re.compile(r"[-+]?\.(?:inf|Inf|INF)|\.(?:nan|NaN|NAN)")
_DECIMAL: Final = re.compile(
    r"(?:\+|(-))?(?=\.?[0-9])(0|[1-9][0-9]*)?(\.[0-9]*)?([eE][-+]?[0-9]+)?"
)
"""It excludes leading zeros, which are octal in YAML 1.1 and decimal in YAML 1.2."""
_NEW_NUMBER: Final = "1e3 and 0o17 read back as numbers, unlike in YAML 1.1: quote or respell them"
_TYPED_NAME: Final = "names such as 404, true and on read back as strings: quote them"


def read_yaml(text: str) -> list[FileDocument]:
    """Parse the YAML documents of a file, except empty ones.

    Raises:
        FormatError: The syntax is invalid.
        YamlError: The document cannot be converted to keys.
    """
    try:
        documents = yaml_reader.read_yaml(text)
    except YamlError as error:
        raise FormatError(f"invalid YAML: {error}", error.line) from None
    filled = [each for each in documents if not isinstance(each, yaml_reader.Scalar) or each.text]
    if not filled:
        raise FormatError("the file is empty: expected 'name: value' lines")
    return [FileDocument(_converted(each), each.line) for each in filled]


def _converted(node: yaml_reader.Node) -> Node:
    if node.tag not in ("", "!") and node.tag not in _TYPED | _UNTYPED:
        raise node.error("unsupported tag: quote a value that starts with !")
    if isinstance(node, yaml_reader.Sequence):
        return [_converted(item) for item in node.items]
    if isinstance(node, yaml_reader.Mapping):
        return Table([_entry(key, value) for key, value in node.entries])
    assert isinstance(node, yaml_reader.Scalar), "there are three kinds of node"
    if node.tag in _TYPED or (node.is_plain and not node.tag):
        return _typed(node)
    return Scalar(scalar_bytes(node))


def _typed(node: yaml_reader.Scalar) -> Scalar:
    """Respell the nulls and numbers that only a YAML parser would understand (YAML 1.2 §10.3.2)."""
    text = node.text
    if node.is_null:
        # An empty value is already null where a reader allows that, and an empty string elsewhere.
        return Scalar(b"null" if text else b"", "null")
    if BASED_INTEGER.fullmatch(text):
        return unquoted(str(int(text, 0)))._replace(caveat=_NEW_NUMBER if "o" in text else "")
    if _NOT_FINITE.fullmatch(text):
        return Scalar(text.lower().replace(".", "").removeprefix("+").encode(), is_unquoted=True)
    if unquoted_kind(text) and text not in NOT_FINITE_IN_YAML:
        return Scalar(text.encode(), is_unquoted=True)
    if number := _DECIMAL.fullmatch(text):
        sign, whole, fraction, exponent = number.groups("")
        literal = f"{sign}{whole or 0}{'.0' if fraction == '.' else fraction}{exponent}"
        is_new = exponent and not (fraction and exponent[1] in "+-")
        return literal_scalar(text, literal, _NEW_NUMBER if is_new else "")
    scalar = unquoted(text)
    return Scalar(scalar.text, _BOOLEANS.get(text, scalar.literal))


def _entry(key: yaml_reader.Scalar, value: yaml_reader.Node) -> Entry:
    if key.text.startswith("\u00a0"):
        raise key.error("indent with regular spaces, not no-break spaces")
    name = _converted(key)
    is_typed = isinstance(name, Scalar) and (name.literal or name.caveat or name.is_unquoted)
    caveat = _TYPED_NAME if is_typed and not is_letter(name) else ""
    return Entry(scalar_bytes(key), _converted(value), key.line, caveat)
