"""The permissions for prefixes, and the check that one covers the keys that it appears to."""

from collections.abc import Iterable

from kvstore import types as t
from kvstore.changes.send import Send
from kvstore.client.neighbors import check_neighbors
from kvstore.documents.keys import completed_prefix
from kvstore.errors import ErrorKind
from kvstore.types import calls
from kvstore.types.prefixes import prefix_end
from kvstore.util.quoting import escape_bytes


def prefix_permissions(read: Iterable[bytes], write: Iterable[bytes]) -> list[t.Permission]:
    """Return the permissions to read some prefixes, and to read and write others, sorted by key.

    ``config/shop`` is that key and the folder ``config/shop/``. ``config/shop,`` is literal.
    """
    kinds: dict[tuple[bytes, bytes], t.PermissionType] = {}
    for kind, names in (t.PermissionType.READ, read), (t.PermissionType.READWRITE, write):
        for name in names:
            prefix = completed_prefix(name)
            kinds[prefix, prefix_end(prefix)] = kind
            if prefix != name:
                kinds[name, b""] = kind
    return [t.Permission(kind, *keys) for keys, kind in sorted(kinds.items())]


async def check_grant(send: Send, permission: t.Permission, *, force: str) -> None:
    """Reject a prefix that has neighbors, or a ``*`` that no key has. ``force`` names the override.

    Raises:
        KvError: The permission is rejected, or the keys cannot be read.
    """
    key = permission.key
    if b"*" in key:
        covered = t.RangeRequest(key, permission.range_end, count_only=True)
        if not (await send(calls.RANGE, covered)).count:
            raise ErrorKind.LITERAL_WILDCARD.detailed(
                f"the * in '{escape_bytes(key)}' is not a wildcard, and no key has a literal * "
                f"there: use the prefix '{escape_bytes(suggested_prefix(key))}'",
            ).advise(f", or {force} if that is intended")
    await check_neighbors(send, permission, force=force)


def suggested_prefix(key: bytes) -> bytes:
    """Return the folder that a key with a ``*``, or without its slash, probably means."""
    return completed_prefix(key.partition(b"*")[0])
