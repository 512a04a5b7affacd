"""A short memory of correct passwords, so that clients with one password share one bcrypt check.

Decision 21 explains why this does not help anyone guess a password.
"""

import hmac
from collections.abc import Callable
from typing import Final

from kvstore.member.node.login_queue import Login

REMEMBER_SECONDS: Final = 60.0
"""How long a digest is kept at most. Unlike a bcrypt hash, it is cheap to attack in a core dump."""


class VerifiedPasswords:
    """A keyed digest of each password that recently matched a bcrypt hash.

    Each entry takes one bcrypt check, which bounds their number. Setting a password draws a new
    salt, so an entry never matches after a password change.

    Args:
        key: Random bytes that never leave the process.
        call_later: Schedules a callback after a number of seconds.
    """

    def __init__(
        self, key: bytes, call_later: Callable[[float, Callable[[], None]], object]
    ) -> None:
        self._key = key
        self._call_later = call_later
        self._digests: set[bytes] = set()

    def __contains__(self, login: Login) -> bool:
        return self._digest(login) in self._digests

    def add(self, login: Login) -> None:
        """Remember a login whose password bcrypt has accepted."""
        if not self._digests:
            self._call_later(REMEMBER_SECONDS, self._digests.clear)
        self._digests.add(self._digest(login))

    def _digest(self, login: Login) -> bytes:
        hashed = login.hashed or ""
        text = f"{len(hashed)}:{hashed}{login.password}"
        return hmac.digest(self._key, text.encode(errors="surrogatepass"), "sha256")
