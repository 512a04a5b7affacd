"""The YAML reader, which also reads JSON. It returns a tree of text with positions.

Scalars stay as written, so each user decides what ``no`` or ``0123`` means. Nesting and aliases are
bounded, which PyYAML's own composers do not do.
"""

import re
from collections.abc import Callable, Iterator
from typing import Any, Final

import msgspec
lazy import yaml

DEPTH_MAX: Final = 64
"""The maximum nesting of mappings and sequences."""
ALIAS_BYTES_MAX: Final = 16 * 1024 * 1024
"""The default for the size that aliases may add to a document."""
REPARSED_CHARACTERS_MAX: Final = 16 * 1024
"""The longest invalid text that the slow parser reads again, only for a better error message."""
TAG: Final = "tag:yaml.org,2002:"
"""The prefix of the standard tags."""

_NODE_BYTES: Final = 64
"""The size charged per node in addition to its text, so that empty nodes count too."""
_NULLS: Final = frozenset({"", "~", "null", "Null", "NULL"})
_SURROGATE_PAIR: Final = re.compile("[\ud800-\udbff][\udc00-\udfff]")
_LIBYAML_REJECTS: Final = re.compile(r"\\u[dD][89abAB]|:[,?\[\]{}]|^%|^ +\t")
"""Valid lines: with a surrogate pair, ``{a:}``, a directive, or a block that starts with a tab."""
_TOO_DEEP: Final = f"nested more than {DEPTH_MAX} levels deep"
_USE_SPACES: Final = "use spaces instead of tabs"
_HINTS: Final = {
    "'\\t' that cannot start any token": _USE_SPACES,
    "that cannot start any token": "a string that starts with this character needs quotes",
    "expected alphabetic or numeric character": "a string that starts with * or & needs quotes",
    "mapping values are not allowed": (
        "check the indentation and look for a missing space after a colon above; "
        "a string that contains ': ' needs quotes"
    ),
    "could not find expected ':'": "write 'setting: value'",
    "expected <block end>": "indent it like the lines above",
    "did not find expected key": "indent it like the lines above",
    "found a tab character": _USE_SPACES,
    "expected '<document start>'": "indent it like the lines above",
    "found unexpected end of stream": "an earlier quote or bracket is not closed",
}


class YamlError(ValueError):
    """The YAML cannot be read. The message gives the reason and, if there is one, the fix.

    Attributes:
        advice: The part of the message that never quotes the text, which may be empty.
    """

    def __init__(self, message: str, line: int, column: int = 1, advice: str | None = None) -> None:
        super().__init__(message)
        self.line = line
        self.column = column
        self.advice = message if advice is None else advice


class Node(msgspec.Struct, gc=False):
    """A scalar, a sequence or a mapping. An alias is the same object as its anchor.

    Attributes:
        line: The line on which it starts, from 1.
        column: Its column, from 1.
        tag: Its explicit tag, or empty.
    """

    line: int
    column: int
    tag: str

    @property
    def is_null(self) -> bool:
        """Whether this is a spelling of null, which includes an omitted value."""
        return False

    def error(self, message: str) -> YamlError:
        """Return an error at this node's position."""
        return YamlError(message, self.line, self.column)


class Scalar(Node):
    """A scalar's text. ``is_plain`` means that it is neither quoted nor a block."""

    text: str
    is_plain: bool

    @property
    def is_null(self) -> bool:
        """See ``Node``."""
        is_untyped = self.is_plain and not self.tag
        return self.text in _NULLS if is_untyped else self.tag == TAG + "null"


class Sequence(Node):
    """A sequence."""

    items: list[Node]


class Mapping(Node):
    """A mapping's entries, after those merged with ``<<``. Its own keys may repeat."""

    entries: list[tuple[Scalar, Node]]


