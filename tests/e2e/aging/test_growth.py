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
