"""The creation and verification of service token secrets.

A secret has 256 random bits, so a fast hash protects it as well as bcrypt would.
"""

import re
from base64 import b32encode
from collections.abc import Callable
from functools import lru_cache
from hashlib import sha256
from typing import TYPE_CHECKING, Final

from kvstore.errors import ErrorKind, KvError
from kvstore.health.models import TokenExpiry
from kvstore.member.rpc.credentials.last_use import LastUse
from kvstore.shared.runtime.json_log import timestamp
from kvstore.store.auth.identity import Identity
from kvstore.store.auth.service_accounts import ServiceAccounts, token_principal
from kvstore.store.commands import ServiceToken

if TYPE_CHECKING:
    import random

PREFIX: Final = "kvs_"
"""Distinguishes a service token from other credentials, also for secret scanners."""

IN_USE_SECONDS: Final = 31 * 86_400
"""A token is in use for this long after its last use, which covers monthly jobs."""
OLD_IN_USE_SECONDS: Final = 3600
"""The same for a retired secret, once clients have begun to use the new one."""

_SECRET_BYTES: Final = 32
_FORMAT: Final = re.compile(PREFIX + "[a-z2-7]{52}")
_LENGTH: Final = len(PREFIX) + 52
_RECENT_MAX: Final = 4096


def _digest(secret: str) -> bytes:
    return sha256(secret.encode(errors="replace")).digest()


_recent_digest: Final = lru_cache(_RECENT_MAX)(_digest)
"""A heartbeat verifies its token three times."""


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
        self, last_use: LastUse, wall_clock: Callable[[], float], rng: random.Random
    ) -> None:
        self.last_use = last_use
        self._wall_clock = wall_clock
        self._rng = rng

    def new_secret(self) -> tuple[str, bytes]:
        """Return a new secret and its digest."""
        secret = PREFIX + b32encode(self._rng.randbytes(_SECRET_BYTES)).decode().rstrip("=").lower()
        return secret, _digest(secret)

    def identify(self, secret: str, services: ServiceAccounts, revision: int) -> Identity:
        """Return the identity of a token at the current auth revision.

        Raises:
            KvError: INVALID_AUTH_TOKEN if the token is unknown, revoked or expired.
        """
        digest = _recent_digest(secret) if len(secret) == _LENGTH else _digest(secret)
        token = services.by_digest.get(digest)
        if token is None:
            raise invalid("The token is unknown or has been revoked.")
        now = self._wall_clock()
        if digest != token.digest:
            return self._identify_retired(digest, token, now, revision)
        if 0 < token.expires_at <= now:
            raise invalid(f"The token expired at {timestamp(token.expires_at * 1000)}.")
        self.last_use.times[token.digest] = now
        return Identity(token_principal(token.name), revision, token.expires_at)

    def _identify_retired(
        self, digest: bytes, token: ServiceToken, now: float, revision: int
    ) -> Identity:
        position = [each.digest for each in token.retired].index(digest)
        end = token.retired[position].expires_at
        if end <= now:
            raise invalid(f"The token was rotated; this secret expired at {timestamp(end * 1000)}.")
        self.last_use.times[digest] = now
        return Identity(token_principal(token.name, position), revision, end)

    def old_last_use(self, token: ServiceToken) -> float:
        """Return when one of a token's retired secrets was last used, or 0."""
        times = self.last_use.times
        return max((times.get(each.digest, 0.0) for each in token.retired), default=0.0)

    def expiries(self, services: ServiceAccounts) -> list[TokenExpiry]:
        """Return the secrets that are in use and have an expiry, soonest first.

        An expired token stays in the list, because its clients are failing.
        """
        now, times = self._wall_clock(), self.last_use.times
        ends: list[tuple[int, str, bool]] = []
        for token in services.tokens.values():
            used_at = times.get(token.digest, 0.0)
            if token.expires_at and now - used_at < IN_USE_SECONDS:
                ends.append((token.expires_at, token.name, False))
            # A use before the rotation matters only until the new secret is deployed.
            since = max(token.created_at + 1, now - OLD_IN_USE_SECONDS)
            since = since if used_at else now - IN_USE_SECONDS
            ends += [
                (each.expires_at, token.name, True)
                for each in token.retired
                if each.expires_at > now and times.get(each.digest, 0.0) > since
            ]
        return [
            TokenExpiry(name=name, seconds_left=round(end - now), is_retired=is_retired)
            for end, name, is_retired in sorted(ends)
        ]
