"""Read access to a cluster with the caller's permissions, for the checks of one action."""

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.types.calls import CALLS
from kvstore.util.quoting import escape_text
lazy from kvstore.client import UnreachableError, prefix_end
lazy from kvstore.client.lowlevel import is_unknown_call

if TYPE_CHECKING:
    from kvstore.changes.send import Send
    from kvstore.client.lowlevel import Failover
    from kvstore.routes.kept_routes import KeptRoutes


KEYS_MAX: Final = 20_000
"""The maximum number of keys that a check reads from one range."""
READS_MAX: Final = 5_000
"""The maximum number of requests for one action."""
PAGE_KEYS: Final = 1_000

_ROWS: Final = {row.request: row for row in reversed(CALLS)}
_LOGIN_ERRORS: Final = (ErrorKind.AUTH_FAILED, ErrorKind.USER_EMPTY, ErrorKind.NO_PASSWORD_USER)


class Reader:
    """Sends each distinct read once.

    Attributes:
        hidden_issuers: ``Host.hidden_issuers``, if the checks run in the engine.
        releases: Likewise, ``Host.releases``.
        kept_routes: The routes that the member has already parsed, if the checks run in one.
        readers: ``Host.readers``, if the checks run in the engine.
    """

    def __init__(
        self,
        send: Send,
        hidden_issuers: Callable[[], Awaitable[Mapping[bytes, bytes] | None]] | None = None,
        releases: Callable[[], Awaitable[tuple[bool, Mapping[bytes, bytes]]]] | None = None,
        kept_routes: KeptRoutes | None = None,
        readers: Callable[[bytes], Awaitable[Sequence[t.ConfigReader]]] | None = None,
    ) -> None:
        self.send = send
        self.hidden_issuers = hidden_issuers
        self.releases = releases
        self.kept_routes = kept_routes
        self.readers = readers
        self._responses: dict[str, Any] = {}
        self._results: dict[object, Any] = {}

    @classmethod
    def of(cls, transport: Failover[Any]) -> Reader:
        """Return a reader that uses a client's connection and credentials."""
        return cls(transport.invoke)

    async def read[R: t.Record](self, request: t.Record, response: type[R]) -> R:
        """Return the response to a read.

        Raises:
            KvError: The read failed, or there were more than ``READS_MAX``.
        """
        name = repr(request)
        if name not in self._responses:
            if len(self._responses) >= READS_MAX:
                raise KvError(Code.RESOURCE_EXHAUSTED, f"it takes over {READS_MAX:,} requests")
            # Its transactions only read.
            self._responses[name] = await self.send(_ROWS[type(request)], request, idempotent=True)
        result = self._responses[name]
        assert isinstance(result, response)
        return result

    async def read_extension[R: t.Record](self, request: t.Record, response: type[R]) -> R:
        """Like ``read``, but return an empty response if the server lacks the RPC."""
        try:
            return await self.read(request, response)
        except KvError as error:
            if is_unknown_call(error):
                return response()
            raise

    async def page(self, request: t.RangeRequest) -> t.RangeResponse:
        """Return a page of a range.

        Raises:
            KvError: The read failed, or the range has more than ``KEYS_MAX`` keys.
        """
        page = await self.read(request, t.RangeResponse)
        if page.count > KEYS_MAX:
            raise KvError(Code.RESOURCE_EXHAUSTED, f"it involves over {KEYS_MAX:,} keys")
        return page

    async def values(
        self, key: bytes, range_end: bytes = b"", revision: int = 0
    ) -> dict[bytes, bytes]:
        """Return the values in a range, at one revision.

        Raises:
            KvError: The read failed, or the range has more than ``KEYS_MAX`` keys.
        """
        values: dict[bytes, bytes] = {}
        while True:
            request = t.RangeRequest(key, range_end, PAGE_KEYS, revision)
            page = await self.page(request)
            values.update((pair.key, pair.value) for pair in page.kvs)
            if not page.more or page.header is None:
                return values
            key, revision = page.kvs[-1].key + b"\0", revision or page.header.revision

    async def under(self, prefix: bytes) -> dict[bytes, bytes]:
        """Return the values under a prefix."""
        return await self.values(prefix, prefix_end(prefix))

    async def once[T](self, compute: Callable[[Reader], Awaitable[T]]) -> T:
        """Return ``compute(self)``, which runs only the first time."""
        if compute not in self._results:
            self._results[compute] = await compute(self)
        result: T = self._results[compute]
        return result


async def checked(
    kind: str, question: str, warnings: AsyncIterator[str | t.Notice], needs: str = ""
) -> list[t.Notice]:
    """Return a check's warnings, and one more if it fails. A failed check never blocks an action.

    Args:
        kind: The ``NoticeKind`` of the warnings that the check yields as text.
        question: The subject of the check, to follow "cannot check".
        warnings: The check.
        needs: The keys that it reads. If empty, the action needs the same permissions as the
            check, and reports their absence itself.

    Raises:
        KvError: The action cannot be sent either.
    """
    notices = []
    try:
        async for each in warnings:
            notice = t.Notice.warning(kind, each) if isinstance(each, str) else each
            notices.append(notice)
    except KvError as error:
        if isinstance(error, UnreachableError) or _is_login_error(error):
            raise
        if not ErrorKind.PERMISSION_DENIED.matches(error):
            text = f"cannot check {question}: {escape_text(error.message)}"
        elif needs:
            text = f"cannot check {question} without permission to read {needs}"
        else:
            return notices
        notices.append(t.Notice.warning(t.NoticeKind.UNCHECKED, text))
    return notices


def _is_login_error(error: KvError) -> bool:
    return error.code is Code.UNAUTHENTICATED or any(kind.matches(error) for kind in _LOGIN_ERRORS)
