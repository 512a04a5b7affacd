"""The English for a rollout's findings and progress. It is only displayed, and never parsed."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Final

import kvstore.types as t
from kvstore.tools.rollout.machine.effects import (
    BakeBegan,
    CanariesExited,
    Progress,
    StepBegan,
    StepRepeated,
)
from kvstore.tools.rollout.machine.findings import Doubt, Figures, Finding, Harm
from kvstore.tools.rollout.machine.timing import extension_seconds
from kvstore.util.quoting import some_of

_REASONS: Final = {
    Harm.REJECTED: "{all} rejected the change",
    Harm.CRASHED: "{names} crashed",
    Harm.PROCESS_DIED: "a process of {names} died",
    Harm.DIED: "{all} exited or died",
    Harm.RESTARTED: "{all} restarted, or two processes share a name",
    Harm.NOT_CONFIRMED: "{all} did not confirm the change within {finding.seconds:g}s",
    Harm.NOT_READY: "{names} is no longer ready: {finding.report.unready}",
    Harm.NEVER_PASSED: "{names} has not passed its health check",
    Harm.FAILS_HEALTH_CHECK: "{names} fails its health check",
    Harm.EJECTED: (
        "gateways ejected {names} after consecutive failed requests "
        "(if intended, use --ignore errors)"
    ),
    Harm.WORSE_TRAFFIC: "{names}: {figures} (if intended, use --ignore {finding.figures.signal})",
    Harm.CHECK_FAILED: "the check {finding.output}",
    Harm.CHECK_TIMED_OUT: "the check did not finish within {finding.seconds:g}s",
    Harm.REPLACEMENT_EXITED: "{others} exited, and so did {names} in its place",
    Harm.MOST_EXITED: "{count} of {total} canaries exited: {names}",
    Doubt.LASTING_SHARED_FAILURE: (
        "{all} could not be judged, because instances without the change also failed for "
        "{finding.seconds:g}s; try again once the service has recovered"
    ),
}
_DOUBTS: Final[dict[Harm | Doubt, str]] = {
    Doubt.SHARED_FAILURE: "instances without the change fail too",
    Doubt.UNHEALTHY: "unhealthy for a few seconds so far",
    Doubt.WARMING_UP: "warming up",
    Doubt.UNCLEAR: "no clear result",
    Doubt.TOO_FEW_REQUESTS: "too few requests in the bake time",
    Doubt.NO_REFERENCE: "rejected or slow requests, and too few without the change to compare",
    Doubt.IDLE: "no requests in the bake time",
    Doubt.NO_REGISTRATION: "no registration is known",
    Doubt.NO_GATEWAY: "no gateway is running",
    Doubt.LOST_GATEWAYS: "the gateways stopped reporting",
    Doubt.OLD_GATEWAYS: "gateways or members need an upgrade",
}
"""A canary with several doubts is listed under the first."""


def rollback_reason(findings: Sequence[Finding]) -> str:
    """Say why a change is rolled back."""
    first = findings[0]
    if not first.is_fatal:
        return f"{unjudged(findings)}, and --require-traffic is set"
    if first.cause is Doubt.NO_INSTANCE_LEFT:
        exits = f"{some_of(first.names)} exited, and " if first.names else ""
        return f"{exits}no instance that the change affects is left"
    alike = (name for each in findings if each.cause is first.cause for name in each.names)
    return _REASONS[first.cause].format(
        finding=first,
        names=some_of(first.names),
        all=some_of(list(dict.fromkeys(alike))),
        others=some_of(first.others),
        count=len(first.names),
        total=len(first.names) + len(first.others),
        figures=first.figures and _figures(first.figures),
    )


def unjudged(doubts: Sequence[Finding]) -> str:
    """Say which canaries were not judged by traffic, and why."""
    return f"not judged by traffic: {_doubts(doubts)}"


def extension(rollout: t.Rollout, doubts: Sequence[Finding]) -> str:
    """Say why a bake is extended."""
    return f"baking for up to {extension_seconds(rollout):g}s longer: {_doubts(doubts)}"


def step_label(rollout: t.Rollout) -> str:
    """Name a rollout's current step."""
    return f"step {rollout.step} of {len(rollout.steps)} ({rollout.steps[rollout.step - 1]})"


def progress(rollout: t.Rollout, event: Progress) -> str:
    """Describe an event of the current step."""
    label = step_label(rollout)
    match event:
        case StepBegan(added, instances):
            listed = f": {some_of(added)}" if added else ""
            return f"{label}: {len(rollout.canaries)} of {instances} instances{listed}"
        case BakeBegan():
            return f"{label}: confirmed; baking for {rollout.bake_ms / 1000:g}s"
        case CanariesExited(names):
            return f"{some_of(names)} exited"
        case StepRepeated():
            return f"{label}: starting again with the replacement"


def _doubts(doubts: Sequence[Finding]) -> str:
    order = list(_DOUBTS)
    causes: dict[str, str] = {}
    for each in sorted(doubts, key=lambda each: order.index(each.cause)):
        figures = f": {_figures(each.figures)}" if each.figures else ""
        for name in each.names:
            causes.setdefault(name, _DOUBTS[each.cause] + figures)
    groups: defaultdict[str, list[str]] = defaultdict(list)
    for name, cause in causes.items():
        groups[cause].append(name)
    return "; ".join(f"{some_of(names)} ({cause})" for cause, names in groups.items())


def _figures(figures: Figures) -> str:
    count, reference = figures.canaries, figures.reference
    outcome = {
        t.SIGNAL_ERRORS: "failed",
        t.SIGNAL_REJECTIONS: "were rejected",
        t.SIGNAL_LATENCY: f"took more than {figures.slow_seconds:.2g}s",
    }[figures.signal]
    where = "before the change" if figures.is_past else "on stable instances"
    observed = f"{count.failures} of {count.requests} requests {outcome}"
    if not reference.requests:
        return f"{observed}, with no requests {where} to compare"
    return f"{observed}, against {reference.failures} of {reference.requests} {where}"
