"""Rollouts to instances that restart, have workers or exit, in virtual time."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence
from typing import Any
from unittest import mock

import msgspec
import pytest

from kvstore import types as t
from kvstore.client.settings.config_feed import ConfigFeed
from kvstore.client.settings.turns import OUTAGE_SECONDS, Turns
from kvstore.member.rpc.rollouts.killed_turns import KilledTurns
from kvstore.member.rpc.rollouts.turns import TurnKeeper
from kvstore.tools.rollout import check
from kvstore.tools.rollout.check import ShellCheck
from tests.kvstore.client.virtual import VirtualTransport
from tests.kvstore.member.rpc.rollouts.support import report, status, update, view
from tests.support.cluster import Cluster
from tests.support.rollout_fleet import Fleet, ScriptedCheck, running
from tests.support.scenario import scenario

State = t.RolloutState
RESTART_SECONDS = 2
HOLD_SECONDS = 5


class Programs:
    """Instances that are down for a while after each change, spread over the members."""

    def __init__(self, fleet: Fleet) -> None:
        self.fleet = fleet
        self.values: dict[int, bytes] = {}
        self.down = self.down_max = 0

    async def run(self, number: int) -> None:
        hosts, turns = self.fleet.hosts, Turns(hold_seconds=HOLD_SECONDS)
        first = number % len(hosts)
        transport = VirtualTransport(hosts[first:] + hosts[:first])
        try:
            async with ConfigFeed(transport, ["shop/"], instance=str(number), turns=turns) as feed:
                async for each in feed:
                    if number in self.values:
                        await self._restart(turns)
                    self.values[number] = each.layers[0][b"rps"]
                    await feed.applied(each)
                    turns.release()
        finally:
            await transport.close()

    async def _restart(self, turns: Turns) -> None:
        while not turns.request():  # noqa: ASYNC110  # the API is for a polling loop
            await asyncio.sleep(0.1)
        self.down += 1
        self.down_max = max(self.down_max, self.down)
        await asyncio.sleep(RESTART_SECONDS)
        self.down -= 1

    async def reach(self, value: bytes, seconds: float = 60) -> None:
        for _ in range(int(seconds * 2)):
            await asyncio.sleep(0.5)
            if set(self.values.values()) == {value}:
                return
        raise AssertionError(f"the instances have {self.values}")


@contextlib.asynccontextmanager
async def restarting(cluster: Cluster, count: int) -> AsyncIterator[Programs]:
    async with running(cluster, 0) as fleet:
        programs = Programs(fleet)
        tasks = [asyncio.create_task(programs.run(number)) for number in range(count)]
        await asyncio.sleep(1)
        try:
            yield programs
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)


@pytest.mark.long
@scenario(1)
async def test_quarter_is_down_in_steps_rollbacks_and_puts(cluster: Cluster) -> None:
    async with restarting(cluster, 8) as programs:
        fleet = programs.fleet
        # The last step takes longer than the timeout, but no instance does.
        failing = ScriptedCheck("", "", "failed")
        ended = await (await fleet.begin(b"2", failing, timeout_ms=3000))
        assert (ended.step, ended.reason) == (2, "the check failed")
        await programs.reach(b"1")
        await fleet.hosts[0].put(b"shop/rps", b"3")
        await asyncio.sleep(1)
        fleet.hosts[0].kill()
        await programs.reach(b"3")
        assert programs.down_max == 2


@scenario(size=1)
async def test_planted_early_release_is_noticed(cluster: Cluster) -> None:
    operations = TurnKeeper.operations

    def forgetful(self: TurnKeeper, report: t.InstanceReport, *rest: Any) -> list[t.RequestOp]:
        return operations(self, msgspec.structs.replace(report, turn=""), *rest)

    with (
        mock.patch.object(TurnKeeper, "operations", forgetful),
        # Otherwise, the released turn would still count as that of a killed instance.
        mock.patch.object(KilledTurns, "count", return_value={}),
    ):
        async with restarting(cluster, 4) as programs:
            await cluster[0].put(b"shop/rps", b"2")
            await programs.reach(b"2")
    assert programs.down_max > 1


@scenario(size=1)
async def test_outage_neither_blocks_nor_bunches_restarts(cluster: Cluster) -> None:
    async with restarting(cluster, 4) as programs:
        await cluster[0].put(b"shop/rps", b"2")
        await asyncio.sleep(1)
        cluster[0].pause(45)
        await programs.reach(b"2", OUTAGE_SECONDS + 5 * HOLD_SECONDS)
        assert programs.down_max == 1
        await asyncio.sleep(20)


@scenario(size=1)
async def test_abort_now_restarts_all_canaries_together(cluster: Cluster) -> None:
    async with restarting(cluster, 3) as programs:
        driving = await programs.fleet.begin(b"2", id="aaaaaaaa", steps=["100%"], bake_ms=60_000)
        await programs.fleet.baking()
        assert programs.down_max == 1
        await update(cluster[0], t.RolloutAction.ABORT, id="aaaaaaaa", immediate=True)
        await driving
        await programs.reach(b"1")
        assert programs.down_max == 3


def test_member_without_turns_lets_the_instance_go() -> None:
    turns, request = Turns(), t.ConfigReportRequest()
    assert turns.request()
    turns.attach(lambda: None, lambda: 0.0)
    assert not turns.request()
    turns.fill(request)
    turns.accept(request, t.ConfigReportResponse())
    assert (turns.request(), turns.is_paced) == (True, False)

    # The next turn does not inherit this one, even if no report was sent in between.
    turns.release()
    assert not turns.request()
    turns.fill(request)
    assert (request.turn, turns.accept(request, t.ConfigReportResponse())) == ("", 0)
    assert not turns.request()


async def canaries_of(fleet: Fleet, count: int, but: Sequence[str] = ()) -> list[str]:
    """Wait until a rollout has this many canaries, apart from some, and return their names."""
    for _ in range(200):
        rollout = (await fleet.api.status(b"shop/")).rollouts[0]
        names = [canary.name for canary in rollout.canaries if canary.name not in but]
        if len(names) == count:
            await asyncio.sleep(0.5)
            return names
        await asyncio.sleep(0.1)
    raise AssertionError(f"the rollout never had {count} canaries")


@scenario(size=1)
async def test_planned_exit_is_replaced_and_bakes_in_full(cluster: Cluster) -> None:
    async with running(cluster, 5) as fleet:
        clock = asyncio.get_running_loop().time
        driving = await fleet.begin(b"2", steps=["1"], bake_ms=5000)
        [first] = await canaries_of(fleet, 1)
        await asyncio.sleep(3)
        await fleet.instances.pop(first).stop()
        exited_at = clock()
        ended = await driving
        assert (ended.state, ended.exited) == (State.COMMITTED, [first])
        assert clock() - exited_at >= 5

        # The rule outlives the driver.
        driving = await fleet.begin(b"3", steps=["1"], bake_ms=60_000)
        [first] = await canaries_of(fleet, 1)
        await fleet.instances.pop(first).stop()
        [second] = await canaries_of(fleet, 1, but=[first])
        driving.cancel()
        driving = fleet.drive((await fleet.api.status(b"shop/")).rollouts[0])
        await cluster.wait(lambda: any("baking" in line for line in fleet.lines))
        await fleet.instances.pop(second).stop()
        assert (await driving).reason == f"{first} exited, and so did {second} in its place"


@scenario(size=1)
async def test_exits_at_the_last_step(cluster: Cluster) -> None:
    async with running(cluster, 4) as fleet:
        driving = await fleet.begin(b"2", steps=["100%"], bake_ms=3000)
        await fleet.instances.pop((await canaries_of(fleet, 4))[0]).stop()
        assert (await driving).state is State.COMMITTED

        driving = await fleet.begin(b"3", steps=["100%"], bake_ms=60_000)
        for count in (3, 2):
            await fleet.instances.pop((await canaries_of(fleet, count))[0]).stop()
        assert (await driving).reason.startswith("2 of 3 canaries exited: ")

        driving = await fleet.begin(b"3", bake_ms=60_000)
        await fleet.instances.pop((await canaries_of(fleet, 1))[0]).stop()
        assert "no instance that the change affects is left" in (await driving).reason


class Worker:
    """One process of a program whose main process does not report."""

    def __init__(self, cluster: Cluster, pid: int) -> None:
        self._host = cluster[0]
        self._reporter = t.Reporter([b"shop/"], f"web-{pid}", str(pid), "", "program")
        self._task = asyncio.create_task(self._run())

    async def _run(self) -> None:
        while True:
            seen = await view(self._host, self._reporter)
            fields: dict[str, Any] = {"revision": seen.revision, "rollout": seen.rollout}
            await report(self._host, self._reporter, ttl=3, **fields)
            await asyncio.sleep(0.2)

    def kill(self) -> None:
        self._task.cancel()

    async def exit(self, error: str = "") -> None:
        self.kill()
        await asyncio.sleep(0.1)
        await report(self._host, self._reporter, remove=True, error=error)


@scenario(size=1)
async def test_recycled_workers_are_harmless_and_crashed_ones_are_not(cluster: Cluster) -> None:
    async with running(cluster, 0) as fleet:
        worker = Worker(cluster, 0)
        await Worker(cluster, 99).exit("a worker exited with status 1")
        await asyncio.sleep(0.1)
        driving = await fleet.begin(b"2", bake_ms=4000)
        for pid in range(1, 6):
            await asyncio.sleep(0.5)
            await worker.exit()
            await asyncio.sleep(1)
            worker = Worker(cluster, pid)
        assert (await driving).state is State.COMMITTED

        for pid, reason in ((10, "web crashed"), (11, "a process of web died")):
            doomed = Worker(cluster, pid)
            driving = await fleet.begin(b"3", bake_ms=60_000)
            await fleet.baking()
            if reason == "web crashed":
                await doomed.exit("a worker exited with status 1")
            doomed.kill()
            assert (await driving).reason == reason

        await fleet.add("other")
        driving = await fleet.begin(b"3", steps=["100%"], bake_ms=2000)
        await fleet.baking()
        await worker.exit()
        ended = await driving
        assert (ended.state, ended.exited) == (State.COMMITTED, ["web"])
        assert [each.name for each in (await status(cluster[0])).instances] == ["other"]


def test_check_receives_names_and_addresses(capfd: pytest.CaptureFixture[str]) -> None:
    canaries = [t.InstanceReport(name="a $(b)", address="10.0.0.1"), t.InstanceReport(name="c")]

    def output() -> str:
        command = ShellCheck('echo "$KVSTORE_CANARIES|$KVSTORE_CANARY_ADDRESSES"')
        command.start(canaries)
        while command.poll() is None:
            pass
        return capfd.readouterr().err

    assert output() == "a $(b)\nc|10.0.0.1\n-\n"
    with mock.patch.object(check, "VARIABLE_BYTES_MAX", 10):
        assert output() == "warning: the check gets only the newest 1 of 2 canaries\nc|-\n"
