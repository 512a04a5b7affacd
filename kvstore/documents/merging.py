"""The two ways in which a later document overrides an earlier one.

``merged`` serves JSON, YAML, schemas and typed settings, where a name holds either a value or
other names. ``merged_by_property`` serves Spring profiles and the flat formats, where it can hold
both::

    earlier       later              merged             merged_by_property
    db: {url: a}  db:                db: null           db: {url: a}
    log: WARN     log: {sql: INFO}   log: {sql: INFO}   log: WARN, log.sql: INFO
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from functools import reduce
from operator import getitem
from typing import Any, Final, TypeVar

from kvstore.documents.properties import (
    Path,
    dotted_name,
    item_steps,
    list_name,
    spellings_in,
    with_lists,
)

T = TypeVar("T")

UNCHECKED: Final = object()
"""A value that is present and satisfies every rule. It stands for one that is checked elsewhere."""


def merged(base: Any, override: Any, tick: Callable[[], None]) -> Any:
    """Merge objects by name, and replace any other value."""
    tick()
    if not isinstance(base, dict) or not isinstance(override, dict):
        # An unchecked value may be an object that has the remaining properties.
        return base if base is UNCHECKED and isinstance(override, dict) else override
    return base | {name: merged(base.get(name), value, tick) for name, value in override.items()}


def respelled_override(base: Any, override: Any, tick: Callable[[], None]) -> Any:
    """Move each value that overrides another spelling of its property to that spelling.

    Over ``db: {host: a}``, ``db.host: b`` becomes ``db: {host: b}``. As in Spring, items such as
    ``regions[0]`` replace the whole list.
    """
    if not (base and isinstance(base, dict) and isinstance(override, dict)):
        return override
    places: dict[Path, Path] = {}
    lists: dict[Path, None] = {}
    for path, _ in values_by_path(override):
        tick()
        name = dotted_name(path)
        if place := overridden_path(base, path):
            steps = []
        elif steps := item_steps(name):
            place = _list_path(base, list_name(name))
        if place and place != path and _is_free(override, place):
            places[path] = (*place, *steps)
            if steps:
                lists[place] = None
    if not places:
        return override
    result: dict[str, Any] = {}
    for path, value in values_by_path(override):
        tick()
        place = places.get(path, path)
        # Of two spellings in one layer, the second stays where it is.
        _insert(result, place if _is_free(result, place) else path, value)
    for *parents, name in lists:
        holder = reduce(getitem, parents, result)
        holder[name] = with_lists(holder[name])
    return result


def overridden_path(base: Any, path: Path) -> Path:
    """Return the path of the value that a leaf overrides, in any spelling, or an empty one."""
    spellings = dict(spellings_in(base, dotted_name(path)))
    leaves = (each for each, value in spellings.items() if not (value and isinstance(value, dict)))
    return path if path in spellings else next(leaves, ())


def _list_path(base: Any, name: str) -> Path:
    return next((path for path, value in spellings_in(base, name) if isinstance(value, list)), ())


def _is_free(document: Any, path: Path) -> bool:
    """Check that a document has nothing at a path, and only objects above it."""
    for name in path:
        if not isinstance(document, dict):
            return False
        if name not in document:
            return True
        document = document[name]
    return False


def _insert(document: dict[str, Any], path: Path, value: Any) -> None:
    for name in path[:-1]:
        document = document.setdefault(name, {})
    # An empty object may be shared through a YAML alias, and may still get members.
    document.setdefault(path[-1], {} if value == {} else value)


def values_by_path(document: Mapping[str, Any], parent: Path = ()) -> Iterator[tuple[Path, Any]]:
    """Yield the input of ``merged_by_property`` for an object."""
    for name, value in document.items():
        if value and isinstance(value, dict):
            yield from values_by_path(value, (*parent, name))
        else:
            yield (*parent, name), value


def merged_by_property(
    documents: Iterable[Iterable[tuple[Path, T]]],
    property_of: Callable[[str], str],
    is_heading: Callable[[T], bool],
    tick: Callable[[], None] = lambda: None,
) -> dict[str, Any]:
    """Take each property from the last document that sets it. Names keep their first position.

    Args:
        documents: The path and value of each document's leaves. An empty ``dict`` may be omitted.
        property_of: Returns the same name for all dotted names that override each other.
        is_heading: Recognizes a value such as the null of ``db:``, which yields to names below it.
        tick: Called for each step of the work. It may raise to stop the merge.

    Raises:
        ValueError: One document has two values for a name that can have only one spelling.
    """
    values: dict[Path, T] = {}
    latest: dict[str, list[Path]] = {}
    for document in documents:
        own: dict[str, list[Path]] = {}
        for path, value in document:
            tick()
            values[path] = value
            own.setdefault(property_of(dotted_name(path)), []).append(path)
        latest |= own
    kept = {path for paths in latest.values() for path in paths}
    folders = {path[:end] for path in {path[:-1] for path in kept} for end in range(len(path) + 1)}
    kept -= {path for path in kept & folders if is_heading(values[path])}
    places = _places(kept, values, tick) if kept & folders else {path: path for path in kept}
    taken = set(places.values())
    root: dict[str, Any] = {}
    for path, value in values.items():
        tick()
        # An overridden value still decides the position of the objects above it.
        *names, name = places.get(path) or _beside(path, taken)
        mapping = root
        for each in names:
            mapping = mapping.setdefault(each, {})
        if path in places:
            mapping[name] = value
    return root if len(places) == len(values) else _pruned(root)


def _places(
    paths: Collection[Path], values: Mapping[Path, object], tick: Callable[[], None]
) -> dict[Path, Path]:
    """Return a place for each path, such that none is below another."""
    owners: dict[Path, Path] = {}
    for path in sorted(paths, key=lambda path: (len(".".join(path)), path)):
        tick()
        other = owners.setdefault(_beside(path, owners), path)
        if values[other] != values[path]:
            raise ValueError(f"{'.'.join(path)[:200]!r} is set twice; remove one")
    return {path: place for place, path in owners.items()}


def _beside(path: Path, taken: Collection[Path]) -> Path:
    """Join each name that holds a value to the next one, with a dot."""
    place = path[:1]
    for name in path[1:]:
        place = (*place[:-1], f"{place[-1]}.{name}") if place in taken else (*place, name)
    return place


def _pruned(mapping: dict[str, Any]) -> dict[str, Any]:
    children = {name: _pruned(it) if isinstance(it, dict) else it for name, it in mapping.items()}
    return {name: child for name, child in children.items() if child != {}}
