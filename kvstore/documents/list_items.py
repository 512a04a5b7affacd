"""Builds or updates a list from names such as ``servers[1].port``. An item keeps its index."""

import json
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

from kvstore.documents.properties import ItemPath, item_steps, spellings_in
from kvstore.documents.schema_shape import type_name
from kvstore.documents.values import parse_scalar


class Item(NamedTuple):
    """A part of a list, by dotted name. An untyped one takes the type of the value it updates."""

    name: str
    value: Any
    is_untyped: bool = False


type _Changes = "dict[Any, _Changes | Item]"
"""Items, nested by their indexes and field names."""


class _MisfitError(Exception):
    """Items leave a gap, or contradict each other."""


def with_items(base: Any, items: Iterable[Item], tick: Callable[[], None]) -> list[Any] | None:
    """Return a copy of a list with items set or appended, or None if they do not fit."""
    try:
        result: list[Any] = _updated(base, _nested(items, tick), tick)
    except _MisfitError:
        return None
    return result


def has_gap(items: Iterable[Item], tick: Callable[[], None]) -> bool:
    """Return whether the names skip an index, as ``a[1]`` does without ``a[0]``."""
    positions: set[ItemPath] = set()
    for item in items:
        steps = item_steps(item.name)
        for end in range(1, len(steps) + 1):
            tick()
            positions.add(steps[:end])
    return any(
        isinstance(index, int) and index > 0 and (*parent, index - 1) not in positions
        for *parent, index in positions
    )


def with_inherited_types(
    items: Iterable[Item], earlier: Iterable[Item], tick: Callable[[], None]
) -> Iterator[Item]:
    """Give each untyped item the type of the value at its position in an earlier list."""
    values = _plain_values(earlier, tick)
    for item in items:
        old = values.get(_split(item_steps(item.name)))
        yield item._replace(value=_typed_like(old, item.value)) if item.is_untyped else item


def item_paths(items: Iterable[Item], tick: Callable[[], None]) -> set[ItemPath]:
    """Return the position of each plain value in a list, whether it is whole or in parts."""
    return set(_plain_values(items, tick))


def _plain_values(items: Iterable[Item], tick: Callable[[], None]) -> dict[ItemPath, Any]:
    return dict(*_walk(item.value, _split(item_steps(item.name)), tick) for item in items)


def _walk(value: Any, path: ItemPath, tick: Callable[[], None]) -> Iterator[tuple[ItemPath, Any]]:
    tick()
    if isinstance(value, dict | list):
        for step, child in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _walk(child, path + _split([step]), tick)
    elif path:
        yield path, value


def _split(steps: Iterable[str | int]) -> ItemPath:
    parts: list[str | int] = []
    for step in steps:
        parts += [step] if isinstance(step, int) else step.split(".")
    return tuple(parts)


def _nested(items: Iterable[Item], tick: Callable[[], None]) -> _Changes:
    root: _Changes = {}
    for item in items:
        tick()
        *steps, last = item_steps(item.name)
        parent = root
        for step in steps:
            if isinstance(child := parent.setdefault(step, {}), Item):
                raise _MisfitError
            parent = child
        if parent.setdefault(last, item) != item:
            raise _MisfitError
    return root


def _updated(base: Any, changes: _Changes | Item, tick: Callable[[], None]) -> Any:
    tick()
    if isinstance(changes, Item):
        return _typed_like(base, changes.value) if changes.is_untyped else changes.value
    if all(isinstance(step, int) for step in changes):
        values = list(base) if isinstance(base, list) else []
        for index in sorted(changes):
            if index > len(values):
                raise _MisfitError
            if index == len(values):
                values.append(None)
            values[index] = _updated(values[index], changes[index], tick)
        return values
    fields = dict(base) if isinstance(base, dict) else {}
    for name, change in changes.items():
        if isinstance(name, int):
            raise _MisfitError
        path, old = next(spellings_in(fields, name), ((name,), None))
        parent = fields
        for step in path[:-1]:
            parent[step] = dict(parent[step])
            parent = parent[step]
        parent[path[-1]] = _updated(old, change, tick)
    return fields


def _typed_like(old: Any, text: Any) -> Any:
    """Convert text to the type of an old Boolean or number, unless that would alter its digits."""
    if not (isinstance(text, str) and isinstance(old, int | float)):
        return text
    value = parse_scalar(text)
    return value if type_name(value) == type_name(old) and json.dumps(value) == text else text
