"""Endpoint selection, retries and failover, shared by the synchronous and asyncio clients.

A failure is handled according to whether the request may have been applied:

- If connecting or sending fails, the server has no complete request. The next endpoint is tried.
- If no response arrives, or the error may have come after the write was proposed, a read is
  retried. **A write has an unknown outcome** and is never sent twice.
- "no leader" and "too many requests" are returned before proposing, so they are retried after a
  pause.
- A stale token is also rejected before proposing. The token is refreshed once per request.

The coroutines here do no I/O themselves; subclasses provide it. The synchronous subclass blocks
instead of suspending, so its coroutines finish in a single step (see ``sync_bridge.run``).
"""

import contextlib
import http
import math
import socket
import sys
import threading
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import Any, ClassVar, Final, Protocol
lazy import logging

import msgspec

from kvstore.client.transport.address import Address, OpenStream
from kvstore.client.transport.attribution import MESSAGE_HEADER, attribution_headers
from kvstore.client.transport.background import is_background
from kvstore.client.transport.dials import LATE_TIMEOUT_SECONDS, SPARE_SECONDS
from kvstore.client.transport.error_text import (
    describe_error,
    is_certificate_alert,
    is_plain_response,
    is_tls_error,
)
from kvstore.client.transport.heartbeat import Heartbeat
from kvstore.client.transport.json_codec import decode, encode, path_of
from kvstore.client.transport.order import (
    BACKOFF_MAX,
    EndpointOrder,
    jittered,
    leaves_busy_member,
    pauses,
)
from kvstore.client.transport.replacements import MemberListCall
from kvstore.client.transport.retry import (
    UnreachableError,
    error_from_response,
    is_busy,
    is_from_learner,
    is_repeatable,
    is_stale_token,
    is_unknown_call,
)
from kvstore.client.transport.sync_bridge import forbids_threads
from kvstore.client.transport.tls import TlsOption, context_of
from kvstore.client.transport.token import Bearer, Login
from kvstore.client.transport.tracing import add_trace
from kvstore.client.transport.tracker import ClusterTracker, ConnectionSettings
from kvstore.errors import Code, ErrorKind, KvError, UnknownOutcomeError, is_unconfirmed_rejection
from kvstore.resolver import REFRESH_SECONDS, RESOLVER, SlowLookupError
from kvstore.types.base import Record
from kvstore.types.rows import Rpc
lazy from kvstore.types import MemberListResponse, calls

ENDPOINT_DEFAULT: Final = "http://127.0.0.1:2379"
TIMEOUT_SECONDS: Final = 10.0
"""Exceeds the server's timeout (5 s plus two election timeouts), so the client sees its error."""
SHARES_MAX: Final = 3
"""The addresses of one name share its time limit, but each gets at least a third."""
PROMPT_SECONDS: Final = 0.5
"""A response within this time shows that the members are no longer slow."""

LOG_IN: Final = path_of(calls.AUTHENTICATE)
WITHOUT_LOG_IN: Final = frozenset(
    {
        LOG_IN,
        path_of(calls.AUTH_STATUS),
        path_of(calls.MEMBER_LIST),
        path_of(calls.LEASE_LEASES),
        path_of(calls.STATUS),
    }
)
"""Requests that are first tried without logging in. Logging in requires a leader, but members serve
these even when there is none: anonymously, or after asking for the password.
"""

WRITES: Final = frozenset({path_of(calls.PUT), path_of(calls.TXN), path_of(calls.BATCH)})
"""Requests whose outcome can be unknown, even when they are safe to retry."""

POLICY_PROBE: Final = (
    path_of(calls.POLICY_LIST),
    b'{"prefix": "AA==", "exact": true, "serializable": true}',
)
"""A cheap request that only the members that record messages support."""
PROBE_SECONDS: Final = 1.0

Rest = Callable[[float], Awaitable[bool]]
"""Sleeps for a number of seconds, and returns False if the background work should stop."""


