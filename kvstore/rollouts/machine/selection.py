"""The choice of canaries.

Steps count per *group*, which is usually a service; see ``groups.py``.

For example, with the steps ``1,50%``, ten instances of ``shop`` and three of ``mail``, the first
step chooses one of each. The second adds four of ``shop`` and one of ``mail``.
"""

import hashlib
import math
from collections import Counter
from collections.abc import Sequence
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

import kvstore.types as t
from kvstore.rollouts.groups import Group, group_of

LEFTOVER_MS: Final = 600_000
"""How long after a rollback the gateways may still count the failures that caused it."""
IN_FLIGHT_MS: Final = 30_000
"""How long after a rollback such failures may still be on their way into the counts."""


class _Group(NamedTuple):
    """The instances that a step counts together.

    Attributes:
        canary_count: The number of its canaries, including those whose report is missing.
        eligible: The instances that can still become canaries, in order of preference.
    """

    id: str
    canary_count: int
    eligible: list[t.InstanceReport]

    def shortfall(self, rollout: t.Rollout, step: int) -> int:
        """Return how many more canaries the group needs for a step, which counts from 1."""
        # A group that appears during a later step still starts small.
        size = rollout.steps[step - 1] if self.canary_count else rollout.steps[0]
        target = _canary_target(size, self.canary_count + len(self.eligible))
        return max(target - self.canary_count, 0)


def choose(rollout: t.Rollout, step: int, status: t.RolloutStatusResponse) -> list[t.Canary]:
    """Return the canaries to add for a step."""
    added: list[t.Canary] = []
    for group in _groups(rollout, status):
        count = group.shortfall(rollout, step)
        added += [_canary(each, group.id, rollout, status) for each in group.eligible[:count]]
    return added


def newcomers(rollout: t.Rollout, status: t.RolloutStatusResponse) -> list[t.Canary]:
    """Return the first canaries of the groups that have none, because they appeared late."""
    covered = {group.id for group in _groups(rollout, status) if group.canary_count}
    return [canary for canary in choose(rollout, 1, status) if canary.group not in covered]


def replacements(
    rollout: t.Rollout, exited: Sequence[t.Canary], status: t.RolloutStatusResponse
) -> list[t.Canary]:
    """Return the instances that replace canaries, each within its own group.

    ``exited`` has the canaries that have just exited. A *vacancy* is any exit in the rollout's
    record that has no replacement, for example because its successor had not started yet.
    """
    exits_by_group = Counter(canary.group for canary in exited)
    replaced = sum(canary.is_replacement for canary in rollout.canaries)
    vacancies = max(len(rollout.exited) - replaced, 0)
    added: list[t.Canary] = []
    for group in _groups(rollout, status):
        # The record does not name a vacancy's group, so any group that is short may fill it.
        count = min(group.shortfall(rollout, rollout.step), vacancies - len(added))
        # A new exit is always replaced, and no group remains without a canary.
        count = max(count, exits_by_group[group.id])
        if not group.canary_count:
            count = max(count, 1)
        added += [_canary(each, group.id, rollout, status) for each in group.eligible[:count]]
    for canary in added[:vacancies]:
        canary.is_replacement = True
    return added


def was_exposed(
    instance: t.InstanceReport, rollout: t.Rollout, status: t.RolloutStatusResponse, within_ms: int
) -> bool:
    """Return whether an instance has candidates, or recently had some that were withdrawn."""
    if instance.rollout:
        return True
    withdrawn = (other for other in status.rollouts if other.is_withdrawn and other.step)
    recent = (other for other in withdrawn if rollout.time - other.time < within_ms)
    # A record that names no instances may have exposed any of them.
    return any(instance.name in other.exposed or not other.exposed for other in recent)


def _groups(rollout: t.Rollout, status: t.RolloutStatusResponse) -> list[_Group]:
    """Divide the instances that read the changed keys into groups."""
    affected = [instance for instance in status.instances if instance.affected]
    group_ids = _group_ids(rollout, affected)
    # Prefer a canary's current group, because the recorded one may be from another release.
    canary_counts = Counter(group_ids.get(canary.id, canary.group) for canary in rollout.canaries)
    canary_ids = {canary.id for canary in rollout.canaries}
    uncovered_keys = _uncovered_keys(rollout, affected)

    groups: dict[str, _Group] = {}
    for instance in sorted(affected, key=partial(_preference, rollout)):
        group_id = group_ids[instance.id]
        if group_id not in groups:
            groups[group_id] = _Group(group_id, canary_counts[group_id], eligible=[])
        # An instance that has not started may be in a crash loop, and then confirms nothing.
        # Choose it only if no started instance can test one of its keys.
        is_needed = any(key.startswith(tuple(instance.prefixes)) for key in uncovered_keys)
        # The report of a canary that has stopped may outlive its program.
        has_stopped = instance.lacks_registration and instance.name in rollout.exited
        is_free = instance.id not in canary_ids and not has_stopped
        if is_free and (instance.applied_revision or is_needed):
            groups[group_id].eligible.append(instance)
    return list(groups.values())


