"""Password hashing with bcrypt, and a cache of check results.

bcrypt is deliberately slow (50 ms or more), so it never runs on the event loop. Results are cached
together with the hash, so they stay correct when documents change.
"""

import re
from typing import Final

import bcrypt
import msgspec

PASSWORD_BYTES_MAX: Final = 72
"""The longest input that bcrypt uses."""

COST: Final = 10
"""2^10 rounds, at least the default of etcd and Apache's htpasswd."""

COST_MAX: Final = 14
"""About one second per check. A higher cost would delay all other checks."""

CACHE_SIZE_MAX: Final = 10_000

_HASH: Final = re.compile(r"\$2[aby]\$(\d\d)\$[./A-Za-z0-9]{53}")


class PasswordCheck(msgspec.Struct, frozen=True, gc=False):
    """A pending bcrypt check.

    Attributes:
        name: The username as sent, whether or not it exists.
    """

    name: bytes
    password: bytes
    hashed: str

    def run(self) -> bool:
        """Return whether the password matches the hash. This is slow; run it in a thread."""
        return bcrypt.checkpw(self.password, self.hashed.encode())


class PasswordCache:
    """Cached bcrypt results. Failures are bounded separately, so they never evict successes."""

    __slots__ = ("_invalid", "_valid")

    def __init__(self) -> None:
        self._valid: dict[PasswordCheck, None] = {}
        self._invalid: dict[PasswordCheck, None] = {}

    def get(self, check: PasswordCheck) -> bool | None:
        """Return the cached result, or None if there is none."""
        if check in self._valid:
            return True
        return False if check in self._invalid else None

    def put(self, check: PasswordCheck, is_valid: bool) -> None:
        """Cache a result, evicting the oldest if the cache is full."""
        results = self._valid if is_valid else self._invalid
        if len(results) >= CACHE_SIZE_MAX:
            del results[next(iter(results))]
        results[check] = None


def hash_of_password(password: str, cost: int = COST) -> str:
    """Return the value of the ``password`` field for a password. This is as slow as a check.

    Raises:
        ValueError: The password is empty or longer than 72 bytes.
    """
    encoded = password.encode()
    if not 0 < len(encoded) <= PASSWORD_BYTES_MAX:
        raise ValueError(f"a password must be 1 to {PASSWORD_BYTES_MAX} bytes, not {len(encoded)}")
    return bcrypt.hashpw(encoded, bcrypt.gensalt(cost)).decode()


def hash_error(value: str) -> str:
    """Return why a ``password`` field is invalid, or an empty string if it is valid."""
    match = _HASH.fullmatch(value)
    if match is None:
        # Do not quote the value: it may be the password itself, and messages end up in logs.
        return "expected a bcrypt hash, as printed by 'htpasswd -nB NAME' after the colon"
    if not 4 <= int(match.group(1)) <= COST_MAX:
        return f"the bcrypt cost must be 4 to {COST_MAX}, not {int(match.group(1))}"
    return ""
