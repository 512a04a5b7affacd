"""The YAML format for keys and values, also used for a folder's settings file.

::

    prefix: config/
    keys:
      db/port: "5432"
      motd: |
        Hello.

Scalars are read as strings, exactly as written: ``on``, ``1.10``, ``0755`` and dates are not
converted.
"""

from __future__ import annotations

import base64
import binascii
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple, NoReturn, TypeAlias, TypeVar

import yaml

from kvstore.errors import ConfigError
from kvstore.gitops.yaml_scalars import entry
from kvstore.util.text_encoding import decode_text
from kvstore.util.yaml_hints import yaml_hint

if TYPE_CHECKING:
    from typing import Any

T = TypeVar("T")

FIELDS: Final = frozenset({"prefix", "keys", "exact", "masked"})
HEADING: Final = "# Written by 'kvstore export'. 'kvstore diff' and 'kvstore apply' read it.\n"

_BINARY: Final = "tag:yaml.org,2002:binary"
_TEXT: Final = "tag:yaml.org,2002:str"
_NO_BREAK_SPACE: Final = "\u00a0"
_BOOLEANS: Final = {"true": True, "false": False}

Events: TypeAlias = "Iterator[Any]"


class Document(NamedTuple):
    """The keys under a prefix.

    Attributes:
        prefix: The prefix of all keys.
        values: The values, by key without the prefix.
        is_exact: For a folder, whether its files are used byte for byte.
        has_masks: Whether the export replaced secret values with the mask.
    """

    prefix: bytes
    values: Mapping[bytes, bytes]
    is_exact: bool = False
    has_masks: bool = False


def write_document(document: Document) -> bytes:
    """Serialize a document, with its keys sorted."""
    lines = [HEADING, entry(b"prefix", document.prefix)]
    if document.is_exact:
        lines.append("exact: true\n")
    if document.has_masks:
        lines.append("masked: true\n")
    if document.values:
        lines.append("keys:\n")
        lines += [entry(key, value, "  ") for key, value in sorted(document.values.items())]
    return "".join(lines).encode()


def read_document(data: bytes, source: str) -> Document:
    """Parse an exported or handwritten document.

    Args:
        data: The file's content.
        source: Its name in messages.

    Raises:
        ConfigError: The document is invalid. The message names the line, the cause and the fix.
    """
    text = decode_text(data, source)
    if text.lstrip().startswith("{"):
        # JSON allows tabs between tokens (and nowhere else), where YAML requires spaces.
        text = text.replace("\t", " ")
    return parse_yaml(text, source, lambda events: _DocumentReader(events, text, source).document())


def yaml_events(text: str) -> Events:
    """Parse YAML lazily, with the fastest available parser."""
    events: Events = yaml.parse(text, Loader=getattr(yaml, "CSafeLoader", yaml.SafeLoader))
    return events


def parse_yaml(text: str, source: str, read: Callable[[Events], T]) -> T:
    """Pass the events of a YAML text to a reader, and return its result.

    Raises:
        ConfigError: The syntax is invalid.
    """
    # libyaml is ten times faster but has poorer errors, so invalid input is parsed again in Python.
    with suppress(yaml.YAMLError):
        return read(yaml_events(text))
    try:
        return read(yaml.parse(text, Loader=yaml.SafeLoader))
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 1
        problem = error.problem or error.context or ""
        # A no-break space after a colon is detected only on the next line.
        hint = _space_hint(text, line) or _space_hint(text, line - 1) or yaml_hint(problem)
        message = f"{source}, line {line}: invalid YAML: {problem}"
        raise ConfigError(f"{message}: {hint}" if hint else message) from error
    except yaml.reader.ReaderError as error:
        line = text[: error.position].count("\n") + 1
        raise ConfigError(f"{source}, line {line}: invalid character") from error


def _space_hint(text: str, line: int) -> str:
    """Return a hint if the line contains a no-break space, or an empty string."""
    if not any(_NO_BREAK_SPACE in content for content in text.splitlines()[line - 1 : line]):
        return ""
    return "the line contains a no-break space, perhaps from a web page: use a regular space"


