"""Parsers for configuration values: plain text scalars, and JSON or YAML documents.

YAML follows the 1.2 core schema, so ``NO``, ``on``, ``12:30`` and dates are strings. Mapping keys
are always strings, as in JSON. Errors never quote the value, because it may be a secret.
"""

import json
import math
import re
from collections.abc import Callable, Iterator
from typing import Any, Final

import yaml

from kvstore.util.yaml_hints import yaml_hint

DEPTH_MAX: Final = 64
"""The maximum nesting of objects and arrays."""
NODES_MAX: Final = 200_000
"""The maximum number of values in a document, counting each use of a YAML alias in full."""
CHARACTERS_MAX: Final = 16 * 1024 * 1024
"""The maximum total length of a document's strings, counting each use of a YAML alias in full."""

_WORDS: Final = {
    spelling: value
    for word, value in (("true", True), ("false", False), ("null", None))
    for spelling in (word, word.title(), word.upper())
}
_INTEGER: Final = re.compile(r"[-+]?[0-9]{1,400}")
_FLOAT: Final = re.compile(
    r"[-+]?(?:\.[0-9]{1,400}|[0-9]{1,400}(?:\.[0-9]{0,400})?)(?:[eE][-+]?[0-9]{1,4})?"
)
_BASED_INTEGER: Final = re.compile(r"0x[0-9a-fA-F]{1,300}|0o[0-7]{1,300}")
_LOOKS_LIKE_JSON: Final = re.compile(r'(?:\s*+[\[{]){1,64}\s*+"')
_TAG: Final = "tag:yaml.org,2002:"
_CORE_TAGS: Final = frozenset(
    _TAG + name for name in ("int", "float", "bool", "null", "map", "seq")
)
_LOADER: Final = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


class ParseError(ValueError):
    """A value is not a valid document. The message gives the position and the reason."""


def without_newline(text: str) -> str:
    """Remove the newline that ends a single line, which editors and ``echo`` add to files."""
    line = text.removesuffix("\n")
    return text if "\n" in line or line == text else line.removesuffix("\r")


def parse_scalar(text: str) -> bool | int | float | str | None:
    """Parse a decimal number, ``true``, ``false`` or ``null``. Return any other text unchanged."""
    word = text.strip()
    if word in _WORDS:
        return _WORDS[word]
    if _INTEGER.fullmatch(word):
        return int(word)
    if _FLOAT.fullmatch(word) and math.isfinite(number := float(word)):
        return number
    return text


def parse_document(text: str, tick: Callable[[], None] = lambda: None) -> Any:
    """Parse JSON or YAML. Text that opens with a bracket and a double quote must be JSON.

    Otherwise YAML would accept broken JSON, such as a trailing comma, that applications reject.

    Args:
        text: The document.
        tick: Called for each step of the work. It may raise to stop the parser.

    Raises:
        ParseError: The document is malformed, has duplicate keys, or exceeds a limit.
    """
    text = text.removeprefix("\ufeff")
    try:
        document = _parse_json(text, tick)
    except json.JSONDecodeError as error:
        if _LOOKS_LIKE_JSON.match(text):
            reason = error.msg.removesuffix(" at").removesuffix(" starting")
            position = f"line {error.lineno}, column {error.colno}"
            raise ParseError(
                f"invalid JSON at {position}: {reason[0].lower()}{reason[1:]}"
            ) from None
        document = _parse_yaml(text, tick)
    _check_size(document, tick)
    return document


def _too_deep() -> ParseError:
    return ParseError(f"the value is nested more than {DEPTH_MAX} levels deep")


