"""Authentication and authorization of callers."""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from kvstore.errors import UNCONFIRMED_HINT, ErrorKind, KvError
from kvstore.health.models import TokenExpiry
from kvstore.member.node.auth_worker import AuthWorker
from kvstore.member.node.login_queue import Login
from kvstore.member.node.replication.reads import Reads
from kvstore.member.node.revocations import Revocations
from kvstore.member.node.status import NodeStatus
from kvstore.member.rpc.context import CallContext, Reply, nothing
from kvstore.member.rpc.credentials.failed_logins import FailedLogins
from kvstore.member.rpc.credentials.issuers import IssuerVerifier, KeysUnavailableError
from kvstore.member.rpc.credentials.tokens import PREFIX, ServiceTokens, invalid, is_token
from kvstore.store.auth.authorize import ANONYMOUS, SYSTEM, Identity, authorize
from kvstore.store.auth.identity import SEPARATOR
from kvstore.store.auth.simple_tokens import SimpleTokens
from kvstore.types import (
    NO_LOGIN_HINT,
    LeaseLeasesRequest,
    MemberListRequest,
    Record,
    StatusRequest,
    decode_password_header,
)

if TYPE_CHECKING:
    # Importing the JWT library adds a tenth to startup time, and few nodes need it.
    from kvstore.store.auth.jwt import JwtTokens

RECHECK_SECONDS_MAX = 1.0
"""How long a diagnostic request waits for current state before its rejection is confirmed.

Other requests wait until their deadline, because a slow link delays a new token by several seconds.
"""

LOGIN_WAIT_SHARE_MAX = 0.75
"""How much of its caller's timeout a login may wait. The check and the token need the rest."""

_UNCHECKED = ErrorKind.TOO_MANY_REQUESTS.error()
_OUTDATED = ErrorKind.AUTH_OLD_REVISION.error()
STALE = (_OUTDATED, ErrorKind.USER_EMPTY.error())
"""The errors that apply returns for an outdated or unknown identity."""

UNKNOWN_USER = (ErrorKind.USER_EMPTY.error(), ErrorKind.INVALID_AUTH_TOKEN.error())
DIAGNOSTIC = (StatusRequest, MemberListRequest, LeaseLeasesRequest)
"""Requests that are served without a login while there is no leader.

Nobody can log in then, and operators need to diagnose the problem. A cluster that began with
authentication enabled requires a password instead. Others serve anyone, as etcd 3.5 always does.
"""


class AuthorContext(CallContext, frozen=True, gc=False):
    """A call that the leader makes for the author of a rollout. No protocol can produce one."""

    principal: str = ""


def _as_user(identity: Identity) -> Identity:
    """Return the identity of a login or certificate, unless it names a service's principal."""
    if SEPARATOR in identity.user:
        raise invalid("A user name cannot contain a NUL character.")
    return identity


