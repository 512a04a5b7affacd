"""The rule for when two names are the same property.

A leaf's *dotted name* joins its path with dots, so ``db.port`` and a nested ``db`` and ``port``
have the same one. An item such as ``regions[0]`` belongs to the property ``regions``, because a
list is overridden as a whole.
"""

import re
from typing import Final

from kvstore.documents.variable_names import variable_name

INDEX: Final = re.compile(r"(\[[0-9]{1,9}\])\.?")
_BRACKETS: Final = re.compile(r"(\[[^][]*\])")


def list_name(name: str) -> str:
    """Return the dotted name of the outermost list that an item is in, or else the name itself."""
    return INDEX.split(name, maxsplit=1)[0] if "[" in name else name


def relaxed(name: str) -> str:
    """Remove a name's case, hyphens and underscores, except in brackets, as Spring does."""
    if "[" not in name:
        return name.lower().replace("-", "").replace("_", "")
    parts = _BRACKETS.split(name)
    return "".join(part if "[" in part else relaxed(part) for part in parts)


def spring_property(name: str) -> str:
    """Return the property that a dotted name sets in Spring: ``max-size`` is ``maxSize``."""
    return relaxed(list_name(name))


def variable_property(name: str) -> str:
    """Return the property that a dotted name sets as a variable: ``db-host`` is ``db.host``."""
    return variable_name(list_name(name).encode(errors="replace")).decode()
