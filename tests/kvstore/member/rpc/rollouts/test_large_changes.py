"""The checks of a large rollout do not stall a member."""

import asyncio

import pytest

from kvstore.member.rpc.rollouts import control
from tests.kvstore.member.rpc.rollouts.support import planned, start, upgraded
from tests.support.cluster import Cluster
from tests.support.scenario import run_scenario

CHECKS = ("check_txn", "txn_bytes", "checked_hints", "values_to_validate")


@pytest.mark.parametrize("excess", [0, 1])
def test_other_work_runs_between_the_checks(monkeypatch: pytest.MonkeyPatch, excess: int) -> None:
    events: list[str] = []

    def record(name: str) -> None:
        check = getattr(control, name)

        def recorded(*arguments: object, **options: object) -> object:
            events.append("check")
            asyncio.get_running_loop().call_soon(events.append, "other")
            return check(*arguments, **options)

        monkeypatch.setattr(control, name, recorded)

    async def work(cluster: Cluster) -> None:
        host, count = await upgraded(cluster), control.UNINTERRUPTED_CHANGES_MAX + excess
        await start(host, planned(host, {b"shop/%d" % n: b"1" for n in range(count)}))

    for name in CHECKS:
        record(name)
    run_scenario(work, 1)
    interleaved = ["check", "other"] * len(CHECKS)
    assert events == (interleaved if excess else sorted(interleaved))
