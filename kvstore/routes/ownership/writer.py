"""A user's write permissions, in terms of services and teams."""

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from kvstore.types.prefixes import SERVICES
from kvstore.types.teams import team_of

INTERNAL: Final = ".internal"
NAME_BYTES_MAX: Final = 200
"""A service's name and its suffix must fit a host name, and every gateway's status repeats it."""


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

    def new_service_problem(self, service: str) -> str:
        """Return why a team may not give a name to a new service, or an empty string."""
        if not self.team_of(service):
            return ""
        if len(service.encode()) > NAME_BYTES_MAX:
            return f"a new service's name has at most {NAME_BYTES_MAX} bytes; choose a shorter one"
        if service.lower().endswith(INTERNAL):
            return (
                f"callers use that host for the service {service[: -len(INTERNAL)]}; choose a name "
                f"that does not end in {INTERNAL}"
            )
        return ""

    def is_same_team(self, name: str, other: str) -> bool:
        """Return whether one team owns both names."""
        return self.team_of(name) == self.team_of(other) != ""
