"""The gaps in a rollout's evidence, and its risks, that are known before it starts."""

from collections import Counter

from msgspec.structs import replace

import kvstore.types as t
from kvstore.rollouts.machine import selection
from kvstore.rollouts.machine.findings import Doubt, Finding


def unjudged(rollout: t.Rollout, status: t.RolloutStatusResponse) -> list[Finding]:
    """Return why future canaries will not be judged by traffic."""
    if rollout.no_health:
        return []
    doubts = ((each, _doubt(each)) for each in _canaries(rollout, status))
    return [Finding(doubt, [each.display_name]) for each, doubt in doubts if doubt is not None]


def judges_none(rollout: t.Rollout, status: t.RolloutStatusResponse) -> bool:
    """Return whether ``unjudged`` names every future canary."""
    return 0 < len(unjudged(rollout, status)) == len(_canaries(rollout, status))


def unmet_requirement(rollout: t.Rollout, status: t.RolloutStatusResponse) -> list[Finding]:
    """Return why ``--require-traffic`` cannot be met. An idle service may still get requests."""
    findings = unjudged(rollout, status) if rollout.require_traffic else []
    return [each for each in findings if each.cause is not Doubt.NO_RECENT_REQUESTS]


def sole_restarts(status: t.RolloutStatusResponse) -> list[t.InstanceReport]:
    """Return the instances that restart for the change, while no peer serves their service."""
    sizes = Counter(each.service for each in status.instances)
    serving = Counter(each.service for each in status.instances if each.is_serving)
    return [
        each
        for each in status.instances
        if each.affected and each.reload == t.RELOAD_RESTART
        if each.service and not each.is_drained
        # A service's only instance may get requests even while it is starting or failing.
        if sizes[each.service] == 1 or (each.is_serving and serving[each.service] == 1)
    ]


def _canaries(rollout: t.Rollout, status: t.RolloutStatusResponse) -> list[t.InstanceReport]:
    steps = [each for each in rollout.steps if each != t.NO_STEPS]
    # Counts and percentages each increase, so the last of each kind includes the others.
    largest = {each.endswith("%"): each for each in steps}.values()
    chosen = {
        canary.id
        for step in largest
        for canary in selection.choose(replace(rollout, steps=[step]), 1, status)
    }
    return [each for each in status.instances if each.id in chosen]


def _doubt(instance: t.InstanceReport) -> Doubt | None:
    health = instance.health
    if health is None:
        # It registers again after its restart.
        return None if instance.turn == t.TURN_DOWN else Doubt.NO_REGISTRATION
    if not health.has_gateway:
        return Doubt.NO_GATEWAY
    if health.traffic is None:
        return Doubt.UNCOUNTED
    return None if health.requests_per_hour else Doubt.NO_RECENT_REQUESTS
