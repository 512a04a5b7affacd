"""The Watch service, which adds authorization and response headers to the hub's streams."""

import logging
from collections import deque
from collections.abc import Callable
from functools import partial

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.node.status import NodeStatus
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext, Reply, nothing
from kvstore.member.rpc.credentials.authorization import Authorizer
from kvstore.shared.runtime.throttled_log import ThrottledLog
from kvstore.store.auth.authorize import ANONYMOUS, Identity, authorize
from kvstore.store.watch.hub import WatchHub
from kvstore.store.watch.stream import TOO_MANY_WATCHERS
from kvstore.store.watch.watcher import Watcher
from kvstore.types import ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse
from kvstore.util.cycles import copy_of
from kvstore.util.time_slicing import Budget
from raft.types import NO_NODE

log = logging.getLogger("kvstore.api")

LEADERLESS_ELECTIONS = 3
"""A stream that requires a leader ends after this many election timeouts without one."""

WATCHERS_BETWEEN_CHECKS = 64
EXPIRY_CHECK_SECONDS = 1.0
"""How soon an idle stream ends after its credential. No event is delivered in between."""
AUTH_ENABLED = "kvstore: authentication has been enabled; log in and resume the watch"

type Admit = Callable[
    [WatchCreateRequest, Callable[[KvError], None], Callable[[Identity], None]], None
]
"""Authorizes a watch, calling the first callback with an error or the second with the identity."""


class TooManyStreamsError(KvError):
    """The member has its maximum number of watch streams, and has logged that."""


