"""A YAML parser that keeps the text of scalars, and bounds the expansion of aliases."""

from __future__ import annotations

import base64
from contextlib import suppress
from typing import Any, Final

import yaml

from kvstore.gitops.formats.nested import (
    DEPTH_MAX,
    Entry,
    FormatError,
    Node,
    Scalar,
    Table,
    too_deep,
    unquoted,
    utf8,
)
from kvstore.gitops.yaml_file import Events, parse_yaml

ALIAS_BYTES_MAX: Final = 16 * 1024 * 1024
"""The maximum size that aliases may add to a document."""
_NODE_BYTES: Final = 64
"""The size charged per node in addition to its text, so that empty nodes count too."""

_NO_BREAK_SPACE: Final = "\u00a0".encode()
_STANDARD: Final = "tag:yaml.org,2002:"
_TYPED: Final = frozenset(_STANDARD + name for name in ("int", "float", "bool", "null"))
_UNTYPED: Final = frozenset(
    _STANDARD + name for name in ("str", "binary", "timestamp", "map", "seq")
)
_YAML_LITERALS: Final = {
    **dict.fromkeys(("", "~", "Null", "NULL"), "null"),
    **dict.fromkeys(("True", "TRUE"), "true"),
    **dict.fromkeys(("False", "FALSE"), "false"),
}
"""YAML 1.2's other spellings of JSON's literals."""


def read_yaml(text: str, source: str) -> Node:
    """Parse a file with one YAML document.

    Raises:
        ConfigError: The syntax is invalid.
        FormatError: The document cannot be converted to keys.
    """
    return parse_yaml(text, source, lambda events: _Composer(events).document())


class _Composer:
    """Builds a tree from YAML events. An alias shares the node of its anchor."""

    def __init__(self, events: Events) -> None:
        self._events = events
        self._anchors: dict[str, tuple[Node, int]] = {}
        self._size = 0
        self._alias_size = 0

    def document(self) -> Node:
        """Read the only document that is not empty."""
        root = None
        for event in self._events:
            if isinstance(event, yaml.DocumentStartEvent):
                first = next(self._events)
                if isinstance(first, yaml.ScalarEvent) and not first.value:
                    continue
                if root is not None:
                    raise FormatError(
                        "multiple documents (---) are not supported: put each in its own file",
                        _line(event),
                    )
                root = self._node(first, 0)
        if root is None:
            raise FormatError("the file is empty: expected 'name: value' lines")
        return root

    def _node(self, event: Any, depth: int) -> Node:
        if isinstance(event, yaml.AliasEvent):
            return self._alias(event)
        if depth > DEPTH_MAX:
            raise too_deep(_line(event))
        if event.tag not in (None, "!") and event.tag not in _TYPED | _UNTYPED:
            raise FormatError("unsupported tag: quote a value that starts with !", _line(event))
        start = self._size
        self._size += _NODE_BYTES
        node: Node
        if isinstance(event, yaml.ScalarEvent):
            self._size += len(event.value)
            node = _scalar(event)
        elif isinstance(event, yaml.MappingStartEvent):
            node = self._table(depth + 1)
        else:
            node = []
            while not isinstance(item := next(self._events), yaml.SequenceEndEvent):
                node.append(self._node(item, depth + 1))
        if event.anchor:
            self._anchors[event.anchor] = node, self._size - start
        return node

    def _alias(self, event: Any) -> Node:
        if event.anchor not in self._anchors:
            raise FormatError(
                "undefined or recursive alias: quote a value that starts with *", _line(event)
            )
        node, size = self._anchors[event.anchor]
        self._size += size
        self._alias_size += size
        if self._alias_size > ALIAS_BYTES_MAX:
            raise FormatError(
                f"aliases expand to more than {ALIAS_BYTES_MAX >> 20} MiB: use fewer aliases",
                _line(event),
            )
        return node

    def _table(self, depth: int) -> Table:
        entries = []
        merged: list[Table] = []
        while not isinstance(event := next(self._events), yaml.MappingEndEvent):
            name = self._node(event, depth)
            if not isinstance(name, Scalar):
                raise FormatError(
                    "a name must be a string: quote a value that starts with {{", _line(event)
                )
            if name.text.startswith(_NO_BREAK_SPACE):
                raise FormatError("indent with regular spaces, not no-break spaces", _line(event))
            value = self._node(next(self._events), depth)
            if name.text == b"<<" and isinstance(event, yaml.ScalarEvent) and not event.style:
                for table in value if isinstance(value, list) else [value]:
                    if not isinstance(table, Table):
                        raise FormatError("<< must be followed by a mapping", _line(event))
                    merged.append(table)
            else:
                entries.append(Entry(name.text, value, _line(event)))
        # A mapping's own names override merged ones, and earlier merges override later ones.
        names = {entry.name for entry in entries}
        for table in merged:
            entries += [entry for entry in table.entries if entry.name not in names]
            names.update(entry.name for entry in table.entries)
        return Table(entries)


def _scalar(event: Any) -> Scalar:
    if event.tag == f"{_STANDARD}binary":
        with suppress(ValueError):
            return Scalar(base64.b64decode("".join(event.value.split()), validate=True))
        raise FormatError("!!binary must be followed by base64", _line(event))
    if event.tag in _TYPED or (event.tag is None and not event.style):
        scalar = unquoted(event.value)
        return Scalar(scalar.text, _YAML_LITERALS.get(event.value, scalar.literal))
    return Scalar(utf8(event.value, _line(event)))


def _line(event: Any) -> int:
    return int(event.start_mark.line) + 1
