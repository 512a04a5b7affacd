"""Typed query parameters. A route declares them as a ``Query`` subclass with annotated fields."""

import math
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import cache, lru_cache, partial
from typing import Annotated, Any, ClassVar, Final, NamedTuple, get_args

import msgspec

from kvstore.errors import KvError
from kvstore.member.api.rest.fields import INT64_MAX
from kvstore.member.api.rest.modes import Mode, ignored_warnings, select_mode
from kvstore.member.api.rest.request import DECIMAL, bad_request, parse_lease, percent_decoded
from kvstore.util.durations import nanoseconds

WAIT_SECONDS_MAX: Final = 600.0
"""The maximum duration of a long poll."""
LEASE_PATTERN: Final = "(-?(0|[1-9][0-9]{0,18})|0[xX][0-9a-fA-F]{1,16})"
CACHED_QUERIES_MAX: Final = 256
CACHED_LENGTH_MAX: Final = 256

_PARAMETERS_MAX: Final = 16
_OFF: Final = (b"0", b"false")
_PLAIN_SECONDS: Final = re.compile(r"[0-9]{1,18}")
_DURATION_PATTERN: Final = (
    "([0-9]{1,18}|(([0-9]+[.]?[0-9]*|[.][0-9]+)([nmu\u00b5\u03bc]?s|[mhd]))+)"
)
_SECOND: Final = 1_000_000_000
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_UNIX_MS_MAX: Final = 253_402_300_799_999
"""The end of the year 9999, the last time that a response can show."""
_UNESCAPED_PLUS: Final = re.compile(r" (?=\d\d:?\d\d$)", re.ASCII)
"""Matches the unescaped plus sign of a UTC offset, which a query string decodes as a space."""
_FLAGS: Final = {b"": True, b"1": True, b"true": True, b"0": False, b"false": False}
_IF_MATCH: Final = (
    "send 'If-Match: \"N\"' to require revision N, or 'If-None-Match: *' to require a new key"
)
_FOREIGN_PARAMETERS: Final = {
    "recurse": "'prefix' lists the keys below a path",
    "recursive": "'prefix' lists the keys below a path",
    "keys": "'prefix&keys_only' lists keys without values",
    "cas": _IF_MATCH,
    "prevIndex": _IF_MATCH,
    "prevExist": "'If-None-Match: *' requires a new key, and 'If-Match: *' an existing one",
    "index": "'wait=30s&revision=N' waits for a change after revision N",
    "waitIndex": "'wait=30s&revision=N' waits for a change after revision N",
    "stale": "'serializable' reads from this member only",
    "acquire": "locks are at /v3/lock/lock",
    "release": "locks are at /v3/lock/unlock",
    **dict.fromkeys(
        ("message", "m", "reason", "comment"), "send a write's message as 'X-Kvstore-Message: TEXT'"
    ),
    "commit": "send a write's Git commit as 'X-Kvstore-Commit: HASH'",
    "emergency": "send 'X-Kvstore-Emergency: true', with 'X-Kvstore-Message: TEXT'",
    **dict.fromkeys(("author", "user", "by"), "/v1/history/PREFIX?author=NAME lists their changes"),
    "rollout": "'steps=1,100%25' starts a rollout of a document, an undo, a revert or a promotion",
}
"""Hints that map the parameters of Consul and etcd v2, and the CLI's options, to those here."""


class Syntax(NamedTuple):
    """How a parameter is parsed and documented.

    Attributes:
        parse: Converts the decoded value. Its second argument names the parameter in errors.
        schema: The JSON Schema of the value.
        repeats: If not 0, the parameter is a list of about this many values at most.
        may_be_empty: Whether ``name=`` is accepted. The name alone always is.
    """

    parse: Callable[[Any, str], object]
    schema: dict[str, Any]
    repeats: int = 0
    may_be_empty: bool = True

    @property
    def is_required(self) -> bool:
        """Whether the parameter is a list that must not be empty."""
        return "minItems" in self.schema


def matching(pattern: str) -> dict[str, Any]:
    """Return the schema of the strings that match a pattern in full."""
    return {"type": "string", "pattern": f"^{pattern}$"}


def _flag(value: bytes, what: str) -> bool:
    flag = _FLAGS.get(value)
    if flag is None:
        raise bad_request(f"{what} must be true or false")
    return flag


def _number(value: bytes, what: str) -> int:
    number = int(value) if DECIMAL.fullmatch(value) else -1
    if not 0 <= number <= INT64_MAX:
        raise bad_request(f"{what} must be a decimal number of at least 0")
    return number