class ServiceWatch:
    """One client's watch stream.

    The stream is pull-based: call ``take`` again after writing its last result, or after
    ``on_ready`` fires. A slow client therefore holds a cursor, not a queue.

    Watching a range requires read permission. After an auth change, no event is delivered until the
    permissions have been checked again. The stream ends with the caller's credential.

    Args:
        admit: Authorizes each new watcher while authentication is enabled.
        on_ready: Called when ``take`` has something to return again.
        on_close: Called once when the stream closes.
        warnings: Logs rejected watchers.
    """

    __slots__ = (
        "_admit",
        "_admitting",
        "_authorizer",
        "_caller",
        "_check_login",
        "_checked_revision",
        "_closed",
        "_failure",
        "_hub",
        "_on_close",
        "_on_ready",
        "_predates_auth",
        "_requests",
        "_service",
        "_stream",
        "_unchecked",
        "_user",
        "_user_revision",
        "_view",
        "_warnings",
        "_working",
    )

    def __init__(
        self,
        view: NodeStatus,
        hub: WatchHub,
        authorizer: Authorizer,
        caller: CallContext,
        admit: Admit,
        on_ready: Callable[[], None],
        on_close: Callable[[ServiceWatch], None],
        warnings: ThrottledLog,
    ) -> None:
        self._warnings = warnings
        self._view = view
        self._hub = hub
        self._authorizer = authorizer
        self._caller = caller
        self._admit = admit
        self._on_ready = on_ready
        self._on_close = on_close
        self._stream = hub.open_stream(on_ready)
        self._user = ""
        self._user_revision = 0
        self._check_login: Callable[[], object] = nothing
        self._service: Identity | None = None
        self._predates_auth = not authorizer.is_active
        """Whether the stream has been served without authentication since its last check."""
        self._requests: deque[WatchRequest] = deque()
        self._admitting = False
        self._working = False
        self._checked_revision = 0
        self._unchecked: list[Watcher] = []
        self._failure: KvError | None = None
        self._closed = False

    @property
    def wants_leader(self) -> bool:
        """Whether the client prefers an error to waiting when there is no leader."""
        return self._caller.has_leader

    def has_expired(self, unix_time: float) -> bool:
        """Return whether this is a service's stream whose credential has expired."""
        return self._service is not None and 0 < self._service.expires_at <= unix_time

    # --- client requests --------------------------------------------------------------------------

    def request(self, request: WatchRequest) -> None:
        """Submit a create, cancel or progress request. ``take`` returns the response.

        Raises:
            KvError: TOO_MANY_REQUESTS: the client keeps sending without reading responses.
        """
        if not self._requests and not self._needs_authorization(request):
            self._stream.request(request)
            return
        # Keep the order, even while the first request waits for authorization.
        if len(self._requests) >= self._hub.limits.control_responses_max:
            raise ErrorKind.TOO_MANY_REQUESTS.error()
        self._requests.append(request)
        self._work()

    def _needs_authorization(self, request: WatchRequest) -> bool:
        return self._authorizer.is_active and request.create_request is not None

    def _work(self) -> None:
        if self._working:
            return
        self._working = True
        while self._requests and not self._admitting and not self._closed:
            request = self._requests[0]
            create = request.create_request
            if create is None or not self._needs_authorization(request):
                self._requests.popleft()
                self._submit(request)
            elif self._authorizer.revocations.pending:
                # A client treats a rejection as final, so wait until ``wake`` resumes us.
                break
            else:
                self._admitting = True
                self._admit(create, self._rejected, self._admitted)
        self._working = False

    def _rejected(self, error: KvError) -> None:
        if error.retryable:
            # A client treats a rejected watcher as final, but resumes a failed stream elsewhere.
            self.fail(error)
            return
        self._admitting = False
        if not self._closed:
            self._requests.popleft()
            self._stream.reject(rpc_text(error))
            self._work()

    def _admitted(self, identity: Identity) -> None:
        self._admitting = False
        if not self._closed:
            auth = self._view.machine.auth
            if self._user and not auth.is_since(self._user, self._user_revision):
                # The user was deleted and re-created, so cancel the former user's watchers.
                for watcher in self._stream.open_watchers():
                    self._stream.revoke(watcher, rpc_text(ErrorKind.USER_EMPTY.error()))
                self._user = ""
            if identity.is_service:
                self._service = identity
            elif self._user != identity.user:
                self._user = identity.user
                self._user_revision = identity.revision
                self._check_login = self._authorizer.credential_check(self._caller, identity)
            self._submit(self._requests.popleft())
            self._work()

    def _submit(self, request: WatchRequest) -> None:
        try:
            self._stream.request(request)
        except KvError as error:
            self.fail(error)

    # --- member events ----------------------------------------------------------------------------

    def wake(self) -> None:
        """Resume after an auth change. The next ``take`` checks permissions again."""
        self._work()
        self._on_ready()

    def fail(self, error: KvError) -> None:
        """End the stream: the next ``take`` raises this error."""
        self._failure = error
        self._on_ready()

    # --- responses --------------------------------------------------------------------------------

    def take(self, budget: Budget, bytes_max: int) -> list[WatchResponse]:
        """Return the next responses, up to about ``bytes_max`` bytes and one slice of work.

        Raises:
            KvError: The stream has ended, for example because it requires a leader and there is
                none, or because the client sent too many requests.
        """
        if self._failure is not None:
            raise copy_of(self._failure)
        view, revocations = self._view, self._authorizer.revocations
        if revocations.pending:
            # ``wake`` is called once the caller's permissions are known.
            return []
        if not view.machine.auth.enabled:
            self._predates_auth = True
        elif not self._reauthorize(budget):
            # Deliver nothing until every watcher has been checked.
            self._on_ready()
            return []
        responses = self._stream.take(budget, bytes_max)
        identity, term = view.identity, view.raft.term
        for response in responses:
            revision = response.header.revision if response.header is not None else 0
            response.header = ResponseHeader(
                identity.cluster_id, identity.member_id, revision, term
            )
            if response.cancel_reason == TOO_MANY_WATCHERS:
                self._log_watcher_limit()
        return responses

    def _log_watcher_limit(self) -> None:
        limits = self._hub.limits
        self._warnings.warn(
            "watchers",
            f"rejected a watcher: --max-watchers-per-stream allows "
            f"{limits.watchers_per_stream_max}, and a member allows {limits.watchers_max} in total",
        )

    def _reauthorize(self, budget: Budget) -> bool:
        """Cancel watchers that lost permission. Return False if some remain to be checked."""
        machine = self._view.machine
        auth = machine.auth
        if self._predates_auth:
            if self._identity(auth.revision) == ANONYMOUS:
                # A client cannot get a token while authentication is disabled. It treats a canceled
                # watcher as final, but logs in and resumes after an unavailable stream.
                raise KvError(Code.UNAVAILABLE, AUTH_ENABLED, retryable=True)
            self._predates_auth = False
        if self._service is not None:
            # This raises, and so ends the stream, if the credential is revoked or has expired.
            self._service = self._authorizer.identify(self._caller, auth.revision)
        elif auth.is_since(self._user, self._user_revision):
            # A deleted user's watchers are canceled below instead.
            self._check_login()
        unchecked = self._unchecked
        if auth.revision != self._checked_revision:
            self._checked_revision = auth.revision
            unchecked = self._unchecked = self._stream.open_watchers()
        if not unchecked:
            return True
        identity = self._identity(auth.revision)
        while unchecked:
            watcher = unchecked.pop()
            try:
                authorize(
                    auth,
                    identity,
                    WatchCreateRequest(watcher.key, watcher.range_end),
                    machine.lessor,
                )
            except KvError as error:
                self._stream.revoke(watcher, rpc_text(error))
            if not len(unchecked) % WATCHERS_BETWEEN_CHECKS and budget.spent():
                break
        return not unchecked

    def _identity(self, revision: int) -> Identity:
        """Return the caller's identity at the current revision, without rechecking its token."""
        if self._service is not None:
            return self._service
        if self._user:
            # A re-created user with the same name is a different user.
            same = self._view.machine.auth.is_since(self._user, self._user_revision)
            return Identity(self._user, revision) if same else ANONYMOUS
        # The watchers were created while authentication was disabled.
        try:
            identity = self._authorizer.identify(self._caller, revision)
        except KvError:
            return ANONYMOUS
        if identity.is_service:
            self._service = identity
        return Identity(identity.user, revision) if identity.user else ANONYMOUS

    def close(self) -> None:
        """Close the stream and all its watchers."""
        if not self._closed:
            self._closed = True
            self._requests.clear()
            self._unchecked = []
            self._stream.close()
            self._on_close(self)