class Connection(Protocol):
    """An HTTP/1.1 connection that carries one request at a time. Failures raise ``OSError``."""

    def allow(self, seconds: float | None) -> None:
        """Set the timeout of each following operation; None disables it."""

    async def send(self, path: str, body: bytes, headers: dict[str, str]) -> None:
        """Send a POST request."""

    async def status(self) -> int:
        """Read the response head and return the status code."""

    async def read(self) -> bytes:
        """Read the rest of the response body."""

    async def line(self, size_max: int) -> bytes:
        """Read the next line of the body. It lacks a newline only at the end of the body."""

    def tls_alert(self) -> Exception | None:
        """Return the TLS alert that explains a failed send, if there is one."""

    def close(self) -> None:
        """Close the connection from any thread, failing the operation in progress."""


class DedicatedConnection(Connection, Protocol):
    """A connection whose user decides whether to reuse it."""

    kept: bool
    """Whether the server keeps the connection open after its last response."""
    awaited_path: str
    """The path of the request that was sent, until its response begins."""


class Duplex(Protocol):
    """A connection that is read and written concurrently."""

    def post(self, data: bytes) -> None:
        """Queue data for sending, without blocking. This method is thread-safe."""

    async def receive(self, seconds: float) -> bytes | None:
        """Return the next bytes, empty bytes at end of stream, or None on timeout.

        Raises:
            OSError: The connection is lost.
        """

    def shutdown(self) -> None:
        """Shut down the connection and wake the reader. This method is thread-safe."""

    def close(self) -> None:
        """Release the connection's resources. Only the reader may call this."""


class Signal(Protocol):
    """An auto-resetting event."""

    def set(self) -> None:
        """Wake the waiter, or make its next wait return immediately."""

    async def wait(self, seconds: float | None) -> None:
        """Wait until the signal is set or the timeout expires."""


class Interruption(Protocol):
    """A way to interrupt the caller's code from outside. Only tasks support it."""

    def fire(self) -> None:
        """Interrupt the code now."""

    def caused(self, error: BaseException | None) -> bool:
        """Return whether ``fire`` caused this error, and if so, mark it as handled."""


def headers(token: str) -> dict[str, str]:
    """Return the headers that every request carries."""
    result = {"Content-Type": "application/json"}
    if "opentelemetry.trace" in sys.modules:
        add_trace(result)
    return result | {"Authorization": token} if token else result


