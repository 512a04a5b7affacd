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


def removal_advice(violations: Sequence[Violation], deleted_keys: Iterable[bytes]) -> str:
    """Say how to remove an override, if a write was rejected because it deletes a required key."""
    missing = tuple(_path(each) for each in violations if each.rule == "required")
    names = [escape_bytes(key) for key in deleted_keys if (key + b"/").startswith(missing)]
    if not names:
        return ""
    return f"if another layer supplies the value, first remove {some_of(names)} with 'kvstore del'"


def _path(violation: Violation) -> bytes:
    return violation.key.removesuffix(b"/") + violation.location.encode() + b"/"
