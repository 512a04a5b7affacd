"""The wording of a rollout's findings."""

from typing import Any

import pytest

from kvstore import types as t
from kvstore.rollouts import messages
from kvstore.rollouts.machine.effects import Observation
from kvstore.rollouts.machine.findings import Tally
from kvstore.rollouts.machine.state import State
from kvstore.rollouts.machine.steps import step
from kvstore.util.error_counts import ErrorCount
from tests.kvstore.rollouts.machine.support import FAILING, GOOD, IDLE, Script


@pytest.mark.parametrize(
    ("earlier", "expected"),
    [(200, "against 0 of 200 before the change"), (0, "with no requests before the change")],
)
def test_reason_names_the_reference(earlier: int, expected: str) -> None:
    assert f"requests failed, {expected}" in Script("a", earlier=earlier).run(a=FAILING)


def test_every_step_is_shown_with_its_counts() -> None:
    script = Script(steps=["1", "25%", "100%"])
    script.run(1, a=t.Traffic(10, failures=1, latencies=[9]))
    assert script.run() == "committed"
    assert [line[:11] for line in script.lines] == [f"step {n} of 3" for n in (1, 1, 2, 3, 3)]
    assert script.lines[1].endswith(
        "healthy; shop: 1 of 100 requests failed on canaries, 0 of 200 on stable instances"
    )
    assert (
        script.counts == "shop: 1 of 400 requests failed on canaries, 0 of 200 on stable instances"
    )


def test_reason_includes_the_failures_during_the_warm_up() -> None:
    reason = Script(reload=t.RELOAD_RESTART).run(a=FAILING)
    assert reason.endswith("; 60 of 60 requests failed during the warm-up")


@pytest.mark.parametrize(
    ("before", "new_process", "expected"),
    [
        # The old process's last failures are published after the new one has registered.
        (t.InstanceHealth(requests=50, failures=50), [FAILING] * 2 + [GOOD] * 3, ErrorCount(30)),
        (None, [FAILING] * 5, ErrorCount(50, 50)),
    ],
)
def test_warm_up_counts_only_the_new_process(
    before: t.InstanceHealth | None, new_process: list[t.Traffic], expected: ErrorCount
) -> None:
    key = "services/shop/a"
    canary = t.Canary("a", "a", registration=key, before=before)
    rollout = t.Rollout(id="1", steps=["1"], timeout_ms=60_000, step=1, canaries=[canary])
    state, traffic = State(rollout), IDLE
    old_process, unregistered = [IDLE, FAILING, FAILING], [None]
    for now, added in enumerate([*old_process, *unregistered, IDLE, *new_process]):
        report = t.InstanceReport(
            "a", "a", reload=t.RELOAD_RESTART, turn=t.TURN_DOWN, registration=key
        )
        if added is not None:
            traffic += added
            report.health = t.InstanceHealth(t.HEALTH_PASSING, True, traffic=traffic)
        step(state, Observation(rollout, t.RolloutStatusResponse(instances=[report])), now)
    assert [each.warm_up for each in state.tallies] == [expected]


def test_counts_name_the_worst_services() -> None:
    tallies = [Tally(f"s{failures}", ErrorCount(10, failures)) for failures in range(5)]
    text = messages.counts(tallies)
    assert text.startswith("s4: 4 of 10")
    assert text.endswith("s1: 1 of 10 requests failed on canaries; and 1 more service")


def listing(count: int, **fields: Any) -> t.RolloutStatusResponse:
    instances = [
        t.InstanceReport(
            f"{n}",
            f"shop-{n}",
            applied_revision=1,
            affected=True,
            registration=f"services/shop/{n}",
            **fields,
        )
        for n in range(count)
    ]
    return t.RolloutStatusResponse(instances=instances)


@pytest.mark.parametrize(
    ("health", "reason", "is_unmet"),
    [
        (None, "no registration is known", True),
        (t.InstanceHealth(t.HEALTH_PASSING), "no gateway is running", True),
        (t.InstanceHealth(t.HEALTH_PASSING, True), "a gateway does not count its traffic", True),
        (
            t.InstanceHealth(t.HEALTH_PASSING, True, 0, traffic=t.Traffic()),
            "no recent requests",
            False,
        ),
        (t.InstanceHealth(t.HEALTH_PASSING, True, 60, traffic=t.Traffic()), "", False),
    ],
)
def test_forecast(health: t.InstanceHealth | None, reason: str, is_unmet: bool) -> None:
    rollout, status = t.Rollout(steps=["100%"], require_traffic=True), listing(1, health=health)
    advice = f"; {messages.LINK_ADVICE}" if health is None else ""
    expected = (
        [f"will not be judged by traffic: shop-0 [shop/0] ({reason}){advice}"] if reason else []
    )
    assert messages.warnings(rollout, status) == expected
    assert bool(messages.unmet_requirement(rollout, status)) == is_unmet


@pytest.mark.parametrize(
    ("count", "reload", "warns"),
    [(1, t.RELOAD_RESTART, True), (2, t.RELOAD_RESTART, False), (1, t.RELOAD_LIVE, False)],
)
def test_restart_of_the_only_instance_is_announced(count: int, reload: str, warns: bool) -> None:
    lines = messages.warnings(t.Rollout(steps=["1"], no_health=True), listing(count, reload=reload))
    assert ["is the only instance of the service shop" in each for each in lines] == [True] * warns


@pytest.mark.parametrize(
    ("health", "warns"),
    [
        (t.InstanceHealth(is_drained=True), True),
        (t.InstanceHealth(t.HEALTH_FAILING), True),
        (t.InstanceHealth(t.HEALTH_EJECTED), True),
        (t.InstanceHealth(t.HEALTH_STARTING), True),
        (None, True),
        (t.InstanceHealth(t.HEALTH_PASSING), False),
        (t.InstanceHealth(), False),
    ],
)
def test_restart_of_the_last_serving_instance_is_announced(
    health: t.InstanceHealth | None, warns: bool
) -> None:
    status = listing(3, reload=t.RELOAD_RESTART, health=health)
    status.instances[1].health = t.InstanceHealth(t.HEALTH_PASSING)
    expected = (
        "shop-1 [shop/1] is the only instance of the service shop that reports and is serving, "
        "and it restarts for the change; requests may fail until it is ready"
    )
    assert messages.warnings(t.Rollout(steps=["1"], no_health=True), status) == [expected] * warns


def test_restart_of_a_drained_instance_interrupts_nothing() -> None:
    status = listing(1, reload=t.RELOAD_RESTART, health=t.InstanceHealth(is_drained=True))
    assert messages.warnings(t.Rollout(steps=["1"], no_health=True), status) == []