def read_yaml(
    text: str,
    *,
    alias_bytes_max: int = ALIAS_BYTES_MAX,
    is_secret: bool = False,
    tick: Callable[[], None] = lambda: None,
) -> list[Node]:
    """Return the root of each document in a text.

    Args:
        text: The YAML or JSON.
        alias_bytes_max: The size that aliases may add. With 0, they are rejected, and ``<<`` is an
            ordinary key.
        is_secret: Whether errors must not quote any character of the text.
        tick: Called for each node. It may raise to stop the reader.

    Raises:
        YamlError: The text is malformed or exceeds a limit.
    """
    try:
        # libyaml is ten times faster. But its errors are poorer, and it rejects some valid JSON.
        if not is_secret:
            try:
                return _Composer(yaml_events(text), alias_bytes_max, tick).documents()
            except (yaml.YAMLError, UnicodeError) as error:
                if len(text) > REPARSED_CHARACTERS_MAX and _is_conclusive(error, text):
                    raise
        events = yaml_events(text) if is_secret else _python_events(_without_json_tabs(text))
        return _Composer(events, alias_bytes_max, tick).documents()
    except yaml.MarkedYAMLError as error:
        raise _syntax_error(error, text, is_secret=is_secret) from None
    except (yaml.YAMLError, UnicodeError) as error:
        position = getattr(error, "position", 0)
        raise YamlError(
            "a control character is not allowed", text[:position].count("\n") + 1
        ) from None


def only_document(documents: list[Node]) -> Node | None:
    """Return the only document, or None if there is none. Raises ``YamlError`` for several."""
    if len(documents) > 1:
        raise documents[1].error("keep only one of the documents separated by ---")
    return documents[0] if documents else None


def yaml_events(text: str) -> Iterator[Any]:
    """Parse YAML lazily, with the fastest available parser."""
    if not hasattr(yaml, "CSafeLoader"):
        return _python_events(text)
    events: Iterator[Any] = yaml.parse(text, Loader=yaml.CSafeLoader)
    return events


def space_hint(text: str, line: int) -> str:
    """Return a hint if a line or the one before it has a no-break space, or an empty string."""
    if any("\u00a0" in each for each in text.splitlines()[max(line - 2, 0) : line]):
        return "replace the no-break space, probably copied from a web page, with a space"
    return ""


def _is_conclusive(error: Exception, text: str) -> bool:
    """Check whether libyaml stopped at a line that the Python parser would reject too."""
    if not isinstance(error, yaml.MarkedYAMLError) or error.problem_mark is None:
        return False
    number = error.problem_mark.line
    line = "".join(text.splitlines()[number : number + 1])
    is_json_with_tab = "\t" in line and text.lstrip().startswith("{")
    return not is_json_with_tab and not _LIBYAML_REJECTS.search(line)


def _without_json_tabs(text: str) -> str:
    """Replace the tabs of JSON, which the Python parser rejects, with spaces."""
    return text.replace("\t", " ") if text.lstrip().startswith("{") else text


def _python_events(text: str) -> Iterator[Any]:
    """Parse with the Python parser, and combine JSON's escaped surrogate pairs."""
    for event in yaml.parse(text, Loader=yaml.SafeLoader):
        if isinstance(event, yaml.ScalarEvent):
            event.value = _SURROGATE_PAIR.sub(_combined, event.value)
        yield event


def _combined(pair: re.Match[str]) -> str:
    return pair.group().encode("utf-16", "surrogatepass").decode("utf-16")


def _syntax_error(error: yaml.MarkedYAMLError, text: str, *, is_secret: bool) -> YamlError:
    problem = error.problem or error.context or ""
    # The scanner reports where a token ends, which may be lines after the mistake.
    token_start = error.context_mark if isinstance(error, yaml.scanner.ScannerError) else None
    mark = token_start or error.problem_mark
    line, column = (mark.line + 1, mark.column + 1) if mark else (1, 1)
    if problem == "exceeded maximum nesting depth":
        # libyaml reads ahead, so it may reach its own, higher limit first.
        return YamlError(_TOO_DEEP, line, column)
    hint = space_hint(text, line) or next((h for part, h in _HINTS.items() if part in problem), "")
    if mark and text[mark.index : mark.index + 1] == "\t":
        # libyaml does not name the character.
        hint = _USE_SPACES
    if is_secret and not hasattr(yaml, "CSafeLoader"):
        # Only libyaml's problems never quote the text.
        problem = "syntax error"
    return YamlError(f"{problem}; {hint}" if hint else problem, line, column, hint)


