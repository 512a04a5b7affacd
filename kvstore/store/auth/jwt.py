"""Stateless authentication tokens (RFC 7519) that any member can verify.

The claims are etcd's: ``username``, ``revision`` (the auth revision when the password was checked)
and ``exp``. Tokens survive restarts and cannot be revoked individually, but any change to users or
roles invalidates them for reads and writes.
"""

import warnings
from collections.abc import Callable
from typing import Any, Final

from jwt.algorithms import get_default_algorithms
from jwt.exceptions import PyJWTError
from jwt.warnings import InsecureKeyLengthWarning
lazy from cryptography import x509
lazy from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from kvstore.errors import Code, ConfigError, ErrorKind, KvError
from kvstore.store.auth.identity import Identity
from kvstore.store.auth.token_config import FLAG, JwtSetting
from kvstore.store.auth.tokens import NoTokens
from kvstore.util import jws

VERIFIED_MAX: Final = 10_000
"""The size of the verified-token cache, which is cleared when it is full."""

SESSION_CLAIM: Final = "kvstore_session"
"""Marks the token of a console session, which is valid only while the members know the session."""

VERIFY_ONLY: Final = "auth: token signing attempted with verify-only key"


class JwtTokens(NoTokens):
    """Signs and verifies JWTs.

    It ignores the state machine's token changes, because JWTs are stateless, and a new auth
    revision invalidates a user's tokens.

    Args:
        setting: The signing method, key files and token lifetime.
        read_file: Reads a key file.
        wall_clock: Returns Unix time.

    Raises:
        ConfigError: A key is unreadable or unsuitable for the method, or the keys do not match.

    Attributes:
        weakness: A warning to log if the key is too short, or an empty string.
    """

    __slots__ = (
        "_algorithm",
        "_method",
        "_private",
        "_public",
        "_ttl_seconds",
        "_verified",
        "_wall_clock",
        "weakness",
    )

    def __init__(
        self,
        setting: JwtSetting,
        read_file: Callable[[str], bytes],
        wall_clock: Callable[[], float],
    ) -> None:
        self._method = setting.method
        self._ttl_seconds = setting.ttl_seconds
        self._wall_clock = wall_clock
        # PyJWT's crypto extra provides every method that the setting allows.
        self._algorithm: Any = get_default_algorithms()[setting.method]
        private = self._load_key("priv-key", setting.private_key_file, read_file)
        public = self._load_key("pub-key", setting.public_key_file, read_file)
        if setting.method.startswith("HS"):
            public = private
        else:
            if private is not None and not hasattr(private, "public_key"):
                raise ConfigError(
                    f"{FLAG}: priv-key: {setting.private_key_file} does not contain a private key"
                )
            if public is not None and hasattr(public, "public_key"):
                public = public.public_key()
            if private is not None and public is not None and private.public_key() != public:
                raise ConfigError(
                    f"{FLAG}: {setting.public_key_file} is not the public key of "
                    f"{setting.private_key_file}"
                )
            if private is not None:
                public = private.public_key()
        self._private = private
        self._public = public
        self._verified: dict[str, dict[str, Any]] = {}
        self.weakness = self._algorithm.check_key_length(public) or ""
        if self.weakness:
            # The node logs this once at startup. PyJWT would also print it to standard error.
            warnings.filterwarnings("ignore", category=InsecureKeyLengthWarning)

    def _load_key(self, option: str, file: str, read_file: Callable[[str], bytes]) -> Any:
        if not file:
            return None
        try:
            data = read_file(file)
            if option == "pub-key":
                data = _key_of_certificate(data)
            return self._algorithm.prepare_key(data)
        except OSError as error:
            raise ConfigError(f"{FLAG}: {option}: {file}: {error.strerror or error}") from error
        except (PyJWTError, ValueError, TypeError) as error:
            # PyJWT's message may quote the file, which is secret.
            raise ConfigError(
                f"{FLAG}: {option}: {file} does not contain a valid {self._method} key"
            ) from error

    # --- signing ----------------------------------------------------------------------------------

    def signing_error(self) -> KvError | None:
        """Return the reason this member cannot issue tokens, or None if it can."""
        return KvError(Code.UNKNOWN, VERIFY_ONLY) if self._private is None else None

    def sign(self, user: str, auth_revision: int, session: str = "") -> str:
        """Return a new token. RSA takes about a millisecond, so call this off the event loop."""
        claims = {
            "username": user,
            "revision": auth_revision,
            "exp": int(self._wall_clock() + self._ttl_seconds),
        }
        if session:
            claims[SESSION_CLAIM] = session
        return jws.sign(claims, self._private, self._method)

    # --- verifying --------------------------------------------------------------------------------

    def identify(self, token: str, _auth_revision: int) -> Identity:
        """Return the token's user and the auth revision at which it was signed.

        Raises:
            KvError: INVALID_AUTH_TOKEN if the token is invalid or expired.
        """
        claims = self._verified.get(token)
        if claims is None:
            claims = self._verify(token)
            if len(self._verified) >= VERIFIED_MAX:
                self._verified.clear()
            self._verified[token] = claims
        now = self._wall_clock()
        if now >= claims.get("exp", now + 1) or now < claims.get("nbf", now):
            raise ErrorKind.INVALID_AUTH_TOKEN.error()
        return Identity(claims["username"], int(claims["revision"]))

    def _verify(self, token: str) -> dict[str, Any]:
        invalid = ErrorKind.INVALID_AUTH_TOKEN
        encoded = token.encode(errors="replace")
        try:
            _, claims = jws.decode_unverified(encoded)
        except jws.MalformedTokenError as error:
            raise invalid.error() from error
        if not jws.has_valid_signature(encoded, self._public, self._method):
            raise invalid.error()
        if SESSION_CLAIM in claims:
            raise invalid.error()
        revision: Any = claims.get("revision")
        numbers = [claims[name] for name in ("exp", "nbf") if name in claims]
        if not isinstance(claims.get("username"), str) or not all(map(_is_number, numbers)):
            raise invalid.error()
        # Negative revisions mark the members' own requests, which bypass all permission checks.
        if not _is_number(revision) or revision < 0:
            raise invalid.error()
        return claims

    def outlive(self, index: int) -> None:
        """Do nothing, because JWTs are stateless."""


def _is_number(value: object) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool) and abs(value) < 1 << 63


def _key_of_certificate(data: bytes) -> bytes:
    """Extract the public key if the data is a certificate, which etcd also accepts."""
    if b"-----BEGIN CERTIFICATE-----" not in data:
        return data
    public = x509.load_pem_x509_certificate(data).public_key()
    return public.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
