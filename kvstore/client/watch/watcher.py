"""The watch that resumes after failures, shared by the synchronous and asyncio clients."""

import http
from collections.abc import Awaitable, Callable
from typing import Any, Final, NoReturn

import msgspec

from kvstore.client.transport import json_codec
from kvstore.client.transport.base import Connection, Failover, headers
from kvstore.client.transport.error_text import describe_error
from kvstore.client.transport.liveness import (
    CHECK_INTERVAL_SECONDS,
    CHECK_TIMEOUT_SECONDS,
    REQUIRE_LEADER,
    UnhealthyMemberError,
    check_member,
)
from kvstore.client.transport.order import PAUSE_SECONDS_MAX
from kvstore.client.transport.retry import (
    UnreachableError,
    error_for,
    error_from_response,
    is_from_learner,
    is_stale_token,
    is_transient,
)
from kvstore.client.transport.websocket import NoWebsocketError
from kvstore.client.watch.errors import ClusterChangedError, WatchCanceledError
from kvstore.client.watch.multiplexer import ALL_WATCHES, ASK_PROGRESS
from kvstore.client.watch.shared_stream import SharedConnection
from kvstore.client.watch.status import IDLE_SECONDS, FollowStatus
from kvstore.errors import Code, ErrorKind, KvError, error_of_reason
from kvstore.types import ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse, calls

LINE_BYTES_MAX: Final = 256 * 1024 * 1024


class StreamLost(Exception):
    """The stream ended or broke, and must be reopened."""


class StreamSilent(StreamLost):
    """Nothing arrived in time. The member may be idle or frozen."""


class MemberUnhealthy(StreamLost):
    """The member failed a liveness check, so changes may be missing already."""


class NoQuorum(MemberUnhealthy):
    """The member responds, but has no leader or cannot reach it."""


