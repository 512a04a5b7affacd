"""The keys that a policy's schema describes: all but locks, folders and nested schemas.

A key belongs to the nearest policy that has a schema. With schemas on ``config/shop/`` and
``config/shop/db/``, the scope of ``config/shop/`` has::

    config/shop/port       in ``own``, with its value
    config/shop/db/host    in ``nested`` as ``config/shop/db/``, so ``db`` is present but unchecked
    config/shop/cache/     nothing, if it is a folder: it has neither a value nor a hint

Callers omit locks, because only they know the keys' leases.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from kvstore.types import Policy

_KEY_OVERHEAD_BYTES: Final = 200


def is_folder(key: bytes, value: bytes, hint: str) -> bool:
    """Return whether a key only marks a folder or an empty layer, and so is in no document."""
    return key.endswith(b"/") and not (value or hint)


class PrefixValues:
    """The input for checking a policy's rules that span keys: one layer of its scope.

    Add each key at most once, and none after the check has begun. ``Checker`` pairs its parsed
    values with ``own`` by position, and remembers a success by these dictionaries, without a copy.

    Attributes:
        own: The values that the policy governs. Each key is under its prefix, and none is a folder.
        hints: The nonempty hints. Each of its keys is in ``own``.
        nested: An ordered set of what longer schemas govern, which only counts as present: such a
            policy's prefix if it ends with a slash, or else each of its keys. None is in ``own``,
            and their values are not kept, so a violation cannot quote them.
        is_inherited: Whether the values come from another layer, which the policy does not govern.
            The caller has then renamed each key to the one that it is merged with.
        size_bytes: An estimate of the memory of all keys that were not ignored. It only grows.
    """

    def __init__(self, policy: Policy, *, is_inherited: bool = False) -> None:
        self.is_inherited = is_inherited
        self._prefix = policy.prefix
        self.own: dict[bytes, bytes] = {}
        self.hints: dict[bytes, str] = {}
        self.nested: dict[bytes, None] = {}
        self.size_bytes = 0

    def add(self, key: bytes, value: bytes, owner: Policy | None, hint: str = "") -> None:
        """Add a key with its accumulated rules. Keys outside the prefix are ignored."""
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
    """A ``PrefixValues`` with the parsed value of each of its own keys, and its invariants."""

    values: Mapping[bytes, Any]
    nested: Sequence[bytes]
    is_inherited: bool = False
    hints: Mapping[bytes, str] = frozendict()