class WatchGuard:
    """A member's open streams, which it notifies of auth changes, leader loss and progress."""

    def __init__(
        self,
        view: NodeStatus,
        hub: WatchHub,
        authorizer: Authorizer,
        *,
        election_seconds: float,
        progress_seconds: float,
    ) -> None:
        self._view = view
        self._hub = hub
        self._authorizer = authorizer
        self._leaderless_seconds_max = LEADERLESS_ELECTIONS * election_seconds
        self._progress_seconds = progress_seconds
        self._next_progress = view.loop.time() + progress_seconds
        self._open: dict[ServiceWatch, None] = {}
        self._leaderless: dict[object, Callable[[KvError], None]] = {}
        """The callbacks of the non-watch streams that also end when the leader is lost."""
        self._seen = (False, 0)
        self._leaderless_since: float | None = None
        self._next_expiry_check = 0.0
        self._warnings = ThrottledLog(log, view.loop.time)
        view.on_tick(self._tick)
        authorizer.issuers.on_keys_changed.append(self._wake_all)
        authorizer.revocations.on_settled.append(self._wake_all)

    def open(self, caller: CallContext, admit: Admit, on_ready: Callable[[], None]) -> ServiceWatch:
        """Open a watch stream.

        Raises:
            KvError: There are too many streams.
        """
        view, hub, warnings = self._view, self._hub, self._warnings
        try:
            watch = ServiceWatch(
                view, hub, self._authorizer, caller, admit, on_ready, self._forget, warnings
            )
        except KvError as error:
            # Lock waiters and event streams hide this error from the server's own log.
            hint = f"--max-watch-streams allows {hub.limits.streams_max} watches and lock waiters"
            warnings.warn("streams", f"rejected a watch stream: {hint}")
            raise TooManyStreamsError(
                error.code, error.message, retryable=error.retryable, hint=hint
            ) from None
        self._open[watch] = None
        return watch

    def when_leaderless(self, lost: Callable[[KvError], None]) -> Callable[[], None]:
        """Call ``lost`` with NO_LEADER once there has been no leader for too long.

        Returns:
            An idempotent callback that unsubscribes.
        """
        key = object()
        self._leaderless[key] = lost

        def unsubscribe() -> None:
            self._leaderless.pop(key, None)

        return unsubscribe

    def _forget(self, watch: ServiceWatch) -> None:
        self._open.pop(watch, None)

    def _wake_all(self) -> None:
        for watch in list(self._open):
            watch.wake()

    def _tick(self, now: float) -> None:
        if now >= self._next_progress:
            self._next_progress = now + self._progress_seconds
            self._hub.progress_tick()
        auth = self._view.machine.auth
        users = (auth.enabled, auth.revision)
        if users != self._seen:
            self._seen = users
            self._wake_all()
        has_services = auth.services.tokens or auth.services.issuers
        if has_services and auth.enabled and now >= self._next_expiry_check:
            self._next_expiry_check = now + EXPIRY_CHECK_SECONDS
            unix_time = self._authorizer.wall_clock()
            for watch in [watch for watch in self._open if watch.has_expired(unix_time)]:
                watch.wake()
        if self._view.is_out_of_space:
            # This member has a leader but is not applying entries, so streams would go stale.
            self._end_streams(list(self._open), ErrorKind.DISK_FULL)
        elif self._view.is_stale or self._view.is_stalled:
            self._end_streams(list(self._open), ErrorKind.NOT_CAUGHT_UP)
        if self._view.leader != NO_NODE:
            self._leaderless_since = None
            return
        if self._leaderless_since is None:
            self._leaderless_since = now
        if now - self._leaderless_since >= self._leaderless_seconds_max:
            watches = [watch for watch in self._open if watch.wants_leader]
            self._end_streams(watches, ErrorKind.NO_LEADER)

    def _end_streams(self, watches: list[ServiceWatch], reason: ErrorKind) -> None:
        """End these watches, and all other streams that require a leader."""
        for watch in watches:
            watch.fail(reason.error())
        waiting = list(self._leaderless.values())
        self._leaderless.clear()
        for lost in waiting:
            lost(reason.error())


