"""The table and the goal of the ``confirm`` part."""

from bench.generator import Confirm
from bench.parts import confirm


def test_slowest_change_decides_the_goal() -> None:
    def run(slowest_us: int) -> Confirm:
        times = [500_000, slowest_us]
        return Confirm(instances=1000, delivered_us=times, confirmed_us=times, cpu_us=[1_000_000])

    assert confirm.goal(run(2_000_000)).met
    assert not confirm.goal(run(2_000_001)).met
    assert [row[1] for row in confirm.table([run(700_000)]).rows] == ["600", "600", "700", "500"]
