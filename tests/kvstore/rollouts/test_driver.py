"""Rollouts with real feeds and a real driver, in virtual time."""

from typing import Any

import pytest
from msgspec.structs import replace

from kvstore import types as t
from kvstore.cli.rollout.output import outcome_of
from kvstore.errors import KvError
from tests.kvstore.member.rpc.rollouts.support import status, update
from tests.support.cluster import Cluster
from tests.support.rollout_fleet import ScriptedCheck, running
from tests.support.scenario import scenario

State = t.RolloutState


@scenario(size=1)
async def test_bad_change_reaches_one_instance_and_good_one_all(cluster: Cluster) -> None:
    async with running(cluster, 4) as fleet:
        ended = await (await fleet.begin(b"bad"))
        assert ended.state is State.ROLLED_BACK
        assert ended.rejection is not None
        assert ended.reason == f"{ended.rejection.name} rejected the change"
        assert ended.rejection.error == "rps is bad"
        assert await fleet.histories() == [[b"1"]] * 3 + [[b"1", b"bad", b"1"]]

        driving = await fleet.begin(b"2", steps=["1", "10%", "50%", "100%"])
        await fleet.baking()
        await fleet.add("late")
        assert await cluster[0].get(b"shop/rps") == b"1"
        done = await driving
        assert [line.split(": ")[:2] for line in fleet.lines if "baking" not in line] == [
            ["step 1 of 4 (1)", "1 of 4 instances"],
            ["step 2 of 4 (10%)", "enough instances already have the change"],
            ["step 3 of 4 (50%)", "3 of 5 instances"],
            ["step 4 of 4 (100%)", "5 of 5 instances"],
        ]
        assert await fleet.histories() == [[b"1", b"2"]] * 4 + [[b"1", b"bad", b"1", b"2"]]
        reports = (await status(cluster[0])).instances
        assert all(each.revision >= done.revision and not each.rollout for each in reports)


@scenario(size=1)
async def test_failing_check_is_shown_during_the_wait_and_in_the_result(cluster: Cluster) -> None:
    async with running(cluster, 1) as fleet:
        ended = await (await fleet.begin(b"sick", timeout_ms=8000))
        check = "shop-0 is not ready: status 500"
        assert fleet.lines[1:] == [f"step 1 of 2 (1): waiting; {check}"]
        assert outcome_of(ended).endswith(f"shop-0 did not confirm the change within 8s; {check}")
        assert "500" not in ended.reason, "only those who may read all layers see the output"


@scenario(size=1)
async def test_canary_must_confirm_and_stay_alive(cluster: Cluster) -> None:
    async with running(cluster, 3) as fleet:
        ended = await (await fleet.begin(b"hang", timeout_ms=1000))
        assert ended.reason.endswith("did not confirm the change within 1s")

        driving = await fleet.begin(b"2", bake_ms=60_000)
        name = await fleet.baking()
        fleet.instances[name].freeze()
        previous = fleet.instances[name]
        await fleet.add(name)
        assert (await driving).reason == (
            f"{name} restarted, or two processes share a name (if so, give each its own --instance)"
        )
        assert fleet.instances[name].seen == [b"1"]
        await previous.stop()

        # The bake time is shorter than the lease of the dead instance.
        driving = await fleet.begin(b"2", timeout_ms=60_000)
        name = await fleet.baking()
        fleet.instances[name].freeze()
        assert (await driving).reason == f"{name} exited or died"
        assert await cluster[0].get(b"shop/rps") == b"1"


@scenario(size=1)
async def test_check_waits_for_a_canary_that_is_briefly_unlisted(cluster: Cluster) -> None:
    given: list[list[str]] = []

    class Recording(ScriptedCheck):
        def start(self, canaries: Any) -> None:
            given.append([each.name for each in canaries])
            self.result = ""

    async with running(cluster, 1) as fleet:
        listed, gaps = fleet.api.status, [1]

        async def with_a_gap(*arguments: Any) -> t.RolloutStatusResponse:
            response = await listed(*arguments)
            if gaps and any("baking" in line for line in fleet.lines):
                gaps.pop()
                return replace(response, instances=[])
            return response

        fleet.api.status = with_a_gap  # type: ignore[method-assign, assignment]
        assert (await (await fleet.begin(b"2", Recording()))).state is State.COMMITTED
    assert not gaps
    assert {tuple(names) for names in given} == {("shop-0",)}


@scenario(size=1)
async def test_check_conflict_and_abort_end_the_rollout(cluster: Cluster) -> None:
    async with running(cluster, 1) as fleet:
        host = cluster[0]
        ended = await (await fleet.begin(b"2", ScriptedCheck("", "exited with status 1")))
        assert (ended.state, ended.reason) == (State.ROLLED_BACK, "the check exited with status 1")
        hanging = ScriptedCheck(None)
        ended = await (await fleet.begin(b"2", hanging, timeout_ms=1000))
        assert (ended.reason, hanging.is_stopped) == ("the check did not finish within 1s", True)

        driving = await fleet.begin(b"2", id="aaaaaaaa")
        await fleet.baking()
        await update(host, t.RolloutAction.ABORT, id="aaaaaaaa")
        assert (await driving).state is State.ABORTED

        driving = await fleet.begin(b"2")
        await fleet.baking()
        await host.put(b"shop/rps", b"3")
        assert (await driving).reason == "'shop/rps' was changed by another write"
        assert (await fleet.histories())[0][-2:] == [b"2", b"3"]


@scenario(1, 2, 3)
async def test_rollout_survives_its_driver_and_the_leader(cluster: Cluster) -> None:
    async with running(cluster, 2) as fleet:
        driving = await fleet.begin(b"2", bake_ms=3000)
        await fleet.baking()
        driving.cancel()
        assert await fleet.histories() == [[b"1"], [b"1", b"2"]]
        resumed = fleet.drive((await fleet.api.status(b"shop/")).rollouts[0])
        await fleet.baking()
        assert fleet.lines[0] == "waiting for the lease of the previous command to expire"
        fleet.hosts[0].kill()
        assert (await resumed).state is State.COMMITTED
        assert await fleet.histories() == [[b"1", b"2"]] * 2


@pytest.mark.long
@scenario(1, 2, 3)
async def test_outage_longer_than_the_leases_is_not_a_death(cluster: Cluster) -> None:
    async with running(cluster, 2) as fleet:
        driving = await fleet.begin(b"2", bake_ms=3000)
        await fleet.baking()
        for host in fleet.hosts[:2]:
            host.pause(30)
        assert (await driving).state is State.COMMITTED
        assert await fleet.histories() == [[b"1", b"2"]] * 2


@pytest.mark.long
@scenario(size=1)
async def test_second_driver_is_rejected(cluster: Cluster) -> None:
    async with running(cluster, 1) as fleet:
        driving = await fleet.begin(b"2", bake_ms=20_000)
        await fleet.baking()
        with pytest.raises(KvError, match="another command is driving"):
            await fleet.drive((await fleet.api.status(b"shop/")).rollouts[0])
        assert (await driving).state is State.COMMITTED
