"""Converts a YAML document to the tree from which nested keys are made."""

from __future__ import annotations

from typing import Final

from kvstore.gitops.formats.nested import Entry, FormatError, Node, Scalar, Table, unquoted
from kvstore.gitops.yaml_file import scalar_bytes
from kvstore.util import yaml_reader
from kvstore.util.yaml_reader import TAG, YamlError

_TYPED: Final = frozenset(TAG + name for name in ("int", "float", "bool", "null"))
_UNTYPED: Final = frozenset(TAG + name for name in ("str", "binary", "timestamp", "map", "seq"))
_YAML_LITERALS: Final = {
    **dict.fromkeys(("", "~", "Null", "NULL"), "null"),
    **dict.fromkeys(("True", "TRUE"), "true"),
    **dict.fromkeys(("False", "FALSE"), "false"),
}
"""YAML 1.2's other spellings of JSON's literals."""


def read_yaml(text: str) -> Node:
    """Parse a file with one YAML document that is not empty.

    Raises:
        FormatError: The syntax is invalid, or the document cannot be converted to keys.
    """
    try:
        documents = yaml_reader.read_yaml(text)
    except YamlError as error:
        raise FormatError(f"invalid YAML: {error}", error.line) from None
    filled = [each for each in documents if not isinstance(each, yaml_reader.Scalar) or each.text]
    if not filled:
        raise FormatError("the file is empty: expected 'name: value' lines")
    if len(filled) > 1:
        message = "multiple documents (---) are not supported: put each in its own file"
        raise FormatError(message, filled[1].line)
    try:
        return _converted(filled[0])
    except YamlError as error:
        raise FormatError(str(error), error.line) from None


def _converted(node: yaml_reader.Node) -> Node:
    if node.tag not in ("", "!") and node.tag not in _TYPED | _UNTYPED:
        raise node.error("unsupported tag: quote a value that starts with !")
    if isinstance(node, yaml_reader.Sequence):
        return [_converted(item) for item in node.items]
    if isinstance(node, yaml_reader.Mapping):
        return Table([_entry(key, value) for key, value in node.entries])
    assert isinstance(node, yaml_reader.Scalar), "there are three kinds of node"
    if node.tag in _TYPED or (node.is_plain and not node.tag):
        scalar = unquoted(node.text)
        return Scalar(scalar.text, _YAML_LITERALS.get(node.text, scalar.literal))
    return Scalar(scalar_bytes(node))


def _entry(key: yaml_reader.Scalar, value: yaml_reader.Node) -> Entry:
    if key.text.startswith("\u00a0"):
        raise key.error("indent with regular spaces, not no-break spaces")
    name = _converted(key)
    assert isinstance(name, Scalar), "keys are scalars"
    return Entry(name.text, _converted(value), key.line)
