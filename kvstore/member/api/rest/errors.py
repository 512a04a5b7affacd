"""REST error responses: the common error fields, plus a human-readable title and detail."""

from collections.abc import Iterable, Mapping
from typing import Annotated, Any, Final

import msgspec
from msgspec import UNSET

from kvstore.errors import GENERAL_KINDS, Code, ErrorKind, KvError, UnknownOutcomeError, plain_kind
from kvstore.member.api.error_map import cause_head, error_status, reason
from kvstore.member.api.error_map import error_fields as common_fields
from kvstore.member.api.response import NO_CACHE, HttpResponse, HttpStatusError
from kvstore.member.api.rest.bodies import RejectedBodyError
from kvstore.member.api.rest.fields import Base64, Maybe, text_field
from kvstore.member.rpc.request_size import SIZE_FLAG, is_too_large
from kvstore.schemas.checker import ViolationError
from kvstore.types import Violation
from kvstore.util.space_advice import KEPT_HISTORY
lazy from kvstore.changes.errors import ChangeConflictError
lazy from kvstore.member.rpc.document_errors import InvalidBodyError

CORS: Final = (
    b"Access-Control-Allow-Origin: *\r\n"
    b"Access-Control-Allow-Methods: GET, HEAD, PUT, PATCH, POST, DELETE, OPTIONS\r\n"
    b"Access-Control-Allow-Headers: accept, content-type, authorization, "
    b"if-match, if-none-match, last-event-id, x-kvstore-message, x-kvstore-commit, "
    b"x-kvstore-emergency\r\n"
    b"Access-Control-Expose-Headers: etag, x-kvstore-revision, x-kvstore-create-revision, "
    b"x-kvstore-version, x-kvstore-lease, x-kvstore-rollout, x-kvstore-empty-prefix, "
    b"x-kvstore-warning, x-kvstore-more\r\n"
)
# Stops browsers from sniffing a value as HTML and running it.
NO_SNIFF: Final = b"X-Content-Type-Options: nosniff\r\n"
READ_HEAD: Final = NO_CACHE + CORS
"""The headers of every response to a GET, unless it must not be stored at all."""
JSON_HEAD: Final = b"Content-Type: application/json\r\n" + NO_SNIFF + READ_HEAD

_RETRY: Final = "Retry the request, possibly on another member."
_READ_FIRST: Final = (
    "Nothing was written. Read again, then retry with the new 'ETag' in 'If-Match'."
)
_LOGIN_HINT: Final = (
    "Send a user name and password (curl -u name:password), or a token from "
    "'kvstore token create' or /v3/auth/authenticate as 'Authorization: Bearer TOKEN'."
)

_ADVICE: Final[dict[ErrorKind | None, tuple[str, str]]] = {
    ErrorKind.EMPTY_KEY: (
        "The key is missing",
        "Add the key after /v1/kv/, or list all keys with /v1/kv/?prefix.",
    ),
    ErrorKind.COMPACTED: (
        "The revision has been compacted",
        "Read without 'revision', then continue from the revision in that response.",
    ),
    ErrorKind.FUTURE_REVISION: (
        "There is no such revision yet",
        "Use a revision returned by this cluster. If the cluster was restored from a "
        "backup, read everything again.",
    ),
    ErrorKind.LEASE_NOT_FOUND: (
        "There is no such lease",
        "It has expired or was never granted. Grant one with /v3/lease/grant, or use ttl=30s.",
    ),
    ErrorKind.LEASE_TTL_TOO_LARGE: ("The TTL is too long", "Omit 'ttl' to keep the key."),
    ErrorKind.REQUEST_TOO_LARGE: (
        "The request is too large",
        f"Send less at a time, or start all nodes with a higher {SIZE_FLAG}.",
    ),
    ErrorKind.NO_SPACE: (
        "The store is full",
        "'kvstore doctor' shows whether the quota or a disk is full. Free disk space, raise "
        f"--quota-backend-bytes, or delete keys and compact. {KEPT_HISTORY}.",
    ),
    ErrorKind.RESPONSE_TOO_LARGE: (
        "The response is too large",
        "Paginate with 'limit', or request a stream with 'Accept: application/x-ndjson'.",
    ),
    ErrorKind.USER_EMPTY: ("Authentication is required", _LOGIN_HINT),
    ErrorKind.INVALID_AUTH_TOKEN: ("The token is not valid", _LOGIN_HINT),
    ErrorKind.AUTH_OLD_REVISION: ("The token is outdated", _LOGIN_HINT),
    ErrorKind.AUTH_FAILED: ("Wrong name or password", _LOGIN_HINT),
    ErrorKind.PERMISSION_DENIED: (
        "Permission denied",
        "For keys, grant the permission to one of the user's roles: kvstore role "
        "grant-permission --help. Administration requires the root role.",
    ),
    ErrorKind.NO_LEADER: ("The cluster has no leader", "A majority of the members must be up."),
    ErrorKind.DEADLINE_EXCEEDED: ("The request timed out", "Allow more time in 'Grpc-Timeout'."),
    ErrorKind.NO_SUCH_KEY: (
        "There is no such key",
        "'GET …?prefix' lists the keys under this path.",
    ),
}
_KIND: Final = msgspec.Meta(
    extra_json_schema={
        "description": "A stable name to decide by. A newer member may send one that is not "
        "listed, and a member of 0.14.0 sends none.",
        # An `enum` would make generated clients fail on a newer member's kind.
        "x-extensible-enum": sorted([*(kind.label for kind in ErrorKind), *GENERAL_KINDS.values()]),
    }
)


