"""Chooses the canaries of a step, and judges their reports."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import NamedTuple

import kvstore.types as t


class Standing(NamedTuple):
    """The canaries that have not confirmed a rollout's current record.

    Attributes:
        rejections: The reports that reject its candidates.
        restarted: The names of canaries that another process has replaced.
        missing: The names of canaries without a report.
        lagging: The names of canaries that have not reported on the record yet.
    """

    rejections: list[t.InstanceReport]
    restarted: list[str]
    missing: list[str]
    lagging: list[str]


def choose(rollout: t.Rollout, step: int, instances: Sequence[t.InstanceReport]) -> list[t.Canary]:
    """Return the canaries of a step: the current ones, and enough other affected instances.

    Healthy instances come first, so that a failure can be attributed to the change. The order is
    otherwise random for each rollout, so that one instance does not always take the risk.
    """
    chosen = {canary.id for canary in rollout.canaries}
    others = [each for each in instances if each.affected and each.id not in chosen]
    others.sort(
        key=lambda each: (
            bool(each.error) or not each.revision,
            hashlib.blake2b(f"{rollout.id} {each.id}".encode()).digest(),
        )
    )
    size = rollout.steps[step - 1]
    total = len(chosen) + len(others)
    count = -(-int(size[:-1]) * total // 100) if size.endswith("%") else int(size)
    added = others[: max(count - len(chosen), 0)]
    return [*rollout.canaries, *(t.Canary(each.id, each.name) for each in added)]


def judge(rollout: t.Rollout, instances: Sequence[t.InstanceReport]) -> Standing:
    """Compare the canaries' reports with a rollout."""
    by_id = {instance.id: instance for instance in instances}
    names = {instance.name for instance in instances}
    standing = Standing([], [], [], [])
    for canary in rollout.canaries:
        report = by_id.get(canary.id)
        if report is None:
            (standing.restarted if canary.name in names else standing.missing).append(canary.name)
        elif rollout.id not in report.rollout.split(","):
            standing.lagging.append(canary.name)
        elif report.error:
            standing.rejections.append(report)
        elif report.revision < rollout.revision:
            standing.lagging.append(canary.name)
    return standing
