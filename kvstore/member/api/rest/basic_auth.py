"""HTTP Basic authentication (RFC 7617) on top of the API's tokens."""

import asyncio
import hashlib
import secrets
from base64 import b64decode
from typing import Final

import msgspec

from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.response import HttpStatusError
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.credentials.tokens import is_token
from kvstore.member.rpc.service import Service
from kvstore.store.auth.passwords import PASSWORD_BYTES_MAX
from kvstore.types import AuthenticateRequest, AuthenticateResponse
from kvstore.util.password_gate import PasswordGate

LOGINS_MAX: Final = 16_384
"""Maximum number of cached logins. The least recently used is evicted first."""

_SCHEME: Final = "basic "
_NOT_ENABLED: Final = ErrorKind.AUTH_NOT_ENABLED.error()
_FAILED: Final = ErrorKind.AUTH_FAILED.error()


class _CachedToken:
    """The token issued to one address for one name and password, or whether those were wrong."""

    __slots__ = ("is_wrong", "lock", "token")

    def __init__(self) -> None:
        self.lock = asyncio.Lock()
        self.token: str | None = None
        self.is_wrong = False


class TokenCache:
    """A cache of tokens for Basic credentials, since checking a password is slow by design.

    An address gets a cached token only after its own login, and only while it sends no other
    password for that name. Decision 21 explains why.
    """

    def __init__(self, service: Service) -> None:
        self._service = service
        self._logins: dict[bytes, _CachedToken] = {}
        self._gate = PasswordGate()
        # Cache keys are keyed hashes, so no user's password is kept beyond its request.
        self._secret = secrets.token_bytes(32)

    async def resolve(self, caller: CallContext, *, expired: str | None = None) -> CallContext:
        """Return the caller with any Basic credentials replaced by a token.

        Args:
            caller: The caller, possibly with Basic credentials.
            expired: A token that has stopped working and must be replaced.

        Raises:
            KvError: The credentials are wrong or could not be checked.
        """
        credentials = caller.token
        if credentials is None or not is_basic(caller):
            return caller
        name, password = _decode(credentials)
        if password and not name:
            # This is the only way to send a token for clients that accept nothing but a URL.
            return msgspec.structs.replace(caller, token=password)
        text = f"{caller.address} {credentials}".encode("utf-8", "surrogateescape")
        digest = hashlib.blake2b(text, key=self._secret).digest()
        login = self._login(digest)
        # A client with an outdated password must not close the gate for those at its address.
        if self._is_guessable(password) and not login.is_wrong:
            now = asyncio.get_running_loop().time()
            if not self._gate.admits((caller.address, name), digest, now):
                return await self._authenticate(login, name, password, caller)
        # Concurrent requests share one password check.
        async with login.lock:
            if login.token is None or login.token == expired:
                return await self._authenticate(login, name, password, caller)
            return msgspec.structs.replace(caller, token=login.token)

    def _is_guessable(self, password: str) -> bool:
        """Return whether this may be a user's password, rather than a service token or a JWT."""
        is_token_like = is_token(password) or len(password) > PASSWORD_BYTES_MAX
        return not is_token_like and self._service.machine.auth.enabled

    def _login(self, digest: bytes) -> _CachedToken:
        login = self._logins.pop(digest, None) or _CachedToken()
        self._logins[digest] = login
        if len(self._logins) > LOGINS_MAX:
            del self._logins[next(iter(self._logins))]
        return login

    async def _authenticate(
        self, login: _CachedToken, name: str, password: str, caller: CallContext
    ) -> CallContext:
        """Log in, and return the caller with its token, or none if authentication is disabled."""
        anonymous = msgspec.structs.replace(caller, token=None)
        request = AuthenticateRequest(name, password)
        try:
            response: AuthenticateResponse = await response_to(
                self._service.authenticate, request, anonymous
            )
        except KvError as error:
            if error == _NOT_ENABLED:
                login.token = None
                return anonymous
            if error == _FAILED:
                login.token, login.is_wrong = None, True
                raise HttpStatusError(401, error.code, error.message, hint=error.hint) from None
            raise
        login.token, login.is_wrong = response.token, False
        return msgspec.structs.replace(caller, token=response.token)


def _decode(credentials: str) -> tuple[str, str]:
    """Return the name and the password."""
    try:
        # Some versions of Spring encode a URL's credentials with the URL-safe alphabet.
        encoded = credentials[len(_SCHEME) :].replace("-", "+").replace("_", "/")
        name, _, password = b64decode(encoded, validate=True).decode().partition(":")
    except ValueError:
        message = "malformed Basic credentials; expected base64 of name:password, as from curl -u"
        raise HttpStatusError(401, Code.UNAUTHENTICATED, message) from None
    return name, password


def is_basic(caller: CallContext) -> bool:
    """Return whether a caller sent Basic credentials."""
    return caller.token is not None and caller.token[: len(_SCHEME)].lower() == _SCHEME
