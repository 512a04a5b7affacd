"""Whether the sender of a report still waits for its response."""

from kvstore.member.rpc.system_access import SystemAccess
from kvstore.shared.http.intake import DEPARTED_SECONDS


class Sender:
    """The caller of one report.

    Attributes:
        has_given_up: Whether it left because this member was slow, and so will retry. A caller that
            leaves a prompt member may never have meant to wait for the response.
    """

    __slots__ = ("_access", "_began", "has_given_up")

    def __init__(self, access: SystemAccess) -> None:
        self._access = access
        self._began = access.backend.loop.time()
        self.has_given_up = False

    def leave(self) -> None:
        """Record that the caller has disconnected or canceled its call."""
        waited = self._access.backend.loop.time() - self._began
        if waited >= DEPARTED_SECONDS or self._access.is_overloaded:
            self.has_given_up = True