class ResumingWatch:
    """A watch that survives stream failures and delivers each event once, in revision order.

    A client's watches share one stream per endpoint, if the endpoint supports WebSockets.

    A dedicated stream is reopened after ``idle_seconds`` of silence, because plain HTTP cannot
    distinguish an idle member from a dead one.

    Args:
        transport: The client's transport.
        request: The create request.
        status: Notified when the watch goes stale and when it resumes.
        cluster_id: The cluster that has reached the revision before ``start_revision``, or 0 if its
            ID is unknown. With None, the start revision may be in the future.
        idle_seconds: The idle timeout of a dedicated stream.
        is_shared: Use the shared stream if possible.
        reports_idle: Return an empty response after each idle timeout.
        pause: The sleep function.
        clock: A monotonic clock.
    """

    def __init__(
        self,
        transport: Failover[Any],
        request: WatchCreateRequest,
        *,
        status: FollowStatus | None = None,
        cluster_id: int | None = None,
        idle_seconds: float = IDLE_SECONDS,
        is_shared: bool = True,
        reports_idle: bool = False,
        pause: Callable[[float], Awaitable[None]] | None = None,
        clock: Callable[[], float] | None = None,
    ) -> None:
        self._transport = transport
        self._request = request
        self._idle_seconds = idle_seconds
        self._reports_idle = reports_idle
        self._is_shared = is_shared and transport.shares_watches
        self._silence_seconds: float | None = idle_seconds
        """The idle timeout of the current stream."""
        self._pause = pause or transport.pause
        self._clock = clock or transport.clock
        self._call_clock = clock or transport.call_clock
        self._caught_up = 0
        self._endpoint = transport.order.current[0]
        """The endpoint of the stream, or the first one to try for the next stream."""
        self._checked_at = self._clock()
        self._has_opened = False
        self._cluster_changed: ClusterChangedError | None = None
        self._seen_revision = 0 if cluster_id is None else request.start_revision - 1
        """The highest revision that the cluster is known to have reached."""
        self.cluster_id = cluster_id or 0
        self.status = status or FollowStatus("", lambda _: None)
        self._losses = 0
        """The number of streams lost since the last event."""
        self._forks = transport.forks
        self._connection: Connection | None = None
        self.closed = False
        self.next_revision = request.start_revision
        json_codec.encode(request)  # Reject an invalid request before connecting.

    @property
    def is_open(self) -> bool:
        """Whether a stream is open."""
        return self._connection is not None

    def close(self) -> None:
        """Cancel the watch, so that ``next`` returns None. This method is thread-safe."""
        self.closed = True
        self._drop()

    def restart(self, revision: int, cluster_id: int) -> None:
        """Continue after a snapshot that was read at this revision of this cluster."""
        self._drop()
        self._cluster_changed = None
        self._endpoint = self._transport.order.current[0]
        self._checked_at = self._clock()
        self._seen_revision = revision
        self.next_revision = revision + 1
        self.cluster_id = cluster_id

    def _drop(self) -> None:
        connection, self._connection = self._connection, None
        # After a fork the stream belongs to the parent, and closing it would end it there too.
        if connection is not None and self._forks == self._transport.forks:
            connection.close()

    async def next(self, until: float | None = None) -> WatchResponse | None:
        """Return the next response, or None after ``close`` or at the time ``until``.

        Raises:
            WatchCanceledError: The server canceled the watch.
            ClusterChangedError: The cluster is not the one that was followed.
            KvError: No endpoint accepted the watch.
        """
        while not self.closed and (until is None or self._clock() < until):
            if self._forks != self._transport.forks:
                self._drop()
            if self._connection is None:
                await self.open(until)
                if self._connection is None:
                    continue
            try:
                response = await self._receive(until)
            except StreamLost as loss:
                await self._recover(loss)
                if self._reports_idle and isinstance(loss, StreamSilent):
                    return WatchResponse()
                continue
            except KvError as error:
                self._drop()
                if self._transport.login is None or not is_stale_token(error):
                    raise
                # Reopening the stream refreshes the token.
                continue
            if response.header is not None:
                self._seen_revision = max(self._seen_revision, response.header.revision)
            if response.watch_id == ALL_WATCHES:
                assert response.header is not None, "response has no header"
                self._caught_up = response.header.revision + 1
                continue
            if response.events:
                assert response.events[-1].kv is not None, "event has no key"
                self.next_revision = response.events[-1].kv.mod_revision + 1
                self._losses = 0
            elif response.header is not None and response.header.revision:
                # A progress notification: all events up to this revision have been delivered.
                self.next_revision = max(self.next_revision, response.header.revision + 1)
            return response
        return None

    async def _recover(self, loss: StreamLost) -> None:
        """Drop a lost stream, and choose where the next one is opened."""
        self._drop()
        if self.closed or isinstance(loss, StreamSilent):
            return
        transport = self._transport
        if isinstance(loss, MemberUnhealthy):
            self._report_stale({self._endpoint.url: str(loss)})
        self._endpoint = transport.order.after(self._endpoint)
        self._losses += 1
        if self._losses > len(transport.endpoints):
            # Avoid a busy loop if a proxy accepts each stream and closes it immediately.
            await self._pause(transport.jitter(PAUSE_SECONDS_MAX))

    def _report_stale(self, reasons: dict[str, str]) -> None:
        if not self.closed:
            self.status.report(KvError(Code.UNAVAILABLE, _format_reasons(reasons), retryable=True))

    async def open(self, until: float | None = None) -> None:
        """Open a stream on the first healthy member, and wait until the watcher exists.

        If members respond but have no leader, keep retrying up to the deadline ``until``.

        Raises:
            KvError: No endpoint responded within the client's timeout, or the watch was rejected.
        """
        if self._cluster_changed is not None:
            raise self._cluster_changed
        self._forks = self._transport.forks
        timeout = self._transport.timeout_seconds
        give_up_at = self._call_clock() + timeout
        reasons: dict[str, str] = {}
        while not self.closed:
            seconds = give_up_at - self._call_clock()
            if seconds <= 0:
                message = f"no endpoint accepted the watch ({_format_reasons(reasons)})"
                message += f"; resume from revision {self.next_revision}"
                raise KvError(Code.UNAVAILABLE, message, retryable=True)
            if until is not None and (seconds := min(seconds, until - self._clock())) <= 0:
                return
            deadline = self._call_clock() + seconds
            lacks_quorum = await self._try_endpoints(deadline, reasons)
            if self._connection is not None:
                self._has_opened = True
                self.status.report(None)
                return
            if lacks_quorum or self._seen_revision > 0:
                self._report_stale(reasons)
            if not self.closed:
                pause = self._transport.jitter(PAUSE_SECONDS_MAX)
                await self._pause(max(min(pause, deadline - self._call_clock()), 0))
            if lacks_quorum:
                give_up_at = self._call_clock() + timeout

    async def _try_endpoints(self, deadline: float, reasons: dict[str, str]) -> bool:
        """Try each endpoint until a stream is open. Return whether one lacked a quorum."""
        self._transport.refresh(after_failure=bool(reasons))
        endpoints = self._transport.order.starting_at(self._endpoint)
        lacks_quorum = False
        for offset, endpoint in enumerate(endpoints):
            # Split the time evenly: a frozen member accepts connections but never responds.
            seconds = (deadline - self._call_clock()) / (len(endpoints) - offset)
            if self.status.error is None:
                seconds = min(seconds, CHECK_TIMEOUT_SECONDS)
            if seconds <= 0 or self.closed:
                break
            try:
                await self._open_as_user(endpoint, seconds)
            except (OSError, StreamLost) as error:
                alert = self._connection.tls_alert() if self._connection is not None else None
                reasons[endpoint.url] = describe_error(alert or error)
                self._drop()
                lacks_quorum = lacks_quorum or isinstance(error, NoQuorum)
                if isinstance(error, TimeoutError | StreamSilent | MemberUnhealthy):
                    self._report_stale(reasons)
            except BaseException as error:
                self._drop()
                if not (isinstance(error, KvError) and is_from_learner(error) and endpoints[1:]):
                    raise
                reasons[endpoint.url] = error.message
            else:
                self._endpoint = endpoint
                break
        return lacks_quorum

    async def _open_as_user(self, endpoint: Any, seconds: float) -> None:
        """Open a stream, with a new token if the member rejects the current one."""
        token = await self._token()
        try:
            await self._open_on(endpoint, token, seconds)
        except KvError as error:
            self._drop()
            if self._transport.login is None or not is_stale_token(error):
                raise
            await self._open_on(endpoint, await self._token(stale=token), seconds)

    async def _token(self, stale: str | None = None) -> str:
        try:
            return await self._transport.obtain_token(stale)
        except KvError as error:
            if not is_transient(error):
                raise
            if isinstance(error, UnreachableError):
                if self._seen_revision > 0:
                    self.status.report(error)
                raise
            # Logging in needs a leader.
            raise NoQuorum(error.message) from error

    async def _open_on(self, endpoint: Any, token: str, seconds: float) -> None:
        request = msgspec.structs.replace(self._request, start_revision=self.next_revision)
        body = json_codec.encode(WatchRequest(create_request=request))
        deadline = self._call_clock() + seconds
        try:
            header = await self._create(endpoint, body, token, seconds)
        except OSError, StreamLost:
            if not self.closed:
                endpoint.abandon(endpoint.ip)
            raise
        await self._verify(endpoint, header, max(deadline - self._call_clock(), seconds / 4))
        if not self.next_revision and header.revision:
            self.next_revision = header.revision + 1

    async def _verify(self, endpoint: Any, header: ResponseHeader, seconds: float) -> None:
        """Check that a new stream comes from a current member of the cluster being followed."""
        if self.cluster_id and header.cluster_id not in (0, self.cluster_id):
            self._fail(f"ID changed from {self.cluster_id:x} to {header.cluster_id:x}")
        # A lower revision alone proves nothing: the member may be lagging.
        is_behind = 0 < header.revision < self._seen_revision
        is_due = self._clock() - self._checked_at >= CHECK_INTERVAL_SECONDS
        if is_behind or (is_due and self._has_opened) or self.status.error is not None:
            try:
                header = await check_member(self._transport, endpoint, self._request.key, seconds)
            except UnhealthyMemberError as error:
                raise NoQuorum(str(error)) from error
            self._checked_at = self._clock()
            if header.revision < self._seen_revision:
                self._fail(f"revision dropped from {self._seen_revision} to {header.revision}")
        self.cluster_id = self.cluster_id or header.cluster_id
        self._seen_revision = max(self._seen_revision, header.revision)

    def _fail(self, evidence: str) -> NoReturn:
        # Keep the error, because the new cluster's revision may pass the old one before a retry.
        self._cluster_changed = ClusterChangedError(evidence)
        self.status.report(self._cluster_changed)
        raise self._cluster_changed

    async def _create(
        self, endpoint: Any, body: bytes, token: str, seconds: float
    ) -> ResponseHeader:
        """Create the watcher on the shared stream or a dedicated one, and return the header."""
        is_shared = self._is_shared and endpoint.unshared_token != token
        if is_shared:
            self._silence_seconds = None
            try:
                shared = SharedConnection(self._transport, endpoint, self._request.key)
                return await self._begin(shared, body, token, seconds)
            except NoWebsocketError:
                self._drop()
            except KvError as error:
                self._drop()
                if not token or not is_stale_token(error):
                    raise
                # If the token is really stale, the dedicated stream is rejected too.
        self._silence_seconds = self._idle_seconds
        connection = await self._transport.dial(endpoint, seconds)
        header = await self._begin(connection, body + ASK_PROGRESS, token, seconds)
        if is_shared:
            endpoint.unshared_token = token
        return header

    async def _begin(
        self, connection: Connection, body: bytes, token: str, seconds: float
    ) -> ResponseHeader:
        """Send the request, and wait until the watcher exists."""
        self._connection = connection
        if self.closed:
            # close() ran concurrently, before there was a connection to close.
            raise StreamLost("closed")
        self._caught_up = 0
        connection.allow(seconds)
        await connection.send(
            json_codec.path_of(calls.WATCH), body, headers(token) | REQUIRE_LEADER
        )
        # The response head arrives only with the first message.
        status = await connection.status()
        if status != http.HTTPStatus.OK:
            raise _loss_or_error(error_from_response(status, await connection.read(), safe=True))
        created = await self._receive()
        if not created.created:
            raise StreamLost("the first response did not confirm the watch")
        connection.allow(self._silence_seconds)
        return created.header or ResponseHeader()

    async def _receive(self, until: float | None = None) -> WatchResponse:
        """Read and parse the next line of the stream.

        Raises:
            StreamLost: The stream ended, broke or timed out.
            KvError: The server canceled the watch.
        """
        connection = self._connection
        if connection is None:
            raise StreamLost("closed")
        if until is not None:
            remaining = max(until - self._clock(), 0.001)
            connection.allow(min(remaining, self._silence_seconds or remaining))
        try:
            line = await connection.line(LINE_BYTES_MAX)
        except TimeoutError as error:
            # Some etcd versions report progress before sending the events, so trust it only now.
            self.next_revision = max(self.next_revision, self._caught_up)
            raise StreamSilent(describe_error(error)) from error
        except UnhealthyMemberError as error:
            raise MemberUnhealthy(str(error)) from error
        except OSError as error:
            raise StreamLost(describe_error(error)) from error
        if not line.endswith(b"\n"):
            raise StreamLost("the stream ended")
        return _parse_line(line)


