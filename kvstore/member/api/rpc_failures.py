"""Separates a member's failures from errors that its callers cause.

The status code is not enough, because it follows etcd: the lock and election services report nearly
every error as Unknown, and an oversized request gets the same code as a full store.
"""

from typing import Final

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.rpc.request_size import is_too_large

FAILURE_CODES: Final = (
    Code.UNKNOWN,
    Code.DEADLINE_EXCEEDED,
    Code.RESOURCE_EXHAUSTED,
    Code.INTERNAL,
    Code.UNAVAILABLE,
    Code.DATA_LOSS,
)
"""The codes that a failure can have."""

WAITING_METHODS: Final = frozenset({"Campaign", "Lock", "Observe", "Watch"})
"""These wait for other clients, so they reach their deadline on a healthy member too."""

_UNKNOWN_CLIENT_ERRORS: Final = (
    ErrorKind.ELECTION_LEADER_MISSING,
    ErrorKind.ELECTION_NO_LEADER,
    ErrorKind.ELECTION_NOT_LEADER,
    ErrorKind.MUTEX_SESSION_EXPIRED,
    ErrorKind.NO_PASSWORD_USER,
    ErrorKind.PASSWORD_TOO_LONG,
)
_CLIENT_KINDS: Final = frozenset(
    kind.label
    for kind in ErrorKind
    if kind.code not in FAILURE_CODES or kind in _UNKNOWN_CLIENT_ERRORS
)


def is_client_error(error: KvError) -> bool:
    """Return whether the caller caused an error. An unrecognized one is the member's failure."""
    if error.code is Code.UNKNOWN:
        return error.kind in _CLIENT_KINDS
    return error.code not in FAILURE_CODES or is_too_large(error)
