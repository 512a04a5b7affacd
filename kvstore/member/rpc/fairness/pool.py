"""A member's limit on requests in progress, of which each owner has a share."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from kvstore.errors import ErrorKind
from kvstore.store.auth.identity import Identity
from kvstore.store.auth.store import AuthStore

SHARES: Final = 8
"""An owner's share is this fraction of a pool."""


def owner_of(auth: AuthStore, identity: Identity) -> str:
    """Return the caller's team, or else its own name. A team gains nothing by adding tokens."""
    return auth.team_of_user(identity.user) or identity.name


class RequestPool:
    """Admits requests up to a limit, and beyond it those of an owner who has less than a share.

    One owner can use the whole pool, and still cannot keep others out. With their shares, the pool
    holds at most twice its limit.
    """

    def __init__(self, limit: int, subject: str) -> None:
        self.limit = limit
        self._subject = subject
        self._total = 0
        self._held: Counter[str] = Counter()

    @contextmanager
    def place(self, owner: str) -> Iterator[None]:
        """Hold a place, or raise TOO_MANY_REQUESTS."""
        has_share = self._held[owner] < self.limit // SHARES and self._total < 2 * self.limit
        if self._total >= self.limit and not has_share:
            error = ErrorKind.TOO_MANY_REQUESTS.error()
            error.hint = f"a member accepts {self.limit} {self._subject} at a time; retry later"
            raise error
        self._total += 1
        self._held[owner] += 1
        try:
            yield
        finally:
            self._total -= 1
            self._held[owner] -= 1
            if not self._held[owner]:
                del self._held[owner]
