"""The ``/ui/session`` endpoint: login, logout, and the current user's permissions."""

import asyncio
import secrets
from collections.abc import Callable
from functools import partial
from typing import Any, Final, NamedTuple

import msgspec
from multidict import MultiMapping, istr

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.response import HttpResponse, HttpStatusError
from kvstore.member.api.rest.request import bad_request
from kvstore.member.api.rest.serialize import named_bytes
from kvstore.member.console.csrf import PROXY_HINT, Claim, cookie_name
from kvstore.member.console.static_files import GUARDS
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.credentials.issuers import issuer_of
from kvstore.member.rpc.service import Service
from kvstore.shared.http.origins import is_own_origin
from kvstore.store.auth.identity import Identity
from kvstore.store.auth.simple_tokens import SimpleTokens
from kvstore.types import (
    AuthenticateRequest,
    AuthenticateResponse,
    Permission,
    PermissionType,
)
from kvstore.version import KVSTORE_VERSION

SEPARATOR: Final = "/"
"""The separator at which the key tree splits keys."""
BODY_BYTES_MAX: Final = 16 * 1024
COOKIE_BYTES_MAX: Final = 4000
"""Browsers silently drop larger cookies (RFC 6265 §6.1)."""

_HOST: Final = istr("Host")
_ORIGIN: Final = istr("Origin")
HEAD: Final = b"Content-Type: application/json\r\nCache-Control: no-store\r\n" + GUARDS
_LOGIN_HINT: Final = "Enter the name and password of a kvstore user."


class ConsoleSettings(msgspec.Struct, frozen=True):
    """A node's console settings.

    Attributes:
        is_enabled: Whether the console is served.
        is_read_only: Whether the console is limited to reads.
        label: The cluster name to display.
        color: The CSS color of the page's frame.
        member_name: This node's name.
        txn_ops_max: The value of ``--max-txn-ops``.
        request_bytes_max: The value of ``--max-request-bytes``.
    """

    is_enabled: bool = True
    is_read_only: bool = False
    label: str = ""
    color: str = ""
    member_name: str = ""
    txn_ops_max: int = 128
    request_bytes_max: int = 1_572_864


class _Credentials(msgspec.Struct, forbid_unknown_fields=True):
    name: str
    password: str


_read_login: Final = msgspec.json.Decoder(_Credentials).decode


class Browser(NamedTuple):
    """The parts of a browser's request that sessions depend on.

    Attributes:
        headers: The request headers.
        is_tls: Whether the connection to this node uses TLS. A proxy may terminate it earlier.
        claim: The credentials and origin derived from the headers.
    """

    headers: MultiMapping[str]
    is_tls: bool
    claim: Claim

    def require_same_origin(self) -> None:
        """Reject cross-origin requests. Clients other than browsers send no Origin and pass.

        Raises:
            HttpStatusError: The request is cross-origin.
        """
        origin = self.headers.get(_ORIGIN)
        if origin is not None and not is_own_origin(origin, self.headers):
            host = self.headers.get(_HOST, "")
            message = f"cross-origin request rejected: origin {origin!r} does not match {host!r}"
            raise HttpStatusError(403, Code.PERMISSION_DENIED, message, hint=PROXY_HINT)

    def cookie(self, token: str) -> bytes:
        """Return the Set-Cookie header line for a token. An empty token clears the cookie."""
        origin = self.headers.get(_ORIGIN)
        # Behind a proxy that terminates TLS, only the origin shows the browser's scheme.
        is_secure = self.is_tls if origin is None else origin.startswith("https:")
        name = cookie_name(self.headers, is_secure=is_secure)
        text = f"Set-Cookie: {name}={token}; Path=/; HttpOnly; SameSite=Strict"
        text += "; Secure" if is_secure else ""
        text += "" if token else "; Max-Age=0"
        return text.encode() + b"\r\n"


