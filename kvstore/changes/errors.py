"""The errors with which the engine rejects a change."""

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.util.quoting import escape_bytes, some_of
lazy from kvstore.client.lowlevel import is_stale_token

HOW_TO_FORCE = "pass --force, or 'force' over REST and in Python"

_REJECTING_CODES = (Code.INVALID_ARGUMENT, Code.FAILED_PRECONDITION, Code.PERMISSION_DENIED)
_TOO_LARGE = (
    ErrorKind.TOO_MANY_OPS,
    ErrorKind.REQUEST_TOO_LARGE,
    ErrorKind.RESPONSE_TOO_LARGE,
    ErrorKind.MESSAGE_TOO_LARGE,
    ErrorKind.TOO_MANY_VALUES,
)


class ChangeConflictError(KvError):
    """The stored keys, their readers or a rollout prevent a change. REST responds with 409."""

    def __init__(self, problem: str, kind: ErrorKind | None = None) -> None:
        super().__init__(Code.FAILED_PRECONDITION, problem, kind=kind.label if kind else "")


def conflict(kind: ErrorKind, detail: str) -> ChangeConflictError:
    """Return a conflict that clients can recognize by its kind."""
    return ChangeConflictError(kind.detailed(detail).message, kind)


def how_to_unmask(request: t.ChangeRequest) -> str:
    """Say how the caller lets a secret get a key that no policy masks."""
    return f"pass --unmask, or '{'force' if request.batch else 'unmask'}' over REST and in Python"


def keys_changed(keys: list[bytes], progress: str = "nothing was written") -> KvError:
    """Return the error for keys that changed between a plan and its commit."""
    return ErrorKind.KEYS_CHANGED.detailed(
        f"{some_keys(keys)} changed since the plan was made, and {progress}"
    ).advise(". Run the command again to see the new plan")


def contended(busy_key: bytes = b"") -> KvError:
    """Return the error for a change that other writes keep invalidating."""
    example = f", such as those of {escape_bytes(busy_key)}" if busy_key else ""
    return ErrorKind.CONTENDED.detailed(
        f"nothing was written: there are too many other writes{example}; retry"
    )


def some_keys(keys: list[bytes]) -> str:
    """Name the first few keys."""
    return some_of(list(map(escape_bytes, keys)))


def is_rejection(error: KvError) -> bool:
    """Exclude the errors after which a client sends the request again, or in another way."""
    return error.code in _REJECTING_CODES and not (is_stale_token(error) or is_too_large(error))


def is_too_large(error: KvError) -> bool:
    """Check whether a request was rejected for its size or its number of operations."""
    return any(kind.matches(error) for kind in _TOO_LARGE)
