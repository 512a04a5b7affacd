"""The agent's error responses, which are plain text as in Consul."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from kvstore.client.lowlevel import is_stale_token
from kvstore.errors import Code, ErrorKind, KvError, KvstoreError

_STATUSES: Final = {
    Code.INVALID_ARGUMENT: 400,
    Code.FAILED_PRECONDITION: 400,
    Code.OUT_OF_RANGE: 400,
    Code.RESOURCE_EXHAUSTED: 429,
}


class AgentError(KvstoreError):
    """A rejected request, with the HTTP status of its response."""

    def __init__(self, message: str, status: int = 400) -> None:
        super().__init__(message)
        self.status = status


def unsupported(feature: str, advice: str = "", status: int = 400) -> AgentError:
    """Create the error for a Consul feature that the agent lacks."""
    return AgentError(f"unsupported by kvstore agent: {feature}{advice and '; '}{advice}", status)


def is_denied(error: KvError) -> bool:
    """Return whether the cluster rejected the caller's token or permissions."""
    return error.code in (Code.PERMISSION_DENIED, Code.UNAUTHENTICATED) or is_stale_token(error)


@contextmanager
def requiring(permission: str, key: bytes, *, is_prefix: bool = True) -> Iterator[None]:
    """Name the permission that the block needs if the cluster denies it."""
    try:
        yield
    except KvError as error:
        if error != ErrorKind.PERMISSION_DENIED.error():
            raise
        subject = f"the {'prefix' if is_prefix else 'key'} {key.decode(errors='replace')!r}"
        message = f"Permission denied: the token needs {permission} permission on {subject}"
        raise AgentError(message, 403) from None


def from_store(error: KvError, *, has_token: bool) -> AgentError:
    """Translate an error from the cluster, using the phrases that Consul clients match."""
    detail = f"{error.message}. {error.hint}" if error.hint else error.message
    if is_denied(error):
        detail = detail if has_token else "the request has no token; send one in X-Consul-Token"
        return AgentError(f"Permission denied: {detail}", 403)
    # Consul reports an unavailable cluster with 500, and its clients retry on that status.
    return AgentError(detail, _STATUSES.get(error.code, 500))