class ConsoleSession:
    """Handlers for ``/ui/session``."""

    def __init__(self, service: Service, settings: ConsoleSettings) -> None:
        self._service = service
        self._settings = settings
        self._authorizer = service.authorizer

    def read(self, caller: CallContext) -> HttpResponse:
        """Describe the session and extend it. The page calls this on user activity."""
        if caller.token is not None and self._service.user_of(caller):
            self._authorizer.sessions.use(caller.token)
        return self.peek(caller)

    def peek(self, caller: CallContext) -> HttpResponse:
        """Describe the session without extending it. The page polls this for a changed role."""
        return HttpResponse(self._describe(caller), None, 200, HEAD)

    async def log_in(self, body: bytes, browser: Browser, caller: CallContext) -> HttpResponse:
        """Verify the credentials and set the session cookie.

        Args:
            body: The name and password, as JSON.
            browser: The request.
            caller: The connection details for the audit log.

        Raises:
            KvError: The credentials are invalid, or the request is cross-origin.
        """
        browser.require_same_origin()
        token = await self._authenticate(_parse_login(body), caller)
        return self.replace(await self._begin(token, browser), browser)

    async def log_in_command(self, request: AuthenticateRequest, caller: CallContext) -> str:
        """Verify the credentials, and return the token of a session for the command line.

        Raises:
            KvError: The credentials are invalid.
        """
        user = self._current_identity(await self._authenticate(request, caller)).user
        sessions, auth = self._authorizer.sessions, self._service.machine.auth
        return await once_shared(partial(sessions.begin_command, user, auth))

    async def _authenticate(self, request: AuthenticateRequest, caller: CallContext) -> str:
        """Check a password, and return the login token."""
        anonymous = msgspec.structs.replace(caller, token=None)
        try:
            response: AuthenticateResponse = await response_to(
                self._service.authenticate, request, anonymous
            )
        except KvError as error:
            if error == ErrorKind.AUTH_FAILED.error():
                raise HttpStatusError(401, error.code, error.message, hint=_LOGIN_HINT) from None
            raise
        if response.token == request.password:
            # A service's login token is its credential, which must not be kept in a cookie.
            raise bad_request("a session needs a user and a password, not a token")
        return response.token

    def _current_identity(self, token: str) -> Identity:
        """Return a login token's identity, unless users changed after the password check."""
        identity = self._authorizer.tokens.identify(token, self._service.machine.auth.revision)
        rejection = self._authorizer.stale_error(identity)
        if rejection is not None:
            raise rejection
        return identity

    async def _begin(self, token: str, browser: Browser) -> str:
        """Start a browser's session, and return its token."""
        auth, tokens = self._service.machine.auth, self._authorizer.tokens
        identity = self._current_identity(token)
        if not isinstance(tokens, SimpleTokens):
            # An ordinary JWT would outlive its logout, and equal the user's others of that second.
            token = tokens.sign(identity.user, identity.revision, secrets.token_hex(16))
        if len(browser.cookie(token)) > COOKIE_BYTES_MAX:
            raise bad_request("this user's token is too large for a cookie")
        shared = asyncio.Event()
        self._authorizer.sessions.begin(token, identity.user, auth, shared.set)
        await shared.wait()
        return token

    def replace(self, token: str, browser: Browser, head: bytes = b"") -> HttpResponse:
        """Give a browser a new session, and describe it. ``head`` has further header lines."""
        # End the previous session now; it cannot be logged out once its cookie is replaced.
        self.end(browser.claim.token)
        description = self._describe(CallContext(token))
        return HttpResponse(description, None, 200, HEAD + browser.cookie(token) + head)

    def end(self, token: str | None) -> None:
        """End a token's session on all members."""
        if token:
            if self._service.user_of(CallContext(token)):
                self._authorizer.sessions.end(token)
            else:
                self._authorizer.sessions.end_unknown(token)

    def log_out(self, browser: Browser) -> HttpResponse:
        """End the session and clear the cookie.

        Raises:
            KvError: The request is cross-origin.
        """
        browser.require_same_origin()
        if browser.claim.rejection:
            raise HttpStatusError(403, Code.PERMISSION_DENIED, browser.claim.rejection)
        self.end(browser.claim.token)
        return HttpResponse(b"", None, 204, HEAD + browser.cookie(""))

    def require_user(self, browser: Browser, caller: CallContext) -> None:
        """Require a same-origin request and, if authentication is enabled, a valid login.

        Raises:
            HttpStatusError: The request is cross-origin or unauthenticated.
            KvError: The session is unknown, but may be newer than this member's state.
        """
        browser.require_same_origin()
        if self._service.machine.auth.enabled and not present_user_of(self._service, caller):
            if caller.token is not None and not self._service.has_leader:
                raise ErrorKind.RIGHTS_UNKNOWN.error()
            raise HttpStatusError(401, Code.UNAUTHENTICATED, "log in to use the console")

    def sign_in_issuers(self) -> list[str]:
        """Return the names of the issuers that offer single sign-on."""
        issuers = self._service.machine.auth.services.issuers
        return sorted(name for name, each in issuers.items() if each.sign_in)

    def _describe(self, caller: CallContext) -> bytes:
        service, settings = self._service, self._settings
        auth = service.machine.auth
        name = present_user_of(service, caller) if auth.enabled else ""
        user = auth.account(name)
        roles = () if user is None else user.roles
        is_root = auth.is_root(name)
        permissions = [] if is_root else auth.permissions_of(name)
        fields: dict[str, Any] = {
            "authentication": auth.enabled,
            "user": None if user is None else user.name,
            "issuer": issuer_of(name),
            "sign_in_issuers": self.sign_in_issuers(),
            "roles": roles,
            "is_root": is_root,
            "permissions": [msgspec.Raw(_permission(each)) for each in permissions],
            "read_only": settings.is_read_only,
            "label": settings.label,
            "color": settings.color,
            "version": KVSTORE_VERSION,
            "cluster_id": f"{service.cluster_id:x}",
            "has_leader": service.has_leader,
            "member": {"id": f"{service.member_id:x}", "name": settings.member_name},
            "separator": SEPARATOR,
            "limits": {
                "txn_ops": settings.txn_ops_max,
                "request_bytes": settings.request_bytes_max,
            },
        }
        return msgspec.json.encode(fields) + b"\n"


async def once_shared(start: Callable[[Callable[[str], None]], None]) -> str:
    """Call a method of ``Sessions``, and return its token or code once reachable members know."""
    shared: asyncio.Future[str] = asyncio.get_running_loop().create_future()
    start(lambda secret: None if shared.done() else shared.set_result(secret))
    return await shared


def present_user_of(service: Service, caller: CallContext) -> str:
    """Return the caller's principal, or "" if it is unknown or its login is outdated."""
    revision = service.machine.auth.revision
    try:
        identity = service.authorizer.identify(caller, revision)
    except KvError:
        return ""
    return identity.user if identity.revision == revision else ""


def _parse_login(body: bytes) -> AuthenticateRequest:
    try:
        login = _read_login(body) if len(body) <= BODY_BYTES_MAX else None
    except ValueError:
        # Discard the parser's message, which might quote the password.
        login = None
    if login is None:
        raise bad_request('invalid login: expected {"name": "…", "password": "…"}, at most 16 KiB')
    return AuthenticateRequest(login.name, login.password)


def _permission(permission: Permission) -> bytes:
    kind = "admin" if permission.admin else PermissionType(permission.permType).name.lower()
    key, end = named_bytes("key", permission.key), named_bytes("range_end", permission.range_end)
    return b'{"type":"%b",%b,%b}' % (kind.encode(), key, end)
