"""Tests for planting, removing and hunting mutants."""

import msgspec
import pytest

from tests.sim.mutants.hunt import MUTANTS, hunt
from tests.sim.mutants.planting import Mutant, Original
from tests.sim.profile import PROFILES

MUTANTS_MIN = 50


def _state(function: Original) -> tuple[object, ...]:
    return function.__code__, function.__defaults__, function.__kwdefaults__


def test_mutant_is_planted_and_removed():
    assert len(MUTANTS) >= MUTANTS_MIN
    for mutant in MUTANTS.values():
        originals = [original for original, _ in mutant.patches]
        before = [_state(original) for original in originals]
        with mutant.planted():
            assert all(
                _state(original) != was for original, was in zip(originals, before, strict=True)
            )
        assert [_state(original) for original in originals] == before


def _add(one: int, other: int = 2, *, third: int = 3) -> int:
    return one + other + third


add_again = _add


def test_replacement_applies_wherever_the_function_was_imported():
    mutant = Mutant("less", "equality")

    @mutant.also(_add)
    def _(original: Original, one: int, **kwargs: int) -> int:
        return -original(one, **kwargs)

    with mutant.planted():
        assert (add_again(1), add_again(1, third=7)) == (-6, -10)
    assert add_again(1) == 6


def test_replacement_must_match_the_signature():
    with pytest.raises(AssertionError, match="signature mismatch"):

        @Mutant("odd", "equality").also(_add)
        def _(original: Original) -> None: ...


def test_hunt_continues_until_the_intended_checker_fires():
    result = hunt("news-before-the-sync", range(1, 20))
    assert result.found, result
    assert "durability: " in str(result)


@pytest.mark.long
def test_harmless_mutant_is_not_found(monkeypatch: pytest.MonkeyPatch):
    brief = msgspec.structs.replace(PROFILES["default"], seconds=2.0)
    monkeypatch.setitem(PROFILES, "brief", brief)
    monkeypatch.setitem(MUTANTS, "none", Mutant("none", "durability", "brief"))
    result = hunt("none", range(1, 3))
    assert (result.found, result.finders, result.seeds) == (False, {}, 2)
    assert "NOT FOUND" in str(result)
