"""Resting: an instance that returns only server errors gets ever fewer requests.

A 500 may be the fault of the instance or of the request. Bad requests are spread over all
instances, so they fail on the others too. An instance therefore rests only while its run of errors
is too long to be chance, given the other instances' responses since the run began::

    its run      the others          chance
    5 errors      0 of  10 failed    (1/12)^5 = 1 in 250,000    It rests.
    20 errors    36 of  40 failed    (37/42)^20 = 1 in 13       It does not.

A request that hangs until it times out or its client leaves is an error too. An impatient client
leaves every instance, so it is no different from one that sends bad requests.

A sticky client's requests are not spread, so its errors count once per run. Its successive timeouts
all count, or a hung instance with few clients would keep them forever. Parallel ones, as from one
slow page, count once. Five such timeouts need no comparison, because the other instances get no
requests if all current clients are stuck to this one. If they are all one client's, only it moves.

Unlike an ejection, a rest never stops all requests. The remaining ones, its *trials*, end it at the
first success. They follow the gateway's schedule (``trials.py``), except while a rollout needs them
as evidence: each worker then sends one per second. A trial that times out has blocked its client
for long, so it delays the next one further. This module does no I/O and reads no clock.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from kvstore.gateway.proxy.trials import TrialSchedule, pause_after

ERRORS_MIN: Final = 5
"""No instance rests after a shorter run."""
CHANCE_MAX: Final = 1e-5
EVIDENCE_PAUSE_SECONDS: Final = 1.0
"""The longest pause between a worker's trials while a rollout needs them."""
LASTING_TRIALS: Final = 2
"""A rest that outlasts this many trials did not begin by chance."""
DELAY_STEP_SECONDS_MAX: Final = 30.0
"""Each trial that times out lengthens the delay by its duration, but at most by this much."""
DELAY_SECONDS_MAX: Final = 300.0
CLIENTS_MAX: Final = 100
"""How many sticky clients a run remembers. The errors of further ones always count."""
REPORT_SECONDS: Final = 60.0
"""An instance that rests again and again is reported at most this often."""


@dataclass(slots=True, weakref_slot=True)
class Responses:
    """The responses of all instances of one service."""

    successes: int = 0
    errors: int = 0


class Rest:
    """One instance's run of server errors, and whether it rests.

    Args:
        service: The counts that it shares with the other instances of its service.
        schedule: The trials that it shares with the other workers.
        needs_evidence: Returns whether a rollout needs the instance's responses at a given time.

    Attributes:
        errors: The length of the run, or 0 after a success.
    """

    def __init__(
        self, service: Responses, schedule: TrialSchedule, needs_evidence: Callable[[float], bool]
    ) -> None:
        self.service = service
        self._schedule = schedule
        self._needs_evidence = needs_evidence
        self.errors = 0
        self._before = Responses()
        """The service's counts when the run began."""
        self._clients: dict[int, float] = {}
        """When the run last counted an error of each sticky client."""
        self._sticky_timeouts = 0
        """How many of the run's errors are timeouts of sticky clients."""
        self._delay_seconds = 0.0
        """The delay after the last trial that timed out."""
        self._delayed_until = -math.inf
        self._trials = 0
        """The trials that this worker has sent."""
        self._paused_at = 0.0
        """The time of its last trial, or of the last error before the rest."""
        self._reported_at = -math.inf

    @property
    def is_resting(self) -> bool:
        """Whether the run is too long to be chance."""
        if self.errors < ERRORS_MIN:
            return False
        if self._sticky_timeouts >= ERRORS_MIN:
            return True
        successes = self.service.successes - self._before.successes
        errors = self.service.errors - self._before.errors - self.errors
        # Laplace's rule of succession, so that a few successes do not count as certainty.
        share = (errors + 1) / (errors + successes + 2)
        return successes > 0 and share**self.errors < CHANCE_MAX

    @property
    def has_rare_trials(self) -> bool:
        """Whether the instance rests, and the schedule has begun to space out its trials."""
        return self.is_resting and self._schedule.trials > LASTING_TRIALS

    def spares(self, client: int) -> bool:
        """Return whether a sticky client stays, because the run may be another's slow page."""
        is_one_clients = len(self._clients) == 1 and self.errors == self._sticky_timeouts
        return is_one_clients and client not in self._clients

    def record_error(
        self, now: float, client: int | None = None, hung_since: float = -math.inf
    ) -> bool:
        """Count a server error, and return whether to report that the instance rests.

        Args:
            now: The current time.
            client: The affinity of a sticky client, or None.
            hung_since: When the request was sent, if it has timed out.
        """
        if self._trials and hung_since > self._delayed_until:
            self._delay_trials(now, now - hung_since)
        if client is not None:
            if hung_since < self._clients.get(client, -math.inf):
                return False
            if client in self._clients or len(self._clients) < CLIENTS_MAX:
                self._clients[client] = now
            if hung_since > -math.inf:
                self._sticky_timeouts += 1
        if not self.errors:
            self._before = Responses(self.service.successes, self.service.errors)
        if not self._trials:
            self._paused_at = now
        self.errors += 1
        self.service.errors += 1
        is_lasting = self.is_resting and max(self._trials, self._schedule.trials) >= LASTING_TRIALS
        if not is_lasting or now < self._reported_at + REPORT_SECONDS:
            return False
        self._reported_at = now
        return True

    def _delay_trials(self, now: float, waited_seconds: float) -> None:
        """Start a delay, since the schedule's pause may have passed while the trial was hanging."""
        step_seconds = min(waited_seconds, DELAY_STEP_SECONDS_MAX)
        self._delay_seconds = min(self._delay_seconds + step_seconds, DELAY_SECONDS_MAX)
        self._delayed_until = now + self._delay_seconds

    def end(self) -> None:
        """End the run, because a request has succeeded or the program is gone."""
        if self.errors >= ERRORS_MIN:
            self._schedule.reset()
        self.errors = self._trials = self._sticky_timeouts = 0
        self._delay_seconds, self._delayed_until = 0.0, -math.inf
        self._clients.clear()

    def take_trial(self, now: float) -> bool:
        """Return whether a trial is due, and if so, begin the next pause."""
        if now < self._paused_at + min(pause_after(self._trials), EVIDENCE_PAUSE_SECONDS):
            return False
        # Another worker's success resets the schedule, and so ends the delay.
        is_delayed = now <= self._delayed_until and self._schedule.trials > 0
        if not self._needs_evidence(now) and (is_delayed or not self._schedule.take(now)):
            return False
        self._trials += 1
        self._paused_at = now
        return True
