"""Permission checks that send writes which the store authorizes but never executes."""

from collections.abc import Iterable, Sequence
from typing import Final

from kvstore.changes.send import Send
from kvstore.client import Client, prefix_end
from kvstore.errors import ErrorKind, KvError
from kvstore.types import (
    OPEN_END,
    DeleteRangeRequest,
    Permission,
    PermissionType,
    RequestOp,
    TxnRequest,
    calls,
)
from kvstore.util.quoting import escape_bytes
lazy from kvstore.changes.errors import is_rejection

BATCH_MAX: Final = 128
"""The servers' default limit on operations per transaction."""

ROOT: Final = "root"
"""The name of the root user and role."""

DENIED: Final = ErrorKind.PERMISSION_DENIED.error()
_UNREACHED_REVISION: Final = (1 << 63) - 1
_TOO_MANY: Final = ErrorKind.TOO_MANY_OPS.error()


async def check_writable(send: Send, keys: Iterable[bytes]) -> None:
    """Check that the user may write these keys. Writes and deletes need the same permission."""
    await check_deletable(send, list(map(DeleteRangeRequest, keys)))


async def forbidden_keys(send: Send, keys: Sequence[bytes]) -> set[bytes]:
    """Return the keys that the user may not write."""
    if len(keys) > BATCH_MAX and await _may_write_range(send, min(keys), max(keys) + b"\0"):
        return set()
    return await _forbidden_among(send, keys)


async def _may_write_range(send: Send, start: bytes, end: bytes) -> bool:
    try:
        await _probe(send, [DeleteRangeRequest(start, end)])
    except KvError as error:
        # The range may also have other keys, which have other permissions or rules.
        if error != DENIED and not is_rejection(error):
            raise
        return False
    return True


async def _forbidden_among(send: Send, keys: Sequence[bytes]) -> set[bytes]:
    if not keys:
        return set()
    if len(keys) <= BATCH_MAX:
        try:
            await _probe(send, list(map(DeleteRangeRequest, keys)))
        except KvError as error:
            if error not in (DENIED, _TOO_MANY):
                raise
            if len(keys) == 1:
                return set(keys)
        else:
            return set()
    half = len(keys) // 2
    return await _forbidden_among(send, keys[:half]) | await _forbidden_among(send, keys[half:])


async def check_deletable(send: Send, requests: Sequence[DeleteRangeRequest]) -> None:
    """Check that the user may perform these deletions, without deleting anything.

    The deletions go in the branch of a transaction that is never taken. The server authorizes that
    branch too, whether the user is identified by password, token or certificate.

    Raises:
        KvError: The store's error. If a permission is missing, the hint names it.
    """
    for start in range(0, len(requests), BATCH_MAX):
        await _check_batch(send, requests[start : start + BATCH_MAX])


async def _probe(send: Send, requests: Sequence[DeleteRangeRequest]) -> None:
    operations = [RequestOp(request_delete_range=request) for request in requests]
    await send(calls.TXN, TxnRequest(failure=operations), idempotent=True)


async def _check_batch(send: Send, requests: Sequence[DeleteRangeRequest]) -> None:
    try:
        await _probe(send, requests)
    except KvError as error:
        if len(requests) > 1 and error in (DENIED, _TOO_MANY):
            half = len(requests) // 2
            await _check_batch(send, requests[:half])
            await _check_batch(send, requests[half:])
            return
        if error == DENIED:
            access = "read and write" if requests[0].prev_kv else "write"
            keys = describe_range(requests[0].key, requests[0].range_end)
            hint = "root can allow it with 'kvstore role grant-permission'"
            error.hint = f"this user may not {access} {keys}: {hint}"
        raise


def check_root(client: Client) -> None:
    """Check that the user has the root role.

    Raises:
        KvError: The user lacks the role.
    """
    try:
        # This also requires root, and changes nothing.
        client.user_list()
    except KvError as error:
        if error == DENIED:
            error.hint = "only a user with the root role may do this"
        raise


def check_backup(client: Client) -> None:
    """Check that the user may take backups.

    Raises:
        KvError: The user may not.
    """
    try:
        # This needs the same permission, and fails before it hashes anything.
        client.hash_kv(_UNREACHED_REVISION)
    except KvError as error:
        if error != ErrorKind.FUTURE_REVISION.error():
            raise


def describe_range(key: bytes, end: bytes) -> str:
    """Describe a key range: ``all keys that begin with a/``."""
    if not end:
        return escape_bytes(key)
    if end == OPEN_END:
        return "all keys" if key == b"\0" else f"all keys from {escape_bytes(key)} onward"
    if end == prefix_end(key):
        return f"all keys that begin with {escape_bytes(key)}"
    return f"all keys from {escape_bytes(key)} up to {escape_bytes(end)}"


def describe_permission(permission: Permission) -> str:
    """Describe a permission briefly: ``read a/*``."""
    key, end = permission.key, permission.range_end
    keys = escape_bytes(key) + "*" if end == prefix_end(key) else describe_range(key, end)
    return f"{PermissionType(permission.permType).name.lower()} {keys}"
