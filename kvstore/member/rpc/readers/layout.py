"""The layers that follow from the names of stored keys (``changes/layout.py``).

If ``config/shop/`` has keys, then it, ``config/shop-local/`` and ``secrets/shop/`` are layers.
"""

from collections.abc import Iterator

from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.mvcc.store import Store
lazy from kvstore.changes.layout import TOP_FOLDERS


def has_keys_under(store: Store, prefix: bytes) -> bool:
    """Return whether any key starts with a prefix."""
    return store.count_keys(prefix, prefix_end(prefix)) > 0


def folders_under(store: Store, parent: bytes, prefix: bytes) -> Iterator[bytes]:
    """Yield each folder directly in another that overlaps a prefix. It may have no keys left."""
    if not (prefix.startswith(parent) or parent.startswith(prefix)):
        return
    start = max(parent, prefix, key=len)
    if (end := start.find(b"/", len(parent))) >= 0:
        yield start[: end + 1]
        return
    limit = prefix_end(start)
    while keys := store.known_keys(start, True, limit, 1):
        if (end := keys[0].find(b"/", len(parent))) < 0:
            start = keys[0] + b"\0"
        else:
            yield keys[0][: end + 1]
            start = prefix_end(keys[0][: end + 1])


def layout_folders(store: Store, prefix: bytes) -> Iterator[bytes]:
    """Yield the folders that overlap a prefix, and that may be layers by their names."""
    return (*folders_under(store, top, prefix) for top in TOP_FOLDERS)
