"""Tests for the choice of canaries."""

import pytest

from kvstore import types as t
from kvstore.rollouts.machine.selection import LEFTOVER_MS, choose, newcomers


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


@pytest.mark.parametrize("drained", "abc")
@pytest.mark.parametrize(
    "idle",
    [
        t.InstanceHealth(t.HEALTH_PASSING, is_drained=True),
        t.InstanceHealth(t.HEALTH_PASSING, is_standby=True),
    ],
)
def test_instance_without_traffic_is_chosen_last(drained: str, idle: t.InstanceHealth) -> None:
    instances = []
    for name in "abc":
        # Only an instance that gets requests can fail some.
        serving = t.InstanceHealth(t.HEALTH_PASSING, requests=100, failures=1)
        health = idle if name == drained else serving
        instances.append(t.InstanceReport(name, applied_revision=1, affected=True, health=health))
    status, rollout = t.RolloutStatusResponse(instances=instances), t.Rollout(steps=["2", "100%"])
    rollout.canaries = choose(rollout, 1, status)
    assert [each.id for each in choose(rollout, 2, status)] == [drained]


@pytest.mark.parametrize(
    ("state", "exposed", "age_ms", "is_leftover"),
    [
        (t.RolloutState.ROLLED_BACK, ["shop-0", "shop-1"], 0, True),
        (t.RolloutState.ABORTED, ["shop-1"], LEFTOVER_MS - 1, True),
        (t.RolloutState.ROLLED_BACK, [], 0, True),
        (t.RolloutState.ROLLED_BACK, ["shop-10", "workshop-1"], 0, False),
        (t.RolloutState.ROLLED_BACK, ["shop-1"], LEFTOVER_MS, False),
        (t.RolloutState.COMMITTED, [], 0, False),
    ],
)
def test_rollback_explains_only_the_failures_of_its_canaries(
    state: t.RolloutState, exposed: list[str], age_ms: int, is_leftover: bool
) -> None:
    health = t.InstanceHealth(t.HEALTH_PASSING, True, 72_000, 50, 48)
    instance = t.InstanceReport(
        id="a", name="shop-1", applied_revision=1, affected=True, health=health
    )
    status = t.RolloutStatusResponse(
        instances=[instance], rollouts=[t.Rollout(b"shop/", step=1, state=state, exposed=exposed)]
    )
    [canary] = choose(t.Rollout(b"shop/", steps=["1"], time=age_ms), 1, status)
    assert (canary.leftover, canary.before) == ((health, None) if is_leftover else (None, health))


@pytest.mark.parametrize("count", [1, 2, 3])
@pytest.mark.parametrize("has_host_layers", [False, True])
def test_services_that_share_prefixes_each_get_a_canary(count: int, has_host_layers: bool) -> None:
    instances = [
        t.InstanceReport(
            f"{service}-{number}",
            prefixes=[b"base/", b"hosts/%d/" % number] if has_host_layers else [b"base/"],
            program="serve",
            registration=f"services/{service}/{number}",
            applied_revision=1,
            affected=True,
        )
        for service in ("mail", "shop")
        for number in range(count)
    ]
    status, rollout = t.RolloutStatusResponse(instances=instances), t.Rollout(steps=["1"])
    rollout.canaries = choose(rollout, 1, status)
    assert sorted(each.id[:4] for each in rollout.canaries) == ["mail", "shop"]
    # A command of version 0.5.0 named the groups differently.
    for each in rollout.canaries:
        each.service = "older"
    assert newcomers(rollout, status) == []


def test_report_from_a_member_without_owners_does_not_split_its_group() -> None:
    instances = [
        t.InstanceReport(
            name,
            prefixes=[b"shop/"],
            registration=f"services/shop/{name}",
            applied_revision=1,
            affected=True,
            owner=owner,
        )
        for name, owner in (("a", t.InstanceOwner("shop")), ("b", None))
    ]
    [canary] = choose(t.Rollout(steps=["1"]), 1, t.RolloutStatusResponse(instances=instances))
    assert canary.group == "56eeec9e", "the ID that 0.14.0 stores"
