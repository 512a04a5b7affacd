"""Error classification: whether a request may be retried, and whether a write may have been
applied.
"""

import contextlib
from typing import Any, Final

import msgspec

from kvstore.client.transport.error_text import names_certificate_alert
from kvstore.errors import RETRYABLE, Code, ErrorKind, KvError, UnknownOutcomeError, plain_kind
from kvstore.types.rows import Retry, Row

_AMBIGUOUS_CODES: Final = frozenset(
    {Code.CANCELED, Code.UNKNOWN, Code.DEADLINE_EXCEEDED, Code.INTERNAL, Code.UNAVAILABLE}
)
"""Codes that leave the outcome of a write unknown."""

_NOT_APPLIED: Final = frozenset(
    {
        # Returned only before anything is proposed.
        ErrorKind.NO_LEADER,
        ErrorKind.DISK_FULL,
        ErrorKind.NOT_CAUGHT_UP,
        ErrorKind.REBUILDING,
        ErrorKind.RIGHTS_UNKNOWN,
        ErrorKind.ISSUER_KEYS_UNAVAILABLE,
        ErrorKind.TOO_MANY_REQUESTS,
        ErrorKind.UNHEALTHY,
        ErrorKind.MEMBER_NOT_ENOUGH_STARTED,
        ErrorKind.NO_PASSWORD_USER,
        ErrorKind.UNKNOWN_METHOD,
        ErrorKind.PASSWORD_TOO_LONG,
        ErrorKind.NOT_PRIMARY_LESSOR,
        ErrorKind.ELECTION_NO_LEADER,
        ErrorKind.ELECTION_NOT_LEADER,
        ErrorKind.ELECTION_LEADER_MISSING,
    }
)
"""Errors that prove nothing was applied, despite their code."""

STALE_TOKEN: Final = frozenset(
    {ErrorKind.INVALID_AUTH_TOKEN, ErrorKind.AUTH_OLD_REVISION, ErrorKind.USER_EMPTY}
)
"""Errors that a new token may fix. Nothing was applied."""

_CODES_BY_STATUS: Final = {
    400: Code.INVALID_ARGUMENT,
    401: Code.UNAUTHENTICATED,
    403: Code.PERMISSION_DENIED,
    404: Code.UNIMPLEMENTED,
    405: Code.UNIMPLEMENTED,
    413: Code.INVALID_ARGUMENT,
    429: Code.RESOURCE_EXHAUSTED,
    501: Code.UNIMPLEMENTED,
    502: Code.UNAVAILABLE,
    503: Code.UNAVAILABLE,
    504: Code.DEADLINE_EXCEEDED,
}
_DENIED_CODES: Final = (Code.PERMISSION_DENIED, Code.UNAUTHENTICATED, Code.INVALID_ARGUMENT)


_GATEWAY_HINT: Final = (
    "this is the port of a gateway, which serves only your services; use a member's client port, "
    "2379 by default"
)
_GATEWAY_ERRORS: Final = frozenset({502, 503, 504})
"""The statuses that a proxy returns while the member behind it is down."""


class UnreachableError(KvError):
    """No endpoint could be reached. The request was not applied."""


def error_from_response(status: int, response: bytes, *, safe: bool) -> KvError:
    """Build the error for a non-200 response, with ``retryable`` set if a retry is allowed."""
    code = _CODES_BY_STATUS.get(status, Code.UNKNOWN)
    message = response[:200].decode(errors="replace").strip() or f"HTTP status {status}"
    hint = kind = ""
    is_by_proxy = status in _GATEWAY_ERRORS
    with contextlib.suppress(msgspec.DecodeError, ValueError, TypeError, AttributeError):
        content = msgspec.json.decode(response)
        if isinstance(content.get("error"), dict):
            # A stream that fails before its first message wraps the error.
            content = content["error"]
        is_problem = "title" in content and "code" not in content
        message = str(
            content.get("message") or content.get("error") or content.get("title") or message
        )
        code = Code(int(content.get("code", code)))
        is_by_proxy = is_by_proxy and "code" not in content
        kind = str(content.get("kind", ""))
        hint = " ".join(str(each["message"]) for each in content.get("details", ()))
        if is_problem:
            # The gateway reports its own errors as RFC 9457 problems, which members never do.
            hint = str(content.get("detail", "")) if is_by_proxy else _GATEWAY_HINT
    error = error_for(code, message, safe=safe)
    error.hint, error.kind = hint, kind or error.kind
    error.retryable = error.retryable or (safe and is_by_proxy)
    return error


def error_for(code: Code, message: str, *, safe: bool) -> KvError:
    """Build a typed error: ``UnknownOutcomeError`` if a write may have been applied."""
    error = KvError(code, message)
    kind = plain_kind(error)
    if not safe and code in _AMBIGUOUS_CODES and not _is_not_applied(code, kind):
        return UnknownOutcomeError(code, message)
    error.retryable = kind is not None and kind.code == code and kind in RETRYABLE
    return error


def _is_not_applied(code: Code, kind: ErrorKind | None) -> bool:
    """Return whether the kind proves that nothing was applied, although the code does not."""
    if kind is None:
        return False
    # Locks and elections report every error with the code Unknown, but keep its message.
    return kind in _NOT_APPLIED or (code == Code.UNKNOWN and kind.code not in _AMBIGUOUS_CODES)


def is_repeatable(row: Row, request: Any) -> bool:
    """Return whether a request may be sent again after an unknown outcome."""
    retry = row.retry
    return retry is Retry.SAFE or (retry is Retry.IF_READ_ONLY and request.is_read_only)


def is_access_denied(error: KvError) -> bool:
    """Return whether the cluster rejected the caller, as opposed to being unable to serve it."""
    return (
        error.code in _DENIED_CODES
        or ErrorKind.NO_PASSWORD_USER.matches(error)
        or names_certificate_alert(error.message)
    )


def is_unknown_call(error: KvError) -> bool:
    """Check whether the server lacks a call, as etcd does."""
    return error.code in (Code.NOT_FOUND, Code.UNIMPLEMENTED)


def is_transient(error: KvError) -> bool:
    """Return whether the error means that a member or the quorum is temporarily unavailable."""
    return error.retryable or error.code in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED)


def is_busy(error: KvError) -> bool:
    """Return whether a member was too slow, or rejected a request because it has too many."""
    return isinstance(error.__cause__, TimeoutError) or ErrorKind.TOO_MANY_REQUESTS.matches(error)


def is_from_learner(error: KvError) -> bool:
    """Return whether a learner rejected the request, which a voting member may accept."""
    return ErrorKind.NOT_SUPPORTED_FOR_LEARNER.matches(error)


def is_stale_token(error: KvError) -> bool:
    """Return whether the same request may succeed with a new token."""
    return any(kind.matches(error) for kind in STALE_TOKEN)
