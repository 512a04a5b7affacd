"""Tests for judging a canary by its traffic."""

from __future__ import annotations

import pytest

from kvstore import types as t
from kvstore.tools.rollout.health import findings


@pytest.mark.parametrize(
    ("counts", "is_blamed"),
    [
        pytest.param((200, 71, 20, 1), True, id="surge after few requests"),
        pytest.param((20, 7, 100, 5), False, id="short burst"),
        pytest.param((200, 24, 200, 8), False, id="small rise"),
        pytest.param((200, 40, 0, 0), False, id="no earlier requests"),
        pytest.param((200, 50, 20, 2), False, id="explained by chance"),
    ],
)
def test_only_instance_is_compared_with_its_past(counts: tuple[int, ...], is_blamed: bool) -> None:
    health = t.InstanceHealth(t.HEALTH_PASSING, True, 72_000, *counts)
    report = t.InstanceReport(id="a", name="a", rollout="1", health=health)
    rollout = t.Rollout(b"shop/", id="1", canaries=[t.Canary("a", "a")])
    assert any(findings(rollout, [report], frozenset())) == is_blamed


@pytest.mark.parametrize(
    ("state", "counts", "may_pass"),
    [
        pytest.param(t.HEALTH_PASSING, (50, 48), [], id="only the leftover"),
        pytest.param(t.HEALTH_PASSING, (100, 49), [], id="recovered"),
        pytest.param(t.HEALTH_PASSING, (100, 96), [False], id="fails again"),
        pytest.param(t.HEALTH_PASSING, (30, 30), [False], id="counts were reset"),
        pytest.param(t.HEALTH_EJECTED, (50, 48), [True], id="still ejected"),
    ],
)
def test_failures_of_an_earlier_rollout_neither_excuse_nor_blame(
    state: str, counts: tuple[int, int], may_pass: list[bool]
) -> None:
    health = t.InstanceHealth(state, True, 72_000, *counts, 200, 0)
    report = t.InstanceReport(id="a", name="a", rollout="1", health=health)
    canary = t.Canary("a", "a", leftover=t.InstanceHealth(state, True, 72_000, 50, 48))
    rollout = t.Rollout(b"shop/", id="1", canaries=[canary])
    assert [each.may_pass for each in findings(rollout, [report], frozenset())] == may_pass
