"""The choice of canaries.

Steps count per *group*: the instances that have the same prefixes and the same registered service,
if any. A *service* is always a name under ``services/``.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

import kvstore.types as t

LEFTOVER_MS: Final = 600_000
"""How long after a rollback the gateways may still count the failures that caused it."""
IN_FLIGHT_MS: Final = 30_000
"""How long after a rollback such failures may still be on their way into the counts."""


def choose(rollout: t.Rollout, step: int, status: t.RolloutStatusResponse) -> list[t.Canary]:
    """Return the canaries to add for a step.

    A group that has no canary yet gets only as many as the first step allows.
    """
    added: list[t.Canary] = []
    for group, (chosen, others) in _groups(rollout, status).items():
        count = _size(rollout.steps[step - 1 if chosen else 0], chosen + len(others))
        added += [
            _canary(each, group, rollout, status) for each in others[: max(count - chosen, 0)]
        ]
    return added


def newcomers(rollout: t.Rollout, status: t.RolloutStatusResponse) -> list[t.Canary]:
    """Return the first canaries of the groups that have none, because they appeared late."""
    tried = {group for group, (chosen, _) in _groups(rollout, status).items() if chosen}
    return [each for each in choose(rollout, 1, status) if each.group not in tried]


def replacements(
    rollout: t.Rollout, exited: Sequence[t.Canary], status: t.RolloutStatusResponse
) -> list[t.Canary]:
    """Return the instances that take the places of canaries, each within its own group."""
    lost = Counter(canary.group for canary in exited)
    vacancies = len(rollout.exited) - sum(canary.is_replacement for canary in rollout.canaries)
    added: list[t.Canary] = []
    for group, (chosen, others) in _groups(rollout, status).items():
        size = _size(rollout.steps[rollout.step - 1 if chosen else 0], chosen + len(others))
        count = max(lost[group], min(size - chosen, vacancies - len(added)), not chosen)
        added += [_canary(each, group, rollout, status) for each in others[:count]]
    for canary in added[: max(vacancies, 0)]:
        canary.is_replacement = True
    return added


def was_exposed(
    instance: t.InstanceReport, rollout: t.Rollout, status: t.RolloutStatusResponse, within_ms: int
) -> bool:
    """Return whether an instance has candidates, or recently had some that were withdrawn."""
    return bool(instance.rollout) or any(
        instance.name in each.exposed or not each.exposed
        for each in status.rollouts
        if each.is_withdrawn and each.step and rollout.time - each.time < within_ms
    )


def _groups(
    rollout: t.Rollout, status: t.RolloutStatusResponse
) -> dict[str, tuple[int, list[t.InstanceReport]]]:
    """Return each group's number of canaries, and its other instances in the order of choice.

    Healthy instances come first, so that a failure can be attributed to the change. The order is
    otherwise random for each rollout, so that one instance does not always take the risk.
    """
    affected = [each for each in status.instances if each.affected]
    sizes = Counter((each.service, *each.prefixes) for each in affected)
    known = {canary.group for canary in rollout.canaries}
    names = {
        each.id: _group_of(each, sizes[each.service, *each.prefixes], known) for each in affected
    }
    chosen = Counter(names.get(canary.id, canary.group) for canary in rollout.canaries)
    taken = {canary.id for canary in rollout.canaries}
    # An instance that has not started cannot confirm anything, and may be in a crash loop.
    started = {tuple(each.prefixes) for each in affected if each.applied_revision}
    tried = {c.key for c in rollout.changes if any(map(c.key.startswith, started))}
    untried = [change.key for change in rollout.changes if change.key not in tried]
    affected.sort(
        key=lambda each: (
            bool(each.error or each.rollout) or not each.revision or each.recycling,
            each.health is not None and each.health.state != t.HEALTH_PASSING,
            each.health.failures / max(each.health.requests, 1) if each.health else 0,
            hashlib.blake2b(f"{rollout.id} {each.id}".encode()).digest(),
        )
    )
    groups: dict[str, tuple[int, list[t.InstanceReport]]] = {}
    for each in affected:
        _, others = groups.setdefault(names[each.id], (chosen[names[each.id]], []))
        is_needed = any(key.startswith(tuple(each.prefixes)) for key in untried)
        if each.id not in taken and (each.applied_revision or is_needed):
            others.append(each)
    return groups


def _group_of(instance: t.InstanceReport, peers: int, known: set[str]) -> str:
    """Identify a group, ignoring a last prefix that is only a host's own layer."""
    kind = instance.program or instance.service
    names: list[object] = [instance.prefixes, (instance.prefixes[:-1], kind)]
    if instance.service:
        names = [(each, instance.service) for each in names]
    whole, base = (hashlib.blake2b(repr(e).encode(), digest_size=4).hexdigest() for e in names)
    # An instance whose only peer is a missing canary has not become a new group.
    return base if kind and peers == 1 and whole not in known else whole


def _size(step: str, instances: int) -> int:
    return -(-int(step[:-1]) * instances // 100) if step.endswith("%") else int(step)


def _canary(
    instance: t.InstanceReport, group: str, rollout: t.Rollout, status: t.RolloutStatusResponse
) -> t.Canary:
    canary = t.Canary(instance.id, instance.name, service=group, registration=instance.registration)
    if instance.health is None:
        return canary
    health = replace(instance.health, traffic=None, earlier_traffic=None, last_traffic=[])
    has_failures = health.is_failing or health.failures
    # Failures under the candidates of another rollout excuse nothing.
    if was_exposed(instance, rollout, status, LEFTOVER_MS if has_failures else IN_FLIGHT_MS):
        canary.leftover = health
    elif has_failures or health.passes_own_check:
        canary.before = health
    return canary
