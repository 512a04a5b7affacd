"""Finds the values that a secret policy names, but cannot mask: those inside another key's value.

A policy masks whole keys. A list is one key, and so is a file that is stored whole. So a policy on
``config/shop/users/0/password`` or ``config/shop/users/password`` matches no key if
``config/shop/users`` is a list.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from kvstore.documents.placeholders import is_parsed_placeholder
from kvstore.documents.values import parse_document

_SEPARATORS: Final = re.compile(r"[/.\[\]]+")
_NESTING: Final = re.compile(rb"[/\[]")


def possible_holders(prefix: bytes) -> list[bytes]:
    """Return the keys whose values could contain what a policy's prefix names."""
    ends = {*each.span() for each in _NESTING.finditer(prefix)}
    return [prefix[:end] for end in sorted(ends) if may_hold(prefix[:end], prefix)]


def may_hold(key: bytes, prefix: bytes) -> bool:
    """Check whether a policy's prefix continues a key with a name or an index."""
    rest = prefix.removeprefix(key) if key and prefix.startswith(key) else b""
    return bool(rest) and (key.endswith(b"/") or _NESTING.match(rest) is not None)


def embedded_secrets(
    key: bytes, value: bytes, prefixes: Sequence[bytes], tick: Callable[[], None]
) -> Iterator[tuple[bytes, str]]:
    """Yield each prefix that names a part of a value, with that part. Placeholders are omitted.

    Args:
        key: The key, for which ``may_hold`` is true with each prefix.
        value: Its value. Only a JSON or YAML object or list has parts.
        prefixes: The prefixes of secret policies.
        tick: Called for each step of the work. It may raise to stop it.
    """
    try:
        document = parse_document(value.decode(), tick)
    except ValueError:
        return
    if not isinstance(document, dict | list):
        return
    paths = {each: _path("/" + each[len(key) :].decode(errors="replace")) for each in prefixes}
    for indexed, named, scalar in _scalars(document, "/", "/"):
        for prefix, path in paths.items():
            tick()
            if _path(indexed).startswith(path) or _path(named).startswith(path):
                yield prefix, str(scalar)


def emptied_part(old: bytes, new: bytes) -> str | None:
    """Return the name of a part of a list or file in which a placeholder replaces a real value.

    List items are counted instead of paired, so that they can be added, removed and reordered.
    """
    try:
        before, after = (_count_parts(parse_document(each.decode())) for each in (old, new))
    except ValueError:
        return None
    for path, count in after.placeholders.items():
        if path and count > before.placeholders[path] and after.real[path] < before.real[path]:
            return "/".join(path)
    return None


class _Parts(NamedTuple):
    """The number of real values at or below each path, and of the placeholders at it."""

    real: Counter[tuple[str, ...]]
    placeholders: Counter[tuple[str, ...]]


def _count_parts(document: Any) -> _Parts:
    parts = _Parts(Counter(), Counter())
    _add_parts(document, (), parts)
    return parts


def _add_parts(node: Any, path: tuple[str, ...], parts: _Parts) -> int:
    """Count the parts of a node, and return how many are no placeholders."""
    if is_parsed_placeholder(node):
        parts.placeholders[path] += 1
        return 0
    count = 1
    if isinstance(node, dict):
        count = sum(_add_parts(child, (*path, str(name)), parts) for name, child in node.items())
    elif isinstance(node, list):
        count = sum(_add_parts(child, (*path, "*"), parts) for child in node)
    parts.real[path] += count
    return count


def _scalars(node: Any, indexed: str, named: str) -> Iterator[tuple[str, str, Any]]:
    """Yield each scalar that is no placeholder, with its path with and without list indexes."""
    if isinstance(node, dict):
        for name, child in node.items():
            yield from _scalars(child, f"{indexed}/{name}", f"{named}/{name}")
    elif isinstance(node, list):
        for index, child in enumerate(node):
            yield from _scalars(child, f"{indexed}/{index}", named)
    elif not is_parsed_placeholder(node):
        yield f"{indexed}/", f"{named}/", node


def _path(text: str) -> str:
    """Spell ``a.b``, ``a/b`` and ``a[b]`` alike."""
    return _SEPARATORS.sub("/", text)
