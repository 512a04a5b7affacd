"""Simple tokens: opaque strings that each member maps to users.

A token is 16 random letters, a dot, and the index of the entry that issued it, which makes it
unique. Tokens are not replicated state; each member expires them by its own clock.
"""

import string
from collections import OrderedDict
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import msgspec

from kvstore.errors import ErrorKind
from kvstore.store.auth.identity import Identity

if TYPE_CHECKING:
    import random

PREFIX_LETTERS: Final = 16
TOKENS_MAX: Final = 100_000
"""Beyond this many tokens, the user with the most loses one, preferably one never reused."""
REUSE_SECONDS: Final = 1.0
"""A token counts as reused if it is used this long after login. A login loop's tokens are not."""


class _Token(msgspec.Struct, gc=False):
    user: str
    issued_at: float
    deadline: float


class _UserTokens(msgspec.Struct):
    """One user's tokens, each group in eviction order."""

    new: OrderedDict[str, None] = msgspec.field(default_factory=OrderedDict)
    reused: OrderedDict[str, None] = msgspec.field(default_factory=OrderedDict)

    def __len__(self) -> int:
        return len(self.new) + len(self.reused)


class SimpleTokens:
    """A table of tokens that expire after ``ttl_seconds`` without use.

    Args:
        clock: Returns monotonic time in seconds.
        ttl_seconds: The lifetime of a token after its last use.
        rng: A cryptographically secure random source.
        count_max: The maximum number of tokens.

    Tokens from entries replayed at startup are ignored (see ``outlive``). Otherwise a restart would
    revive expired tokens.
    """

    __slots__ = (
        "_by_user",
        "_clock",
        "_count_max",
        "_replayed_index",
        "_rng",
        "_tokens",
        "_ttl_seconds",
        "dropped_total",
    )

    def __init__(
        self,
        clock: Callable[[], float],
        ttl_seconds: float,
        rng: random.Random,
        count_max: int = TOKENS_MAX,
    ) -> None:
        self._clock = clock
        self._ttl_seconds = ttl_seconds
        self._rng = rng
        self._count_max = count_max
        # Ordered by last use, and therefore by deadline, since all tokens have the same TTL.
        self._tokens: OrderedDict[str, _Token] = OrderedDict()
        self._by_user: dict[str, _UserTokens] = {}
        self.dropped_total = 0
        self._replayed_index = 0

    def __len__(self) -> int:
        return len(self._tokens)

    def new_prefix(self) -> str:
        """Return the random part of a new token."""
        return "".join(self._rng.choices(string.ascii_letters, k=PREFIX_LETTERS))

    def identify(self, token: str, auth_revision: int) -> Identity:
        """Return the token's user and reset its TTL.

        Raises:
            KvError: INVALID_AUTH_TOKEN if the token is unknown or expired.
        """
        now = self._clock()
        record = self._tokens.get(token)
        if record is None or record.deadline <= now:
            self._remove_expired()
            raise ErrorKind.INVALID_AUTH_TOKEN.error()
        record.deadline = now + self._ttl_seconds
        self._tokens.move_to_end(token)
        owned = self._by_user[record.user]
        if token in owned.reused:
            owned.reused.move_to_end(token)
        elif now >= record.issued_at + REUSE_SECONDS:
            owned.reused[token] = owned.new.pop(token)
        return Identity(record.user, auth_revision)

    def outlive(self, index: int) -> None:
        """Ignore tokens issued by entries up to ``index``, the end of the log at startup."""
        self._replayed_index = index

    # --- called by the state machine --------------------------------------------------------------

    def assign(self, user: str, token: str) -> None:
        """Register a token for a user."""
        _, _, index = token.rpartition(".")
        if int(index) <= self._replayed_index:
            return
        self._remove_expired()
        if len(self._tokens) >= self._count_max:
            self.dropped_total += 1
            heaviest = max(self._by_user.values(), key=len)
            self._remove(next(iter(heaviest.new or heaviest.reused)))
        now = self._clock()
        self._tokens[token] = _Token(user, now, now + self._ttl_seconds)
        self._by_user.setdefault(user, _UserTokens()).new[token] = None

    def forget_user(self, user: str) -> None:
        """Revoke all of a user's tokens."""
        owned = self._by_user.pop(user, _UserTokens())
        for token in (*owned.new, *owned.reused):
            del self._tokens[token]

    def clear(self) -> None:
        """Revoke all tokens."""
        self._tokens.clear()
        self._by_user.clear()

    def _remove_expired(self) -> None:
        now = self._clock()
        while self._tokens:
            token = next(iter(self._tokens))
            if self._tokens[token].deadline > now:
                return
            self._remove(token)

    def _remove(self, token: str) -> None:
        user = self._tokens.pop(token).user
        owned = self._by_user[user]
        owned.new.pop(token, None)
        owned.reused.pop(token, None)
        if not owned:
            del self._by_user[user]
