"""One run of ``--check``, from the moment it is due to its result."""

import kvstore.types as t
from kvstore.rollouts.machine.effects import Observation, RollBack, StartCheck
from kvstore.rollouts.machine.findings import Finding, Harm


class CheckRun:
    """A run that is due.

    Args:
        now: The current time.
        has_timeout: False in the leader, whose attached command enforces the timeout.
    """

    def __init__(self, now: float, *, has_timeout: bool = True) -> None:
        self.due_at = now
        self.has_passed = False
        self._has_timeout = has_timeout
        self._started_at: float | None = None

    def step(self, observation: Observation, now: float) -> StartCheck | RollBack | None:
        """Start the run, or take its result."""
        rollout = observation.rollout
        timeout = rollout.timeout_ms / 1000
        if self._started_at is None:
            canaries = running_canaries(observation)
            if rollout.canaries and not canaries and now < self.due_at + timeout:
                # There is nothing to check while all of their workers are being recycled.
                return None
            self._started_at = now
            return StartCheck(canaries)
        if observation.check:
            return RollBack([Finding(Harm.CHECK_FAILED, output=observation.check)])
        if observation.check is not None:
            self.has_passed = True
        elif self._has_timeout and now >= self._started_at + timeout:
            return RollBack([Finding(Harm.CHECK_TIMED_OUT, seconds=timeout)])
        return None


def running_canaries(observation: Observation) -> list[t.InstanceReport]:
    """Return the reports of the canaries that run the candidates, oldest canary first."""
    rollout = observation.rollout
    running = {each.id: each for each in observation.status.instances if each.runs(rollout.id)}
    return [running[canary.id] for canary in rollout.canaries if canary.id in running]
