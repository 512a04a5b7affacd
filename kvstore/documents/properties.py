"""The rules for when two names collide. No other module compares spellings.

================  ===============================  ==================================
Names             Example                          Collide
================  ===============================  ==================================
one property      ``db.port`` and ``db: {port}``   in every write and every format
similar           ``max-size`` and ``maxSize``     for Spring; a write only warns
one .NET name     ``DB:Host`` and ``db: {host}``   in ``dotnet``
one variable      ``db-host`` and ``db.host``      in ``env`` and ``dotenv``
================  ===============================  ==================================

A leaf's *dotted name* joins its path with dots. An item such as ``regions[0]`` belongs to the
property ``regions``, because a list is overridden as a whole.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final

from kvstore.documents.values import DEPTH_MAX
from kvstore.documents.variable_names import (
    NESTED_SEPARATOR,
    SEPARATOR,
    variable_name,
    with_separator,
)

type Path = tuple[str, ...]
type ItemPath = tuple[str | int, ...]
"""A path that may lead into lists."""

INDEX: Final = re.compile(r"(\[[0-9]{1,9}\])\.?")
_BRACKETS: Final = re.compile(r"(\[[^][]*\])")


def dotted_name(path: Sequence[str | int]) -> str:
    """Return the name that all spellings of a property share, such as ``db.hosts[0]``."""
    return "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in path)[1:]


def dotted_key(key: bytes) -> bytes:
    """Return the dotted name of a relative key."""
    return key.replace(b"/", b".")


def dotted_prefixes(key: bytes) -> list[bytes]:
    """Return the dotted name of a relative key, and those of all that may contain it."""
    name = dotted_key(key)
    return [name, *(name[: each.start()] for each in re.finditer(rb"[.[]", name))]


def loose_name(key: bytes) -> bytes:
    """Return what a key shares with its spellings in any format: ``db/pin`` and ``DB_PIN``."""
    return key.translate(None, b"/._:-").lower()


def list_name(name: str) -> str:
    """Return the dotted name of the outermost list that an item is in, or else the name itself."""
    return INDEX.split(name, maxsplit=1)[0] if "[" in name else name


def property_of(key: bytes) -> bytes:
    """Return what a key shares with its other spellings, and with the other items of its list."""
    outermost = list_name(key.decode(errors="surrogateescape"))
    return loose_name(outermost.encode(errors="surrogateescape"))


def item_steps(name: str) -> ItemPath:
    """Return the path of an item within its list: ``a[0].b`` has 0 and ``b``."""
    parts = INDEX.split(name, maxsplit=DEPTH_MAX // 2)[1:] if "[" in name else []
    return tuple(part if at % 2 else int(part[1:-1]) for at, part in enumerate(parts) if part)


def spellings_in(document: Any, name: str) -> Iterator[tuple[Path, Any]]:
    """Yield the path and value of everything in a document that has a dotted name."""
    if not isinstance(document, dict):
        return
    if name in document:
        yield (name,), document[name]
    end = -1
    for _ in range(DEPTH_MAX):
        if (end := name.find(".", end + 1)) < 0:
            return
        if (head := name[:end]) in document:
            for path, value in spellings_in(document[head], name[end + 1 :]):
                yield (head, *path), value


def spring_property(name: str) -> str:
    """Return the property that a dotted name sets in Spring: ``max-size`` is ``maxSize``."""
    return _relaxed(list_name(name))


def dotnet_name(path: Sequence[str]) -> str:
    """Return the name that a leaf sets in .NET: ``Cache:URL`` is ``Cache: {Url}``."""
    return ":".join(path).lower()


def is_spring_condition(path: Path) -> bool:
    """Check whether a leaf decides if Spring uses its whole file, as ``on-profile`` does."""
    is_spring = path[0].startswith("spring")
    return is_spring and spring_property(".".join(path)).startswith("spring.config.activate.")


def variable_of(path: Sequence[str | int], separator: str = SEPARATOR) -> str:
    """Return the variable that a leaf sets."""
    return variable_name(dotted_name(path).encode(), separator).decode()


def variable_property(name: str, separator: str = SEPARATOR) -> str:
    """Return the property that a dotted name sets as a variable: ``db-host`` is ``db.host``."""
    return variable_name(list_name(name).encode(errors="replace"), separator).decode()


PROPERTY_OF: Final[Mapping[str, Callable[[str], str]]] = {
    "properties": spring_property,
    "env": variable_property,
    "dotenv": variable_property,
    **dict.fromkeys(
        (with_separator(name, NESTED_SEPARATOR) for name in ("env", "dotenv")),
        partial(variable_property, separator=NESTED_SEPARATOR),
    ),
}
"""The flat formats, and the names that override each other across layers in each."""


class Owners:
    """The first leaf that has each name of a flat format."""

    def __init__(self) -> None:
        self._paths: dict[str, ItemPath] = {}

    def claim(self, name: str, path: ItemPath) -> str:
        """Give a name to a leaf, and describe the collision if another leaf has it."""
        first = self._paths.setdefault(name, path)
        return "" if first == path else f"{shown(first)} and {shown(path)} both set {name[:200]!r}"


def similar_paths(paths: Iterable[Path]) -> list[Path]:
    """Return the leaves of one document that Spring cannot tell apart from another one."""
    owners: defaultdict[str, list[Path]] = defaultdict(list)
    lists = set()
    for path in paths:
        name = _relaxed(dotted_name(path))
        owners[name].append(path)
        if list_name(name) != name:
            lists.add(list_name(name))
    return [*group for name, group in owners.items() if len(group) > 1 or name in lists]


def shown(path: ItemPath) -> str:
    """Quote a leaf's key for a message."""
    return repr("/".join(map(str, path))[:200])


def _relaxed(name: str) -> str:
    """Remove a name's case, hyphens and underscores, except in brackets, as Spring does."""
    if "[" not in name:
        return name.lower().replace("-", "").replace("_", "")
    parts = _BRACKETS.split(name)
    return "".join(part if "[" in part else _relaxed(part) for part in parts)
