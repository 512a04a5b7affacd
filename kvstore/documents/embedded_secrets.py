"""Finds the values that a secret policy names, but cannot mask: those inside another key's value.

A policy masks whole keys. A list is one key, and so is a file that is stored whole. So a policy on
``shop/users/0/password`` or ``shop/users/password`` matches no key if ``shop/users`` is a list.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

from kvstore.documents.placeholders import is_parsed_placeholder
from kvstore.documents.values import parse_document

_SEPARATORS: Final = re.compile(r"[/.\[\]]+")
_NESTING: Final = re.compile(rb"[/\[]")


def possible_holders(prefix: bytes) -> list[bytes]:
    """Return the keys whose values could contain what a policy's prefix names."""
    ends = {end for each in _NESTING.finditer(prefix) for end in each.span()}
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
