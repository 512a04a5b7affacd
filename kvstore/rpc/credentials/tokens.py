"""The creation and verification of service token secrets.

A secret has 256 random bits, so a fast hash protects it as well as bcrypt would.
"""

import re
from base64 import b32encode
from collections.abc import Callable
from hashlib import sha256
from typing import TYPE_CHECKING, Final

from kvstore.auth.identity import Identity
from kvstore.auth.service_accounts import ServiceAccounts, token_principal
from kvstore.errors import ErrorKind, KvError
from kvstore.rpc.credentials.last_use import LastUse
from kvstore.runtime.json_log import timestamp

if TYPE_CHECKING:
    import random

PREFIX: Final = "kvs_"
"""Distinguishes a service token from other credentials, also for secret scanners."""

_SECRET_BYTES: Final = 32
_FORMAT: Final = re.compile(PREFIX + "[a-z2-7]{52}")


def is_token(text: str) -> bool:
    """Return whether a string has the exact form of a service token."""
    return _FORMAT.fullmatch(text) is not None


def invalid(reason: str) -> KvError:
    """Create etcd's error for an invalid token, with the reason as its hint."""
    error = ErrorKind.INVALID_AUTH_TOKEN.error()
    error.hint = reason
    return error


class ServiceTokens:
    """Creates and verifies secrets.

    Args:
        last_use: Records each successful verification.
        wall_clock: Returns Unix time.
        rng: A cryptographically secure random source.
    """

    def __init__(
        self, last_use: LastUse, wall_clock: Callable[[], float], rng: "random.Random"
    ) -> None:
        self.last_use = last_use
        self._wall_clock = wall_clock
        self._rng = rng

    def new_secret(self) -> tuple[str, bytes]:
        """Return a new secret and its digest."""
        secret = PREFIX + b32encode(self._rng.randbytes(_SECRET_BYTES)).decode().rstrip("=").lower()
        return secret, sha256(secret.encode()).digest()

    def identify(self, secret: str, services: ServiceAccounts, revision: int) -> Identity:
        """Return the identity of a token at the current auth revision.

        Raises:
            KvError: INVALID_AUTH_TOKEN if the token is unknown, revoked or expired.
        """
        token = services.by_digest.get(sha256(secret.encode(errors="replace")).digest())
        if token is None:
            raise invalid("The token is unknown or has been revoked.")
        now = self._wall_clock()
        if 0 < token.expires_at <= now:
            raise invalid(f"The token expired at {timestamp(token.expires_at * 1000)}.")
        self.last_use.times[token.digest] = now
        return Identity(token_principal(token.name), revision, token.expires_at)
