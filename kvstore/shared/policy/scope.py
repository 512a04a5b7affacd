"""The keys that a policy's schema describes: all but locks, folders and nested policies."""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from kvstore.types import Policy

_KEY_OVERHEAD_BYTES: Final = 200


def is_folder(key: bytes, value: bytes, hint: str) -> bool:
    """Return whether a key only marks a folder or an empty layer, and so is in no document."""
    return key.endswith(b"/") and not (value or hint)


class PrefixValues:
    """The input for checking a policy's rules that span keys.

    Attributes:
        own: The values that the policy governs.
        hints: The hints of those that have one.
        nested: The keys and prefixes under longer policies, which only count as present.
        is_inherited: Whether the values come from another layer, which the policy does not govern.
        size_bytes: An estimate of their memory.
    """

    def __init__(self, policy: Policy, *, is_inherited: bool = False) -> None:
        self.is_inherited = is_inherited
        self._prefix = policy.prefix
        self.own: dict[bytes, bytes] = {}
        self.hints: dict[bytes, str] = {}
        self.nested: dict[bytes, None] = {}
        self.size_bytes = 0

    def add(self, key: bytes, value: bytes, owner: Policy | None, hint: str = "") -> None:
        """Add a key with the policy that matches it. Keys outside the prefix are ignored."""
        if (
            owner is None
            or not owner.prefix.startswith(self._prefix)
            or is_folder(key, value, hint)
        ):
            return
        self.size_bytes += _KEY_OVERHEAD_BYTES + len(key) + len(value) + len(hint)
        if owner.prefix == self._prefix:
            self.own[key] = value
            if hint:
                self.hints[key] = hint
        else:
            self.nested[owner.prefix if owner.prefix.endswith(b"/") else key] = None


class ParsedLayer(NamedTuple):
    """A ``PrefixValues`` with the parsed value of each of its own keys."""

    values: Mapping[bytes, Any]
    nested: Sequence[bytes]
    is_inherited: bool = False
    hints: Mapping[bytes, str] = {}
