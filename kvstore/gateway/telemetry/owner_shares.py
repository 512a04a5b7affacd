"""The limits on the lists in a worker's status record, which all owners share.

A list that is too long is filled in turns: each owner adds an entry, and takes its entries from
each of its services in turn. A long entry uses several turns. So 600 failing instances of
``blog.web`` leave room for the one of ``shop.cart``, and a long name displaces only itself.

A service's owner is its name up to the first dot, which is its team if it has one.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import Final

import msgspec

from kvstore.types.prefixes import ROUTES_TEXT, SERVICES_TEXT

ENTRY_BYTES: Final = 128

_encode: Final = msgspec.json.Encoder().encode


def shared_entries[V](
    entries: Mapping[str, V], count_max: int, entry_bytes: int = ENTRY_BYTES
) -> dict[str, V]:
    """Return the entries that fit, in their order.

    Args:
        entries: By instance key, route key or service name, the most important first.
        count_max: The limit on their number.
        entry_bytes: The size of one turn. The limit on their size is ``count_max`` times this.
    """
    left_bytes = count_max * entry_bytes
    if len(entries) <= count_max and len(_encode(dict(entries))) <= left_bytes:
        return dict(entries)
    sizes = {entry[0]: max(len(_encode(entry)), entry_bytes) for entry in entries.items()}
    chosen = set()
    for key in _in_turns(_in_turns(entries, sizes, _service_of), sizes, _owner_of):
        if sizes[key] <= left_bytes:
            left_bytes -= sizes[key]
            chosen.add(key)
    return {key: value for key, value in entries.items() if key in chosen}


def shared_keys(keys: Iterable[str], count_max: int) -> list[str]:
    """Return the keys that fit, sorted."""
    return list(shared_entries(dict.fromkeys(sorted(keys), 0), count_max))


def keys_in_turns(keys: Iterable[str], count_max: int) -> list[str]:
    """Return up to a number of keys, for a list whose size does not depend on their length."""
    sizes = dict.fromkeys(keys, 1)
    return _in_turns(_in_turns(sizes, sizes, _service_of), sizes, _owner_of)[:count_max]


def _in_turns(
    keys: Iterable[str], sizes: Mapping[str, int], group_of: Callable[[str], str]
) -> list[str]:
    """Sort keys by the size that their group has used up to and including them."""
    used, positions = Counter[str](), {}
    for key in keys:
        group = group_of(key)
        used[group] += sizes[key]
        positions[key] = used[group]
    return sorted(positions, key=positions.__getitem__)


def _service_of(key: str) -> str:
    return key.removeprefix(SERVICES_TEXT).removeprefix(ROUTES_TEXT).partition("/")[0]


def _owner_of(key: str) -> str:
    return _service_of(key).partition(".")[0]
