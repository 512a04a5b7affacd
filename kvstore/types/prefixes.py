"""The prefixes that gateways read, and the rules that keep a change to its own prefix."""

from collections.abc import Sequence
from typing import Final

from kvstore.errors import ErrorKind
from kvstore.types.base import OPEN_END
from kvstore.types.kv import DeleteRangeRequest, PutRequest, RequestOp
from kvstore.util.prefixes import common_prefix

SERVICES: Final = b"services/"
ROUTES: Final = b"gateway/routes/"
CONSUMERS: Final = b"gateway/consumers/"
ISSUERS: Final = b"gateway/issuers/"
GATEWAYS: Final = b"gateway/members/"
"""The status that each gateway process publishes."""
GATEWAY: Final = b"gateway/"

# The same prefixes, for code that handles keys as text.
SERVICES_TEXT: Final = SERVICES.decode()
ROUTES_TEXT: Final = ROUTES.decode()
CONSUMERS_TEXT: Final = CONSUMERS.decode()
ISSUERS_TEXT: Final = ISSUERS.decode()
GATEWAYS_TEXT: Final = GATEWAYS.decode()
GATEWAY_TEXT: Final = GATEWAY.decode()

_GATEWAY_END: Final = b"gateway0"


def prefix_end(prefix: bytes) -> bytes:
    """Return the range end for a prefix: drop trailing 0xff bytes and increment the last byte."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes((stem[-1] + 1,)) if stem else OPEN_END


def prefix_of_writes(puts: Sequence[PutRequest], deletes: Sequence[DeleteRangeRequest]) -> bytes:
    """Return a prefix of all the keys that some writes may change."""
    keys = [each.key for each in puts]
    keys += (key for each in deletes for key in (each.key, each.range_end or each.key))
    return common_prefix(keys)


def gateway_part(delete: DeleteRangeRequest) -> DeleteRangeRequest | None:
    """Return the part of a deletion that is under ``gateway/``, which the engine must check."""
    if not delete.range_end:
        return delete if delete.key.startswith(GATEWAY) else None
    end = _GATEWAY_END if delete.range_end == OPEN_END else min(delete.range_end, _GATEWAY_END)
    start = max(delete.key, GATEWAY)
    return DeleteRangeRequest(start, end) if start < end else None


def changes_gateway(operation: RequestOp) -> bool:
    """Return whether an operation writes or deletes a key under ``gateway/``."""
    put, delete = operation.request_put, operation.request_delete_range
    return bool(put.key.startswith(GATEWAY) if put else delete and gateway_part(delete))


def check_all_keys(prefix: bytes, *, all_keys: bool, spelling: str) -> None:
    """Require a separate request for all keys, because an unset variable gives an empty prefix.

    Args:
        prefix: The prefix of a change that can delete keys.
        all_keys: Whether the caller asked for all keys.
        spelling: How the caller asks for them, such as ``--all``.

    Raises:
        KvError: The prefix is empty without ``all_keys``, or is not empty with it.
    """
    if all_keys and prefix:
        message = f"{spelling} selects all keys: omit either it or the prefix"
        raise ErrorKind.INVALID_PREFIX.detailed(message)
    if not all_keys and not prefix:
        raise ErrorKind.INVALID_PREFIX.detailed(
            "the prefix is empty, which would select all keys: name a prefix, "
            f"or use {spelling} if you mean all keys",
        )
