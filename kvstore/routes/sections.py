"""The fields of the gateway's YAML and JSON documents, with line numbers in errors.

Scalars stay strings, so a group named ``no`` or ``0123`` is not a boolean or a number.
"""

import difflib
import re
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final, NoReturn

from kvstore.errors import ConfigError
from kvstore.util.text_encoding import decode_stored
from kvstore.util.yaml_reader import (
    Mapping,
    Node,
    Scalar,
    Sequence,
    YamlError,
    only_document,
    read_yaml,
)

if TYPE_CHECKING:
    from collections import abc

DOCUMENT_BYTES_MAX: Final = 64 * 1024

# No colon: it ends the username in Basic authentication (RFC 7617 §2) and separates an issuer from
# its subject, so a token can never impersonate a consumer that has a document.
_NAME: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9._@+-]{0,127}")
_JSON_ESCAPE: Final = re.compile(r"\\(?:u([0-9A-Fa-f]{4})|/)")


def _read_document(data: bytes, source: str) -> Section:
    """Parse a document and return its top-level section.

    Raises:
        ConfigError: The document is malformed, too large or not a mapping.
    """
    text = decode_stored(data, source)
    if len(data) > DOCUMENT_BYTES_MAX:
        raise ConfigError(f"{source}: larger than {DOCUMENT_BYTES_MAX // 1024} KiB; split it")
    try:
        node = only_document(read_yaml(text, alias_bytes_max=0))
    except YamlError as error:
        where = f"{source}, line {error.line}"
        raise ConfigError(
            f"{where}: invalid YAML or JSON: {error} (column {error.column})"
        ) from None
    if not isinstance(node, Mapping):
        line = node.line if node else 1
        raise ConfigError(f"{source}, line {line}: expected a mapping of 'name: value' fields")
    return Section(node, source)


@contextmanager
def reading(name: str, data: bytes, source: str) -> abc.Iterator[Section]:
    """Validate a document's name, and yield its top-level section.

    Any failure in the block is reported as a ``ConfigError``, because another exception would
    discard the valid documents in the same batch of changes.
    """
    if not _NAME.fullmatch(name):
        raise ConfigError(
            f"{source}: invalid name {name!r}; use up to 128 letters, digits and . _ - @ +"
        )
    try:
        yield _read_document(data, source)
    except ConfigError:
        raise
    except Exception as error:
        raise ConfigError(f"{source}: cannot be parsed: {error}") from error


def lenient_text(data: bytes) -> str:
    """Decode an invalid document as far as possible, including its JSON escapes."""
    try:
        text = decode_stored(data, "")
    except ConfigError:
        text = data.replace(b"\0", b"").decode(errors="ignore")
    text = re.sub(r"\r\n?", "\n", text)
    return _JSON_ESCAPE.sub(lambda match: chr(int(match[1], 16)) if match[1] else "/", text)


class Section:
    """A mapping of fields. After they have been read, ``end`` rejects any unknown ones."""

    def __init__(self, node: Mapping, source: str) -> None:
        self._source = source
        self._line = node.line
        self._read: dict[str, int] = {}
        self._fields: dict[str, tuple[int, Node]] = {}
        for key, value in node.entries:
            name, line = key.text, key.line
            if name in self._fields:
                self._fail(
                    line,
                    f'duplicate field "{name}"; first defined on line {self._fields[name][0]}',
                )
            self._fields[name] = (line, value)

    def has(self, name: str) -> bool:
        """Return whether a field is present and not null."""
        return name in self._fields and not self._fields[name][1].is_null

    def empty_fields(self) -> list[str]:
        """Return the fields whose value is null or an empty list or mapping."""
        return [
            name
            for name, (_, node) in self._fields.items()
            if node.is_null or _plain(node) in ([], {})
        ]

    def text(self, name: str) -> str:
        """Return a string field, or an empty string if it is absent."""
        strings = self.strings(name)
        if len(strings) > 1:
            self.reject(name, "expected a string, not a list")
        return strings[0] if strings else ""

    def boolean(self, name: str) -> bool | None:
        """Return a Boolean field, or None if it is absent."""
        text = self.text(name).lower()
        if text not in ("", "true", "false"):
            self.reject(name, f"expected true or false, not {text!r}")
        return text == "true" if text else None

    def strings(self, name: str) -> tuple[str, ...]:
        """Return a list of strings. A single string counts as a list of one."""
        strings = []
        for node in self._items(name):
            if not isinstance(node, Scalar) or node.is_null or not node.text:
                self._fail(node.line, f"{name}: expected a non-empty string")
            strings.append(node.text)
        return tuple(strings)

    def sections(self, name: str, example: str = "") -> tuple[Section, ...]:
        """Return a list of sections. A single mapping counts as a list of one."""
        sections = []
        for node in self._items(name):
            if not isinstance(node, Mapping):
                form = f"such as {example}" if example else "of 'name: value' fields"
                self._fail(node.line, f"{name}: expected a mapping {form}")
            sections.append(Section(node, self._source))
        return tuple(sections)

    def section(self, name: str, example: str = "") -> Section | None:
        """Return a nested section, or None if it is absent. A scalar's error shows the example."""
        sections = self.sections(name, example)
        if len(sections) > 1:
            self.reject(name, "expected a mapping, not a list")
        return sections[0] if sections else None

    def plain(self, name: str) -> tuple[Any, ...]:
        """Return a list's items as plain strings, lists and dictionaries."""
        return tuple([_plain(node) for node in self._items(name)])

    def as_dict(self) -> dict[str, Any]:
        """Return all fields as plain strings, lists and dictionaries, without reading them."""
        return {name: _plain(node) for name, (_, node) in self._fields.items()}

    def end(self) -> None:
        """Reject the fields that were never read, because a typo could change who is allowed in."""
        self.only(tuple(self._read))

    def only(self, names: abc.Sequence[str]) -> None:
        """Reject all fields except these.

        Call this first, so that ``servce`` is reported as a typo and not as a missing ``service``.
        """
        for name, (line, _) in self._fields.items():
            if name not in names:
                close = difflib.get_close_matches(name, names, 1)
                hint = f'did you mean "{close[0]}"?' if close else f"expected {', '.join(names)}"
                self._fail(line, f'unknown field "{name}"; {hint}')

    def reject(self, name: str, reason: str) -> NoReturn:
        """Raise an error at a field's line, or at the section's if the field is absent."""
        self._fail(
            self._fields[name][0] if name in self._fields else self._line, f"{name}: {reason}"
        )

    def _items(self, name: str) -> list[Node]:
        self._read[name] = 0
        if not self.has(name):
            return []
        node = self._fields[name][1]
        return node.items if isinstance(node, Sequence) else [node]

    def _fail(self, line: int, reason: str) -> NoReturn:
        # An escape in the document can produce a lone surrogate, which cannot be printed.
        reason = reason.encode(errors="backslashreplace").decode()
        raise ConfigError(f"{self._source}, line {line}: {reason}")


def _plain(node: Node) -> Any:
    if isinstance(node, Mapping):
        return {key.text: _plain(value) for key, value in node.entries}
    if isinstance(node, Sequence):
        return [_plain(item) for item in node.items]
    assert isinstance(node, Scalar), "there are three kinds of node"
    return node.text
