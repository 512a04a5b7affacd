"""Failover for REST requests whose responses are relayed unchanged.

A late member may be hung or only slow. The request goes to the next member in both cases, and the
agent then probes the late one. If that responds, most agents return to it and give it more time, so
that a busy member's whole load does not move to the others.
"""

import asyncio
import math
import random
import ssl
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Final, NamedTuple

import aiohttp
import msgspec
from yarl import URL

from kvstore.client.lowlevel import ClusterTracker, EndpointOrder, MemberListCall, jittered
from kvstore.errors import KvstoreError
from kvstore.shared.http.aiohttp_connector import tcp_connector
from kvstore.shared.http.errors import describe_connect_error, is_refused
from kvstore.shared.http.tls.contexts import reason
from kvstore.types import MemberListResponse
from kvstore.waiting import wait_done

HEDGE_SECONDS: Final = 0.5
"""How long a member may be late before the next one is tried as well."""
SLOW_HEDGE_SECONDS: Final = (1.5, 2.0)
"""The range of that time for a slow member. It ends before a read falls back to its copy."""
SLOW_SECONDS: Final = 30.0
"""How long a member counts as slow after a late response."""
LEAVING_SHARE: Final = 0.2
"""The share of agents that do not return to a slow member, so that lasting load evens out."""
RETRY_SECONDS: Final = 2.5
"""How long to retry members that respond with errors, which covers an election."""
RETRY_PAUSE_SECONDS: Final = 0.2
"""The first pause between those retries. It doubles each time, and has jitter."""
RESPONSE_SECONDS: Final = 12.0
"""How long to wait for silent members. A member may take 10 s to build a document."""
STREAM_SILENCE_SECONDS: Final = 20.0
"""Members send a keep-alive comment every 15 s."""
RESPONSE_BYTES_MAX: Final = 64 * 1024 * 1024

_RELAYED_HEADERS: Final = (
    "allow",
    "cache-control",
    "content-type",
    "etag",
    "retry-after",
    "www-authenticate",
    "x-content-type-options",
    "x-kvstore-",
)
_BEARER: Final = "Bearer "
_BAD_REQUEST: Final = 400
_TOO_MANY_REQUESTS: Final = 429


class UnavailableError(KvstoreError):
    """No member can serve a request. The message has each member's reason."""


class Request(NamedTuple):
    """A request to a member. ``target`` is the encoded path and query."""

    method: str
    target: str
    headers: Mapping[str, str]
    body: bytes | None = None


AUTH_STATUS: Final = Request("POST", "/v3/auth/status", {}, b"{}")
"""A linearizable read that needs no credential, but fails if it has an invalid one."""


class Wait(NamedTuple):
    """A variant of a request that a member holds for up to ``seconds``."""

    request: Request
    seconds: float


class Reply(NamedTuple):
    """A member's response, with only the headers that are relayed.

    Attributes:
        has_waited: Whether it is the response to a ``Wait``.
    """

    url: str
    status: int
    headers: list[tuple[str, str]]
    body: bytes
    has_waited: bool


class RejectedStreamError(UnavailableError):
    """A member has rejected the request for a stream, as any other member would."""

    def __init__(self, reply: Reply) -> None:
        super().__init__(f"{reply.url}: {_reason(reply)}")
        self.reply = reply


class _ErrorBody(msgspec.Struct):
    message: str


