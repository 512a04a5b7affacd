"""Conditions and operations for ``Store.txn``."""

import kvstore.types as t
from kvstore.client.lease import BaseLease
from kvstore.client.models import range_of
from kvstore.client.transport.json_codec import Data, as_bytes
from kvstore.errors import KvError
from kvstore.types.prefixes import check_all_keys

__all__ = [
    "at_revision",
    "delete",
    "delete_prefix",
    "exists",
    "get",
    "has_value",
    "missing",
    "put",
    "unchanged",
]


def at_revision(key: Data, revision: int) -> t.Compare:
    """Require that the key was last modified at ``revision``."""
    return t.Compare(target=t.CompareTarget.MOD, key=as_bytes("key", key), mod_revision=revision)


def has_value(key: Data, value: Data) -> t.Compare:
    """Require that the key exists and has this value."""
    expected = as_bytes("value", value)
    return t.Compare(target=t.CompareTarget.VALUE, key=as_bytes("key", key), value=expected)


def exists(key: Data) -> t.Compare:
    """Require that the key exists."""
    name = as_bytes("key", key)
    return t.Compare(t.CompareResult.GREATER, t.CompareTarget.CREATE, name, create_revision=0)


def missing(key: Data) -> t.Compare:
    """Require that the key does not exist."""
    return t.Compare(target=t.CompareTarget.CREATE, key=as_bytes("key", key), create_revision=0)


def unchanged(prefix: Data, revision: int) -> t.Compare:
    """Require that no key under ``prefix`` was written after ``revision``, ignoring deletions."""
    start, end = range_of(prefix)
    return t.Compare(
        t.CompareResult.LESS, t.CompareTarget.MOD, start, mod_revision=revision + 1, range_end=end
    )


def put(key: Data, value: Data, *, lease: BaseLease | None = None) -> t.RequestOp:
    """Write a key.

    Raises:
        LeaseLostError: The lease may have expired.
    """
    lease_id = 0 if lease is None else lease.checked_id()
    name, content = as_bytes("key", key), as_bytes("value", value)
    return t.RequestOp(request_put=t.PutRequest(key=name, value=content, lease=lease_id))


def delete(key: Data) -> t.RequestOp:
    """Delete a key."""
    return t.RequestOp(request_delete_range=t.DeleteRangeRequest(key=as_bytes("key", key)))


def delete_prefix(prefix: Data, *, all_keys: bool = False) -> t.RequestOp:
    """Delete all keys under a prefix.

    Raises:
        ValueError: The prefix is empty without ``all_keys``, or is not empty with it.
    """
    try:
        check_all_keys(as_bytes("prefix", prefix), all_keys=all_keys, spelling="all_keys=True")
    except KvError as error:
        raise ValueError(error.message) from None
    start, end = range_of(prefix)
    return t.RequestOp(request_delete_range=t.DeleteRangeRequest(key=start, range_end=end))


def get(key: Data) -> t.RequestOp:
    """Read a key. The item is appended to the result's ``items``."""
    return t.RequestOp(request_range=t.RangeRequest(key=as_bytes("key", key)))
