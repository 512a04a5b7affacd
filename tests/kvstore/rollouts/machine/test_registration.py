"""A canary whose registration disappears while its reports continue."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore import types as t
from tests.kvstore.rollouts.machine.support import Script

DRAINED, REMOVED, EXPIRED = t.DEPARTURE_DRAINED, t.DEPARTURE_REMOVED, ""
CRASH = "a lost its registration without a drain, which counts as a crash"
LOST = "a lost its registration, and did not register again in time"


@given(
    departure=st.sampled_from([DRAINED, REMOVED, EXPIRED]),
    second=st.integers(0, 9),
    no_health=st.booleans(),
    reload=st.sampled_from([t.RELOAD_LIVE, t.RELOAD_RESTART]),
    has_new_driver=st.booleans(),
)
def test_lost_canary_never_passes(
    departure: str, second: int, no_health: bool, reload: str, has_new_driver: bool
) -> None:
    script = Script("a", reload, no_health=no_health)
    script.run(second)
    script.departures["a"] = departure
    if has_new_driver:
        script.replace_driver()
    planned = "a exited, and no instance that the change affects is left"
    assert script.run() == {DRAINED: planned, REMOVED: CRASH, EXPIRED: LOST}[departure]


def test_crash_counts_although_the_program_is_restarted() -> None:
    script = Script()
    script.departures["a"] = REMOVED
    script.run(1)
    script.departures.clear()
    assert script.run() == CRASH


@pytest.mark.parametrize("departure", [DRAINED, EXPIRED])
def test_canary_that_returns_bakes_for_the_time_that_it_missed(departure: str) -> None:
    script = Script()
    script.departures["a"] = departure
    assert not script.run(12)
    script.departures.clear()
    assert (script.run(), script.now, script.warning) == ("committed", 22, "")


def test_outage_does_not_count_toward_the_time_to_return() -> None:
    script = Script()
    script.departures["a"], script.is_outage = EXPIRED, True
    script.run(100)
    script.is_outage = False
    assert not script.run(25)
    script.departures.clear()
    assert script.run() == "committed"


@pytest.mark.parametrize("stops_again", [False, True])
def test_planned_stop_is_replaced_once(stops_again: bool) -> None:
    script = Script("ab")
    script.departures["a"] = DRAINED
    script.run(16)
    assert [each.name for each in script.rollout.canaries] == ["b"]
    if stops_again:
        script.departures["b"] = DRAINED
    assert script.run() == ("a exited, and so did b in its place" if stops_again else "committed")


def test_stopped_canary_is_not_chosen_again() -> None:
    script = Script(steps=["1", "100%"])
    script.departures["a"] = DRAINED
    assert (script.run(), script.warning) == ("committed", "")
    assert {each.name for each in script.rollout.canaries} == {"b", "c"}


@pytest.mark.parametrize("departure", [DRAINED, REMOVED])
@pytest.mark.parametrize("returns", [False, True])
def test_reload_may_restart_the_program(departure: str, returns: bool) -> None:
    script = Script("a", canaries=[], departure_on_load=departure)
    assert not script.run(12)
    script.departure_on_load = None if returns else departure
    assert script.run() == ("committed" if returns else LOST)


def test_registration_that_never_existed_only_warns() -> None:
    script = Script("a", departure_on_load=EXPIRED)
    assert script.run() == "committed"
    assert "no registration is known" in script.warning
