"""The registration of one canary, which shows a crash that its reports do not.

``render`` keeps reporting after its program has died, so only the registration ends. The step
then waits, because the program may be restarting, or may be about to remove its report too.

==========================================  ===============  ==================
The registration                            If it returns    If it does not
==========================================  ===============  ==================
ended while the canary loaded the change    continue         roll back
was drained later                           continue         a planned exit
was removed later, without a drain          roll back        roll back
expired, as in an outage                    continue         roll back
==========================================  ===============  ==================
"""

import enum

import kvstore.types as t
from kvstore.rollouts.machine import timing


class Presence(enum.Enum):
    """The meaning of a canary's registration, or of its absence."""

    UNCHANGED = enum.auto()
    """The registration exists, has never existed, or does not matter yet."""
    AWAITED = enum.auto()
    STOPPED = enum.auto()
    CRASHED = enum.auto()
    LOST = enum.auto()


class RegistrationState:
    """Follows one canary's registration.

    Attributes:
        has_existed: Whether the registration has existed since the canary was chosen.
    """

    def __init__(self, *, has_existed: bool, has_served: bool) -> None:
        self.has_existed = has_existed
        self._has_served = has_served
        """Whether it has been registered with the candidates, so that its reload is over."""
        self._is_crash = False
        """Whether it was then removed without a drain. Only a planned exit excuses that."""
        self._absent_seconds = 0.0

    def follow(self, report: t.InstanceReport, rollout: t.Rollout, seconds: float) -> Presence:
        """Take a report, and the time since the last one in which the canary could register."""
        self.has_existed |= report.health is not None
        if not report.runs(rollout.id) or report.recycling or not self.has_existed:
            self._has_served = self._is_crash = False
            return Presence.UNCHANGED
        if not report.lacks_registration:
            self._has_served, self._absent_seconds = True, 0.0
            return Presence.CRASHED if self._is_crash else Presence.UNCHANGED
        self._absent_seconds += seconds
        # A recycled worker may deregister, and the reports of workers show their crashes.
        if self._has_served and not report.workers:
            self._is_crash |= report.departure == t.DEPARTURE_REMOVED
        limit = timing.EXIT_SECONDS if self._is_crash else timing.first_pass_seconds(rollout)
        if self._absent_seconds < limit:
            return Presence.AWAITED
        if self._is_crash:
            return Presence.CRASHED
        is_planned = self._has_served and report.departure == t.DEPARTURE_DRAINED
        return Presence.STOPPED if is_planned else Presence.LOST
