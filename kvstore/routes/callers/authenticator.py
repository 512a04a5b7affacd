"""Consumer authentication from a request's headers and client certificate.

Clients send an API key (``X-API-Key`` or ``Authorization: Bearer``), a JWT (``Bearer``), a username
and password (``Basic``) or a client certificate. A credential type is inspected only if some
document configures it; otherwise it is passed through to the instance.

Instances may have credentials of their own, so an invalid credential is rejected only on routes
with access rules. On an open route, a known key or token still identifies the consumer, and others
are passed through. Passwords are not checked on open routes, because checks are slow. A browser
sends them there too, so Basic credentials with a consumer's name are dropped.

On a route that is *delegated* to an auth service, unknown credentials may be that service's, so
they are passed through too. The gateway's own keys and passwords must not be, so passwords are
checked, and a key that is known but invalid is rejected.
"""

import binascii
import re
from base64 import b64decode
from collections.abc import Iterable, Mapping, Sequence
from math import inf
from typing import Final, NoReturn
from zlib import crc32

import msgspec

from kvstore.routes.callers.api_keys import PREFIX, digest
from kvstore.routes.callers.auth_service import AuthService
from kvstore.routes.callers.claim_headers import claim_fields
from kvstore.routes.callers.consumer import Consumer, ConsumerDocument
from kvstore.routes.callers.headers import Fields
from kvstore.routes.callers.passwords import (
    PASSWORD_BYTES_MAX,
    PasswordCache,
    PasswordCheck,
)
from kvstore.routes.errors import GatewayError
from kvstore.routes.sections import lenient_text
from kvstore.shared.http.request_head import RequestHead
from kvstore.shared.issuers.issuer import Issuer
from kvstore.shared.issuers.jwks import KeySet
from kvstore.shared.issuers.jwt import InvalidTokenError, Token, verify_token
from kvstore.shared.issuers.public_issuers import identifies_customer, is_public
from kvstore.types.prefixes import CONSUMERS_TEXT, ISSUERS_TEXT

API_KEY: Final = b"x-api-key"
AUTHORIZATION: Final = b"authorization"

_BASIC: Final = b'WWW-Authenticate: Basic realm="gateway", charset="UTF-8"\r\n'
_BEARER: Final = b"WWW-Authenticate: Bearer\r\n"

CACHE_SIZE_MAX: Final = 10_000
"""The size of the cache of authenticated credentials."""


class KeyRefresh(msgspec.Struct, frozen=True, gc=False):
    """A request to refresh an issuer's keys, which may then verify the token.

    Attributes:
        otherwise: The result if no new key verifies the token.
    """

    issuer: Issuer
    otherwise: Consumer | GatewayError | None


type PendingAuth = PasswordCheck | KeyRefresh
"""Slow work that ``ConsumerRegistry`` must complete before a request can be authenticated."""


class _Authenticated(msgspec.Struct, frozen=True, gc=False):
    """An authenticated consumer and the expiration time of its credential."""

    consumer: Consumer
    expires_at: float = inf
    is_token: bool = False
    claims: Fields = ()


class _EarlyResult(Exception):
    """Carries a result other than a consumer back to ``identify``.

    Attributes:
        may_be_own: Whether the credential is, or may turn out to be, a key or password of the
            gateway.
    """

    def __init__(self, result: GatewayError | PendingAuth, *, may_be_own: bool = False) -> None:
        super().__init__()
        self.result = result
        self.may_be_own = may_be_own