def _parse_line(line: bytes) -> WatchResponse:
    try:
        content: Any = msgspec.json.decode(line)
        if "error" in content:
            raise _stream_error(content["error"])
        response = json_codec.from_object(WatchResponse, content["result"])
    except (msgspec.DecodeError, ValueError, TypeError, KeyError, AttributeError) as error:
        raise KvError(Code.INTERNAL, f"malformed watch response: {error}") from error
    if response.canceled:
        if response.compact_revision:
            kind = ErrorKind.COMPACTED
            raise WatchCanceledError(
                kind.code,
                f"{kind.message}; the oldest available revision is {response.compact_revision}",
                response.compact_revision,
            )
        reason = error_of_reason(response.cancel_reason or "canceled", Code.CANCELED)
        raise WatchCanceledError(reason.code, reason.message, 0)
    return response


def _stream_error(content: Any) -> Exception:
    code = Code(int(content.get("code", content.get("grpc_code", Code.UNKNOWN))))
    return _loss_or_error(error_for(code, str(content.get("message", "")), safe=True))


def _loss_or_error(error: KvError) -> Exception:
    """Return a ``StreamLost`` if another member can continue the watch, or else the error."""
    if ErrorKind.NO_LEADER.matches(error):
        return NoQuorum(error.message)
    return StreamLost(error.message) if is_transient(error) else error


def _format_reasons(reasons: dict[str, str]) -> str:
    return "; ".join(f"{url}: {reason}" for url, reason in reasons.items())
