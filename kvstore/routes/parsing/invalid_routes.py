"""A scanner that decides which requests to block for a route with no valid version.

The route may have been meant to protect those requests, so a broader route must not serve them. The
document may not be YAML or JSON at all, so it is scanned rather than parsed. When in doubt, the
scanner fails closed.

A host or path is *certain* if it follows the top-level field of that name. Any other may be a
condition (``location: /admin/*``) or not (``health: /healthz``). Without a certain one, the scanner
blocks the requests of both readings: with that condition, and without it.
"""

import difflib
import encodings.idna  # noqa: F401 - its first use may find no free file descriptor
import re
from collections.abc import Iterator
from functools import lru_cache
from itertools import islice
from typing import Final, NamedTuple

from kvstore.routes.parsing.condition_parser import HOST
from kvstore.routes.parsing.route_parser import FIELDS
from kvstore.routes.sections import lenient_text
from kvstore.routes.table.matchers import Conditions, PathPattern, read_path
from kvstore.routes.table.routes import InvalidRoute

PATHS_MAX: Final = 32
"""A document with more paths blocks every path of its hosts."""
FUZZY_FIELDS_MAX: Final = 1000
"""Misspelled field names are recognized only in this many tokens, because matching is slow."""

_EVERY_PATH: Final = read_path("/*")
_WORD: Final = re.compile(r"""[^\s"'\[\]{},:]+""")
# Quotes only separate tokens, so an unbalanced one does not hide the rest of the document.
_TOKEN: Final = re.compile(
    r"""
      (?<!\S)\#.*
    | (?P<indent>\n[ \t]*)
    | (?P<field>[A-Za-z_][\w-]*)(?:["'][ \t]*:|[ \t]*[:=](?!//|\d))
    | (?P<value>
          \[[0-9a-fA-F]*:[0-9a-fA-F:.]+\]
        | /(?:[^\s,\[\]{}"']|\{\w*\}|[,'](?=\w+\b(?![ \t]*:)))*
        | [^\s,\[\]{}"']+
      )
    | (?P<brace>[{}])
    """,
    re.VERBOSE,
)
_NESTED: Final = ("rewrite", "headers", "response_headers")
"""Sections whose hosts and paths are not match conditions."""
_IN_NESTED: Final = ("host", "path", "headers")
_YAML_SYNTAX: Final = re.compile(r"-+|[|>][+-]?|:|[!&].*")
_PATH_START: Final = re.compile(r"[\w-]*(/|$)")
"""Anything else before the first slash, such as a host or ``^``, is not part of the path."""
_SCHEME: Final = re.compile(r"^\w+://")
_CONDITIONS: Final = ("host", "path")
_ACCESS_WORDS: Final = frozenset({"allow", "consumers", "groups", "addresses"})


class _Value(NamedTuple):
    """A value, or an empty string for the field name itself.

    Attributes:
        is_certain: Whether the field is a top-level one, and is not merely named like ``field``.
    """

    field: str
    text: str
    is_certain: bool


class _Position(NamedTuple):
    """A field, the column of the first field in its line, and the number of open braces."""

    field: str
    column: int
    depth: int

    def contains(self, other: _Position, *, starts_line: bool) -> bool:
        """Return whether a later field is part of this one's value."""
        if self.field in _CONDITIONS:
            return False
        if starts_line:
            return other.column > self.column
        return other.depth > self.depth or not other.depth


