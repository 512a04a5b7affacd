"""The aging test's rule for a flat measurement."""

import pytest

from tests.e2e.aging.growth import Growth


@pytest.mark.parametrize(
    ("descriptors", "has_grown"),
    [
        ([10, 20, 30, 40, 50, 60, 70, 80], True),
        ([1, 10, 40, 40, 40, 40, 40, 40], False),
        ([10, 10, 10, 10, 10, 10, 10, 90], False),
    ],
    ids=["steady", "warm-up", "spike"],
)
def test_only_lasting_growth_is_a_finding(descriptors: list[int], has_grown: bool) -> None:
    growth = Growth()
    for count in descriptors:
        growth.record("gateway", {"descriptors": count})
    assert bool(growth.findings()) is has_grown


@pytest.mark.parametrize(("partials_per_head", "has_grown"), [(1, False), (2, True)])
def test_objects_in_a_bounded_cache_are_no_finding(partials_per_head: int, has_grown: bool) -> None:
    growth = Growth()
    for heads in range(0, 4000, 500):
        partials = partials_per_head * heads
        growth.record(
            "n1", {"items of RequestHeads._requests": heads, "functools.partial": partials}
        )
    assert bool(growth.findings()) is has_grown
