"""The check that a literal prefix, such as ``config/shop``, does not cover ``config/shop-admin/``.

It reads with the caller's permissions, and finds no neighbor that the caller may not read.
"""

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final

import kvstore.types as t
from kvstore.client.base import prefix_end
from kvstore.documents.keys import completed_prefix
from kvstore.errors import ErrorKind, KvError
from kvstore.types import calls

if TYPE_CHECKING:
    from kvstore.types.rows import Rpc

    Read = Callable[
        [Rpc[t.RangeRequest, t.RangeResponse], t.RangeRequest], Awaitable[t.RangeResponse]
    ]

SAMPLE_KEYS: Final = 100
"""How many keys are read on each side of a folder to name its neighbors."""
NAMED_MAX: Final = 3


async def check_neighbors(
    send: Read, keys: t.DeleteRangeRequest | t.Permission, *, force: str, is_folder: bool = False
) -> None:
    """Reject a deletion or grant of a prefix that has neighbors. ``force`` names the override.

    Raises:
        KvError: There is a neighbor, or the keys cannot be read.
    """
    if neighbors := await find_neighbors(send, keys, is_folder=is_folder):
        listed = ", ".join(map(_quoted, neighbors[:NAMED_MAX]))
        if len(neighbors) > NAMED_MAX:
            listed += " and others"
        raise ErrorKind.COVERS_NEIGHBOR.detailed(
            f"prefix {_quoted(keys.key)} has no trailing slash, so it also covers {listed}: "
            f"use the prefix {_quoted(completed_prefix(keys.key))}",
        ).advise(f", or {force} if that is intended")


async def find_neighbors(
    send: Read, keys: t.DeleteRangeRequest | t.Permission, *, is_folder: bool = False
) -> list[bytes]:
    """Return the keys and folders outside a folder that its name covers as a literal prefix.

    ``node`` for ``node1`` and ``node2`` involves no folder, so it has no neighbors. A deletion
    names a folder only if that exists, whereas a folder is often granted before it has keys.
    A caller that creates the folder before it deletes sets ``is_folder``.
    """
    prefix, folder = keys.key, completed_prefix(keys.key)
    if folder == prefix or keys.range_end != prefix_end(prefix):
        return []
    covered = await _sample(send, folder, prefix_end(folder), 1)
    if not (covered or is_folder) and isinstance(keys, t.DeleteRangeRequest):
        return []
    covered += await _sample(send, prefix, folder, SAMPLE_KEYS)
    covered += await _sample(send, prefix_end(folder), keys.range_end, SAMPLE_KEYS)
    names = {key[: key.find(b"/", len(prefix)) + 1] or key for key in covered}
    return sorted(names - {prefix, folder}) if any(it.endswith(b"/") for it in names) else []


async def _sample(send: Read, start: bytes, end: bytes, limit: int) -> list[bytes]:
    try:
        response = await send(calls.RANGE, t.RangeRequest(start, end, limit, keys_only=True))
    except KvError as error:
        if ErrorKind.PERMISSION_DENIED.matches(error):
            return []
        raise
    return [pair.key for pair in response.kvs]


def _quoted(key: bytes) -> str:
    return repr(key.decode(errors="replace"))
