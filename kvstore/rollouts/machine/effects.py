"""The machine's input, and the work that it asks its driver to perform.

The driver performs the effects in order, and then makes the next observation.
"""

from collections.abc import Sequence

import msgspec

import kvstore.types as t
from kvstore.rollouts.machine.findings import Finding, Tally, Verdict


class Observation(msgspec.Struct, frozen=True, gc=False):
    """The driver's latest view of the world.

    Attributes:
        rollout: The current record, which includes every ``WriteStep`` so far.
        status: The listing. It marks the affected instances if ``State.is_choosing`` was set.
        check: The result of ``Check.poll``, or None if no run has finished.
        cluster_was_unavailable: Whether the cluster was unavailable since the last observation.
    """

    rollout: t.Rollout
    status: t.RolloutStatusResponse
    check: str | None = None
    cluster_was_unavailable: bool = False


class WriteStep(msgspec.Struct, frozen=True, gc=False):
    """Update the record. Every canary then confirms it again.

    Attributes:
        verdict: The step's verdict so far, or None if health is ignored.
        awaited: The findings for which the bake is extended.
    """

    step: int
    canaries: list[t.Canary]
    exited: list[str]
    verdict: Verdict | None
    awaited: Sequence[Finding] = ()
    tallies: Sequence[Tally] = ()


class StartCheck(msgspec.Struct, frozen=True, gc=False):
    """Start a run of ``--check`` for these canaries."""

    canaries: list[t.InstanceReport]


class StopCheck(msgspec.Struct, frozen=True, gc=False):
    """End the run of ``--check``, if there is one."""


class Wait(msgspec.Struct, frozen=True, gc=False):
    """Pause before the next observation, for at most this long."""

    seconds: float


class Warn(msgspec.Struct, frozen=True, gc=False):
    """Say that canaries were not judged by traffic, and add that to the next update."""

    findings: Sequence[Finding]


class Commit(msgspec.Struct, frozen=True, gc=False):
    """Write the real keys. The verdict is None if nothing was to be judged."""

    verdict: Verdict | None
    tallies: Sequence[Tally] = ()


class RollBack(msgspec.Struct, frozen=True, gc=False):
    """Return the canaries to the stable values."""

    findings: Sequence[Finding]
    tallies: Sequence[Tally] = ()


class StepBegan(msgspec.Struct, frozen=True, gc=False):
    """Report that a step has added canaries, out of this many affected instances."""

    added: list[str]
    instances: int


class StepSkipped(msgspec.Struct, frozen=True, gc=False):
    """Report that a step needs no more canaries."""

    step: int


class BakeBegan(msgspec.Struct, frozen=True, gc=False):
    """Report that all canaries have confirmed the change."""


class BakeEnded(msgspec.Struct, frozen=True, gc=False):
    """Report a step's verdict, with the counts so far."""

    verdict: Verdict
    tallies: Sequence[Tally]


class CanariesExited(msgspec.Struct, frozen=True, gc=False):
    """Report planned exits."""

    names: list[str]


class StepRepeated(msgspec.Struct, frozen=True, gc=False):
    """Report that the step begins again, because a canary was replaced."""


type Progress = StepBegan | StepSkipped | BakeBegan | BakeEnded | CanariesExited | StepRepeated
type Effect = WriteStep | StartCheck | StopCheck | Wait | Warn | Commit | RollBack | Progress
