"""Request bodies. An invalid one gets all its problems in one error, and a valid example.

msgspec stops at the first problem, so a rejected body is examined again, one field at a time.
"""

from collections.abc import Iterable, Iterator
from functools import cache
from itertools import islice
from typing import Annotated, Any, ClassVar, Final, get_args, get_origin

import msgspec

from kvstore.errors import Code, KvError
from kvstore.util.text_encoding import decode_text

PROBLEMS_MAX: Final = 20
PROBLEM_LENGTH_MAX: Final = 500
EXAMINED_BYTES_MAX: Final = 16 * 1024
"""A larger body gets only its first problem, because examining it would stall the event loop."""


class Body(msgspec.Struct, forbid_unknown_fields=True):
    """The base class of JSON request bodies."""

    example: ClassVar[dict[str, Any]]
    """A valid body, which errors and the OpenAPI document show."""


class RejectedBodyError(KvError):
    """An invalid request body.

    Attributes:
        problems: At most ``PROBLEMS_MAX`` problems, and a last entry if there are more.
        example: A valid body.
    """

    def __init__(self, kind: type[Body], problems: Iterable[str], subject: str = "body") -> None:
        self.problems = list(map(_shortened, islice(problems, PROBLEMS_MAX + 1)))
        if len(self.problems) > PROBLEMS_MAX:
            self.problems[-1] = "further problems are not listed"
        self.example = kind.example
        super().__init__(Code.INVALID_ARGUMENT, f"invalid {subject}: {'; '.join(self.problems)}")


def _shortened(text: str) -> str:
    return text if len(text) <= PROBLEM_LENGTH_MAX else text[:PROBLEM_LENGTH_MAX] + "…"


def decode_body[BodyT: Body](data: bytes, kind: type[BodyT]) -> BodyT:
    """Decode a JSON request body.

    Raises:
        RejectedBodyError: It is not JSON, or does not match its struct.
    """
    try:
        return msgspec.json.decode(decode_text(data, "the body"), type=kind)
    except (ValueError, RecursionError) as error:
        first = str(error)
    raise RejectedBodyError(kind, _all_problems(data, kind, first))


def _all_problems(data: bytes, kind: type[Body], first: str) -> list[str]:
    if len(data) > EXAMINED_BYTES_MAX:
        return [first, "the body is too large to look for further problems"]
    try:
        value = msgspec.json.decode(decode_text(data, "the body"))
    except (ValueError, RecursionError) as error:
        return [f"expected a JSON object: {error}"]
    return list(islice(problems_of(value, kind, "$"), PROBLEMS_MAX + 1)) or [first]


def problems_of(value: Any, kind: Any, path: str) -> Iterator[str]:
    """Yield the problems of a value, whose place is a path such as ``$.changes[0]``."""
    if get_origin(kind) is Annotated and get_args(kind)[0] is msgspec.Raw:
        return
    try:
        msgspec.convert(value, kind)
    except msgspec.ValidationError as error:
        problem = str(error)
    else:
        return
    parts = list(islice(_part_problems(value, kind, path), PROBLEMS_MAX + 1))
    yield from parts or [_located(problem, path)]


def _part_problems(value: Any, kind: Any, path: str) -> Iterator[str]:
    """Yield the problems of a list's items, or of an object's fields."""
    if get_origin(kind) in (list, tuple):
        for index, item in enumerate(value if isinstance(value, list) else ()):
            yield from problems_of(item, get_args(kind)[0], f"{path}[{index}]")
    elif get_origin(kind) is dict:
        for name, item in value.items() if isinstance(value, dict) else ():
            yield from problems_of(item, get_args(kind)[1], f"{path}.{name}")
    elif isinstance(kind, type) and issubclass(kind, msgspec.Struct) and isinstance(value, dict):
        yield from _field_problems(value, kind, path)
    else:
        # A union, or an annotated type.
        for option in get_args(kind):
            yield from _part_problems(value, option, path)


def _field_problems(value: dict[str, Any], kind: type[msgspec.Struct], path: str) -> Iterator[str]:
    fields = _fields_of(kind)
    for name, field in fields.items():
        if name in value:
            yield from problems_of(value[name], field.type, f"{path}.{name}")
        elif field.required:
            yield _located(f"missing required field `{name}`", path)
    if unknown := [f"`{name}`" for name in value if name not in fields]:
        noun = "field" if len(unknown) == 1 else "fields"
        problem = f"unknown {noun} {', '.join(unknown)}; allowed fields: {', '.join(fields)}"
        yield _located(problem, path)


@cache
def _fields_of(kind: type[msgspec.Struct]) -> dict[str, msgspec.structs.FieldInfo]:
    return {field.encode_name: field for field in msgspec.structs.fields(kind)}


def _located(problem: str, path: str) -> str:
    return problem if path == "$" else f"{path.removeprefix('$.')}: {problem}"