class Authorizer:
    """Checks callers against this member's applied users, roles and permissions.

    Args:
        revocations: Tracks whether a permission may have been revoked elsewhere.
        tokens: Verifies login tokens.
        service_tokens: Verifies service tokens.
        issuers: Verifies the JWTs of trusted issuers.
        worker: Checks passwords.
        wall_clock: Returns Unix time.
        client_cert_auth: Whether ``--client-cert-auth`` is set.
    """

    def __init__(
        self,
        view: NodeStatus,
        reads: Reads,
        revocations: Revocations,
        tokens: SimpleTokens | JwtTokens,
        service_tokens: ServiceTokens,
        issuers: IssuerVerifier,
        worker: AuthWorker,
        wall_clock: Callable[[], float],
        *,
        client_cert_auth: bool,
    ) -> None:
        self._view = view
        self._reads = reads
        self._worker = worker
        self._client_cert_auth = client_cert_auth
        self.revocations = revocations
        self.tokens = tokens
        self.service_tokens = service_tokens
        self.issuers = issuers
        self.wall_clock = wall_clock
        self.failed_logins = FailedLogins(view.loop)
        self.issuers.on_sign_in_rejected.append(
            lambda name, caller, _: self.failed_logins.record(name, caller.address)
        )
        self.sessions = issuers.sessions

    @property
    def is_active(self) -> bool:
        """Whether authentication is enabled, or may just have been."""
        return self._view.machine.auth.enabled or self.revocations.pending

    def identify(self, caller: CallContext, revision: int) -> Identity:
        """Identify a caller by token or, without one, by client certificate.

        As in etcd, a valid certificate does not make up for an invalid token.

        Args:
            caller: The caller and its credentials.
            revision: The current auth revision.

        Raises:
            KvError: The token is invalid.
        """
        token = caller.token
        if token is not None:
            auth = self._view.machine.auth
            if auth.services.tokens and token.startswith(PREFIX):
                return self.service_tokens.identify(token, auth.services, revision)
            if auth.services.issuers and (identity := self.issuers.cached(token, revision)):
                return identity
            try:
                user = self.sessions.user_of(token, auth)
                if user is not None:
                    return _as_user(Identity(user, revision))
                identity = self.tokens.identify(token, revision)
                # Calls that involve no key accept a signed token of any auth revision.
                is_signed = type(self.tokens) is not SimpleTokens
                if is_signed and identity.revision < auth.password_revision(identity.user):
                    raise ErrorKind.AUTH_OLD_REVISION.error()
                return _as_user(identity)
            except KvError as error:
                if token.startswith(PREFIX):
                    return self.service_tokens.identify(token, auth.services, revision)
                if not auth.services.issuers or token.count(".") != 2 or error == _OUTDATED:
                    raise
            return self.issuers.identify(token, revision)
        if caller.common_name and self._client_cert_auth:
            return _as_user(Identity(caller.common_name, revision))
        if type(caller) is AuthorContext:
            return Identity(caller.principal, revision)
        return ANONYMOUS

    def when_verifiable(self, token: str | None, then: Callable[[], None]) -> None:
        """Call ``then``, but first wait for a key fetch if the token is a JWT that needs one."""
        try:
            self.identify(CallContext(token), 0)
        except KeysUnavailableError as error:
            self.issuers.wait_for_keys(error.issuer, then)
            return
        except KvError:
            # The caller reports this when it authorizes the request.
            pass
        then()

    def credential_check(self, caller: CallContext, identity: Identity) -> Callable[[], object]:
        """Return a check that raises ``KvError`` once an admitted caller's credential has ended.

        As in etcd, a stream outlives the TTL of a login token. It ends with the password or the
        console session behind that token. A client certificate depends on neither.
        """
        if identity.is_service:
            return partial(self.identify, caller, 0)
        token, account = caller.token, self._view.machine.auth.user(identity.user)
        if token is None or account is None:
            return nothing

        def check() -> None:
            auth = self._view.machine.auth
            current = auth.user(account.name)
            if current is None or current.hashed_password != account.hashed_password:
                raise invalid("The user was deleted, or their password has changed.")
            self.sessions.user_of(token, auth)

        return check

    def stream_check(self, request: Record, caller: CallContext) -> Callable[[], None]:
        """Return a check that raises ``KvError`` once an admitted caller has lost access.

        Raises:
            KvError: The caller has already lost it.
        """
        identity = self.authorize(request, caller)
        check_credential = self.credential_check(caller, identity)

        def check() -> None:
            machine = self._view.machine
            if machine.auth.enabled:
                check_credential()
                current = Identity(identity.user, machine.auth.revision)
                if identity.is_service:
                    current = self.identify(caller, current.revision)
                authorize(machine.auth, current, request, machine.lessor)

        return check

    def authorize(self, request: Record, caller: CallContext) -> Identity:
        """Identify the caller, check the request against its permissions, and return it.

        Raises:
            KvError: The caller is unauthenticated or lacks permission.
        """
        machine = self._view.machine
        auth = machine.auth
        if not auth.enabled:
            return ANONYMOUS
        identity = self.identify(caller, auth.revision)
        authorize(auth, identity, request, machine.lessor)
        return identity

    def admit(
        self,
        request: Record,
        caller: CallContext,
        deadline: float,
        reply: Reply[Any],
        then: Callable[[Identity], None],
    ) -> None:
        """Call ``then`` with the caller's identity if authorized, or ``reply`` with the error."""
        if self.revocations.pending and not isinstance(request, StatusRequest):
            settled = partial(self._admit_settled, request, caller, deadline, reply, then)
            self.revocations.wait(settled, deadline)
        else:
            self._admit_settled(request, caller, deadline, reply, then, None)

    def _admit_settled(
        self,
        request: Record,
        caller: CallContext,
        deadline: float,
        reply: Reply[Any],
        then: Callable[[Identity], None],
        error: KvError | None,
    ) -> None:
        if error is not None:
            reply(error)
            return
        try:
            identity = self.authorize(request, caller)
        except KvError as rejection:
            self.recheck(rejection, request, caller, deadline, reply, then)
            return
        then(identity)

    def recheck(
        self,
        rejection: KvError,
        request: Record,
        caller: CallContext,
        deadline: float,
        reply: Reply[Any],
        then: Callable[[Identity], None],
    ) -> None:
        """Confirm a rejection against up-to-date state before returning it.

        Another member may just have issued the token or granted the permission, so catch up with a
        linearizable read and check again. If that fails, send the caller to another member.
        """
        is_diagnostic = isinstance(request, DIAGNOSTIC)
        recheck_deadline = self._view.now() + RECHECK_SECONDS_MAX if is_diagnostic else deadline

        def conclude() -> None:
            if rejection not in UNKNOWN_USER or not is_diagnostic:
                reply(self._unconfirmed(rejection, caller))
            elif not self._view.identity.root_hash:
                then(ANONYMOUS)
            elif (caller.token or "").startswith(PREFIX):
                reply(self._unconfirmed(rejection, caller))
            else:
                self._admit_by_password(rejection, request, caller, reply, then)

        def current(error: KvError | None) -> None:
            if error == ErrorKind.TIMEOUT.error() and recheck_deadline <= deadline:
                conclude()
            elif error is not None:
                # A caller must not make the leader look lost with a short timeout or a flood.
                reply(self._unconfirmed(rejection, caller))
            elif self._view.machine.auth.services.issuers:
                self.when_verifiable(caller.token, decide)
            else:
                decide()

        def decide() -> None:
            try:
                identity = self.authorize(request, caller)
            except KvError as final:
                if is_diagnostic and final in UNKNOWN_USER and self._view.commit_error:
                    # A login would have to commit.
                    self._admit_by_password(final, request, caller, reply, then)
                elif self._view.is_leaderless:
                    reply(self._unconfirmed(final, caller))
                else:
                    reply(final)
                return
            then(identity)

        if isinstance(rejection, KeysUnavailableError) and self._view.is_leaderless:
            self.issuers.wait_for_keys(rejection.issuer, decide)
        elif self._view.is_leaderless or self._view.is_stalled:
            conclude()
        else:
            self._reads.submit(current, min(recheck_deadline, deadline))

    def _unconfirmed(self, rejection: KvError, caller: CallContext) -> KvError:
        """Replace a rejection that newer state might reverse with an error that clients retry.

        NO_LEADER would not do: etcd's Go client ends a watch on it instead of resuming elsewhere.
        """
        is_anonymous = caller.token is None and not (caller.common_name and self._client_cert_auth)
        if is_anonymous or rejection.retryable:
            return rejection
        error = ErrorKind.RIGHTS_UNKNOWN.error()
        error.hint = UNCONFIRMED_HINT
        return error

    def _admit_by_password(
        self,
        rejection: KvError,
        request: Record,
        caller: CallContext,
        reply: Reply[Any],
        then: Callable[[Identity], None],
    ) -> None:
        """Admit one request by the password in its header, which needs no leader."""
        login = decode_password_header(caller.token)
        if login is None:
            hint = f"{rejection.hint} {NO_LOGIN_HINT}".lstrip()
            reply(KvError(rejection.code, rejection.message, hint=hint))
            return
        if is_token(login.password):
            service = CallContext(login.password)
            self._admit_settled(request, service, self._view.now(), reply, then, None)
            return
        revision = self._view.machine.auth.revision

        def checked(is_valid: bool | KvError) -> None:
            machine, identity = self._view.machine, Identity(login.name, revision)
            try:
                if isinstance(is_valid, KvError):
                    raise is_valid
                if not is_valid:
                    failed = ErrorKind.AUTH_FAILED.error()
                    failed.hint = "This member cannot commit, and uses its last known passwords."
                    raise failed
                if machine.auth.revision != revision:
                    raise ErrorKind.AUTH_OLD_REVISION.error()
                authorize(machine.auth, identity, request, machine.lessor)
            except KvError as error:
                reply(error)
                return
            then(identity)

        self.check_password(login.name, login.password, caller, checked)

    def check_password(
        self, name: str, password: str, caller: CallContext, reply: Reply[bool]
    ) -> Login:
        """Reply with whether a password is correct. A wrong one is logged, counted and slowed.

        One that leaves the queue unchecked is counted too, since it may be a guess.

        Returns:
            The check, which ``AuthWorker.abandon`` cancels.
        """

        def checked(is_valid: bool | KvError) -> None:
            if is_valid is False:
                self.failed_logins.reject(name, caller, lambda: reply(is_valid))
                return
            if is_valid == _UNCHECKED:
                self.failed_logins.record_abandoned(name, caller.address)
            reply(is_valid)

        user = self._view.machine.auth.user(name)
        hashed = None if user is None or user.no_password else user.hashed_password
        seconds = self._view.timeout_seconds
        if caller.timeout_seconds is not None:
            seconds = min(seconds, caller.timeout_seconds * LOGIN_WAIT_SHARE_MAX)
        login = Login(caller.address, name, password, hashed, self._view.now() + seconds, checked)
        self._worker.check(login)
        return login

    def token_expiries(self) -> list[TokenExpiry]:
        """Return the service tokens that are in use and have an expiry, soonest first."""
        return self.service_tokens.expiries(self._view.machine.auth.services)

    def stale_error(self, identity: Identity) -> KvError | None:
        """Return an error if auth changed during a long read, so its result must be withheld."""
        auth = self._view.machine.auth
        has_changed = identity.revision > auth.revision or auth.is_outdated(identity)
        if auth.enabled and (has_changed or self.revocations.is_missing):
            return ErrorKind.AUTH_OLD_REVISION.error()
        if identity.expires_at and identity.expires_at <= self.wall_clock():
            return invalid("The token has expired.")
        return None

    def is_stale(self, identity: Identity, rejection: KvError) -> bool:
        """Return whether apply rejected an identity only because it was outdated."""
        auth = self._view.machine.auth
        return (
            auth.enabled
            and identity.revision < auth.revision
            and identity is not SYSTEM
            and rejection in STALE
        )
