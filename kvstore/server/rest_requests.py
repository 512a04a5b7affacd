"""REST requests in flight over HTTP/1, including long polls and event streams."""

import contextlib
import re
from functools import partial
from typing import Final, NamedTuple
from urllib.parse import unquote_to_bytes

from kvstore.api.await_reply import LOGGED_IN
from kvstore.api.caller_headers import check_deadline
from kvstore.api.eager import EagerRun
from kvstore.api.response import HttpResponse
from kvstore.api.rest import txn
from kvstore.api.rest.request import PATH as KEYS_PATH
from kvstore.api.rest.request import RestRequest
from kvstore.api.rest.router import TXN, RestRoute, RestRouter
from kvstore.api.rest.watch import Streaming
from kvstore.errors import Code, KvError
from kvstore.http.bodies import CHUNKED
from kvstore.http.server_connection import ServerConnection
from kvstore.mvcc.keyrange import prefix_end
from kvstore.rpc.fairness.costs import response_size
from kvstore.server.inflight_request import InflightRequest, is_open
from kvstore.types import RangeRequest

_WAITS: Final = re.compile(r"(?:^|&)(?:wait|watch)(?:=|&|$)")
"""Matches the query of a request that waits for a change."""
_LISTS: Final = re.compile(r"(?:^|&)(?:prefix|children|search)(?:=|&|$)")
_WITH_BODY: Final = ("PUT", "POST", "PATCH")


class RestEndpoint(NamedTuple):
    """A routed REST request, with its undecoded path and query."""

    router: RestRouter
    route: RestRoute
    path: str
    query: str
    reads_keys: bool


def rest_endpoint(router: RestRouter, method: str, path: str, query: str) -> RestEndpoint:
    """Route a request.

    Raises:
        KvError: The path is unknown, or does not support the method.
    """
    reads_keys = method == "GET" and path.startswith(KEYS_PATH)
    return RestEndpoint(router, router.route(method, path), path, query, reads_keys)


class InflightRest(InflightRequest):
    """A request under ``/v1/``."""

    __slots__ = ("_context", "_has_begun", "_request", "_run")

    def start(self, body: bytes) -> None:
        """Run the handler."""
        shared, sender, caller = self._shared, self._plan.sender, self.caller
        router, route, _, query, reads_keys = self._plan.endpoint
        if body and sender.method not in _WITH_BODY:
            body = b""
        self._request = RestRequest(sender.method, route.rest, query, sender.headers, body)
        shared.counters.rest_reads += reads_keys
        if caller.timeout_seconds is not None:
            try:
                check_deadline(caller)
            except KvError as error:
                self.fail(error)
                return
        self._context = shared.new_context()
        self._run = run = EagerRun(self._context, self._on_response, self._on_error)
        self._cancel = run.cancel
        run.start(router.respond(route, self._request, caller))

    def _on_response(self, response: HttpResponse | Streaming) -> None:
        now = self._shared.now()
        if now - self._began > self._shared.slow_requests.limit_seconds:
            self._log_slow(Code.OK)
        if isinstance(response, HttpResponse):
            if response.slices is not None:
                self._adopt_login()
            self.respond(response, now, self._run.outcome)
        else:
            self._has_begun = False
            run = EagerRun(self._shared.new_context(), self._on_streamed, self._on_stream_error)
            self._cancel = run.cancel
            run.start(self._stream(response))

    def _on_error(self, error: BaseException) -> None:
        reported = self._expected(error)
        if self._shared.now() - self._began > self._shared.slow_requests.limit_seconds:
            self._log_slow(reported.code)
        self.fail(reported)

    def _adopt_login(self) -> None:
        """Replace Basic credentials with their token, which names the user."""
        logged_in = self._context.copy().run(LOGGED_IN.get)
        self.caller = logged_in or self.caller

    # --- The slow request log ---------------------------------------------------------------------

    def _log_slow(self, code: Code) -> None:
        endpoint: RestEndpoint = self._plan.endpoint
        if _WAITS.search(endpoint.query):
            return
        self._adopt_login()
        name = f"{self._request.method} {endpoint.path.removesuffix(endpoint.route.rest)}"
        keys = partial(_keys, endpoint.path, self._request)
        seconds = self._shared.now() - self._began
        self._shared.slow_requests.log_rest(name, code, seconds, self, keys)

    @property
    def response_bytes(self) -> int:
        """The size of the keys and values in the last reply."""
        return response_size(self._run.outcome)[1]

    # --- Streams ----------------------------------------------------------------------------------

    async def _stream(self, response: Streaming) -> None:
        """Send a stream, and end it with an error message if it fails after it has begun.

        Raises:
            KvError: Nothing has been sent yet, so the error gets its own HTTP status.
        """
        connection = self._connection
        async with contextlib.aclosing(response.chunks):
            if connection is None:
                return
            try:
                work = self._send_chunks(connection, response)
                await self._shared.running.stream(work, self.caller.timeout_seconds)
            except KvError as error:
                if not (self._has_begun or response.always_opens):
                    raise
                self._shared.counters.limit_log.note(error, self.caller.address)
                self._begin(connection, response)
                if is_open(connection):
                    connection.write(response.encode_error(error))

    async def _send_chunks(self, connection: ServerConnection, response: Streaming) -> None:
        self._begin(connection, response)
        async for chunk in response.chunks:
            await self._write(connection, chunk)

    def _begin(self, connection: ServerConnection, response: Streaming) -> None:
        if not self._has_begun and is_open(connection):
            self._has_begun = connection.is_stream = True
            connection.begin_response(self._head(200, response.head), CHUNKED, response.first)

    def _on_streamed(self, _: None) -> None:
        if self._connection is not None:
            self._end(self._connection)

    def _on_stream_error(self, error: BaseException) -> None:
        connection = self._connection
        if connection is None or not is_open(connection):
            return
        reported = self._expected(error)
        if self._has_begun:
            connection.abort()
        else:
            self.fail(reported)


def _keys(path: str, request: RestRequest) -> object:
    """Return a request with the keys that a REST request names, or None."""
    if path == TXN:
        return txn.parse(request.body)
    if not path.startswith(KEYS_PATH):
        return None
    key = unquote_to_bytes(path[len(KEYS_PATH) :].encode(errors="surrogateescape"))
    return RangeRequest(key, prefix_end(key) if _LISTS.search(request.query) else b"")
