"""Orders the writes that claim one thing, such as an instance's address, on this member.

Conflict ranges cannot do that for registrations, which change too often.
"""

import asyncio
from collections.abc import Collection, Hashable


class Claims:
    """The claims whose writes have no outcome yet, oldest first."""

    def __init__(self) -> None:
        self._by_name: dict[Hashable, list[tuple[Hashable, Claim]]] = {}

    def add(self, names: Collection[tuple[Hashable, Hashable]], deadline: float) -> Claim:
        """Claim some names, each for an owner, until ``release`` or else until the deadline."""
        rivals = [
            claim.released
            for name, owner in names
            for other, claim in self._by_name.get(name, ())
            if other != owner
        ]
        claim = Claim(self, {name for name, _ in names}, rivals, deadline)
        for name, owner in names:
            self._by_name.setdefault(name, []).append((owner, claim))
        return claim

    def remove(self, name: Hashable, claim: Claim) -> None:
        """Forget one name of a released claim."""
        self._by_name[name] = [each for each in self._by_name[name] if each[1] is not claim]
        if not self._by_name[name]:
            del self._by_name[name]


class Claim:
    """One write's place among the claims."""

    def __init__(
        self, claims: Claims, names: set[Hashable], rivals: list[asyncio.Event], deadline: float
    ) -> None:
        self.released = asyncio.Event()
        self._claims = claims
        self._names = names
        self._rivals = rivals
        self._expiry = asyncio.get_running_loop().call_at(deadline, self.release)

    async def wait_turn(self) -> None:
        """Wait for the earlier claims of other owners."""
        for each in self._rivals:
            await each.wait()

    def release(self) -> None:
        """Let the later claims proceed. This may be called again."""
        if not self.released.is_set():
            self.released.set()
            self._expiry.cancel()
            for name in self._names:
                self._claims.remove(name, self)
