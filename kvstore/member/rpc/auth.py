"""The Auth service: users, roles, permissions and login."""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any
from weakref import ref

import msgspec

from kvstore import types as t
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.node.auth_worker import AuthWorker
from kvstore.member.node.login_queue import Login
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext, Reply, forward_errors
from kvstore.member.rpc.credentials.tokens import is_token
from kvstore.store.auth.authorize import SYSTEM, Identity
from kvstore.store.auth.identity import SEPARATOR, delegated
from kvstore.store.auth.passwords import check_password_length
from kvstore.store.auth.simple_tokens import SimpleTokens
from kvstore.store.auth.store import AuthStore
from kvstore.store.commands import AuthToken, Body, Kind

if TYPE_CHECKING:
    from kvstore.store.auth.jwt import JwtTokens

REVISION_MOVED = ErrorKind.AUTH_OLD_REVISION.error()
_REVEALING_CODES = (Code.FAILED_PRECONDITION, Code.NOT_FOUND)

REVOKING_KINDS = frozenset(
    {
        Kind.AUTH_ENABLE,
        Kind.USER_DELETE,
        Kind.USER_CHANGE_PASSWORD,
        Kind.USER_REVOKE_ROLE,
        Kind.ROLE_DELETE,
        # A grant replaces any permission on the same range, which may have been broader.
        Kind.ROLE_GRANT_PERMISSION,
        Kind.ROLE_REVOKE_PERMISSION,
        Kind.TOKEN_REVOKE,
        Kind.TOKEN_ROTATE,
        Kind.ISSUER_SET,
        Kind.ISSUER_DELETE,
    }
)
"""Commands that can reduce permissions. They are acknowledged only after reaching all members."""


class _LoginCall(msgspec.Struct, weakref=True):
    """One call of ``Authenticate``.

    Attributes:
        deadline: No attempt starts after this time.
        has_left: Whether the caller has disconnected or canceled the call.
        check: The latest password check. The reference is weak, since the check refers to the call.
    """

    request: t.AuthenticateRequest
    caller: CallContext
    reply: Reply[t.AuthenticateResponse]
    deadline: float
    has_left: bool = False
    check: ref[Login] | None = None


