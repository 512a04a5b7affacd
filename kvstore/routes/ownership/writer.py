"""A user's write permissions, in terms of services and teams."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from kvstore.types.prefixes import SERVICES
from kvstore.types.teams import team_of


class Writer(NamedTuple):
    """A user who writes routes, consumers or instances.

    Attributes:
        covers: Returns whether the user may write all keys from a key to a range end.
        teams: The name prefixes of all teams in the cluster.
    """

    covers: Callable[[bytes, bytes], bool]
    teams: Sequence[str] = ()

    def may_write(self, key: str) -> bool:
        """Return whether the user may write a key."""
        return self.covers(key.encode(), b"")

    def may_register(self, service: str) -> bool:
        """Return whether the user may write every instance of a service."""
        name = SERVICES + service.encode()
        return self.covers(name + b"/", name + b"0")

    def team_of(self, name: str) -> str:
        """Return the prefix of the team that owns a name, or an empty string."""
        return team_of(name, self.teams)

    def is_domain_name(self, service: str) -> bool:
        """Return whether a team's service has a dot after its prefix, like ``shop.example.com``."""
        team = self.team_of(service)
        return bool(team) and "." in service.removeprefix(team)

    def is_same_team(self, name: str, other: str) -> bool:
        """Return whether one team owns both names."""
        return self.team_of(name) == self.team_of(other) != ""
