"""The log of clients that reach a limit.

Errors keep etcd's messages, and gRPC carries no hints, so often only the log can name the flag.
"""

import logging
import re
from typing import Final

from kvstore.errors import ErrorKind, KvError
from kvstore.member.rpc.watch import TooManyStreamsError
from kvstore.member.server.errors import ClosingError
from kvstore.shared.runtime.throttled_log import ThrottledLog

log = logging.getLogger("kvstore.api")

_FLAG: Final = re.compile(r"--[a-z-]+")
_ADVICE: Final = {
    ErrorKind.TOO_MANY_OPS.label: "see --max-txn-ops",
    ErrorKind.TOO_MANY_REQUESTS.label: "the member is overloaded",
    ErrorKind.RESPONSE_TOO_LARGE.label: "see --response-bytes-max",
    ErrorKind.TOO_MANY_VALUES.label: "the limit grows with --max-txn-ops",
}


class LimitLog(ThrottledLog):
    """Logs each limit at most once per interval."""

    __slots__ = ()

    def __init__(self) -> None:
        super().__init__(log)

    def note(self, error: KvError, address: str) -> None:
        """Log an error that is sent to a client, if a limit caused it."""
        advice = _advice(error)
        if advice:
            flag = _FLAG.search(advice)
            self.reached(flag[0] if flag else "overload", f"{error.message}; {advice}", address)

    def reached(self, limit: str, text: str, address: str) -> None:
        """Log that a client reached a limit, which is named by its flag if it has one."""
        self.warn(limit, f"client {address or 'on a Unix socket'} reached a limit: {text}")


def _advice(error: KvError) -> str:
    """Return what to change, or an empty string if the error is not about a limit."""
    if isinstance(error, TooManyStreamsError):
        # The watch service has logged it.
        return ""
    is_unread = isinstance(error, ClosingError) and ErrorKind.REQUEST_TOO_LARGE.matches(error)
    if is_unread or ErrorKind.MESSAGE_TOO_LARGE.matches(error):
        return error.hint
    advice = _ADVICE.get(error.kind, "")
    return advice and (error.hint or advice)