def _uncovered_keys(rollout: t.Rollout, instances: Sequence[t.InstanceReport]) -> list[bytes]:
    """Return the changed keys that no started instance reads."""
    started = [instance for instance in instances if instance.applied_revision]
    prefixes = tuple({prefix for instance in started for prefix in instance.prefixes})
    return [change.key for change in rollout.changes if not change.key.startswith(prefixes)]


def _preference(
    rollout: t.Rollout, instance: t.InstanceReport
) -> tuple[bool, bool, bool, bool, float, bytes]:
    """Return an instance's sort key.

    Healthy instances that get requests come first, so that a failure shows, and can be attributed
    to the change. The order is otherwise random for each rollout, so that one instance does not
    always take the risk.
    """
    health = instance.health
    lacks_requests = instance.lacks_registration or instance.is_drained
    is_standby = health is not None and health.is_standby
    is_starting = not instance.revision or instance.recycling
    is_unsettled = is_starting or bool(instance.error or instance.rollout)
    is_unhealthy = health is not None and health.state != t.HEALTH_PASSING
    failure_rate = health.failures / max(health.requests, 1) if health else 0
    tiebreaker = hashlib.blake2b(f"{rollout.id} {instance.id}".encode()).digest()
    return lacks_requests, is_standby, is_unsettled, is_unhealthy, failure_rate, tiebreaker


def _group_ids(rollout: t.Rollout, instances: Sequence[t.InstanceReport]) -> dict[str, str]:
    """Map each instance's ID to its group's ID."""
    if any(instance.owner is None for instance in instances):
        # Members of 0.14.0 confirm no owners. Using the others' would split a group by member.
        instances = [replace(instance, owner=None) for instance in instances]
    sizes = Counter(map(group_of, instances))
    recorded_ids = {canary.group for canary in rollout.canaries}
    group_ids: dict[str, str] = {}
    for instance in instances:
        group = group_of(instance)
        # An instance whose only peer is a missing canary stays in that canary's group.
        is_alone = sizes[group] == 1 and _hash_group(group) not in recorded_ids
        # Without a program or a name in common, two services might share one canary.
        if is_alone and (instance.program or instance.service):
            group = group_of(instance, is_alone=True)
        group_ids[instance.id] = _hash_group(group)
    return group_ids


def _hash_group(group: Group) -> str:
    """Compute a group's ID. Rollout records store it, so the hashed text must not change."""
    prefixes = list(group.prefixes)
    identity = prefixes if group.program is None else (prefixes, group.program)
    text = repr((identity, group.service)) if group.service else repr(identity)
    return hashlib.blake2b((group.team + text).encode(), digest_size=4).hexdigest()


def _canary_target(size: str, instances: int) -> int:
    """Convert a step's size, such as ``2`` or ``25%``, to a number of canaries."""
    if size.endswith("%"):
        return math.ceil(int(size.removesuffix("%")) * instances / 100)
    return int(size)


def _canary(
    instance: t.InstanceReport, group: str, rollout: t.Rollout, status: t.RolloutStatusResponse
) -> t.Canary:
    """Create a canary's record, with its health from before the change."""
    canary = t.Canary(instance.id, instance.name, service=group, registration=instance.registration)
    if instance.health is None:
        return canary
    canary.was_registered = True
    health = replace(
        instance.health, traffic=None, earlier_traffic=None, last_traffic=[], is_standby=False
    )
    has_failures = health.is_failing or health.failures
    within_ms = LEFTOVER_MS if has_failures else IN_FLIGHT_MS
    if was_exposed(instance, rollout, status, within_ms):
        # When a bad change is retried, the first attempt's failures must not excuse the second's.
        canary.leftover = health
    elif has_failures or health.passes_own_check:
        canary.before = health
    return canary
