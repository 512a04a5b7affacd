"""The logins that wait for a password check, in an order that no client can monopolize."""

from collections.abc import Callable
from typing import Final

import msgspec

from kvstore.errors import KvError

LOGINS_MAX: Final = 2048
BATCH_MAX: Final = 128
"""The limit on logins that end together. Each of them then needs a proposal or a signature."""
PICKS_PER_ROTATION: Final = 4
"""While callers are giving up, one pick of this many still follows the rotation."""


class Login(msgspec.Struct, eq=False, weakref=True):
    """A pending password check.

    Attributes:
        address: The client's address.
        name: The user name, which need not exist.
        password: The password to check.
        hashed: The user's password hash, or None for an unknown user.
        deadline: When the check is no longer worth starting.
        reply: Receives whether the password is correct, or an error.
    """

    address: str
    name: str
    password: str
    hashed: str | None
    deadline: float
    reply: Callable[[bool | KvError], None]

    def __repr__(self) -> str:
        return f"Login({self.name!r} from {self.address!r})"


class LoginQueue:
    """A round-robin queue over client addresses and, within an address, over user names.

    When callers give up, the queue is longer than they wait, and the next login in the rotation is
    about to be abandoned too. The newest login then goes first, because its caller still has time
    to use the result. The rotation keeps some picks, so abandoning logins cannot starve others.
    """

    def __init__(self) -> None:
        self._logins: dict[str, dict[str, list[Login]]] = {}
        """By address and name, both in the order of the rotation."""
        self._counts: dict[str, int] = {}
        """The number of logins of each address."""
        self._arrivals: dict[Login, None] = {}
        """All logins, oldest first."""
        self._picks_for_newest = 0
        """The remaining picks of the newest login, before the rotation has the next one."""
        self._was_abandoned = False
        """Whether a caller has given up since the rotation's last pick."""

    def __len__(self) -> int:
        return len(self._arrivals)

    def add(self, login: Login) -> Login | None:
        """Queue a login. If the queue is full, remove and return the heaviest client's newest one.

        The choice ignores passwords; otherwise a rejection would be a free password check.
        """
        self._logins.setdefault(login.address, {}).setdefault(login.name, []).append(login)
        self._counts[login.address] = self._counts.get(login.address, 0) + 1
        self._arrivals[login] = None
        if len(self._arrivals) <= LOGINS_MAX:
            return None
        address = max(reversed(self._counts), key=self._counts.__getitem__)
        rejected = max(reversed(self._logins[address].values()), key=len)[-1]
        self._remove(rejected)
        return rejected

    def abandon(self, login: Login) -> bool:
        """Remove a login whose caller has left, and return whether it was still queued."""
        if login not in self._arrivals:
            return False
        self._remove(login)
        self._was_abandoned = True
        return True

    def take(self, now: float) -> tuple[Login | None, list[Login]]:
        """Remove and return the next login, if any, and the overdue ones that preceded it."""
        overdue: list[Login] = []
        while self._arrivals:
            login = next(reversed(self._arrivals)) if self._picks_for_newest else self._rotate()
            if now >= login.deadline:
                self.abandon(login)
                overdue.append(login)
                continue
            self._remove(login)
            self._end_pick()
            return login, overdue
        return None, overdue

    def take_repeats(self, login: Login) -> list[Login]:
        """Remove and return the logins with the same address, name, password and hash."""
        repeats = [
            other
            for other in self._logins.get(login.address, {}).get(login.name, ())
            if other.password == login.password and other.hashed == login.hashed
        ][:BATCH_MAX]
        for other in repeats:
            self._remove(other)
        return repeats

    def _rotate(self) -> Login:
        """Return the next login in the rotation, and move its address and name to the end."""
        address = next(iter(self._logins))
        names = self._logins[address] = self._logins.pop(address)
        name = next(iter(names))
        logins = names[name] = names.pop(name)
        return logins[0]

    def _end_pick(self) -> None:
        if self._picks_for_newest:
            self._picks_for_newest -= 1
        elif self._was_abandoned:
            self._picks_for_newest = PICKS_PER_ROTATION - 1
            self._was_abandoned = False

    def _remove(self, login: Login) -> None:
        del self._arrivals[login]
        self._counts[login.address] -= 1
        names = self._logins[login.address]
        names[login.name].remove(login)
        if not names[login.name]:
            del names[login.name]
        if not names:
            del self._logins[login.address], self._counts[login.address]