class AuthHandlers:
    """Handlers for the Auth service. Changes go through the log, and reads are linearizable.

    Plaintext passwords never leave this class: they are hashed or verified before any proposal.
    """

    def __init__(self, backend: Backend, worker: AuthWorker) -> None:
        self._backend = backend
        self._worker = worker

    # --- enabling and disabling -------------------------------------------------------------------

    def auth_enable(
        self, request: t.AuthEnableRequest, caller: CallContext, reply: Reply[t.AuthEnableResponse]
    ) -> None:
        """Enable authentication."""
        self.change_users(Kind.AUTH_ENABLE, request, caller, reply)

    def auth_disable(
        self,
        request: t.AuthDisableRequest,
        caller: CallContext,
        reply: Reply[t.AuthDisableResponse],
    ) -> None:
        """Disable authentication."""
        self.change_users(Kind.AUTH_DISABLE, request, caller, reply)

    def auth_status(
        self, request: t.AuthStatusRequest, caller: CallContext, reply: Reply[t.AuthStatusResponse]
    ) -> None:
        """Report whether authentication is enabled, its revision, and on request the caller."""

        def response(auth: AuthStore) -> t.AuthStatusResponse:
            status = t.AuthStatusResponse(None, auth.enabled, auth.revision)
            if request.identify and auth.enabled:
                identity = self._backend.authorizer.identify(caller, auth.revision)
                account = auth.account(identity.user)
                status.caller = t.AuthCaller(identity.name, list(account.roles) if account else [])
                if not auth.is_root(identity.user):
                    status.caller.permissions = auth.permissions_of(identity.user)
            return status

        self.read(request, caller, reply, response)

    # --- logging in -------------------------------------------------------------------------------

    def authenticate(
        self,
        request: t.AuthenticateRequest,
        caller: CallContext,
        reply: Reply[t.AuthenticateResponse],
    ) -> Callable[[], None]:
        """Verify a password and issue a token.

        Returns:
            A callback for when the caller leaves, after which no check starts.
        """
        call = _LoginCall(request, caller, reply, self._backend.deadline(caller))
        self._backend.read(caller, reply, partial(self._log_in, call))
        # The caller keeps this callback, and the call refers to the caller.
        return partial(self._abandon, ref(call))

    def _abandon(self, reference: ref[_LoginCall]) -> None:
        call = reference()
        if call is None:
            return
        call.has_left = True
        login = call.check() if call.check else None
        if login is not None:
            self._worker.abandon(login)

    def _log_in(self, call: _LoginCall) -> None:
        """Attempt a login. It is repeated if users change after the password check."""
        request, caller, reply = call.request, call.caller, call.reply
        if call.has_left or self._backend.loop.time() >= call.deadline:
            if call.check is None and self._backend.machine.auth.enabled:
                self._backend.authorizer.failed_logins.record_abandoned(
                    request.name, caller.address
                )
            reply(self._backend.error_for(caller, call.deadline, ErrorKind.TIMEOUT.error()))
            return
        auth = self._backend.machine.auth
        if not auth.enabled:
            reply(ErrorKind.AUTH_NOT_ENABLED.error())
            return
        user = auth.user(request.name)
        authorizer = self._backend.authorizer

        def respond(result: t.AuthenticateResponse | KvError) -> None:
            if isinstance(result, KvError) and not result.retryable:
                authorizer.failed_logins.reject(request.name, caller, lambda: reply(result))
            else:
                reply(result)

        is_issuer = request.name in auth.services.issuers and (
            user is None or authorizer.issuers.sessions.identify(request.password, 0)
        )
        if is_issuer or is_token(request.password):
            authorizer.when_verifiable(
                request.password, lambda: respond(self._service_login(request))
            )
            return
        identity = Identity(request.name, auth.revision)

        def checked(is_valid: bool) -> None:
            if not is_valid:
                reply(ErrorKind.AUTH_FAILED.error())
            elif call.has_left:
                reply(ErrorKind.TIMEOUT.error())
            else:
                self._issue_token(identity, caller, reply, partial(self._log_in, call))

        call.check = ref(
            authorizer.check_password(
                request.name, request.password, caller, forward_errors(checked, reply)
            )
        )

    def _service_login(self, request: t.AuthenticateRequest) -> t.AuthenticateResponse | KvError:
        """Log in with a service token or a JWT as the password.

        The login's token is the credential itself. It therefore needs no proposal, is valid on
        every member and across restarts, and ends exactly when the credential does.
        """
        failed = ErrorKind.AUTH_FAILED.error()
        try:
            identity = self._backend.authorizer.identify(CallContext(request.password), 0)
        except KvError as error:
            failed.hint = error.hint
            return error if error.retryable else failed
        if not identity.is_service or identity.name.partition(":")[0] != request.name:
            failed.hint = "The user name must be the name of the token or of the JWT's issuer."
            return failed
        return t.AuthenticateResponse(self._backend.header(), request.password)

    def _issue_token(
        self, identity: Identity, caller: CallContext, reply: Reply[Any], retry: Callable[[], None]
    ) -> None:
        """Issue a token for a password that was valid at the identity's revision."""
        tokens = self._backend.authorizer.tokens
        if not isinstance(tokens, SimpleTokens):
            self._sign_token(tokens, identity, reply, retry)
            return

        def issued(result: t.AuthenticateResponse | KvError) -> None:
            if isinstance(result, KvError) and result == REVISION_MOVED:
                retry()
            else:
                reply(result)

        # Simple tokens are replicated so that every member accepts them.
        body = AuthToken(identity.user, tokens.new_prefix(), identity.revision)
        self._backend.propose(Kind.AUTH_TOKEN, body, caller, issued, identity=SYSTEM)

    def _sign_token(
        self, tokens: JwtTokens, identity: Identity, reply: Reply[Any], retry: Callable[[], None]
    ) -> None:
        rejection = tokens.signing_error()
        if rejection is not None:
            reply(rejection)
            return

        def signed(token: str) -> None:
            if self._backend.authorizer.stale_error(identity) is not None:
                retry()
            else:
                reply(t.AuthenticateResponse(self._backend.header(), token))

        sign = partial(tokens.sign, identity.user, identity.revision)
        self._worker.run(sign, forward_errors(signed, reply))

    # --- users ------------------------------------------------------------------------------------

    def user_add(
        self,
        request: t.AuthUserAddRequest,
        caller: CallContext,
        reply: Reply[t.AuthUserAddResponse],
    ) -> None:
        """Add a user. A client-supplied ``hashedPassword`` is ignored."""
        options = request.options
        if not request.name or SEPARATOR in request.name:
            error = ErrorKind.USER_EMPTY.error()
            if request.name:
                error = KvError(Code.INVALID_ARGUMENT, "kvstore: a user name cannot contain NUL")
            # Reject before hashing, but report a permission error first.
            self._backend.admit(request, caller, reply, lambda _: reply(error))
        elif options is not None and options.no_password:
            self.change_users(
                Kind.USER_ADD, t.AuthUserAddRequest(request.name, "", options), caller, reply
            )
        else:
            self._change_with_password(
                Kind.USER_ADD,
                request.password,
                lambda hashed: t.AuthUserAddRequest(request.name, "", options, hashed),
                caller,
                reply,
            )

    def user_change_password(
        self,
        request: t.AuthUserChangePasswordRequest,
        caller: CallContext,
        reply: Reply[t.AuthUserChangePasswordResponse],
    ) -> None:
        """Change a user's password, which invalidates the user's tokens."""
        if not request.password:
            # As in etcd, an empty password disables login for this user.
            body = t.AuthUserChangePasswordRequest(request.name)
            self.change_users(Kind.USER_CHANGE_PASSWORD, body, caller, reply)
            return
        self._change_with_password(
            Kind.USER_CHANGE_PASSWORD,
            request.password,
            lambda hashed: t.AuthUserChangePasswordRequest(request.name, "", hashed),
            caller,
            reply,
        )

    def change_own_password(
        self,
        request: t.OwnPasswordRequest,
        caller: CallContext,
        reply: Reply[t.OwnPasswordResponse],
    ) -> None:
        """Change the caller's password, given the current one."""

        def admitted(identity: Identity) -> None:
            auth = self._backend.machine.auth
            try:
                _check_own_password(auth.enabled, identity, request)
            except KvError as error:
                reply(error)
                return
            name, user = identity.user, auth.user(identity.user)
            assert user is not None, "the caller was authorized, and is not a service"

            def checked(is_valid: bool) -> None:
                if is_valid:
                    self._worker.hash(request.new_password, forward_errors(hashed, reply))
                else:
                    failed = ErrorKind.AUTH_FAILED.error()
                    failed.hint = "The current password is wrong."
                    reply(failed)

            def hashed(new: str) -> None:
                self._replace_hash(name, user.hashed_password, new, caller, reply)

            on_checked = forward_errors(checked, reply)
            self._backend.authorizer.check_password(
                name, request.current_password, caller, on_checked
            )

        self._backend.read(
            caller, reply, lambda: self._backend.admit(request, caller, reply, admitted)
        )

    def _replace_hash(
        self, name: str, verified: str, new: str, caller: CallContext, reply: Reply[Any]
    ) -> None:
        """Replace a user's password hash, unless it is no longer the verified one."""
        backend, deadline = self._backend, self._backend.deadline(caller)

        def attempt() -> None:
            auth = backend.machine.auth
            user = auth.user(name)
            if user is None or user.hashed_password != verified:
                message = "kvstore: the password was changed in the meantime; log in again"
                reply(KvError(Code.ABORTED, message))
                return
            # The command applies only at this revision, so it cannot undo an administrator's reset.
            backend.propose(
                Kind.USER_CHANGE_PASSWORD,
                t.AuthUserChangePasswordRequest(name, "", new),
                caller,
                applied,
                identity=delegated(Identity(name, auth.revision)),
                admissions_left=0,
                deadline=deadline,
            )

        def applied(result: Any) -> None:
            if not isinstance(result, KvError):
                response = t.OwnPasswordResponse(result.header)
                backend.authorizer.revocations.broadcast(lambda: reply(response))
            elif result == REVISION_MOVED and backend.loop.time() < deadline:
                attempt()
            else:
                reply(result)

        attempt()

    def user_get(
        self,
        request: t.AuthUserGetRequest,
        caller: CallContext,
        reply: Reply[t.AuthUserGetResponse],
    ) -> None:
        """Get a user's roles."""

        def response(auth: AuthStore) -> t.AuthUserGetResponse:
            user = auth.user(request.name)
            if user is None:
                raise ErrorKind.USER_NOT_FOUND.error()
            return t.AuthUserGetResponse(None, list(user.roles))

        self.read(request, caller, reply, response)

    def user_list(
        self,
        request: t.AuthUserListRequest,
        caller: CallContext,
        reply: Reply[t.AuthUserListResponse],
    ) -> None:
        """List all users."""
        self.read(
            request, caller, reply, lambda auth: t.AuthUserListResponse(None, auth.user_names())
        )

    def user_delete(
        self,
        request: t.AuthUserDeleteRequest,
        caller: CallContext,
        reply: Reply[t.AuthUserDeleteResponse],
    ) -> None:
        """Delete a user, which invalidates the user's tokens."""
        self.change_users(Kind.USER_DELETE, request, caller, reply)

    def user_grant_role(
        self,
        request: t.AuthUserGrantRoleRequest,
        caller: CallContext,
        reply: Reply[t.AuthUserGrantRoleResponse],
    ) -> None:
        """Grant a role to a user."""
        self.change_users(Kind.USER_GRANT_ROLE, request, caller, reply)

    def user_revoke_role(
        self,
        request: t.AuthUserRevokeRoleRequest,
        caller: CallContext,
        reply: Reply[t.AuthUserRevokeRoleResponse],
    ) -> None:
        """Revoke a role from a user."""
        self.change_users(Kind.USER_REVOKE_ROLE, request, caller, reply)

    # --- roles ------------------------------------------------------------------------------------

    def role_add(
        self,
        request: t.AuthRoleAddRequest,
        caller: CallContext,
        reply: Reply[t.AuthRoleAddResponse],
    ) -> None:
        """Add a role without permissions."""
        self.change_users(Kind.ROLE_ADD, request, caller, reply)

    def role_get(
        self,
        request: t.AuthRoleGetRequest,
        caller: CallContext,
        reply: Reply[t.AuthRoleGetResponse],
    ) -> None:
        """Get a role's permissions, sorted by key."""
        self.read(
            request,
            caller,
            reply,
            lambda auth: t.AuthRoleGetResponse(None, auth.permissions(request.role)),
        )

    def role_list(
        self,
        request: t.AuthRoleListRequest,
        caller: CallContext,
        reply: Reply[t.AuthRoleListResponse],
    ) -> None:
        """List all roles."""
        self.read(
            request, caller, reply, lambda auth: t.AuthRoleListResponse(None, auth.role_names())
        )

    def role_delete(
        self,
        request: t.AuthRoleDeleteRequest,
        caller: CallContext,
        reply: Reply[t.AuthRoleDeleteResponse],
    ) -> None:
        """Delete a role, and revoke it from all users."""
        self.change_users(Kind.ROLE_DELETE, request, caller, reply)

    def role_grant_permission(
        self,
        request: t.AuthRoleGrantPermissionRequest,
        caller: CallContext,
        reply: Reply[t.AuthRoleGrantPermissionResponse],
    ) -> None:
        """Grant a role a permission on a key range."""
        self.change_users(Kind.ROLE_GRANT_PERMISSION, request, caller, reply)

    def role_revoke_permission(
        self,
        request: t.AuthRoleRevokePermissionRequest,
        caller: CallContext,
        reply: Reply[t.AuthRoleRevokePermissionResponse],
    ) -> None:
        """Revoke a role's permission on exactly this range."""
        self.change_users(Kind.ROLE_REVOKE_PERMISSION, request, caller, reply)

    # --- shared -----------------------------------------------------------------------------------

    def change_users(self, kind: Kind, body: Body, caller: CallContext, reply: Reply[Any]) -> None:
        """Propose a change to users or roles."""

        def applied(result: Any) -> None:
            # An error also reveals state: a role that is "not granted" may have just been revoked.
            is_known = not isinstance(result, KvError) or result.code in _REVEALING_CODES
            if is_known and self._backend.machine.auth.enabled:
                self._backend.authorizer.revocations.broadcast(lambda: reply(result))
            else:
                reply(result)

        response = applied if kind in REVOKING_KINDS else reply
        self._backend.admit(
            body,
            caller,
            reply,
            lambda user: self._backend.propose(kind, body, caller, response, identity=user),
        )

    def _change_with_password(
        self,
        kind: Kind,
        password: str,
        body_of: Callable[[str], Body],
        caller: CallContext,
        reply: Reply[Any],
    ) -> None:
        """Authorize, then hash the password and propose the change. Hashing is expensive."""

        def hashed(result: str) -> None:
            # Hashing takes time, so ``change_users`` authorizes the caller again.
            self.change_users(kind, body_of(result), caller, reply)

        def admitted(_: Identity) -> None:
            if is_token(password):
                reply(ErrorKind.INVALID_CREDENTIAL.detailed("a user's password cannot be a token"))
            else:
                self._worker.hash(password, forward_errors(hashed, reply))

        self._backend.admit(body_of(""), caller, reply, admitted)

    def read(
        self,
        request: t.Record,
        caller: CallContext,
        reply: Reply[Any],
        result: Callable[[AuthStore], Any],
    ) -> None:
        """Serve a linearizable read, authorized against the same state that it reads."""

        def current() -> None:
            try:
                self._backend.authorizer.authorize(request, caller)
                response = result(self._backend.machine.auth)
            except KvError as error:
                reply(error)
                return
            response.header = self._backend.header()
            reply(response)

        self._backend.read(caller, reply, current)


def _check_own_password(is_enabled: bool, caller: Identity, request: t.OwnPasswordRequest) -> None:
    if not is_enabled:
        raise ErrorKind.AUTH_NOT_ENABLED.error()
    if caller.is_service:
        denied = ErrorKind.PERMISSION_DENIED.error()
        denied.hint = "A token or a single sign-on has no password here. Log in as a user."
        raise denied
    if not request.new_password or is_token(request.new_password):
        raise KvError(Code.INVALID_ARGUMENT, "kvstore: the new password cannot be empty or a token")
    try:
        check_password_length(request.new_password)
    except KvError as error:
        # etcd's code for it is UNKNOWN, which REST would report as an internal error.
        raise KvError(Code.INVALID_ARGUMENT, error.message) from None
