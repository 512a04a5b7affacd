"""The English for a rollout's findings and progress. It is only displayed, and never parsed."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

import kvstore.types as t
from kvstore.rollouts.machine import forecast
from kvstore.rollouts.machine.effects import (
    BakeBegan,
    BakeEnded,
    CanariesExited,
    Progress,
    RollBack,
    StepBegan,
    StepRepeated,
    StepSkipped,
)
from kvstore.rollouts.machine.findings import Doubt, Figures, Finding, Harm, Tally
from kvstore.rollouts.machine.timing import extension_seconds
from kvstore.util.error_counts import total
from kvstore.util.quoting import counted, some_of

SERVICES_SHOWN_MAX: Final = 4

_REASONS: Final = {
    Harm.REJECTED: "{all} rejected the change",
    Harm.CRASHED: "{names} crashed",
    Harm.PROCESS_DIED: "a process of {names} died",
    Harm.DIED: "{all} exited or died",
    Harm.RESTARTED: (
        "{all} restarted, or two processes share a name (if so, give each its own --instance)"
    ),
    Harm.DEREGISTERED: "{names} lost its registration without a drain, which counts as a crash",
    Harm.NOT_REGISTERED_AGAIN: "{names} lost its registration, and did not register again in time",
    Harm.NOT_CONFIRMED: "{all} did not confirm the change within {finding.seconds:g}s",
    Harm.NOT_READY: "{names} is no longer ready",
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
    Doubt.LOST_REGISTRATION: "no longer registered",
    Doubt.SHARED_FAILURE: "instances without the change fail too",
    Doubt.UNHEALTHY: "unhealthy for a few seconds so far",
    Doubt.WARMING_UP: "warming up",
    Doubt.UNCLEAR: "no clear result",
    Doubt.TOO_FEW_REQUESTS: "too few requests in the bake time",
    Doubt.NO_REFERENCE: "rejected or slow requests, and too few without the change to compare",
    Doubt.IDLE: "no requests in the bake time",
    Doubt.NO_RECENT_REQUESTS: "no recent requests",
    Doubt.NO_REGISTRATION: "no registration is known",
    Doubt.NO_GATEWAY: "no gateway is running",
    Doubt.LOST_GATEWAYS: "the gateways stopped reporting",
    Doubt.UNCOUNTED: "a gateway does not count its traffic",
}
"""A canary with several doubts is listed under the first."""
LINK_ADVICE: Final = (
    "to link an instance to its registration, start it with 'kvstore run --service NAME "
    "--address HOST:PORT', or name the registration in its reports"
)


def rollback_reason(rollback: RollBack) -> str:
    """Say why a change is rolled back, and how many requests failed before that was judged."""
    reason, count = _cause(rollback.findings), total(each.warm_up for each in rollback.tallies)
    if count.failures:
        reason += f"; {count.failures} of {count.requests} requests failed during the warm-up"
    return reason


def quoted_report(rollback: RollBack) -> t.InstanceReport | None:
    """Return the report whose error follows the reason, for those who may read its layers."""
    first = rollback.findings[0]
    if first.cause in (Harm.REJECTED, Harm.CRASHED):
        return first.report
    unready = _unready(rollback.findings)
    return replace(unready[0], error=unready[0].unready) if unready else None


def _unready(findings: Sequence[Finding]) -> list[t.InstanceReport]:
    """Return the canaries whose readiness checks explain the first finding."""
    cause = findings[0].cause
    if cause not in (Harm.NOT_READY, Harm.NOT_CONFIRMED):
        return []
    return [e.report for e in findings if e.cause is cause and e.report and e.report.unready]


def _cause(findings: Sequence[Finding]) -> str:
    first = findings[0]
    if not first.is_fatal:
        return f"{unjudged(findings)}, and --require-traffic is set"
    if first.cause is Doubt.NO_INSTANCE_LEFT:
        exits = f"{some_of(first.names)} exited, and " if first.names else ""
        return f"{exits}no instance that the change affects is left"
    alike = (*each.names for each in findings if each.cause is first.cause)
    reason = _REASONS[first.cause].format(
        finding=first,
        names=some_of(first.names),
        all=some_of(list(dict.fromkeys(alike))),
        others=some_of(first.others),
        count=len(first.names),
        total=len(first.names) + len(first.others),
        figures=first.figures and _figures(first.figures),
    )
    if first.cause is Harm.NOT_CONFIRMED and (unready := _unready(findings)):
        return f"{reason}; {_not_ready(unready)}"
    return reason


def awaited_check(rollout: t.Rollout, instances: Sequence[t.InstanceReport]) -> str:
    """Say which readiness check keeps canaries from confirming, or return an empty string."""
    if not rollout.in_progress:
        return ""
    canaries = {each.id for each in rollout.canaries}
    loading = [each for each in instances if each.id in canaries and not each.has(rollout.id)]
    unready = [each for each in loading if each.unready]
    return f"{_not_ready(unready)}: {unready[0].unready}" if unready else ""


def _not_ready(unready: Sequence[t.InstanceReport]) -> str:
    first = unready[0]
    verb = "is" if len(unready) == 1 else f"and {len(unready) - 1} more are"
    return f"{first.display_name} {verb} not ready"


def unjudged(doubts: Sequence[Finding]) -> str:
    """Say which canaries were not judged by traffic, and why."""
    return f"not judged by traffic: {_doubts(doubts)}"


def warnings(rollout: t.Rollout, status: t.RolloutStatusResponse) -> list[str]:
    """Say before a rollout starts what it will not judge, and which services it interrupts."""
    sole = forecast.sole_restarts(status)
    sizes = Counter(each.service for each in status.instances)
    lines = [
        f"{each.display_name} is the only instance of the service {each.service} that "
        f"{'reports' if sizes[each.service] == 1 else 'reports and is serving'}, "
        "and it restarts for the change; requests may fail until it is ready"
        for each in sole[:SERVICES_SHOWN_MAX]
    ]
    if (more := len(sole) - SERVICES_SHOWN_MAX) > 0:
        lines.append(f"the same applies to {counted(more, 'more service')}")
    if doubts := forecast.unjudged(rollout, status):
        is_unlinked = any(each.cause is Doubt.NO_REGISTRATION for each in doubts)
        advice = f"; {LINK_ADVICE}" if is_unlinked else ""
        lines.append(f"will not be judged by traffic: {_doubts(doubts)}{advice}")
    return lines


def unmet_requirement(rollout: t.Rollout, status: t.RolloutStatusResponse) -> str:
    """Say why a rollout cannot meet ``--require-traffic``, or return an empty string."""
    if doubts := forecast.unmet_requirement(rollout, status):
        return (
            f"--require-traffic cannot be met: {_doubts(doubts)}; each canary must name its "
            "registration, as with 'kvstore run --address', and get requests through a gateway"
        )
    return ""


def counts(tallies: Sequence[Tally]) -> str:
    """Say how many requests have failed on canaries and on stable instances."""
    worst_first = sorted(tallies, key=lambda each: (-each.canaries.share, each.service))
    more = len(tallies) - SERVICES_SHOWN_MAX
    lines = map(_tally, worst_first[:SERVICES_SHOWN_MAX])
    return "; ".join([*lines, *([f"and {counted(more, 'more service')}"] if more > 0 else [])])


def extension(rollout: t.Rollout, doubts: Sequence[Finding]) -> str:
    """Say why a bake is extended."""
    return f"baking for up to {extension_seconds(rollout):g}s longer: {_doubts(doubts)}"


def step_label(rollout: t.Rollout, step: int = 0) -> str:
    """Name a step, by default the current one."""
    step = step or rollout.step
    return f"step {step} of {len(rollout.steps)} ({rollout.steps[step - 1]})"


def progress(rollout: t.Rollout, event: Progress) -> str:
    """Describe an event of the current step."""
    label = step_label(rollout)
    match event:
        case StepBegan(added, instances):
            listed = f": {some_of(added)}" if added else ""
            return f"{label}: {len(rollout.canaries)} of {instances} instances{listed}"
        case BakeBegan():
            return f"{label}: confirmed; baking for {rollout.bake_ms / 1000:g}s"
        case BakeEnded(verdict, tallies):
            return f"{label}: {verdict.value}; {counts(tallies)}"
        case StepSkipped(step):
            return f"{step_label(rollout, step)}: enough instances already have the change"
        case CanariesExited(names):
            return f"{some_of(names)} exited"
        case StepRepeated():
            return f"{label}: starting again with the replacement"


def _tally(tally: Tally) -> str:
    canaries, stable, warm_up = tally.canaries, tally.stable, tally.warm_up
    parts = [f"{canaries.failures} of {canaries.requests} requests failed on canaries"]
    if warm_up.requests and not canaries.requests:
        # The bake was shorter than the warm-up.
        failed = f"{warm_up.failures} of {warm_up.requests} requests failed"
        parts = [f"{failed} on canaries during their warm-up"]
    elif warm_up.failures:
        parts.append(f"{warm_up.failures} of {warm_up.requests} during their warm-up")
    if stable.requests:
        parts.append(f"{stable.failures} of {stable.requests} on stable instances")
    note = " (only errors were judged during its outage)" if tally.judged_only_errors else ""
    return f"{tally.service}: {', '.join(parts)}{note}"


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
