"""Responses, and normalization of the fields that always differ between servers."""

from collections.abc import Mapping
from typing import Any, Final

import msgspec


class Response(msgspec.Struct):
    """A server response. ``body`` is a JSON tree, a list of trees for a stream, or text.

    A ``status`` of 0 means that the connection closed without a response.
    """

    status: int
    body: Any
    content_type: str = ""

    @property
    def message(self) -> str:
        """The error message, including that of an error that ends a stream."""
        body = self.body[-1] if isinstance(self.body, list) and self.body else self.body
        error = body.get("error", "") if isinstance(body, dict) else ""
        return str(error.get("message", "") if isinstance(error, dict) else error)


CHOSEN_MIN: Final = 1 << 32
"""Server-chosen IDs are almost always above this value, and generated IDs are below it."""
TTL_TOLERANCE_SECONDS: Final = 3

_REVISIONS: Final = {"revision", "create_revision", "mod_revision", "compact_revision", "rev"}
_MEASURED: Final = {"raft_term", "raftTerm", "raftIndex", "raftAppliedIndex", "hash", "token"}
"""Fields that are compared by presence, not by value."""
_SIZES: Final = {"dbSize", "dbSizeInUse"}
"""An empty kvstore has size 0, which JSON omits; an empty etcd database has a nonzero size."""
_UNORDERED: Final = {"leases", "keys"}


def comparable(tree: Any, names: Mapping[str, str], start: int, field: str = "") -> Any:
    """Normalize a tree: make revisions relative to ``start`` and replace server-specific IDs."""
    if isinstance(tree, dict):
        if 0 <= int(tree.get("grantedTTL", -1)) - int(tree.get("TTL", 0)) <= TTL_TOLERANCE_SECONDS:
            tree = tree | {"TTL": "<about all of it>"}
        return {
            name: comparable(value, names, start, name)
            for name, value in tree.items()
            if name not in _SIZES
        }
    if isinstance(tree, list):
        items = [comparable(item, names, start, field) for item in tree]
        return sorted(items, key=str) if field in _UNORDERED else items
    if field in _MEASURED:
        return f"<{field}>"
    if field in _REVISIONS:
        return int(tree) - start
    if field in ("ID", "lease") and tree not in names and abs(int(tree)) >= CHOSEN_MIN:
        return "<a lease>"
    return names.get(tree, tree)