def _seconds(longest: float, value: bytes, what: str) -> float:
    text = value.decode("utf-8", "replace")
    duration = int(text) * _SECOND if _PLAIN_SECONDS.fullmatch(text) else nanoseconds(text) or 0
    if not 0 < duration <= longest * _SECOND:
        limit = f" of at most {longest:.0f} seconds" if longest < math.inf else ""
        raise bad_request(f"{what} must be a duration{limit} such as 30, 30s or 1m30s")
    return duration / _SECOND


def duration(seconds_max: float = math.inf) -> Syntax:
    """Return the syntax of a positive duration such as ``30`` or ``1m30s``, parsed to seconds."""
    return Syntax(partial(_seconds, seconds_max), matching(_DURATION_PATTERN))


def _unix_ms(value: bytes, what: str) -> int:
    text = _UNESCAPED_PLUS.sub("+", value.decode("utf-8", "replace"))
    moment: datetime | None = None
    with suppress(ValueError):
        moment = datetime.fromisoformat(text)
    if moment is None or moment.tzinfo is None:
        raise bad_request(f"{what} must be a time with a time zone, such as 2026-12-22T14:03:00Z")
    # Zero means absent, so clamp earlier times to just after the epoch.
    return max((moment - _EPOCH) // timedelta(milliseconds=1), 1)


def _time_or_age(value: bytes, what: str) -> int:
    # A number without a unit could also be a revision or a Unix time.
    if not value.isdigit():
        with suppress(KvError):
            return -math.ceil(_seconds(INT64_MAX, value, what) * 1000)
    with suppress(KvError):
        return min(_unix_ms(value, what), _UNIX_MS_MAX)
    raise bad_request(
        f"{what} must be a duration such as 1h, or a time such as 2026-12-22T14:03:00Z"
    )


_NUMBER: Final = {"type": "integer", "format": "int64", "minimum": 0, "maximum": INT64_MAX}

Flag = Annotated[bool, Syntax(_flag, {"type": "boolean"})]
Override = Annotated[bool, Syntax(_flag, {"type": "boolean"}, may_be_empty=False)]
"""A flag that turns off a safeguard, which an unset variable in ``force=$FORCE`` must not do."""
Number = Annotated[int, Syntax(_number, _NUMBER)]
Bytes = Annotated[bytes, Syntax(lambda value, _: value, {"type": "string"})]
UnixMs = Annotated[int, Syntax(_unix_ms, {"type": "string", "format": "date-time"})]
TimeOrAge = Annotated[int, Syntax(_time_or_age, {"type": "string", "examples": ["1h"]})]
"""Unix milliseconds or, if negative, milliseconds before now. Parsed queries are cached."""
LeaseId = Annotated[int, Syntax(parse_lease, matching(LEASE_PATTERN))]
Seconds = Annotated[float, duration()]

Serializable = Annotated[Flag, "read from this member only, which may be stale"]
Watch = Annotated[Flag, "send each change as a server-sent event"]
Wait = Annotated[
    float, duration(WAIT_SECONDS_MAX), "respond at the next change, or with 304 after this duration"
]


class Query(msgspec.Struct, frozen=True, gc=False):
    """Parsed query parameters. The base class declares a route that has none.

    Each field of a subclass is annotated with a ``Syntax`` and then a description. A trailing
    underscore is not part of the parameter's name.

    Attributes:
        modes: The valid combinations of parameters. Without a table, all of them combine.
        head_ignores: The parameters that a HEAD request ignores, with a warning.
        given: The decoded values in the request, by name.
        mode: The row of ``modes`` that the request selects.
        warnings: One for each parameter that has no effect.
    """

    modes: ClassVar[tuple[Mode, ...]] = ()
    head_ignores: ClassVar[tuple[str, ...]] = ()

    given: dict[str, Any]
    mode: Mode
    warnings: Sequence[str]


class Parameter(NamedTuple):
    """One field of a ``Query``."""

    attribute: str
    label: str
    """How errors refer to it."""
    syntax: Syntax
    description: str
    default: object


class QueryParser:
    """The parser for one ``Query`` subclass."""

    def __init__(self, kind: type[Query]) -> None:
        self._kind = kind
        self._parsed: dict[str, Any] = {}
        """Recent queries, which clients repeat. Handlers must not modify them."""
        self.parameters: dict[str, Parameter] = {}
        for field in msgspec.structs.fields(kind)[len(Query.__struct_fields__) :]:
            name = field.name.removesuffix("_")
            *_, syntax, description = get_args(field.type)
            self.parameters[name] = Parameter(
                field.name, f"parameter {name!r}", syntax, description, field.default
            )
        self._lists = {name: it for name, it in self.parameters.items() if it.syntax.repeats}
        self._pairs_max = sum(1 + each.syntax.repeats for each in self.parameters.values())
        self.modes = kind.modes or (Mode("", " ".join(self.parameters), ""),)
        self._mode_of = lru_cache(CACHED_QUERIES_MAX)(partial(select_mode, self.modes))
        declared = {*mode.names for mode in self.modes}
        assert declared == self.parameters.keys(), f"the modes of {kind} list all its parameters"
        assert not self.modes[-1].selectors, "the last mode is the default"
        self.may_warn = bool(kind.head_ignores) or any(mode.ignores for mode in self.modes)

    def parse(self, text: str) -> Any:
        """Parse an undecoded query string.

        Raises:
            KvError: A parameter is unknown, repeated, misplaced or invalid. Ignoring it would
                silently change the meaning of the request.
        """
        query = self._parsed.get(text)
        if query is None:
            query = self._convert(self._decode(text))
            if len(text) <= CACHED_LENGTH_MAX:
                if len(self._parsed) >= CACHED_QUERIES_MAX:
                    self._parsed.clear()
                self._parsed[text] = query
        return query

    def parse_head(self, text: str) -> Any:
        """Like ``parse``, but for a HEAD request."""
        given = self._decode(text)
        ignored = {name: given.pop(name) for name in self._kind.head_ignores if name in given}
        warnings = [
            f"parameter {name!r} had no effect: it requires GET."
            for name, value in ignored.items()
            if not self._is_off(name, value)
        ]
        return self._convert(given, warnings)

    def _decode(self, text: str) -> dict[str, Any]:
        return self._split_with_lists(text) if self._lists else self._split(text)

    def _convert(self, given: dict[str, Any], warnings: Sequence[str] = ()) -> Query:
        """Build the query. A misplaced parameter is reported before a malformed value."""
        names = [
            name
            for name, value in given.items()
            if value not in _OFF or not self._is_off(name, value)
        ]
        mode = self._mode_of(tuple(names))
        values = {}
        for name, value in given.items():
            parameter = self.parameters[name]
            values[parameter.attribute] = parameter.syntax.parse(value, parameter.label)
        if mode.ignores:
            warnings = (*warnings, *ignored_warnings(mode, self.modes, names))
        return self._kind(given, mode, tuple(warnings), **values)

    def _is_off(self, name: str, value: object) -> bool:
        """Return whether a parameter asks for nothing, like ``watch=false`` or ``limit=0``."""
        return value in _OFF and self.parameters[name].default == 0

    def _split(self, text: str) -> dict[str, Any]:
        pairs = text.split("&", _PARAMETERS_MAX)
        if len(pairs) > _PARAMETERS_MAX:
            raise bad_request(f"more than {_PARAMETERS_MAX} parameters")
        given: dict[str, bytes] = {}
        for pair in pairs:
            if not pair:
                continue
            name, equals, value = pair.partition("=")
            parameter = self.parameters.get(name)
            if parameter is None:
                names = ", ".join(self.parameters) or "no parameters"
                hint = self._hint_for(name)
                raise bad_request(f"unknown parameter {name!r}; {hint}supported: {names}")
            if name in given:
                raise bad_request(f"duplicate parameter {name!r}")
            if equals and not value and not parameter.syntax.may_be_empty:
                raise bad_request(f"{parameter.label} is empty; use {name}=true or {name}=false")
            # As in forms, a plus sign is a space, and a literal plus is %2B.
            given[name] = percent_decoded(value.replace("+", " "), parameter.label)
        return given

    def _hint_for(self, unknown: str) -> str:
        if unknown in _FOREIGN_PARAMETERS:
            return f"{_FOREIGN_PARAMETERS[unknown]}; "
        spelling = unknown.replace("-", "_")
        return f"did you mean {spelling!r}? " if spelling in self.parameters else ""

    def _split_with_lists(self, text: str) -> dict[str, Any]:
        lists: dict[str, list[bytes]] = {}
        others = []
        for pair in text.split("&", self._pairs_max):
            name, equals, _ = pair.partition("=")
            if equals and name in self._lists:
                lists.setdefault(name, []).append(self._split(pair)[name])
            else:
                others.append(pair)
        for name, parameter in self._lists.items():
            if name in others or (name not in lists and parameter.syntax.is_required):
                example = parameter.syntax.schema["examples"][0][0]
                raise bad_request(f"{parameter.label} is missing, as in {name}={example}")
        return self._split("&".join(others)) | lists


parser_of: Final = cache(QueryParser)
"""Returns the parser for a ``Query`` subclass."""
