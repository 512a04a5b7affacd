"""Server-side search, with results streamed as they are found."""

import http
from collections import deque
from typing import Any, Final

import msgspec

from kvstore.client.base import parse_stream_line
from kvstore.client.transport import json_codec
from kvstore.client.transport.base import Connection, Failover, headers
from kvstore.client.transport.error_text import describe_error
from kvstore.client.transport.json_codec import Data, as_bytes
from kvstore.client.transport.retry import UnreachableError, error_from_response, is_stale_token
from kvstore.client.transport.sync_bridge import (
    AsyncIteratorBase,
    AsyncScope,
    BlockingIterator,
    BlockingScope,
)
from kvstore.errors import Code, KvError
from kvstore.types import SearchPlace, SearchRequest, SearchResponse, calls

LINE_BYTES_MAX: Final = 64 * 1024 * 1024


class SearchResult(msgspec.Struct, frozen=True, gc=False):
    """A key whose name or value matches a search.

    Attributes:
        key_bytes: The key, as bytes.
        revision: The revision at which the key was last modified.
        excerpt: The part of the value around the match, or None if the key itself matched.
        masked: Whether the value is secret and was not searched.
    """

    key_bytes: bytes
    revision: int
    excerpt: bytes | None
    masked: bool = False

    @property
    def key(self) -> str:
        """The key, decoded as UTF-8.

        Raises:
            UnicodeDecodeError: The key is not valid UTF-8; use ``key_bytes``.
        """
        return self.key_bytes.decode()


class BaseSearch:
    """The base class of search iterators. The search starts on the first iteration.

    Attributes:
        revision: The revision being searched, known after the first iteration.
        searched: The approximate number of keys searched so far.
        total: The number of keys to search.
        more: Whether there were more matches than the limit, known at the end.
        skipped: Why other matches may be missing, known at the end: ``forbidden`` or ``secret``.
    """

    def __init__(
        self,
        transport: Failover[Any],
        text: Data,
        prefix: Data = "",
        *,
        place: SearchPlace = SearchPlace.ANYWHERE,
        ignore_case: bool = False,
        limit: int = 0,
        revision: int = 0,
        reveal: bool = False,
    ) -> None:
        self._transport = transport
        request = SearchRequest(
            text=as_bytes("text", text),
            prefix=as_bytes("prefix", prefix),
            place=place,
            ignore_case=ignore_case,
            limit=limit,
            revision=revision,
            reveal=reveal,
        )
        self._body = json_codec.encode(request)
        self._hits: deque[SearchResult] = deque()
        self._connection: Connection | None = None
        self._ended = False
        self.revision = revision
        self.searched = 0
        self.total = 0
        self.more = False
        self.skipped: list[str] = []

    def close(self) -> None:
        """Cancel the search, including on the server. This method is thread-safe."""
        self._ended = True
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()

    async def _begin(self) -> None:
        """Do nothing: the first iteration starts the search."""

    async def _end(self, error: BaseException | None) -> None:
        del error
        self.close()

    async def _next(self) -> SearchResult | None:
        while not self._hits and not self._ended:
            try:
                await self._read()
            except BaseException:
                self.close()
                raise
        return self._hits.popleft() if self._hits else None

    async def _read(self) -> None:
        if self._connection is None:
            self._connection = await self._open()
        try:
            line = await self._connection.line(LINE_BYTES_MAX)
        except OSError as error:
            if self._ended:
                # Another thread closed the search.
                return
            raise _interrupted(describe_error(error)) from error
        if not line.endswith(b"\n"):
            raise _interrupted("the response ended unexpectedly")
        response = json_codec.from_object(SearchResponse, parse_stream_line(line))
        self.revision, self.total = response.revision, response.total
        self.searched = max(self.searched, response.searched)
        self.more = response.more
        self.skipped = response.skipped
        self._hits += [
            SearchResult(
                hit.key, hit.mod_revision, hit.excerpt if hit.in_value else None, hit.masked
            )
            for hit in response.hits
        ]
        if response.done:
            self.close()

    async def _open(self) -> Connection:
        """Start the search, refreshing the token once if it is stale."""
        transport = self._transport
        token = await transport.obtain_token()
        try:
            return await self._try_endpoints(token)
        except KvError as error:
            if transport.login is None or not is_stale_token(error):
                raise
        return await self._try_endpoints(await transport.obtain_token(stale=token))

    async def _try_endpoints(self, token: str) -> Connection:
        reasons = []
        busy: KvError | None = None
        for endpoint in self._transport.ordered_endpoints():
            try:
                return await self._open_at(endpoint, token)
            except OSError as error:
                reason = describe_error(error)
            except KvError as error:
                if error.code == Code.RESOURCE_EXHAUSTED:
                    # This member is at its search limit, but another may not be.
                    busy = error
                elif not error.retryable:
                    raise
                reason = error.message
            reasons.append(f"{endpoint.url}: {reason}")
        message = f"no endpoint accepted the search ({'; '.join(reasons)})"
        raise busy or UnreachableError(Code.UNAVAILABLE, message, retryable=True)

    async def _open_at(self, endpoint: Any, token: str) -> Connection:
        seconds = self._transport.timeout_seconds
        connection: Connection = await self._transport.dial(endpoint, seconds)
        try:
            connection.allow(seconds)
            await connection.send(json_codec.path_of(calls.SEARCH), self._body, headers(token))
            status = await connection.status()
            response = b"" if status == http.HTTPStatus.OK else await connection.read()
        except OSError as error:
            alert = connection.tls_alert()
            connection.close()
            raise ConnectionError(describe_error(alert or error)) from error
        except BaseException:
            connection.close()
            raise
        if status == http.HTTPStatus.OK:
            return connection
        connection.close()
        raise error_from_response(status, response, safe=True)


def _interrupted(reason: str) -> KvError:
    return KvError(Code.UNAVAILABLE, f"the search was interrupted: {reason}", retryable=True)


class SearchResults(BaseSearch, BlockingIterator[SearchResult], BlockingScope):
    """An iterator over search results. Use it in a ``with`` block if you may stop early."""


class AsyncSearchResults(BaseSearch, AsyncIteratorBase[SearchResult], AsyncScope):
    """An async iterator over search results. Use ``async with`` if you may stop early."""