class Failover[A: Address](ABC):
    """The base transport. It sends requests to the first endpoint that works and stays with it.

    Its settings are fixed, unless ``follow`` gives it a tracker.

    Args:
        endpoints: URLs, as a list or a comma-separated string. None means the local default.
        kind: Creates an endpoint object from a URL.
        timeout_seconds: The total time limit for each request.
        login: The user's credentials, if any.
        tls: The TLS settings. None means the system CAs and no client certificate.
        clock: A monotonic clock.
    """

    shares_watches: ClassVar[bool] = True
    """Whether watches share one connection per endpoint, where WebSockets are supported."""

    def __init__(
        self,
        endpoints: Sequence[str] | None,
        kind: Callable[[str, TlsOption | None], A],
        timeout_seconds: float,
        login: Login | None,
        tls: TlsOption | None,
        clock: Callable[[], float],
    ) -> None:
        self._is_default = endpoints is None
        if endpoints is None:
            endpoints = [ENDPOINT_DEFAULT]
        elif isinstance(endpoints, str):
            endpoints = [url.strip() for url in endpoints.split(",") if url.strip()]
        if not endpoints:
            raise ValueError("at least one endpoint is required, such as http://host:port")
        self.endpoints = [kind(url, tls) for url in endpoints]
        for each in self.endpoints:
            each.is_sole = len(endpoints) == 1
        self.tls = tls
        secure = [each for each in self.endpoints if each.url.startswith("https://")]
        if secure:
            context = context_of(tls)
            for each in secure:
                each.context = context
        self.timeout_seconds = timeout_seconds
        self.login = login
        self.clock = clock
        self.call_clock = clock
        """The clock for request timeouts. It keeps real time when tests advance ``clock``."""
        self.order = EndpointOrder(self.endpoints)
        self.tracker: ClusterTracker | None = None
        self._backoff = 1
        """The factor for pauses. A refused connection costs a member nothing, and resets it."""
        self.slowness = 1
        """The factor for a background request's time at one member.

        It doubles when all members time out, and halves with each prompt response. Sending every
        request to all of them would keep them slow.
        """
        self._busy_at = -math.inf
        """When a member was last too busy for a request."""
        self._kind = kind
        self._applied: ConnectionSettings | None = None
        """The tracker's settings that ``endpoints``, ``tls`` and ``login`` reflect."""
        self._applying = threading.Lock()
        self._stop_member_check: Callable[[], None] | None = None
        self._prefetch_at = -math.inf if len(self.endpoints) > 1 else math.inf
        self._heartbeat = Heartbeat()
        self.forks = 0
        """The number of forks since creation. Threads and leases stay with the parent."""
        self.sharing = threading.Lock()
        """Held while choosing a watch's shared stream."""
        self.fork_handlers: dict[Callable[[], None], None] = {}
        """Called in the child of a fork, once the parent's connections are forgotten."""

    @property
    def heartbeat(self) -> Heartbeat:
        """The link between the caller's reports and its registration."""
        return self._heartbeat

    # --- I/O, provided by subclasses ---

    @property
    @abstractmethod
    def streams(self) -> dict[Address, OpenStream]:
        """The caller's shared watch stream at each endpoint."""

    @abstractmethod
    def borrow(
        self, endpoint: A, seconds: float, path: str = ""
    ) -> AbstractAsyncContextManager[Connection]:
        """Borrow a pooled connection for one request. ``dials.py`` explains when it is reused.

        Raises:
            OSError: No connection is available; nothing was sent.
        """

    @abstractmethod
    async def dial(
        self, endpoint: A, seconds: float, handshake_seconds: float = 0.0
    ) -> DedicatedConnection:
        """Open a dedicated connection, whose TLS handshake also gets ``handshake_seconds``.

        Raises:
            OSError: Connecting failed.
        """

    @abstractmethod
    async def dial_duplex(self, endpoint: A, seconds: float) -> Duplex:
        """Open a duplex connection.

        Raises:
            OSError: Connecting failed.
        """

    @abstractmethod
    def signal(self) -> Signal:
        """Create a signal."""

    @abstractmethod
    async def pause(self, seconds: float) -> None:
        """Sleep."""

    @abstractmethod
    async def log_in(
        self,
        authenticate: Callable[[], Coroutine[Any, Any, str]],
        stale: str | None,
        seconds: float,
    ) -> str:
        """Return a valid token. One caller logs in while the others wait for its result."""

    @abstractmethod
    def start(self, work: Callable[[Rest], Coroutine[Any, Any, None]]) -> Callable[[], None]:
        """Run ``work`` in the background, and return a function that stops it."""

    @abstractmethod
    def interruption(self) -> Interruption:
        """Return an interruption for the calling code."""

    @abstractmethod
    def release(self, endpoints: Sequence[A]) -> None:
        """Close these endpoints' idle connections, and forget those that are retired."""

    @abstractmethod
    def trim(self, endpoint: A, idle_seconds: float, *, is_preferred: bool) -> None:
        """Close the connections that were idle for this long, and end the dials that nobody awaits.

        The preferred endpoint keeps its dials and one connection.
        """

    def close_spare_connections(self) -> None:
        """Keep only one connection. While members are busy, the others may save a handshake."""
        is_calm = self.slowness == 1 and self.call_clock() >= self._busy_at + LATE_TIMEOUT_SECONDS
        idle_seconds = SPARE_SECONDS if is_calm else LATE_TIMEOUT_SECONDS
        preferred = self.order.current[0]
        for each in self.endpoints:
            self.trim(each, idle_seconds, is_preferred=each is preferred)

    # --- Following the cluster ---

    def follow(self, tracker: ClusterTracker) -> None:
        """Take the settings from a tracker from now on, and add jitter to pauses.

        The transport keeps its own credentials for as long as the tracker has none.
        """
        self.tracker, self._applied = tracker, None
        self.refresh()
        self._choose_endpoint()

    def refresh(self, *, after_failure: bool = False) -> None:
        """Apply any change of the tracker's settings."""
        tracker = self.tracker
        if (
            tracker is not None
            and tracker.settings(after_failure=after_failure) is not self._applied
        ):
            with self._applying:
                self._apply(tracker.settings())

    def jitter(self, seconds: float, backoff_seconds_max: float = math.inf) -> float:
        """Return the length of a pause before a retry, which grows while the members are busy."""
        if self.tracker is None:
            return seconds
        return jittered(max(seconds, min(seconds * self._backoff, backoff_seconds_max)))

    def _stays_on(self, endpoint: A, error: KvError, successes: int) -> bool:
        """Return whether to keep preferring an endpoint that had ``successes`` before it failed."""
        is_alive = endpoint.successes > successes or ErrorKind.TOO_MANY_REQUESTS.matches(error)
        is_slow = self.tracker is not None and is_alive and is_busy(error)
        return is_slow and endpoint is self.order.current[0] and not leaves_busy_member()

    def _choose_endpoint(self) -> None:
        if self._applied is not None and self._applied.is_random:
            self.order = EndpointOrder(self.endpoints, is_random=True)

    def _apply(self, settings: ConnectionSettings) -> None:
        known = {each.url: each for each in self.endpoints}
        endpoints = [known.get(url) or self._kind(url, settings.tls) for url in settings.urls]
        outdated = [each for each in self.endpoints if each not in endpoints]
        for each in outdated:
            each.is_retired = True
        for each in endpoints:
            each.is_sole = len(endpoints) == 1
            if each.url.startswith("https://") and each.context is not settings.context:
                each.context = settings.context
                outdated.append(each)
        if settings.login is not (self._applied.login if self._applied else None):
            self.login = settings.login
        self.endpoints, self.tls, self._applied = endpoints, settings.tls, settings
        self.order.replace(endpoints, is_random=settings.is_random)
        self._prefetch_at = -math.inf if len(endpoints) > 1 else math.inf
        self.release(outdated)

    def _start_member_check(self, token: str) -> None:
        """Check the members in the background if that is due, with a token that has just worked."""
        tracker = self.tracker
        if tracker is None or not tracker.claim_member_check() or forbids_threads():
            return

        async def check_members(rest: Rest) -> None:
            order = [each.url for each in self.order.current]
            await tracker.check_members(order, partial(self._list_members, token))
            if not await rest(0):
                # The client was closed, and this check may have connected again.
                self.release(self.endpoints)

        # The request has succeeded, so it must not fail because no thread can be started.
        with contextlib.suppress(RuntimeError):
            self._stop_member_check = self.start(check_members)

    def _end_member_check(self) -> None:
        stop, self._stop_member_check = self._stop_member_check, None
        if stop is not None:
            stop()

    async def _list_members(self, token: str, url: str) -> MemberListResponse | None:
        assert self._applied is not None, "the transport follows a tracker"
        endpoint = next((each for each in self.endpoints if each.url == url), None)
        if endpoint is None:
            endpoint = self._kind(url, self.tls)
            endpoint.context, endpoint.is_retired = self._applied.context, True
            if url.startswith("https://") != (endpoint.context is not None):
                return None
        call = MemberListCall
        try:
            response = await self._attempt(
                endpoint, call.PATH, call.BODY, token, call.SECONDS, safe=True
            )
            return call.parse(response)
        except KvError:
            return None
        finally:
            if endpoint.is_retired:
                self.release([endpoint])

    # --- Failover ---

    def forget(self) -> None:
        """Abandon the parent process's connections after a fork."""
        self.forks += 1
        self._heartbeat = Heartbeat()
        self.sharing, self._applying = threading.Lock(), threading.Lock()
        self._stop_member_check = None
        self._choose_endpoint()
        if self.login is not None:
            self.login.forget()

    def ordered_endpoints(self, only: A | None = None) -> list[A]:
        """Return the endpoints to try, starting with the one that worked last."""
        self.refresh()
        return [only] if only else list(self.order.current)

    @property
    def preferred(self) -> int:
        """The index of the endpoint that worked last."""
        return self.endpoints.index(self.order.current[0])

    async def invoke[RequestT: Record, ResponseT: Record](
        self,
        row: Rpc[RequestT, ResponseT],
        request: RequestT,
        *,
        idempotent: bool = False,
        only: A | None = None,
        seconds: float | None = None,
    ) -> ResponseT:
        """Make a unary call. Its row provides the path, the response type and the retry rule.

        Set ``idempotent`` if this write may be repeated although its row specifies otherwise. See
        ``request`` for the other arguments and the errors.
        """
        safe = idempotent or is_repeatable(row, request)
        body = await self.request(
            path_of(row), encode(request), safe=safe, only=only, seconds=seconds
        )
        return decode(row.response, body)

    async def request(
        self,
        path: str,
        body: bytes,
        *,
        safe: bool,
        only: A | None = None,
        seconds: float | None = None,
    ) -> bytes:
        """Send a POST request and return the response body.

        Args:
            path: The request path.
            body: The JSON request body.
            safe: Whether the request is idempotent, so that it may be retried.
            only: Use this endpoint, without failover.
            seconds: The time limit. Defaults to ``timeout_seconds``.

        Raises:
            UnknownOutcomeError: The write may have been applied.
            UnreachableError: No endpoint could be reached; nothing was applied.
            KvError: The server returned an error.
        """
        deadline = self.call_clock() + (self.timeout_seconds if seconds is None else seconds)
        if self.login is not None and path in WITHOUT_LOG_IN:
            token = self.login.token or ""
        else:
            token = await self._token(deadline, only)
        try:
            return await self._send_with_failover(path, body, token, deadline, safe=safe, only=only)
        except KvError as error:
            if self.login is None or not is_stale_token(error):
                raise
            password = self.login.requested_by(error)
        if password:
            try:
                return await self._send_with_failover(
                    path, body, password, deadline, safe=safe, only=only
                )
            except KvError as error:
                # The member may have found a leader since, or may know only an earlier password.
                if not is_stale_token(error) and error != ErrorKind.AUTH_FAILED.error():
                    raise
        token = await self._token(deadline, only, stale=token)
        return await self._send_with_failover(path, body, token, deadline, safe=safe, only=only)

    async def obtain_token(self, stale: str | None = None) -> str:
        """Return the token, logging in if necessary, or "" if none is needed.

        Args:
            stale: A rejected token, which must be replaced.

        Raises:
            KvError: Authentication or the request failed.
        """
        return await self._token(self.call_clock() + self.timeout_seconds, None, stale=stale)

    async def _token(self, deadline: float, only: A | None, *, stale: str | None = None) -> str:
        self.refresh(after_failure=stale is not None)
        login = self.login
        if login is None:
            return ""
        if isinstance(login, Bearer):
            return login.current(stale)

        # A member accepts a token only after applying it. A request pinned to one member also logs
        # in there, because that member may be lagging.
        authenticate = partial(self._authenticate, login.request, deadline, only)
        return await self.log_in(authenticate, stale, deadline - self.call_clock())

    async def _authenticate(self, request: bytes, deadline: float, only: A | None) -> str:
        try:
            response = await self._send_with_failover(
                LOG_IN, request, "", deadline, safe=True, only=only
            )
        except KvError as error:
            if error == ErrorKind.AUTH_NOT_ENABLED.error():
                return ""
            if only is not None and is_from_learner(error):
                # A learner rejects logins, but accepts a token that a voter issued.
                return await self._authenticate(request, deadline, None)
            raise
        with contextlib.suppress(msgspec.DecodeError, AttributeError):
            return str(msgspec.json.decode(response).get("token", ""))
        return ""

    async def _send_with_failover(
        self, path: str, body: bytes, token: str, deadline: float, *, safe: bool, only: A | None
    ) -> bytes:
        order = self.ordered_endpoints(only)
        applied, pauses_seconds = self._applied, pauses()
        is_read = safe and path not in WRITES
        shares_max = SHARES_MAX if safe and only is None else 1
        unknown: UnknownOutcomeError | None = None
        reasons: dict[int, str] = {}
        while True:
            last_error: KvError | None = None
            was_lost = was_busy = stays = False
            timeouts, slowness = 0, self.slowness if is_background() else 1
            for tried, endpoint in enumerate(order):
                began = self.call_clock()
                remaining = deadline - began
                if remaining <= 0:
                    reasons.setdefault(tried, f"{endpoint.url}: not tried before the timeout")
                    continue
                successes = endpoint.successes
                try:
                    seconds = remaining / max((len(order) - tried) / slowness if safe else 1, 1)
                    response = await self._attempt(
                        endpoint, path, body, token, seconds, shares_max, deadline, safe=is_read
                    )
                except KvError as error:
                    if is_busy(error):
                        was_busy, self._busy_at = True, self.call_clock()
                    timeouts += isinstance(error.__cause__, TimeoutError)
                    stays = stays or self._stays_on(endpoint, error, successes)
                    if isinstance(error, UnreachableError):
                        reasons[tried] = error.message
                        # Connecting has a short limit for the sake of failover. Lost packets or a
                        # pause of this process must not end a call that still has time.
                        is_slow = only is None and isinstance(error.__cause__, TimeoutError)
                        was_lost = was_lost or error.retryable or is_slow
                    elif isinstance(error, UnknownOutcomeError):
                        # The member may be frozen. Trying it first again would make every later
                        # write wait for its whole timeout.
                        if not stays:
                            self.order.prefer(self.order.after(endpoint))
                        if not safe:
                            raise
                        last_error = unknown = error
                    elif error.retryable:
                        last_error = error
                    elif is_from_learner(error) and len(order) > 1:
                        reasons[tried] = f"{endpoint.url}: {error.message}"
                    else:
                        raise
                else:
                    self._on_success(endpoint, path, token, began, prefers=not stays)
                    return response
            if timeouts > 1 and last_error in (None, unknown):
                self.slowness = min(2 * self.slowness, BACKOFF_MAX)
            if only is None:
                self._backoff = min(2 * self._backoff, BACKOFF_MAX) if was_busy else 1
            self.refresh(after_failure=True)
            if self._applied is not applied:
                order, applied, reasons = self.ordered_endpoints(only), self._applied, {}
                continue
            if last_error is None and not was_lost:
                raise unknown or self._unreachable([*reasons.values()])
            if is_read and not was_lost and last_error and is_unconfirmed_rejection(last_error):
                # No member could serve it. The caller may have a narrower read to fall back on.
                raise last_error
            pause = self.jitter(next(pauses_seconds), (deadline - self.call_clock()) / 4)
            if self.call_clock() + pause >= deadline:
                raise unknown or last_error or self._unreachable([*reasons.values()])
            await self.pause(pause)

    def _on_success(
        self, endpoint: A, path: str, token: str, began: float, *, prefers: bool
    ) -> None:
        if self.slowness > 1 and self.call_clock() - began < PROMPT_SECONDS:
            self.slowness //= 2
        endpoint.successes += 1
        self._backoff = 1
        if prefers:
            self.order.prefer(endpoint)
        self._prefetch_names()
        if path != LOG_IN:
            self._start_member_check(token)

    def _prefetch_names(self) -> None:
        """Keep every endpoint resolved, so that failover works during a DNS outage."""
        now = self.call_clock()
        if now >= self._prefetch_at and not forbids_threads():
            self._prefetch_at = now + REFRESH_SECONDS
            RESOLVER.prefetch(each.host for each in self.endpoints)

    async def _attempt(
        self,
        endpoint: A,
        path: str,
        body: bytes,
        token: str,
        seconds: float,
        shares_max: int = 1,
        deadline: float = -math.inf,
        *,
        safe: bool,
    ) -> bytes:
        """Try one endpoint for ``seconds``, or to ``deadline`` if a background loop dials late."""
        until = self.call_clock() + seconds
        ip, shares, result = "", 1, None
        fields = headers(token)
        # A dry run checks the message and the emergency, as its write will.
        if not safe or path == path_of(calls.CHANGE):
            fields.update(attribution_headers())
        try:
            async with self.borrow(endpoint, seconds, path) as connection:
                now = self.call_clock()
                if is_background():
                    # The member has just responded, and the next one would cost another handshake.
                    until = max(until, min(now + seconds / 2, deadline))
                # Without time for the request, the connection stays in the pool for the next one.
                if now < until:
                    ip, shares = endpoint.ip, min(endpoint.count_members(), shares_max)
                    until = now + (until - now) / shares
                    request = (path, body, fields)
                    result = await self._exchange(endpoint, connection, request, until, safe=safe)
            if result is None:
                raise TimeoutError("timed out while connecting")
        except OSError as error:
            endpoint.is_unresolved = isinstance(error, socket.gaierror)
            raise _unreached(endpoint.url, error) from error
        except KvError as error:
            endpoint.abandon(ip)
            if shares > 1 and isinstance(error, UnreachableError):
                error.retryable = error.retryable or isinstance(error.__cause__, TimeoutError)
            raise
        status, response = result
        if status != http.HTTPStatus.OK:
            failure = error_from_response(status, response, safe=safe)
            if failure.code in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED):
                endpoint.abandon(ip)
            raise failure
        if MESSAGE_HEADER in fields and not endpoint.is_message_checked:
            await self._warn_if_message_ignored(endpoint, token)
        return response

    async def _warn_if_message_ignored(self, endpoint: A, token: str) -> None:
        """Warn once about etcd, which ignores the header without an error."""
        endpoint.is_message_checked = True
        try:
            await self._attempt(endpoint, *POLICY_PROBE, token, PROBE_SECONDS, safe=True)
        except KvError as error:
            if is_unknown_call(error):
                logging.getLogger("kvstore.client").warning(
                    "the write succeeded, but its message was not recorded: %s keeps no messages",
                    endpoint.url,
                )

    async def _exchange(
        self,
        endpoint: A,
        connection: Connection,
        request: tuple[str, bytes, dict[str, str]],
        until: float,
        *,
        safe: bool,
    ) -> tuple[int, bytes]:
        """Send a request, and return the response's status code and body.

        Raises:
            UnreachableError: The server did not receive a complete request.
            UnknownOutcomeError: The server received a write and did not respond.
        """

        def limit_to_deadline() -> None:
            # The deadline may have just passed; the timeout must still be positive.
            connection.allow(max(until - self.call_clock(), 0.001))

        url = endpoint.url
        try:
            limit_to_deadline()
            await connection.send(*request)
        except OSError as error:
            raise _unreached(url, connection.tls_alert() or error) from error
        try:
            limit_to_deadline()
            status = await connection.status()
            endpoint.has_responded, endpoint.is_unresolved = True, False
            limit_to_deadline()
            return status, await connection.read()
        except OSError as error:
            if is_certificate_alert(error):
                raise _unreached(url, error) from error
            message = f"no response from {url}: {describe_error(error)}"
            is_known = endpoint.has_responded or endpoint.context is not None
            if isinstance(error, ConnectionError) and not is_known:
                message += " (if it uses TLS, the URL must start with https://)"
            if safe:
                # A member that has responded before may just have closed an idle connection.
                retryable = endpoint.has_responded
                raise UnreachableError(Code.UNAVAILABLE, message, retryable=retryable) from error
            raise UnknownOutcomeError(
                Code.UNAVAILABLE,
                f"{message}; the write may or may not have been applied: a retry is safe if both "
                "attempts are conditional on the same revision",
            ) from error

    def _unreachable(self, reasons: list[str]) -> UnreachableError:
        hint = ""
        if reasons and all(map(is_plain_response, reasons)):
            hint = "; this port does not use TLS: check the URL scheme, and that it is a member's"
            hint += " client port (2379 by default), not a gateway's port or a peer port"
        elif any(map(is_tls_error, reasons)):
            hint = "; check the URL scheme, the CA, and the client certificate and key"
            hint += " (--cacert, --cert, --key), and that this is a client port, not a peer port"
        elif self._is_default:
            hint = "; is a node running there? Run 'kvstore cluster' to start a local cluster"
        message = f"no endpoint could be reached ({'; '.join(reasons)}){hint}"
        return UnreachableError(Code.UNAVAILABLE, message)


def _unreached(url: str, error: Exception) -> UnreachableError:
    message = f"{url}: {describe_error(error)}"
    return UnreachableError(Code.UNAVAILABLE, message, retryable=isinstance(error, SlowLookupError))