class Authenticator:
    """An index of consumers by credential, rebuilt on every configuration change.

    Args:
        documents: The consumer documents.
        issuers: The issuer documents.
        keys: The fetched key sets, by issuer name.
        passwords: Cached bcrypt results, shared by successive authenticators.
        invalid: The invalid documents, by key.

    Attributes:
        conflicts: Descriptions of contradictions between documents.
        is_cacheable: Whether no result so far depended on the time, so that all can be reused.
    """

    def __init__(
        self,
        documents: Iterable[ConsumerDocument] = (),
        issuers: Iterable[Issuer | AuthService] = (),
        keys: Mapping[str, KeySet] | None = None,
        passwords: PasswordCache | None = None,
        invalid: Mapping[bytes, bytes] | None = None,
    ) -> None:
        self._invalid = {
            key.decode(errors="replace"): lenient_text(value)
            for key, value in (invalid or {}).items()
        }
        self.conflicts: list[str] = []
        # Keyed by API key digest, certificate name or (issuer, subject). None marks a credential
        # that appears in two documents.
        self._consumers: dict[bytes | str | tuple[str, str], _Authenticated | None] = {}
        self._password_hashes: dict[bytes, tuple[_Authenticated, str]] = {}
        self._issuers: dict[str, Issuer] = {}
        self._published = keys or {}
        self._passwords = passwords or PasswordCache()
        self._cache: dict[tuple[object, ...], _Authenticated] = {}
        self.is_cacheable = True
        self._has_keys = False
        issuers = sorted(issuers, key=lambda issuer: issuer.name)
        by_name = {issuer.name: issuer for issuer in issuers}
        for document in documents:
            self._add(document)
            for name, _ in document.tokens:
                prefix = f"consumer {document.consumer.name} refers to"
                if name not in by_name:
                    self.conflicts.append(f"{prefix} unknown issuer {name}")
                elif isinstance(by_name[name], AuthService):
                    self.conflicts.append(
                        f"{prefix} {name}, which is an auth service; 'tokens' applies only to JWTs"
                    )
        for issuer in issuers:
            if isinstance(issuer, AuthService):
                continue
            first = self._issuers.setdefault(issuer.issuer, issuer)
            if first is not issuer:
                self.conflicts.append(
                    f"issuers {first.name} and {issuer.name} both define {issuer.issuer}; only "
                    f"{first.name} is used; give each signer its own 'iss'"
                )
        self._hashes = [hashed for _, hashed in self._password_hashes.values()]
        has_credentials = self._has_keys or self._password_hashes or self._issuers
        self._credential_headers = frozenset(
            ({API_KEY} if self._has_keys else set())
            | ({AUTHORIZATION} if has_credentials else set())
        )

    def challenge_lines(self, head: RequestHead) -> bytes:
        """Return the ``WWW-Authenticate`` lines that every 401 requires (RFC 9110 §15.5.2).

        Each scheme has its own line, with Basic first, because Chromium and Java read only the
        first scheme of a line. A request with a token or key is not offered Basic, which would
        make a browser open its password dialog whenever a page's token expires.
        """
        has_token = (head.first(AUTHORIZATION) or b"").lower().startswith(b"bearer")
        if not self._password_hashes or has_token or head.first(API_KEY):
            return _BEARER
        return _BASIC + _BEARER

    def _add(self, document: ConsumerDocument) -> None:
        known = _Authenticated(document.consumer)
        for key in document.keys:
            self._has_keys = True
            self._put(key.digest, _Authenticated(document.consumer, key.expires_at), "an API key")
        for name in document.certificates:
            self._put(name, known, f"the certificate {name}")
        for issuer, subject in document.tokens:
            self._put((issuer, subject), known, f"the subject {subject!r} of {issuer}")
        if document.password:
            self._password_hashes[document.consumer.name.encode()] = (known, document.password)

    def _put(
        self, credential: bytes | str | tuple[str, str], known: _Authenticated, description: str
    ) -> None:
        other = self._consumers.setdefault(credential, known)
        if other is not known:
            first = other.consumer.name if other else "others"
            self.conflicts.append(
                f"{description} belongs to both {first} and {known.consumer.name}; it is "
                "rejected until one of them removes it"
            )
            self._consumers[credential] = None

    # --- Authentication ---------------------------------------------------------------------------

    def identify(
        self,
        head: RequestHead,
        certificate_names: tuple[str, ...],
        now: float,
        *,
        is_open: bool = False,
        is_delegated: bool = False,
    ) -> Consumer | GatewayError | PendingAuth | None:
        """Authenticate a request.

        Args:
            head: The request head as received.
            certificate_names: The connection's ``names_of_certificate``.
            now: The current Unix time.
            is_open: Whether the route has no access rules. If so, invalid credentials are passed
                through to the instance.
            is_delegated: Whether an auth service decides unless the result passes the rules.

        Returns:
            The consumer, None if there is no credential, an error if a credential is invalid, or
            slow work that must be completed first.
        """
        header_names = self._credential_headers
        if not header_names and not certificate_names:
            return None
        credentials = [field for field in head.headers if field[0] in header_names]
        if not credentials and not certificate_names:
            return None
        cache_key = (is_open, is_delegated, certificate_names, *credentials)
        known = self._cache.get(cache_key)
        if known is not None and now < known.expires_at:
            return known.consumer
        try:
            known = self._authenticate(
                certificate_names, credentials, now, is_open=is_open, is_delegated=is_delegated
            )
        except _EarlyResult as early:
            return early.result
        if known is None:
            return None
        if known.expires_at != inf:
            self.is_cacheable = False
        if len(self._cache) >= CACHE_SIZE_MAX:
            self._cache.clear()
        self._cache[cache_key] = known
        return known.consumer

    def _authenticate(
        self,
        certificate_names: tuple[str, ...],
        credentials: Sequence[tuple[bytes, bytes]],
        now: float,
        *,
        is_open: bool,
        is_delegated: bool,
    ) -> _Authenticated | None:
        """Return the consumer that all credentials identify, valid until the first one expires."""
        if len({name for name, _ in credentials}) < len(credentials):
            # The instance might read a different copy than the gateway did.
            raise _EarlyResult(
                GatewayError(400, "Duplicate credential header", "Send each header once.")
            )
        # An unknown certificate is not an error: TLS may require one from every client.
        names = [name for name in certificate_names if name in self._consumers]
        matches = [self._lookup("certificate", name) for name in names]
        secrets = []
        is_ambient = True
        for name, value in credentials:
            try:
                known = self._from_header(name, value, now, is_open=is_open)
            except _EarlyResult as early:
                if not is_open and (early.may_be_own or not is_delegated):
                    raise
                if isinstance(early.result, KeyRefresh):
                    others = [field for field in credentials if field[0] != name]
                    known = self._authenticate(
                        certificate_names, others, now, is_open=is_open, is_delegated=is_delegated
                    )
                    otherwise = None if known is None else known.consumer
                    raise _EarlyResult(KeyRefresh(early.result.issuer, otherwise)) from early
                continue
            if known is not None:
                matches.append(known)
                secrets += [] if known.is_token else [name]
                is_ambient &= name == AUTHORIZATION and value.lower().startswith(b"basic")
        if not matches:
            return None
        if len({known.consumer.name for known in matches}) > 1:
            _reject("The credentials belong to two consumers", "Send credentials for only one.")
        first = min(matches, key=lambda known: known.expires_at)
        claims = tuple(*known.claims for known in matches)
        consumer = Consumer(
            first.consumer.name,
            first.consumer.groups,
            frozenset(secrets),
            is_ambient,
            claims,
            first.consumer.is_outsider,
        )
        return _Authenticated(consumer, first.expires_at)

    def _from_header(
        self, name: bytes, value: bytes, now: float, *, is_open: bool
    ) -> _Authenticated | None:
        """Return the consumer that a header identifies, or None to pass the header through."""
        if name == API_KEY:
            return self._from_key(value, now)
        scheme, _, credential = value.partition(b" ")
        scheme, credential = scheme.lower(), credential.strip()
        if scheme == b"basic" and self._password_hashes and not is_open:
            return self._from_password(credential)
        if scheme != b"bearer":
            return None
        if self._has_keys and (
            credential.startswith(PREFIX.encode()) or digest(credential) in self._consumers
        ):
            return self._from_key(credential, now)
        return self._from_token(credential, now) if self._issuers else None

    def _from_key(self, key: bytes, now: float) -> _Authenticated:
        known = self._lookup("API key", digest(key))
        if now >= known.expires_at:
            _reject("The API key has expired", "Request a new key.", may_be_own=True)
        return known

    def password_check(self, head: RequestHead) -> PasswordCheck | None:
        """Return the check that a request's password needs on a route with access rules, if any."""
        if not self._password_hashes:
            return None
        scheme, _, credential = (head.first(AUTHORIZATION) or b"").partition(b" ")
        return self._check_of(credential.strip()) if scheme.lower() == b"basic" else None

    def has_consumer_login(self, head: RequestHead) -> bool:
        """Return whether a request's Basic credentials name a consumer that has a password."""
        check = self.password_check(head)
        return check is not None and check.name in self._password_hashes

    def _check_of(self, credential: bytes) -> PasswordCheck | None:
        """Return the check of Basic credentials, or None if they are malformed."""
        try:
            name, colon, password = b64decode(credential, validate=True).partition(b":")
        except binascii.Error:
            return None
        if not colon:
            return None
        known, hashed = self._password_hashes.get(name, (None, ""))
        if known is None:
            # Check an unknown name against another consumer's hash, always the same one, so that
            # timing does not reveal which names exist.
            hashed = self._hashes[crc32(name) % len(self._hashes)]
        return PasswordCheck(name, password, hashed)

    def _from_password(self, credential: bytes) -> _Authenticated:
        check = self._check_of(credential)
        if check is None:
            _reject("Malformed Basic credentials", "Encode them as specified in RFC 7617.")
        known, _ = self._password_hashes.get(check.name, (None, ""))
        is_valid = len(check.password) <= PASSWORD_BYTES_MAX and self._passwords.get(check)
        if is_valid is None:
            raise _EarlyResult(check, may_be_own=True)
        if not is_valid or known is None:
            _reject("Invalid username or password", "Correct or omit the credentials.")
        return known

    def _from_token(self, text: bytes, now: float) -> _Authenticated:
        try:
            token = verify_token(text, self._issuers, self._published, now)
            claims = claim_fields(token)
        except InvalidTokenError as error:
            # The token may become valid later, or with new keys.
            self.is_cacheable = False
            rejection = GatewayError(401, "Invalid token", str(error))
            if error.issuer is None:
                raise _EarlyResult(rejection) from error
            if error.issuer.name not in self._published:
                rejection = GatewayError(
                    503,
                    "The token cannot be verified yet",
                    f"The keys of issuer {error.issuer.name} are not available. Try again later.",
                )
            raise _EarlyResult(KeyRefresh(error.issuer, rejection)) from error
        subject = (token.issuer.name, token.subject)
        iss, name_claim = token.issuer.issuer, token.issuer.name_claim
        if is_public(iss) and not identifies_customer(iss, name_claim, token.subject):
            _reject("Invalid token", f"Other customers of {iss} can have the same {name_claim}.")
        self._check_invalid(token)
        if subject in self._consumers:
            consumer = self._lookup("token", subject).consumer
        else:
            groups = tuple(dict.fromkeys(token.issuer.groups + token.groups))
            consumer = Consumer(":".join(subject), groups, is_outsider=is_public(iss))
        return _Authenticated(consumer, token.expires_at, is_token=True, claims=claims)

    def _check_invalid(self, token: Token) -> None:
        """Reject a token whose permissions an invalid document might have restricted.

        A consumer's groups replace the issuer's, and if two documents define the same issuer, the
        first one applies.
        """
        has_consumer = (token.issuer.name, token.subject) in self._consumers
        for key, text in self._invalid.items():
            if key.startswith(CONSUMERS_TEXT):
                applies = not has_consumer and _mentions(text, token.subject)
            else:
                is_first = ISSUERS_TEXT <= key < ISSUERS_TEXT + token.issuer.name
                applies = is_first and _mentions(text, token.issuer.issuer)
            if applies:
                detail = f"{key} may apply to it and is invalid. Fix or delete that document."
                raise _EarlyResult(GatewayError(503, "The token cannot be authorized", detail))

    def _lookup(self, kind: str, credential: bytes | str | tuple[str, str]) -> _Authenticated:
        known = self._consumers.get(credential)
        if known is not None:
            return known
        if credential in self._consumers:
            _reject(
                f"The {kind} belongs to two consumers",
                "Ask the operator to remove it from one of them; the gateway's log names both.",
                may_be_own=True,
            )
        _reject(f"Unknown {kind}", "Correct or omit the credential.")


def access_error(consumer: Consumer | None) -> GatewayError:
    """Return the error for a client that a route's access rules do not allow."""
    if consumer is None:
        return GatewayError(
            401,
            "Authentication required",
            "Send an API key (X-API-Key), a token (Authorization: Bearer), a username and "
            "password, or a client certificate.",
        )
    return GatewayError(
        403,
        f"{consumer.name} is not allowed to call this route",
        "Ask the gateway's operator to allow this consumer, or one of its groups, on the route.",
    )


def _mentions(text: str, word: str) -> bool:
    return word in text and bool(re.search(rf"(?<![\w.@/-]){re.escape(word)}(?![\w.@/-])", text))


def _reject(title: str, detail: str, *, may_be_own: bool = False) -> NoReturn:
    raise _EarlyResult(GatewayError(401, title, detail), may_be_own=may_be_own)
