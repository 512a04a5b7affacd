"""Judges canaries by their health checks and their traffic. Every function is pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

import kvstore.types as t
from kvstore.tools.common.quoting import some_of
from kvstore.util.error_counts import REQUESTS_MIN, ErrorCount, total

SURGE_REQUESTS_MIN: Final = 100
SURGE_MARGIN: Final = 0.15
SURGE_EVIDENCE_MIN: Final = 6.6
"""Equal shares reach this G statistic once in 200 tests."""

_NO_HEALTH: Final = t.InstanceHealth()


class Finding(NamedTuple):
    """The reason why a canary is not healthy.

    Attributes:
        may_pass: Whether it has never passed its health check, and so may still be warming up.
    """

    canary: t.Canary
    reason: str
    may_pass: bool = False


def findings(
    rollout: t.Rollout, instances: Sequence[t.InstanceReport], passed: frozenset[str]
) -> Iterator[Finding]:
    """Yield a finding for each canary that runs the candidates and is not healthy.

    Args:
        rollout: The rollout's current record.
        instances: The newest listing.
        passed: The canaries that have passed their health checks with the candidates.
    """
    canaries = {canary.id: canary for canary in rollout.canaries}
    peers: defaultdict[str, list[t.InstanceHealth]] = defaultdict(list)
    for each in instances:
        if each.health and not each.rollout and (each.id not in canaries or each.is_waiting):
            peers[each.service].append(each.health)
    stable = {service: total(map(_count, group)) for service, group in peers.items()}
    ejected = {service for service, group in peers.items() if any(e.is_failing for e in group)}
    for each in instances:
        if each.id not in canaries or not each.runs(rollout.id):
            continue
        canary = canaries[each.id]
        before, leftover = canary.before or _NO_HEALTH, canary.leftover or _NO_HEALTH
        health = _since(each.health or _NO_HEALTH, leftover)
        if each.unready:
            yield Finding(canary, f"{each.label} is no longer ready: {each.unready}")
        elif reason := _errors(health, before, stable.get(each.service, ErrorCount())):
            yield Finding(canary, f"{each.label}: {reason}")
        elif before.is_failing:
            continue
        elif health.state == t.HEALTH_FAILING:
            yield Finding(canary, f"{each.label} fails its health check", each.id not in passed)
        elif health.state == t.HEALTH_EJECTED and each.service not in ejected:
            reason = f"gateways ejected {each.label} after consecutive failed requests"
            yield Finding(canary, reason, leftover.is_failing and each.id not in passed)
        elif health.state == t.HEALTH_STARTING and each.id not in passed:
            yield Finding(canary, f"{each.label} has not passed its health check", may_pass=True)


def unjudged(rollout: t.Rollout, canaries: Sequence[t.InstanceReport]) -> str:
    """Say which canaries were not judged by traffic and why, or return an empty string."""
    names: defaultdict[str, list[str]] = defaultdict(list)
    for each in canaries:
        if each.health is None:
            names["no registration is known"].append(each.name)
        elif not each.health.state:
            names["no gateway is running"].append(each.name)
        elif not each.health.is_counted:
            names["the gateways need an upgrade"].append(each.name)
        elif each.health.requests_per_hour * rollout.bake_ms / 3_600_000 < REQUESTS_MIN:
            names["too few requests in the bake time"].append(each.name)
    causes = "; ".join(f"{some_of(group)} ({cause})" for cause, group in names.items())
    return causes and f"not judged by traffic: {causes}"


def _since(health: t.InstanceHealth, leftover: t.InstanceHealth) -> t.InstanceHealth:
    """Subtract the counts that another rollout left, unless the gateways have begun new ones."""
    requests, failures = health.requests - leftover.requests, health.failures - leftover.failures
    is_continued = 0 <= failures <= requests
    return replace(health, requests=requests, failures=failures) if is_continued else health


def _errors(health: t.InstanceHealth, before: t.InstanceHealth, stable: ErrorCount) -> str:
    """Compare a canary's failures with those of stable instances, or else with its own."""
    count, own = _count(health), _count(before)
    if own.requests and not count.is_clearly_above(own):
        return ""
    if not own.requests:
        own = ErrorCount(health.earlier_requests, health.earlier_failures)
    other, where = (
        (stable, "on stable instances") if stable.requests else (own, "before the change")
    )
    if not (count.is_clearly_above(other) or (not stable.requests and _has_surged(count, own))):
        return ""
    return (
        f"{count.failures} of {count.requests} requests failed, "
        f"against {other.failures} of {other.requests} {where}"
    )


def _has_surged(count: ErrorCount, earlier: ErrorCount) -> bool:
    """Return whether a canary's failures have risen so far and so long that less evidence will do.

    Its earlier requests cannot grow in number. If they are few, as after a recent start, no number
    of later failures would be clearly above them.
    """
    is_measured = count.requests >= SURGE_REQUESTS_MIN and earlier.requests >= REQUESTS_MIN
    is_large = count.share >= earlier.share + SURGE_MARGIN
    return is_measured and is_large and count.is_clearly_above(earlier, SURGE_EVIDENCE_MIN)


def _count(health: t.InstanceHealth) -> ErrorCount:
    return ErrorCount(health.requests, health.failures)
