"""Read access to a cluster with the caller's permissions, for the checks of one action."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any, Final, TypeVar

from kvstore import types as t
from kvstore.client import UnreachableError, prefix_end
from kvstore.client.lowlevel import is_unknown_call, run
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.types.calls import CALLS
from kvstore.types.rows import Row
from kvstore.util.quoting import escape_text

if TYPE_CHECKING:
    from kvstore.client.lowlevel import Transport

R = TypeVar("R", bound=t.Record)
T = TypeVar("T")

KEYS_MAX: Final = 20_000
"""The maximum number of keys that a check reads from one range."""
READS_MAX: Final = 5_000
"""The maximum number of requests for one action."""
PAGE_KEYS: Final = 1_000

_ROWS: Final = {row.request: row for row in reversed(CALLS)}
_LOGIN_ERRORS: Final = (ErrorKind.AUTH_FAILED, ErrorKind.USER_EMPTY, ErrorKind.NO_PASSWORD_USER)


class Reader:
    """Sends each distinct read once. ``send`` makes a call and blocks until its response."""

    def __init__(self, send: Callable[[Row, t.Record], Any]) -> None:
        self._send = send
        self._responses: dict[str, Any] = {}
        self._results: dict[object, Any] = {}

    @classmethod
    def of(cls, transport: Transport) -> Reader:
        """Return a reader that uses a client's connection and credentials."""
        # Its transactions only read.
        return cls(lambda row, request: run(transport.invoke(row, request, idempotent=True)))

    def read(self, request: t.Record, response: type[R]) -> R:
        """Return the response to a read.

        Raises:
            KvError: The read failed, or there were more than ``READS_MAX``.
        """
        name = repr(request)
        if name not in self._responses:
            if len(self._responses) >= READS_MAX:
                raise KvError(Code.RESOURCE_EXHAUSTED, f"it takes over {READS_MAX:,} requests")
            self._responses[name] = self._send(_ROWS[type(request)], request)
        result = self._responses[name]
        assert isinstance(result, response)
        return result

    def read_extension(self, request: t.Record, response: type[R]) -> R:
        """Like ``read``, but return an empty response if the server lacks the RPC."""
        try:
            return self.read(request, response)
        except KvError as error:
            if is_unknown_call(error):
                return response()
            raise

    def values(self, key: bytes, range_end: bytes = b"", revision: int = 0) -> dict[bytes, bytes]:
        """Return the values in a range, at one revision.

        Raises:
            KvError: The read failed, or the range has more than ``KEYS_MAX`` keys.
        """
        values: dict[bytes, bytes] = {}
        while True:
            page = self.read(t.RangeRequest(key, range_end, PAGE_KEYS, revision), t.RangeResponse)
            if page.count > KEYS_MAX:
                raise KvError(Code.RESOURCE_EXHAUSTED, f"it involves over {KEYS_MAX:,} keys")
            values.update((pair.key, pair.value) for pair in page.kvs)
            if not page.more or page.header is None:
                return values
            key, revision = page.kvs[-1].key + b"\0", revision or page.header.revision

    def under(self, prefix: bytes) -> dict[bytes, bytes]:
        """Return the values under a prefix."""
        return self.values(prefix, prefix_end(prefix))

    def once(self, compute: Callable[[Reader], T]) -> T:
        """Return ``compute(self)``, which runs only the first time."""
        if compute not in self._results:
            self._results[compute] = compute(self)
        result: T = self._results[compute]
        return result


def checked(question: str, warnings: Iterable[str], needs: str = "") -> Iterator[str]:
    """Yield a check's warnings, and one more if it fails. A failed check never blocks an action.

    Args:
        question: The subject of the check, to follow "cannot check".
        warnings: The check, which must not have started.
        needs: The keys that it reads. If empty, the action needs the same permissions as the
            check, and reports their absence itself.

    Raises:
        KvError: The action cannot be sent either.
    """
    try:
        yield from warnings
    except KvError as error:
        if isinstance(error, UnreachableError) or _is_login_error(error):
            raise
        if not ErrorKind.PERMISSION_DENIED.matches(error):
            yield f"cannot check {question}: {escape_text(error.message)}"
        elif needs:
            yield f"cannot check {question} without permission to read {needs}"


def _is_login_error(error: KvError) -> bool:
    return error.code is Code.UNAUTHENTICATED or any(kind.matches(error) for kind in _LOGIN_ERRORS)