class _DocumentReader:
    """A single-pass reader of YAML events, with bounded nesting."""

    def __init__(self, events: Events, text: str, source: str) -> None:
        self._events = events
        self._text = text
        self._source = source

    def document(self) -> Document:
        """Read the whole document."""
        next(self._events)
        first = next(self._events)
        if isinstance(first, yaml.StreamEndEvent):
            self._fail(first, "empty document: expected 'prefix: config/' and 'keys:'")
        prefix: bytes | None = None
        values: dict[bytes, bytes] = {}
        is_exact = has_masks = False
        for name, name_event, value in self._entries(next(self._events)):
            if name == b"prefix":
                prefix = self._prefix(value)
            elif name == b"exact":
                is_exact = self._boolean("exact", value)
            elif name == b"masked":
                has_masks = self._boolean("masked", value)
            elif name == b"keys":
                values = self._values(value)
            else:
                self._fail(
                    name_event,
                    "expected prefix, keys or exact: put keys under 'keys:', "
                    "or pass --prefix and --format for a nested file",
                )
        if prefix is None:
            self._fail(first, "missing prefix: add a line such as 'prefix: config/'")
        next(self._events)
        if not isinstance(last := next(self._events), yaml.StreamEndEvent):
            self._fail(last, "multiple documents (---) are not supported")
        return Document(prefix, values, is_exact, has_masks)

    def _entries(self, start: Any) -> Iterator[tuple[bytes, Any, Any]]:
        """Yield each entry's name, the name's event, and the first event of its value."""
        if not isinstance(start, yaml.MappingStartEvent):
            self._fail(start, "expected a mapping of 'name: value' lines")
        seen: dict[bytes, int] = {}
        while not isinstance(event := next(self._events), yaml.MappingEndEvent):
            name = self._scalar(event)
            if name in seen:
                self._fail(event, f"duplicate of line {seen[name]}: remove one")
            seen[name] = event.start_mark.line + 1
            yield name, event, next(self._events)

    def _values(self, start: Any) -> dict[bytes, bytes]:
        if isinstance(start, yaml.ScalarEvent) and not start.value:
            return {}
        return {name: self._scalar(value) for name, _, value in self._entries(start)}

    def _prefix(self, event: Any) -> bytes:
        value = self._scalar(event)
        if not value and not event.style:
            # With --prune, a forgotten prefix would delete every key.
            self._fail(event, "empty prefix: write prefix: '' to select every key in the store")
        return value

    def _boolean(self, name: str, event: Any) -> bool:
        value = _BOOLEANS.get(self._scalar(event).decode(errors="replace"))
        if value is None:
            self._fail(event, f"expected {name}: true or {name}: false")
        return value

    def _scalar(self, event: Any) -> bytes:
        if isinstance(event, yaml.AliasEvent):
            self._fail(event, "aliases are not supported: write out the value")
        if not isinstance(event, yaml.ScalarEvent):
            self._fail(
                event,
                "a value must be a string: write a/b: x for the key a/b, and use a | block for "
                "a YAML or JSON value",
            )
        if event.tag == _BINARY:
            with suppress(binascii.Error):
                return base64.b64decode(re.sub(r"\s", "", event.value), validate=True)
            self._fail(event, "!!binary must be followed by base64")
        if event.tag not in (None, "!", _TEXT):
            self._fail(event, f"unsupported tag {event.tag}: remove it")
        try:
            # JSON writes some characters as surrogate pairs, which YAML does not combine.
            text = str(event.value).encode("utf-16", "surrogatepass").decode("utf-16")
        except UnicodeDecodeError:
            self._fail(event, "unpaired surrogate in an escape sequence")
        return text.encode()

    def _fail(self, event: Any, problem: str) -> NoReturn:
        line = event.start_mark.line + 1
        message = _space_hint(self._text, line) or problem
        raise ConfigError(f"{self._source}, line {line}: {message}")