def _error(event: Any, message: str) -> YamlError:
    return YamlError(message, event.start_mark.line + 1, event.start_mark.column + 1)


class _Composer:
    """Builds nodes from parser events."""

    def __init__(
        self, events: Iterator[Any], alias_bytes_max: int, tick: Callable[[], None]
    ) -> None:
        self._events = events
        self._alias_bytes_max = alias_bytes_max
        self._tick = tick
        self._anchors: dict[str, tuple[Node, int, int]] = {}
        """Each anchor's node, size and height."""
        self._size = 0
        self._alias_size = 0
        self._deepest = 0

    def documents(self) -> list[Node]:
        """Read all documents."""
        starts = (event for event in self._events if isinstance(event, yaml.DocumentStartEvent))
        return [self._node(next(self._events), 0) for _ in starts]

    def _node(self, event: Any, depth: int) -> Node:
        self._tick()
        if isinstance(event, yaml.AliasEvent):
            return self._alias(event, depth)
        size, deepest, self._deepest = self._size, self._deepest, depth
        self._reach(event, depth)
        self._size += _NODE_BYTES
        mark = event.start_mark
        start = mark.line + 1, mark.column + 1, event.tag or ""
        node: Node
        if isinstance(event, yaml.ScalarEvent):
            self._size += len(event.value)
            node = Scalar(*start, event.value, not event.style)
        elif isinstance(event, yaml.MappingStartEvent):
            node = Mapping(*start, self._entries(depth + 1))
        else:
            node = Sequence(*start, [])
            while not isinstance(item := next(self._events), yaml.SequenceEndEvent):
                node.items.append(self._node(item, depth + 1))
        if event.anchor:
            # An anchor is defined once its value is complete, so a document cannot contain itself.
            self._anchors[event.anchor] = node, self._size - size, self._deepest - depth
        self._deepest = max(self._deepest, deepest)
        return node

    def _reach(self, event: Any, depth: int) -> None:
        if depth > DEPTH_MAX:
            raise _error(event, _TOO_DEEP)
        self._deepest = max(self._deepest, depth)

    def _alias(self, event: Any, depth: int) -> Node:
        if not self._alias_bytes_max:
            raise _error(event, "aliases are not supported; repeat the value instead")
        if event.anchor not in self._anchors:
            message = "undefined alias; a string that starts with * needs quotes"
            raise _error(event, message)
        node, size, height = self._anchors[event.anchor]
        self._reach(event, depth + height)
        self._size += size
        self._alias_size += size
        if self._alias_size > self._alias_bytes_max:
            limit = self._alias_bytes_max >> 20
            raise _error(event, f"aliases expand to more than {limit} MiB; use fewer aliases")
        return node

    def _entries(self, depth: int) -> list[tuple[Scalar, Node]]:
        own: list[tuple[Scalar, Node]] = []
        merged: dict[str, tuple[Scalar, Node]] = {}
        while not isinstance(event := next(self._events), yaml.MappingEndEvent):
            key = self._node(event, depth)
            if not isinstance(key, Scalar):
                raise _error(event, "a key must be a string; quote a value that starts with {{")
            value = self._node(next(self._events), depth)
            if not (key.text == "<<" and key.is_plain and self._alias_bytes_max):
                own.append((key, value))
                continue
            for source in value.items if isinstance(value, Sequence) else [value]:
                if not isinstance(source, Mapping):
                    raise key.error(
                        "<< must refer to a mapping, such as one anchored earlier with &"
                    )
                # Earlier merges override later ones, and a mapping's own keys override all.
                for entry in source.entries:
                    merged.setdefault(entry[0].text, entry)
        if not merged:
            return own
        for key, _ in own:
            merged.pop(key.text, None)
        return [*merged.values(), *own]
