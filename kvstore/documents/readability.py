"""Finds the formats in which a prefix can no longer be read, by building what readers would get."""

from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from functools import reduce
from typing import Any, NamedTuple

from kvstore.documents.building import assemble
from kvstore.documents.hints import NO_HINT
from kvstore.documents.layers import Layer, NestingError, read_value
from kvstore.documents.merging import values_by_path
from kvstore.documents.output import DOCUMENT_BYTES_MAX, FORMATS, encode_document
from kvstore.documents.properties import ItemPath, Owners, Path, dotted_name, similar_paths
from kvstore.documents.schema_shape import Shape, type_name
from kvstore.documents.values import encode_json
from kvstore.util.cycles import copy_of


class Breakage(NamedTuple):
    """The formats that fail for one reason, which quotes no value.

    Attributes:
        nested_key: The key that is below a plain value, if that is the reason.
    """

    formats: list[str]
    reason: str
    nested_key: bytes

    def describe(self, document: str = "the document") -> str:
        """Name the formats and the reason."""
        formats = "any format" if len(self.formats) == len(FORMATS) else ", ".join(self.formats)
        return f"/v1/config cannot serve {document} in {formats}: {self.reason[:1000]}"


def breakages(
    before: Layer,
    after: Layer,
    shape: Shape,
    tick: Callable[[], None],
    formats: Collection[str] = FORMATS,
    document: dict[str, Any] | None = None,
) -> list[Breakage]:
    """Return the problems of the formats that were readable before a change.

    ``document`` is the ``layer_document`` of ``after``, if the caller has it.
    """
    failures = _failures(after, shape, tick, formats, document)
    old = _failures(before, shape, tick, formats) if failures else {}
    results: dict[str, Breakage] = {}
    for name, error in failures.items():
        if name not in old:
            nested_key = error.key if isinstance(error, NestingError) else b""
            first = Breakage([], str(error), nested_key)
            results.setdefault(first.reason, first).formats.append(name)
    return list(results.values())


def new_repeat(before: Layer, after: Layer, shape: Shape, tick: Callable[[], None]) -> str:
    """Describe a property that a change sets twice, or return an empty string.

    A repeat that is already stored counts only if its values begin to differ.
    """
    repeats = _repeats(after, shape, tick)
    stored = _repeats(before, shape, tick) if repeats else {}
    return next((text for repeat, text in repeats.items() if repeat not in stored), "")


def new_similar_names(
    before: Layer, after: dict[str, Any], shape: Shape, tick: Callable[[], None]
) -> list[str]:
    """Return the relative keys that Spring can no longer tell apart after a change."""
    similar = _similar(after, tick)
    stored = _similar(layer_document(before, shape, tick), tick) if similar else set()
    return sorted("/".join(path) for path in similar - stored)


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
    return isinstance(value, dict | list) or encode_json(value) == data.strip().lower()


def _failures(
    layer: Layer,
    shape: Shape,
    tick: Callable[[], None],
    formats: Collection[str],
    document: dict[str, Any] | None = None,
) -> dict[str, ValueError]:
    """Return the reason why each failing format fails."""
    try:
        # The formats of a single layer differ only in their encoding.
        document = document or assemble([layer], shape, "properties", tick)
    except ValueError as error:
        return dict.fromkeys(FORMATS, copy_of(error))
    failures = {}
    for name in formats:
        try:
            encode_document(document, name, tick)
        except ValueError as error:
            failures[name] = copy_of(error)
    return failures


def _repeats(layer: Layer, shape: Shape, tick: Callable[[], None]) -> dict[tuple[str, bool], str]:
    """Describe each dotted name that two values have, by that name and whether they are equal."""
    owners, repeats, size = Owners(), {}, 0
    first_values: dict[str, Any] = {}
    for path, value in _leaves(layer_document(layer, shape, tick), (), tick):
        name = dotted_name(path)
        first_value = first_values.setdefault(name, value)
        if collision := owners.claim(name, path):
            repeats[name, value == first_value] = collision
        size += len(name)
        if size > DOCUMENT_BYTES_MAX:
            break
    return repeats


def _similar(document: dict[str, Any], tick: Callable[[], None]) -> set[Path]:
    paths, size = [], 0
    for path, _ in values_by_path(document):
        tick()
        paths.append(path)
        size += sum(map(len, path))
        if size > DOCUMENT_BYTES_MAX:
            break
    return set(similar_paths(paths))


def layer_document(layer: Layer, shape: Shape, tick: Callable[[], None]) -> dict[str, Any]:
    """Return a layer's object, which is empty if its keys form none."""
    try:
        return assemble([layer], shape, "properties", tick)
    except ValueError:
        return {}


def _leaves(value: Any, path: ItemPath, tick: Callable[[], None]) -> Iterator[tuple[ItemPath, Any]]:
    """Yield the path and value of each leaf. A list precedes its items as ``[]``."""
    tick()
    if isinstance(value, dict):
        for step, child in value.items():
            yield from _leaves(child, (*path, step), tick)
    elif isinstance(value, list):
        yield path, []
        for index, child in enumerate(value):
            yield from _leaves(child, (*path, index), tick)
    else:
        yield path, value