def scan_route(data: bytes) -> InvalidRoute:
    """Extract the hosts, paths and words of an invalid route document."""
    text = lenient_text(data)
    values: dict[str, list[str]] = {}
    certain = set()
    for field, value, is_certain in _values(text):
        # A path counts under any field, because the field name may be missing or unknown.
        name = "path" if value.startswith("/") else field
        values.setdefault(name, []).extend([value] if value else [])
        if value and is_certain and name == field:
            certain.add(name)
    names = [_host(value) for value in dict.fromkeys(values.get("host", ()))]
    hosts = tuple(names) if all(names) else ()
    raw_paths = dict.fromkeys(values.get("path", ()))
    paths = [_path(value) for value in raw_paths] if len(raw_paths) <= PATHS_MAX else []
    is_path_known = "path" not in values or [path.text for path in paths] == (
        list(raw_paths) or None
    )
    if not paths and (hosts or raw_paths):
        paths = [_EVERY_PATH]
    # A catch-all route without a host has the lowest precedence, valid or not.
    is_catch_all = "host" not in values and list(raw_paths) == ["/*"]
    scopes = [Conditions(hosts, path) for path in paths]
    if hosts and "path" not in certain:
        scopes.append(Conditions(hosts, _EVERY_PATH))
    if hosts and raw_paths and "host" not in certain:
        scopes += [Conditions((), path) for path in paths]
    words = frozenset(_WORD.findall(text))
    fields = words.union(map(_closest_field, _field_names(text)))
    # A rule is about the forwarded paths, which a rewrite may change to any other.
    is_forwarded = "rewrite" not in fields and ("path" in certain or "path" not in values)
    protected = paths if is_forwarded and paths else [_EVERY_PATH]
    return InvalidRoute(
        words,
        tuple(dict.fromkeys(scopes)),
        is_host_known=bool(hosts) or is_catch_all,
        is_path_known=is_path_known,
        protected=() if fields.isdisjoint(_ACCESS_WORDS) else tuple(protected),
        # Another route's allow would not replace addresses.
        is_protected_known=is_forwarded and is_path_known and "addresses" not in fields,
    )


def _field_names(text: str) -> set[str]:
    """Return the names of the first fields, at any depth."""
    tokens = islice(_TOKEN.finditer(text), FUZZY_FIELDS_MAX)
    return {token["field"].lower() for token in tokens if token["field"]}


def _values(text: str) -> Iterator[_Value]:
    """Yield each field name with an empty value, and then with each value that follows it."""
    field, has_value, is_certain = "", True, False
    indent = depth = line_start = column = 0
    top_level: _Position | None = None
    starts_line = True
    nested: tuple[int, int] | None = None
    for count, token in enumerate(_TOKEN.finditer(text)):
        name, value = token["field"], token["value"]
        if token["indent"]:
            indent, starts_line = len(token["indent"]) - 1, True
            line_start = token.start() + 1
        elif token["brace"]:
            depth += 1 if token["brace"] == "{" else -1
            if nested and token["brace"] == "}" and depth <= nested[1]:
                nested, field = None, ""
        elif name or (has_value and value in FIELDS):  # The colon may be missing.
            name = (name or value).lower()
            field, has_value = _closest_field(name) if count < FUZZY_FIELDS_MAX else name, False
            is_outer = name in FIELDS and name not in _IN_NESTED
            if nested and (is_outer or (starts_line and indent <= nested[0])):
                nested = None
            if not nested and field in _NESTED:
                nested = (indent, depth)
            if starts_line:
                column = token.start() - line_start
            position = _Position(field, column, depth)
            if top_level is None or not top_level.contains(position, starts_line=starts_line):
                top_level = position
            is_certain = top_level is position and field in _CONDITIONS and _means(name, field)
            if not nested:
                yield _Value(field, "", is_certain)
            starts_line = False
        elif value and not _YAML_SYNTAX.fullmatch(value):
            has_value = True
            if not nested:
                yield _Value(field, value, is_certain)


@lru_cache(256)
def _closest_field(name: str) -> str:
    prefixed = [field for field in _CONDITIONS if name.startswith(field)]
    return (prefixed or difflib.get_close_matches(name[:32], FIELDS, 1, 0.7) or [name])[0]


def _means(name: str, field: str) -> bool:
    """Return whether a name is a field's own or a misspelling, unlike ``host_header``."""
    return name.removesuffix("name") == field or abs(len(name) - len(field)) <= 1


def _host(value: str) -> bytes:
    """Return the host without scheme, port and path; empty if it is not readable."""
    name = re.sub(r":\d*$", "", _SCHEME.sub("", value).partition("/")[0]).lower().rstrip(".")
    try:
        name = name.encode("idna").decode()
    except UnicodeError:
        return b""
    return name.encode() if HOST.fullmatch(name) else b""


def _path(value: str) -> PathPattern:
    """Return the path, or everything below its longest valid prefix."""
    try:
        return read_path(value)
    except ValueError:
        pass
    path = _EVERY_PATH
    if not _PATH_START.match(value):
        return path
    for part in filter(None, re.split(r"[?;]", value)[0].split("/")):
        try:
            path = read_path(f"{path.text.removesuffix('*')}{part}/*")
        except ValueError:
            break
    return path
