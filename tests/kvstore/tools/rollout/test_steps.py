"""Tests for the choice of canaries."""

from __future__ import annotations

import pytest

from kvstore import types as t
from kvstore.tools.rollout.steps import choose, newcomers


def test_only_peer_of_a_missing_canary_is_not_a_new_service() -> None:
    prefixes = [b"base/", b"shop/"]
    instances = [
        t.InstanceReport(
            id=name, name=name, prefixes=prefixes, program="shop", applied_revision=1, affected=True
        )
        for name in ("shop-0", "shop-1")
    ]
    rollout = t.Rollout(b"shop/", steps=["1", "100%"])
    [canary] = choose(rollout, 1, t.RolloutStatusResponse(instances=instances))
    rollout.canaries = [canary]
    status = t.RolloutStatusResponse(instances=[e for e in instances if e.id != canary.id])
    assert newcomers(rollout, status) == choose(rollout, 1, status) == []


@pytest.mark.parametrize(
    ("reason", "is_leftover"),
    [
        ("shop-1: 48 of 50 requests failed", True),
        ("shop-0, shop-1, shop-2 rejected the change", True),
        ("gateways ejected shop-1 after consecutive failed requests", True),
        ("shop-10: 48 of 50 requests failed", False),
        ("workshop-1 fails its health check", False),
        ("shop-1:8080 fails its health check", False),
    ],
)
def test_rollback_explains_only_the_failures_of_instances_that_it_names(
    reason: str, is_leftover: bool
) -> None:
    health = t.InstanceHealth(t.HEALTH_PASSING, True, 72_000, 50, 48)
    instance = t.InstanceReport(
        id="a", name="shop-1", applied_revision=1, affected=True, health=health
    )
    status = t.RolloutStatusResponse(
        instances=[instance], rollouts=[t.Rollout(b"shop/", reason=reason)]
    )
    [canary] = choose(t.Rollout(b"shop/", steps=["1"]), 1, status)
    assert (canary.leftover, canary.before) == ((health, None) if is_leftover else (None, health))
