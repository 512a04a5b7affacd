"""The prefixes that keys have in common, and the keys that have a prefix."""

from bisect import bisect_left
from collections.abc import Collection, Iterable, Sequence


def common_prefix(keys: Collection[bytes]) -> bytes:
    """Return the longest prefix of all keys, which is empty if there are none."""
    first, last = min(keys, default=b""), max(keys, default=b"")
    differences = (at for at, byte in enumerate(first) if byte != last[at])
    return first[: next(differences, len(first))]


def common_folder(keys: Collection[bytes]) -> bytes:
    """Return the longest prefix of all keys that ends with a slash, or an empty one."""
    prefix = common_prefix(keys)
    return prefix[: prefix.rfind(b"/") + 1]


def keys_under(sorted_keys: Sequence[bytes], prefixes: Iterable[bytes]) -> list[bytes]:
    """Return the keys under each of some prefixes, without visiting the others."""
    keys: list[bytes] = []
    for prefix in prefixes:
        start = bisect_left(sorted_keys, prefix)
        end = bisect_left(sorted_keys, True, start, key=lambda key: not key.startswith(prefix))
        keys += sorted_keys[start:end]
    return keys