def _parse_json(text: str, tick: Callable[[], None]) -> Any:
    def mapping(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        tick()
        result = dict(pairs)
        if len(result) < len(pairs):
            raise ParseError("invalid JSON: an object has a duplicate key")
        return result

    def number(digits: str) -> Any:
        tick()
        value = parse_scalar(digits)
        if isinstance(value, str):
            raise ParseError("invalid JSON: a number is too large or not finite")
        return value

    try:
        return json.loads(
            text,
            object_pairs_hook=mapping,
            parse_int=number,
            parse_float=number,
            parse_constant=number,
        )
    except RecursionError:
        raise _too_deep() from None


def _check_size(document: Any, tick: Callable[[], None]) -> None:
    """Check the limits level by level, stopping early because aliases expand exponentially."""
    level, nodes, characters = [document], 1, 0
    for _ in range(DEPTH_MAX + 1):
        children: list[Any] = []
        for node in level:
            tick()
            if isinstance(node, str):
                characters += len(node)
            elif isinstance(node, dict):
                characters += sum(map(len, node))
                children += node.values()
            elif isinstance(node, list):
                children += node
            if nodes + len(children) > NODES_MAX or characters > CHARACTERS_MAX:
                raise ParseError(
                    f"the value expands to more than {NODES_MAX} items or "
                    f"{CHARACTERS_MAX >> 20} MiB; split it into several keys"
                )
        if not children:
            return
        level, nodes = children, nodes + len(children)
    raise _too_deep()


def _parse_yaml(text: str, tick: Callable[[], None]) -> Any:
    try:
        return _YamlBuilder(yaml.parse(text, Loader=_LOADER), tick).document()
    except yaml.MarkedYAMLError as error:
        # Of the parser's problems, only libyaml's never quote the document.
        problem = error.problem if _LOADER is not yaml.SafeLoader else None
        reasons = filter(None, (problem or "syntax error", yaml_hint(error.problem or "")))
        raise _yaml_error(error.problem_mark, "; ".join(reasons)) from None
    except (yaml.YAMLError, UnicodeError):
        raise ParseError("invalid YAML: the value contains a control character") from None


def _yaml_error(mark: Any, reason: str) -> ParseError:
    position = f" at line {mark.line + 1}, column {mark.column + 1}" if mark else ""
    return ParseError(f"invalid YAML{position}: {reason}")


class _YamlBuilder:
    """Builds a document from parser events. libyaml's own composer has no depth limit."""

    def __init__(self, events: Iterator[Any], tick: Callable[[], None]) -> None:
        self._events = events
        self._tick = tick
        self._anchors: dict[str, Any] = {}
        self._merged = 0

    def document(self) -> Any:
        """Return the only document in the stream, or None if it is empty."""
        next(self._events)
        if isinstance(next(self._events), yaml.StreamEndEvent):
            return None
        value = self._value(next(self._events), 0)
        next(self._events)
        if not isinstance(event := next(self._events), yaml.StreamEndEvent):
            raise _yaml_error(event.start_mark, "keep only one of the documents separated by ---")
        return value

    def _value(self, event: Any, depth: int) -> Any:
        self._tick()
        if isinstance(event, yaml.AliasEvent):
            # An anchor is defined once its value is complete, so a document cannot contain itself.
            if event.anchor not in self._anchors:
                reason = "undefined alias; a string that starts with * needs quotes"
                raise _yaml_error(event.start_mark, reason)
            return self._anchors[event.anchor]
        if depth > DEPTH_MAX:
            raise _too_deep()
        is_string = event.tag in ("!", _TAG + "str")
        if event.tag and not is_string and event.tag not in _CORE_TAGS:
            reason = "unsupported tag; a string that starts with ! needs quotes"
            raise _yaml_error(event.start_mark, reason)
        value: Any
        if isinstance(event, yaml.MappingStartEvent):
            value = self._mapping(depth + 1)
        elif isinstance(event, yaml.SequenceStartEvent):
            value = []
            while not isinstance(item := next(self._events), yaml.SequenceEndEvent):
                value.append(self._value(item, depth + 1))
        elif is_string or (event.style and not event.tag):
            value = event.value
        else:
            value = _plain_scalar(event.value)
        if event.anchor:
            self._anchors[event.anchor] = value
        return value

    def _mapping(self, depth: int) -> dict[str, Any]:
        own: dict[str, Any] = {}
        inherited: dict[str, Any] = {}
        while not isinstance(key := next(self._events), yaml.MappingEndEvent):
            if not isinstance(key, yaml.ScalarEvent):
                raise _yaml_error(key.start_mark, "a key must be a string")
            if key.value in own:
                raise _yaml_error(key.start_mark, "duplicate key")
            value = self._value(next(self._events), depth)
            if key.value != "<<" or key.style:
                own[key.value] = value
                continue
            for source in reversed(value) if isinstance(value, list) else (value,):
                self._tick()
                if not isinstance(source, dict):
                    raise _yaml_error(key.start_mark, "<< merges only mappings")
                self._merged += len(source)
                if self._merged > NODES_MAX:
                    raise _yaml_error(key.start_mark, f"<< merges more than {NODES_MAX} items")
                inherited |= source
        return inherited | own if inherited else own


def _plain_scalar(text: str) -> Any:
    if text in ("", "~"):
        return None
    return int(text, 0) if _BASED_INTEGER.fullmatch(text) else parse_scalar(text)
