"""The two ways in which a later document overrides an earlier one.

``merged`` serves JSON, YAML, schemas and typed settings, where a name holds either a value or
other names. ``merged_by_property`` serves Spring profiles and the flat formats, where it can hold
both::

    earlier       later              merged             merged_by_property
    db: {url: a}  db:                db: null           db: {url: a}
    log: WARN     log: {sql: INFO}   log: {sql: INFO}   log: WARN, log.sql: INFO
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Any, Final, TypeAlias, TypeVar

T = TypeVar("T")
Path: TypeAlias = tuple[str, ...]

UNCHECKED: Final = object()
"""A value that is present and satisfies every rule. It stands for one that is checked elsewhere."""


def merged(base: Any, override: Any, tick: Callable[[], None]) -> Any:
    """Merge objects by name, and replace any other value."""
    tick()
    if not isinstance(base, dict) or not isinstance(override, dict):
        # An unchecked value may be an object that has the remaining properties.
        return base if base is UNCHECKED and isinstance(override, dict) else override
    return base | {name: merged(base.get(name), value, tick) for name, value in override.items()}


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
            own.setdefault(property_of(".".join(path)), []).append(path)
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
