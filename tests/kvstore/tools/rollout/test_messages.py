"""The wording of a rollout's findings."""

import pytest

from tests.kvstore.tools.rollout.machine.support import FAILING, Script


@pytest.mark.parametrize(
    ("earlier", "expected"),
    [(200, "against 0 of 200 before the change"), (0, "with no requests before the change")],
)
def test_reason_names_the_reference(earlier: int, expected: str) -> None:
    assert f"requests failed, {expected}" in Script("a", earlier=earlier).run(a=FAILING)
