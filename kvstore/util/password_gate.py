"""Limits how fast a client can test guesses against remembered passwords (decision 21)."""

from collections.abc import Hashable
from typing import Final

WINDOW_SECONDS: Final = 1.0
CLIENTS_MAX: Final = 100_000
"""The limit on clients per window. Further ones are not admitted."""


class PasswordGate:
    """Admits one password per client and second to a cache of correct passwords.

    A prompt response from such a cache confirms a guess, and its absence refutes one, without
    bcrypt's cost. So after a second password, the client may not use the cache until the window
    ends, whatever it sends::

        password   a    a    b    a    c  │  c    c
        admitted   yes  yes  no   no   no │  yes  yes
                                          the next window
    """

    def __init__(self) -> None:
        self._passwords: dict[int, bytes | None] = {}
        """Each client's password in this window, or None if it has sent several."""
        self._window_end = 0.0

    def admits(self, client: Hashable, password: bytes, now: float) -> bool:
        """Return whether a password may be looked up in the cache.

        Args:
            client: The address and the user name.
            password: The password, or a digest of it.
            now: Monotonic time in seconds.
        """
        passwords = self._passwords
        if now >= self._window_end:
            passwords.clear()
            self._window_end = now + WINDOW_SECONDS
        # A name can be as long as a header.
        key = hash(client)
        if key not in passwords and len(passwords) >= CLIENTS_MAX:
            return False
        if passwords.setdefault(key, password) == password:
            return True
        passwords[key] = None
        return False
