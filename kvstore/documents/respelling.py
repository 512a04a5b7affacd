"""Finds the parts of stored YAML files that mean something else in the merged document.

The document is read as YAML 1.2, and written again. For example, the name ``404`` becomes
``"404"``, and ``.inf`` a string.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from kvstore.documents.hints import NO_HINT
from kvstore.documents.layers import EXTENSIONS, Layer
from kvstore.documents.parsing.nested import FormatError, Node, Table
from kvstore.documents.parsing.round_trip import caveats_of
from kvstore.documents.parsing.yaml_tree import read_yaml
from kvstore.documents.values import parse_json
from kvstore.util.quoting import escape_bytes
from kvstore.util.text_encoding import decode_text
from kvstore.util.yaml_reader import YamlError

_EXTENSIONS: Final = tuple(extension.encode() for extension in EXTENSIONS)


def respelled(layer: Layer) -> list[str]:
    """Return the printable names, such as ``db/debug``, that change in a layer's whole files.

    A list is named instead of its items. A file that cannot be parsed has no such names.
    """
    names = []
    for key, data in layer.values.items():
        is_file = not key or key.lower().endswith(_EXTENSIONS)
        if is_file and layer.hints.get(key, NO_HINT).kind != "string":
            for root in _yaml_roots(data):
                names += [escape_bytes(name) for name in _names_with_caveats(root, key)]
    return names


def _yaml_roots(data: bytes) -> list[Node]:
    """Parse a file, unless it is invalid or is JSON, on which all parsers agree."""
    try:
        text = decode_text(data, "the file")
        with suppress(ValueError):
            parse_json(text, lambda: None)
            return []
        return [document.root for document in read_yaml(text)]
    except FormatError, YamlError, ValueError:
        return []


def _names_with_caveats(node: Node, name: bytes) -> Iterator[bytes]:
    if isinstance(node, Table):
        for entry in node.entries:
            child = name + b"/" + entry.name if name else entry.name
            if entry.caveat:
                yield child
            else:
                yield from _names_with_caveats(entry.value, child)
    elif name and any(caveats_of(node)):
        yield name