class WatchHandlers:
    """Handlers for the Watch service, and leader-loss notification for other streams."""

    def __init__(self, backend: Backend, watches: WatchGuard) -> None:
        self._backend = backend
        self._watches = watches

    def new_budget(self) -> Budget:
        """Create a time-slice budget for a stream."""
        return self._backend.round_robin.new_budget()

    def when_leaderless(self, lost: Callable[[KvError], None]) -> Callable[[], None]:
        """Call ``lost`` with NO_LEADER once there has been no leader for three election timeouts.

        This is for non-watch streams that require a leader. ``lost`` is called at most once, and
        immediately if there is no leader now.

        Returns:
            An idempotent callback that unsubscribes.
        """
        if self._backend.driver.is_leaderless:
            lost(ErrorKind.NO_LEADER.error())
            return nothing
        return self._watches.when_leaderless(lost)

    def catch_up(self, caller: CallContext, reply: Reply[None]) -> None:
        """Reply once this member's watches have every write acknowledged before now.

        A long poll needs this before it reports that nothing has changed. No caller is waiting for
        such a report, so the polls that end together share a quorum round.
        """
        backend = self._backend
        current = partial(self._wait_for_permissions, backend.deadline(caller), reply)
        backend.renewal_batches.add(lambda _: backend.read(caller, reply, current))

    def _wait_for_permissions(self, deadline: float, reply: Reply[None]) -> None:
        """Reply once watches deliver changes again, which they do not just after a handover."""
        backend, revocations = self._backend, self._backend.authorizer.revocations

        def waited(error: KvError | None) -> None:
            unknown = ErrorKind.RIGHTS_UNKNOWN.error()
            has_time = backend.loop.time() < deadline and not backend.view.is_leaderless
            if not revocations.pending:
                reply(None)
            elif error == unknown and has_time:
                # Each wait ends after an election timeout.
                self._wait_for_permissions(deadline, reply)
            else:
                reply(error or unknown)

        if revocations.pending:
            revocations.wait(waited, deadline)
        else:
            reply(None)

    def open_watch(self, caller: CallContext, on_ready: Callable[[], None]) -> ServiceWatch:
        """Open a watch stream.

        ``on_ready`` is called when new responses are available after ``take`` returned none.

        Raises:
            KvError: There are too many streams, or the caller requires a leader and there is none.
        """
        rejection: list[KvError] = []
        if self._backend.reject_if_unavailable(caller, rejection.append):
            raise rejection[0]
        if self._backend.view.is_stale or self._backend.view.is_stalled:
            raise ErrorKind.NOT_CAUGHT_UP.error()

        def admit(
            request: WatchCreateRequest,
            reply: Callable[[KvError], None],
            then: Callable[[Identity], None],
        ) -> None:
            self._backend.admit(request, caller, reply, then)

        return self._watches.open(caller, admit, on_ready)


def rpc_text(error: KvError) -> str:
    """Format an error as etcd does in a watch response."""
    name = "".join(part.title() for part in error.code.name.split("_"))
    return f"rpc error: code = {name} desc = {error.message}"
