"""The required properties that a write may omit, because another layer may supply them."""

from collections.abc import Iterable, Sequence
from typing import Final

from kvstore.types import Violation
from kvstore.util.quoting import escape_bytes, some_of

MISSING_MAX: Final = 99
"""Validation stops at 100 errors, so a longer list may hide a new violation."""


def already_missing(after: Sequence[Violation], before: Iterable[Violation]) -> list[Violation]:
    """Return the violations about required properties that were missing before a write too.

    For example, a layer that lacked ``db`` also lacked ``db/password``.
    """
    if len(after) > MISSING_MAX:
        return []
    lacked = tuple(_path(each) for each in before if each.rule == "required")
    return [each for each in after if each.rule == "required" and _path(each).startswith(lacked)]


def describe_missing(violations: Iterable[Violation]) -> list[str]:
    """Return the warning about the result of ``already_missing``, unless that is empty."""
    names = [escape_bytes(_path(each).removesuffix(b"/")) for each in violations]
    if not names:
        return []
    return [f"the schema requires {some_of(names)}, which readers must get from another layer"]


def _path(violation: Violation) -> bytes:
    return violation.key.removesuffix(b"/") + violation.location.encode() + b"/"
