"""HTTP protocol errors and descriptions of connection failures."""

import errno

from kvstore.errors import KvstoreError
from kvstore.shared.http.tls.contexts import reason
from kvstore.util.cycles import drop_frames


class HttpError(KvstoreError):
    """A peer sent invalid HTTP or exceeded a limit.

    Attributes:
        status: The status to return if the invalid message was a request.
    """

    def __init__(self, reason: str, status: int = 400) -> None:
        super().__init__(reason)
        self.status = status


def is_refused(error: OSError) -> bool:
    """Return whether a connection failed because nothing listens on the port."""
    # For a host name with several addresses, asyncio keeps only the text of each error.
    return isinstance(error, ConnectionRefusedError) or f"[Errno {errno.ECONNREFUSED}]" in str(
        error
    )


def describe_connect_error(error: OSError) -> str:
    """Describe briefly why a server could not be reached."""
    drop_frames(error)
    if isinstance(error, TimeoutError):
        return "timed out"
    if getattr(error, "reason", None) == "WRONG_VERSION_NUMBER":
        return "the server does not speak TLS"
    return reason(error).rstrip(".")
