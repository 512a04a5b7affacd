"""Finds the formats in which a prefix can no longer be read, by building what readers would get."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import reduce
from typing import Any, NamedTuple

import msgspec

from kvstore.documents.building import assemble
from kvstore.documents.hints import NO_HINT
from kvstore.documents.layers import Layer, NestingError, read_value
from kvstore.documents.output import DOCUMENT_BYTES_MAX, FORMATS, encode_document
from kvstore.documents.schema_shape import Shape, type_name


class Breakage(NamedTuple):
    """The formats that fail for one reason, which quotes no value.

    Attributes:
        repeats_property: Whether ``properties`` fails, and two values have the same name in it.
        nested_key: The key that is below a plain value, if that is the reason.
    """

    formats: list[str]
    reason: str
    repeats_property: bool
    nested_key: bytes

    def describe(self) -> str:
        """Name the formats and the reason."""
        formats = "any format" if len(self.formats) == len(FORMATS) else ", ".join(self.formats)
        return f"/v1/config cannot serve the document in {formats}: {self.reason[:1000]}"


def breakages(
    before: Layer, after: Layer, shape: Shape, tick: Callable[[], None]
) -> list[Breakage]:
    """Return the problems of the formats that were readable before a change."""
    document, failures = _read(after, shape, tick)
    old = _read(before, shape, tick)[1] if failures else {}
    results: dict[str, Breakage] = {}
    for name, error in failures.items():
        if name not in old:
            repeats = name == "properties" and _has_repeats(document, tick)
            nested_key = error.key if isinstance(error, NestingError) else b""
            first = Breakage([], str(error), repeats, nested_key)
            results.setdefault(first.reason, first).formats.append(name)
    return list(results.values())


def converted_strings(
    layer: Layer, shape: Shape, tick: Callable[[], None]
) -> Iterator[tuple[bytes, str]]:
    """Yield each string that a schema turns into another value, and its type.

    A conversion that the schema requires, and that keeps the text, is none: ``"80"`` may be 80.
    """
    for key, data in layer.values.items():
        tick()
        if (hint := layer.hints.get(key, NO_HINT)).kind != "string":
            continue
        names = [name.decode(errors="replace") for name in hint.names(key)]
        own = reduce(lambda at, name: at.child(name), shape.path_of(names), shape)
        with suppress(ValueError):
            value = read_value(data, hint.kind, own, tick)
            if isinstance(value, str):
                continue
            is_required = value is not None and "string" not in (own.types or ())
            if not (is_required and _keeps_text(value, data)):
                yield key, type_name(value)


def _keeps_text(value: Any, data: bytes) -> bool:
    return isinstance(value, dict | list) or msgspec.json.encode(value) == data.strip().lower()


def _read(
    layer: Layer, shape: Shape, tick: Callable[[], None]
) -> tuple[Any, dict[str, ValueError]]:
    """Return a layer's object, and the reason why each failing format fails."""
    try:
        # The formats of a single layer differ only in their encoding.
        document = assemble([layer], shape, "properties", tick)
    except ValueError as error:
        return {}, dict.fromkeys(FORMATS, _detached(error))
    failures = {}
    for name in FORMATS:
        try:
            encode_document(document, name, tick)
        except ValueError as error:
            failures[name] = _detached(error)
    return document, failures


def _detached(error: ValueError) -> ValueError:
    """Copy an error without its traceback, which would keep the document in a reference cycle."""
    return NestingError(error.key) if isinstance(error, NestingError) else ValueError(str(error))


def _has_repeats(document: Any, tick: Callable[[], None]) -> bool:
    """Check whether two values, which may be items of lists, have the same dotted name."""
    names: set[str] = set()
    size = 0
    for name in _dotted_names(document, "", tick):
        if name in names:
            return True
        names.add(name)
        size += len(name)
        if size > DOCUMENT_BYTES_MAX:
            break
    return False


def _dotted_names(value: Any, name: str, tick: Callable[[], None]) -> Iterator[str]:
    tick()
    if isinstance(value, dict):
        for step, child in value.items():
            yield from _dotted_names(child, f"{name}.{step}", tick)
    elif value and isinstance(value, list):
        for index, child in enumerate(value):
            yield from _dotted_names(child, f"{name}[{index}]", tick)
    else:
        yield name