class RestViolation(msgspec.Struct, kw_only=True):
    """A rule that a value violates."""

    key: Maybe[str] = UNSET
    key_base64: Maybe[Base64] = UNSET
    location: str
    rule: str
    message: str
    line: Maybe[int] = UNSET


class RestError(msgspec.Struct, kw_only=True):
    """An error. `code` is its gRPC code, and `detail` explains how to fix it."""

    error: str
    message: str
    code: int
    kind: Maybe[Annotated[str, _KIND]] = UNSET
    details: Maybe[list[dict[str, str]]] = UNSET
    title: str
    detail: str
    line: Maybe[int] = UNSET
    violations: Maybe[list[RestViolation]] = UNSET
    problems: Maybe[list[str]] = UNSET
    example: Maybe[dict[str, Any]] = UNSET


def error_fields(error: KvError) -> RestError:
    """Return the body of a REST error."""
    title, detail = _ADVICE.get(plain_kind(error), ("", ""))
    if error.hint:
        detail = error.hint
    if isinstance(error, UnknownOutcomeError):
        title = "The outcome is unknown"
        detail = (
            "The write may have been applied, or may still be. A retry is safe if both attempts "
            "have the same condition, such as one 'ETag' in 'If-Match'."
        )
        if error.hint:
            detail += f" Cause: {error.hint}"
    elif not detail and error.code is Code.UNAVAILABLE:
        detail = _RETRY
    elif not detail and status_of(error) == 412:
        detail = _READ_FIRST
    lines = error.lines if isinstance(error, ViolationError) else {}
    body = RestError(
        **common_fields(error.code, error.message, error.hint),
        kind=error.kind,
        title=title or reason(status_of(error)),
        detail=detail or error.message,
        line=error.line if isinstance(error, InvalidBodyError) and error.line else UNSET,
        violations=rest_violations(error.violations, lines)
        if isinstance(error, ViolationError)
        else UNSET,
    )
    if isinstance(error, RejectedBodyError):
        body.problems, body.example = error.problems, error.example
    return body


def rest_violations(
    violations: Iterable[Violation], lines: Mapping[bytes, int] = frozendict()
) -> list[RestViolation]:
    """Convert violations to their REST form, with the lines of their keys in a request's body."""
    return [
        RestViolation(
            **text_field("key", it.key),
            location=it.location,
            rule=it.rule,
            message=it.message,
            line=_line_of(it, lines) or UNSET,
        )
        for it in violations
    ]


def _line_of(violation: Violation, lines: Mapping[bytes, int]) -> int:
    """Return the line of a violation's key, or of its location in a file that is stored whole."""
    if line := lines.get(violation.key):
        return line
    names = [each.replace("~1", "/").replace("~0", "~") for each in violation.location.split("/")]
    # The location may be inside a list, which has one line.
    for depth in range(len(names), 1, -1):
        if line := lines.get(violation.key + "/".join(names[1:depth]).encode(errors="replace")):
            return line
    return 0


def status_of(error: KvError) -> int:
    """Return the HTTP status for an error."""
    if is_too_large(error):
        return 413
    if isinstance(error, HttpStatusError):
        return error.status
    if ErrorKind.PRECONDITION_FAILED.matches(error):
        return 412
    if isinstance(error, ChangeConflictError) or ErrorKind.UNDEFINED_SERVICE.matches(error):
        return 409
    if ErrorKind.USER_EMPTY.matches(error):
        # Many clients send credentials only after a challenge.
        return 401
    return error_status(error)


def rest_error(error: KvError) -> HttpResponse:
    """Convert an error to an HTTP response."""
    status = status_of(error)
    head = JSON_HEAD + error.head if isinstance(error, HttpStatusError) else JSON_HEAD
    head += cause_head(error)
    if status == 401:
        # Chromium reads only one challenge from each header line.
        head += b'WWW-Authenticate: Basic realm="kvstore"\r\nWWW-Authenticate: Bearer\r\n'
    return HttpResponse(msgspec.json.encode(error_fields(error)), None, status, head, error.code)