class Members:
    """Sends each request to the current member, and then to the others.

    With a tracker, its settings replace ``urls`` and ``tls``.

    Attributes:
        last_token: The token that a member accepted last, if any.
        last_revision: The revision of the last response that had one, or 0.
    """

    def __init__(
        self, urls: Sequence[str], tls: ssl.SSLContext | None, tracker: ClusterTracker | None = None
    ) -> None:
        self.last_token: str | None = None
        self.last_revision = 0
        self._tracker = tracker
        self._applied = None if tracker is None else tracker.settings()
        if self._applied is None:
            self._order, self._tls = EndpointOrder(urls), tls
        else:
            self._order = EndpointOrder(self._applied.urls, is_random=self._applied.is_random)
            self._tls = self._applied.context
        self._member_check: asyncio.Task[None] | None = None
        self._probe: asyncio.Task[None] | None = None
        self._random = random.Random()
        self._slow_url, self._slow_until = "", -math.inf
        self._responses: set[aiohttp.ClientResponse] = set()
        self._session = aiohttp.ClientSession(
            # The agent limits its clients' connections, and a poll must not wait for another one.
            connector=tcp_connector(connections_max=0),
            cookie_jar=aiohttp.DummyCookieJar(),
            skip_auto_headers=("Accept-Encoding", "Content-Type"),
        )

    @property
    def is_closed(self) -> bool:
        """Whether ``close`` has been called."""
        return self._session.closed

    async def close(self) -> None:
        """Close all connections, which fails the requests in flight."""
        # Closing the session alone would leave the readers of bodies waiting.
        for response in self._responses:
            response.close()
        await self._session.close()
        for task in (self._member_check, self._probe):
            if task is not None:
                task.cancel()

    async def send(self, request: Request, wait: Wait | None = None) -> Reply:
        """Return the first response that is not a member's own failure.

        Args:
            request: An idempotent request, because several members may get it.
            wait: A long poll to send first. The members after that get ``request``.

        Raises:
            UnavailableError: No member can serve the request.
        """
        clock = asyncio.get_running_loop().time
        failures: dict[str, Reply | str] = {}
        self._refresh()
        reply = await self._try_all(request, wait, failures)
        if reply is None and self._refresh(after_failure=True):
            failures.clear()
            reply = await self._try_all(request, None, failures)
        retry_until, pause = clock() + RETRY_SECONDS, RETRY_PAUSE_SECONDS
        while reply is None and clock() < retry_until and _may_recover(failures):
            await asyncio.sleep(min(jittered(pause), retry_until - clock()))
            pause *= 2
            reply = await self._try_all(request, None, failures)
        if reply is None and self.is_closed:
            raise UnavailableError("the agent is stopping")
        if reply is None:
            reasons = (f"{url}: {_reason(failure)}" for url, failure in failures.items())
            raise UnavailableError("; ".join(reasons))
        if reply.status < _BAD_REQUEST:
            self._note_accepted(request)
            self.last_revision = revision_of(reply) or self.last_revision
        return reply

    async def stream(self, url: str, request: Request) -> AsyncGenerator[bytes]:
        """Yield the body of one member's successful response as it arrives, after an empty chunk.

        Raises:
            RejectedStreamError: The request is invalid or not permitted.
            UnavailableError: The member failed or fell silent.
        """
        try:
            async with self._open(url, request) as response:
                if not response.ok and not _is_failure(response.status):
                    raise RejectedStreamError(await _read_reply(url, response, has_waited=False))
                response.raise_for_status()
                yield b""
                async for chunk in response.content.iter_any():
                    self._note_accepted(request)
                    yield chunk
        except (aiohttp.ClientError, OSError) as error:
            raise UnavailableError(f"{url}: {_describe(error)}") from None

    def _refresh(self, *, after_failure: bool = False) -> bool:
        """Apply any change of the tracker's settings, and return whether there was one."""
        if self._tracker is None:
            return False
        settings = self._tracker.settings(after_failure=after_failure)
        if settings is self._applied:
            return False
        self._applied, self._tls = settings, settings.context
        self._order.replace(settings.urls, is_random=settings.is_random)
        return True

    def _note_accepted(self, request: Request) -> None:
        """Check the members if that is due, with a credential that has just worked."""
        authorization = request.headers.get("Authorization", "")
        if authorization.startswith(_BEARER):
            self.last_token = authorization.removeprefix(_BEARER)
        self.start_member_check(partial(self._list_members, authorization))

    @property
    def is_member_check_due(self) -> bool:
        """Whether the tracker needs a member check, and none is running."""
        is_running = self._member_check is not None and not self._member_check.done()
        return self._tracker is not None and not is_running and self._tracker.needs_members

    def start_member_check(
        self, list_members: Callable[[str], Awaitable[MemberListResponse | None]]
    ) -> None:
        """Check the members in the background if that is due."""
        tracker = self._tracker
        if tracker is not None and self.is_member_check_due and tracker.claim_member_check():
            self._refresh()
            check = tracker.check_members(self._order.current, list_members)
            self._member_check = asyncio.create_task(check)

    async def _list_members(self, authorization: str, url: str) -> MemberListResponse | None:
        return member_list_of(await self.request_member_list(authorization, url))

    async def request_member_list(self, authorization: str, url: str) -> Reply | None:
        """Request the member list from one member. Return None if it does not respond."""
        headers = {"Content-Type": "application/json"}
        if authorization:
            headers["Authorization"] = authorization
        request = Request("POST", MemberListCall.PATH, headers, MemberListCall.BODY)
        with suppress(TimeoutError):
            async with asyncio.timeout(MemberListCall.SECONDS):
                reply = await self._attempt(url, request, 0)
            if isinstance(reply, Reply):
                return reply
        return None

    async def _try_all(
        self, request: Request, wait: Wait | None, failures: dict[str, Reply | str]
    ) -> Reply | None:
        """Try each member once, moving on when one fails or is late. Late ones may still win."""
        untried = list(self._order.current)
        first, was_late = untried[0], False
        attempts: dict[asyncio.Task[Reply | str], str] = {}
        try:
            while untried or attempts:
                timeout = None
                if untried:
                    url = untried.pop(0)
                    sent, seconds = wait or (request, 0.0)
                    attempts[asyncio.create_task(self._attempt(url, sent, seconds))] = url
                    wait, timeout = None, seconds + self._hedge_seconds(url)
                done, _ = await wait_done(
                    attempts, seconds=timeout, return_when=asyncio.FIRST_COMPLETED
                )
                was_late |= not done
                for attempt in done:
                    url, result = attempts.pop(attempt), attempt.result()
                    if isinstance(result, Reply) and not _is_failure(result.status):
                        self._follow(first, url, was_late=was_late and first not in failures)
                        return result
                    failures[url] = result
            return None
        finally:
            for attempt in attempts:
                attempt.cancel()

    def _hedge_seconds(self, url: str) -> float:
        is_slow = url == self._slow_url and asyncio.get_running_loop().time() < self._slow_until
        return self._random.uniform(*SLOW_HEDGE_SECONDS) if is_slow else HEDGE_SECONDS

    def _follow(self, first: str, responder: str, *, was_late: bool) -> None:
        """Choose the current member, after a request that went to ``first`` got its response."""
        if first != self._order.current[0]:
            # The agent has moved since then, which a long poll's response must not undo.
            return
        self._order.prefer(responder)
        if was_late and responder == first:
            self._stay_on_slow(first)
        elif was_late and (self._probe is None or self._probe.done()):
            self._probe = asyncio.create_task(self._return_if_alive(first))

    async def _return_if_alive(self, url: str) -> None:
        if self._random.random() < LEAVING_SHARE:
            return
        # The late request itself is canceled, so that a write does not overtake a newer one.
        reply = await self._attempt(url, AUTH_STATUS, 0)
        if isinstance(reply, Reply) and not _is_failure(reply.status):
            self._stay_on_slow(url)

    def _stay_on_slow(self, url: str) -> None:
        self._order.prefer(url)
        self._slow_url, self._slow_until = url, asyncio.get_running_loop().time() + SLOW_SECONDS

    async def _attempt(self, url: str, request: Request, wait_seconds: float) -> Reply | str:
        """Return a member's response, or the reason why there is none."""
        try:
            async with (
                asyncio.timeout(wait_seconds + RESPONSE_SECONDS),
                self._open(url, request, wait_seconds) as response,
            ):
                return await _read_reply(url, response, has_waited=wait_seconds > 0)
        except (aiohttp.ClientError, OSError) as error:
            return _describe(error)

    @asynccontextmanager
    async def _open(
        self, url: str, request: Request, wait_seconds: float = 0.0
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        if self.is_closed:
            raise aiohttp.ClientConnectionError("the agent is stopping")
        async with self._session.request(
            request.method,
            URL(url.rstrip("/") + request.target, encoded=True),
            headers=request.headers,
            data=request.body,
            ssl=self._tls or True,
            allow_redirects=False,
            timeout=aiohttp.ClientTimeout(
                sock_connect=RESPONSE_SECONDS, sock_read=wait_seconds + STREAM_SILENCE_SECONDS
            ),
        ) as response:
            self._responses.add(response)
            try:
                yield response
            finally:
                self._responses.remove(response)


async def _read_reply(url: str, response: aiohttp.ClientResponse, *, has_waited: bool) -> Reply:
    body = bytearray()
    async for chunk in response.content.iter_any():
        body += chunk
        if len(body) > RESPONSE_BYTES_MAX:
            raise aiohttp.ClientPayloadError(f"the response exceeds {RESPONSE_BYTES_MAX} bytes")
    headers = [
        (str(name), value)
        for name, value in response.headers.items()
        if name.lower().startswith(_RELAYED_HEADERS)
    ]
    return Reply(url, response.status, headers, bytes(body), has_waited)


def revision_of(reply: Reply) -> int:
    """Return a response's ``X-Kvstore-Revision``, or 0 if it has none."""
    values = (value for name, value in reply.headers if name.lower() == "x-kvstore-revision")
    return next((int(value) for value in values if value.isdecimal()), 0)


def member_list_of(reply: Reply | None) -> MemberListResponse | None:
    """Return the member list in a response, or None if the request failed."""
    if reply is None or reply.status >= _BAD_REQUEST:
        return None
    return MemberListCall.parse(reply.body)


def _is_failure(status: int) -> bool:
    return status >= 500 or status == _TOO_MANY_REQUESTS


def _may_recover(failures: Mapping[str, Reply | str]) -> bool:
    """Return whether a member is running but unavailable. Overload is not retried."""
    return any(isinstance(each, Reply) and each.status >= 500 for each in failures.values())


def _reason(failure: Reply | str) -> str:
    if isinstance(failure, str):
        return failure
    try:
        message = msgspec.json.decode(failure.body, type=_ErrorBody).message
    except msgspec.DecodeError:
        return f"status {failure.status}"
    return f"{message[:200]} (status {failure.status})"


def _describe(error: Exception) -> str:
    # The text of a connector's error includes the address of the SSL context.
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        return reason(error.certificate_error)
    if isinstance(error, aiohttp.ClientConnectorError):
        cause = error.os_error
        return "connection refused" if is_refused(cause) else describe_connect_error(cause)
    return "no response in time" if isinstance(error, TimeoutError) else str(error)
