"""Tests for the simulator's faults."""

import asyncio
from random import Random
from types import SimpleNamespace

import msgspec
import pytest

from tests.sim.faults import FAULTS
from tests.sim.profile import PROFILES, Profile
from tests.sim.run import run
from tests.sim.schedule import Fault
from tests.sim.situations import SituationCounts
from tests.sim.world import World
from tests.support.memory_disk import MemoryDisk
from tests.support.memory_network import FrameFaults, MemoryNetwork
from tests.support.virtual_loop import VirtualLoop, run_virtual

PATH = "data/file"
QUIET = Profile(name="quiet", seconds=8.0, faults={}, workloads={"register": 2})
NOTICED = {
    "machine lost": "member replaced",
    "disk fails": "member exited",
}
"""Fault kinds that produce a specific situation."""


@pytest.mark.long
@pytest.mark.parametrize("first", range(4))
def test_cluster_survives_every_fault_kind(first: int) -> None:
    kinds = list(FAULTS)[first::4]
    faults = [
        Fault(number, 1.0 + 1.1 * number, kind, victim=number, amount=0.3 + 0.05 * number)
        for number, kind in enumerate(kinds)
    ]
    report = run(4, msgspec.structs.replace(QUIET, seconds=13.0), faults)
    if report.violation is not None:
        raise report.violation
    assert report.struck == kinds
    for kind in NOTICED.keys() & kinds:
        assert report.situations[NOTICED[kind]]


def test_member_with_a_full_disk_steps_out() -> None:
    report = run(1, QUIET, [Fault(0, 1.0, "disk full", victim=0, amount=0.0)])
    assert report.violation is None
    assert report.situations["member stepped out"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("situation", "before"),
    [
        ("leader elected", "leader isolated"),
        ("restart", "restart"),
        ("entries sent before their sync", "links reset"),
        ("applied before the response", "links reset"),
    ],
)
def test_waiting_fault_fires_in_the_step_of_its_situation(situation: str, before: str) -> None:
    report = run(
        3, QUIET, [Fault(0, 0.0, before, 0, 0.5), Fault(1, 0.0, "crash", 0, 0.1, situation)]
    )
    assert report.violation is None
    lines = [line.split() for line in report.trace.splitlines()]
    crash = next(place for place, line in enumerate(lines) if line[2] == "crash")
    at, member = lines[crash][:2]
    assert lines[crash - 1][:3] == [at, "-", "fault"]
    assert lines[crash - 2] == [at, member, "situation", *situation.split()]
    own = [line[2] for line in lines[crash + 1 :] if line[1] == member]
    acts = [kind for kind in own if kind not in ("response", "situation")]
    assert acts[0] == "start", "the member acted after the crash"


def _world(work) -> None:
    """Run a coroutine function on a world with a running cluster."""

    async def begun(loop: VirtualLoop) -> None:
        world = World(loop, 5, QUIET, [])
        await world.cluster.start()
        await work(world)

    run_virtual(begun, 100.0)


def test_unexpected_exit_is_a_violation() -> None:
    async def work(world: World) -> None:
        world.cluster[1].node.fail(ValueError("unexpected failure"))
        await asyncio.sleep(0.1)
        assert world.violated.done()
        assert world.violated.result().checker == "no surprise"

    _world(work)


def test_unexpected_start_failure_is_a_violation() -> None:
    async def work(world: World) -> None:
        host = world.cluster[1]
        world.crash(host)
        path, _ = host.disk.written()[0]
        host.disk.flip(path, 20, 1)
        starting = asyncio.ensure_future(world.machines.start(host))
        await asyncio.sleep(0.1)
        starting.cancel()
        assert world.violated.result().checker == "recovery"

    _world(work)


def test_at_most_a_minority_is_damaged() -> None:
    async def work(world: World) -> None:
        one, other = world.cluster[0], world.cluster[1]
        assert world.machines.may_damage(one)
        world.machines.damage(one, "a test")
        assert not world.machines.may_damage(other)
        assert not world.machines.may_damage(one), "a member is damaged only once"

    _world(work)


# --- the network ----------------------------------------------------------------------------------


def test_frame_faults_drop_duplicate_and_delay_frames() -> None:
    assert FrameFaults(Random(1), lost=1.0).delays() == []
    assert FrameFaults(Random(1)).delays() == [0.0]
    first, second = FrameFaults(Random(1), repeated=1.0, late_seconds_max=2.0).delays()
    assert first == 0.0 < second <= 2.0
    (late,) = FrameFaults(Random(1), overtaken=1.0, late_seconds_max=2.0).delays()
    assert 0.0 < late <= 2.0


def test_frames_are_reordered_only_by_frame_faults() -> None:
    def order(faults: FrameFaults | None) -> list[bytes]:
        arrived: list[bytes] = []

        async def work(loop: VirtualLoop) -> None:
            process = loop.new_process("one")
            process.member = 1
            network = MemoryNetwork(loop.wire, process, 1, ())
            link = SimpleNamespace(send=lambda frame, **_: arrived.append(frame))
            network._links[2] = link  # type: ignore[assignment]
            if faults is not None:
                loop.wire.frame_faults[1, 2] = faults
            for number in range(20):
                network.send(2, bytes([number]))
            await asyncio.sleep(5.0)

        run_virtual(work, 10.0)
        return arrived

    sent = [bytes([number]) for number in range(20)]
    assert order(None) == sent
    reordered = order(FrameFaults(Random(1), overtaken=0.5, late_seconds_max=1.0))
    assert reordered != sent
    assert sorted(reordered) == sent


# --- clocks ---------------------------------------------------------------------------------------


def test_fast_clock_fires_timers_early() -> None:
    async def work(loop: VirtualLoop) -> None:
        process = loop.new_process("fast")
        rang: list[float] = []
        loop.clock_cost_seconds = 0.0
        process.run(lambda: loop.call_later(2.0, lambda: rang.append(loop.now)))
        await asyncio.sleep(1.0)
        process.set_clock_rate(2.0)
        await asyncio.sleep(5.0)
        assert rang == [pytest.approx(1.5, abs=0.001)]
        assert process.run(loop.time) == pytest.approx(11.0, abs=0.001)

    run_virtual(work, seconds_max=10.0)


@pytest.mark.parametrize("with_clock", [False, True])
def test_suspended_machine_clock_does_not_advance(with_clock: bool) -> None:
    async def work(loop: VirtualLoop) -> None:
        process = loop.new_process("suspended")
        rang: list[float] = []
        loop.clock_cost_seconds = 0.0
        process.run(lambda: loop.call_later(2.0, lambda: rang.append(loop.now)))
        await asyncio.sleep(1.0)
        process.pause(with_clock=with_clock)
        await asyncio.sleep(10.0)
        process.resume()
        await asyncio.sleep(5.0)
        assert rang == [pytest.approx(12.0 if with_clock else 11.0, abs=0.001)]
        assert process.run(loop.time) == pytest.approx(6.0 if with_clock else 16.0, abs=0.001)

    run_virtual(work, seconds_max=30.0)


# --- disks ----------------------------------------------------------------------------------------


def _grown(data: bytes) -> MemoryDisk:
    disk = MemoryDisk()
    file = disk.create(PATH)
    file.write((b"synced",), 0)
    file.sync()
    disk.sync_directory("data")
    file.write((data,), 6)
    return disk


def test_appended_data_can_tear_at_any_byte() -> None:
    lengths = []
    for seed in range(200):
        disk = _grown(b"x" * 600)
        disk.crash(Random(seed))
        assert disk.content(PATH)[:6] == b"synced"
        lengths.append(len(disk.content(PATH)))
    assert {6, 606} <= set(lengths)
    assert any(length % 512 not in (0, 6, 606 % 512) for length in lengths)


def test_killed_process_writes_remain_but_are_not_durable() -> None:
    disk = _grown(b"x" * 600)
    assert disk.unsynced()
    disk.kill(Random(1))
    assert disk.content(PATH) == b"synced" + b"x" * 600
    for seed in range(20):
        disk.crash(Random(seed))
    assert disk.content(PATH)[:6] == b"synced"
    assert not disk.unsynced()


def test_disk_does_nothing_until_power_returns() -> None:
    from tests.support.memory_disk import PowerCutError

    disk = _grown(b"")
    cut: list[int] = []
    disk.on_power_cut = lambda: cut.append(disk.boots)
    disk.steps_left = 1
    disk.create("data/other")
    with pytest.raises(PowerCutError):
        disk.remove(PATH)
    assert cut == [0]
    with pytest.raises(PowerCutError):
        disk.remove(PATH)
    assert cut == [0], "the callback runs once"
    disk.steps_left = None
    disk.remove(PATH)


# --- the profiles ---------------------------------------------------------------------------------


def test_every_fault_kind_is_in_a_profile() -> None:
    drawn = {kind for profile in PROFILES.values() for kind in profile.faults}
    assert drawn == set(FAULTS)


def test_unknown_situation_is_an_error() -> None:
    with pytest.raises(AssertionError, match="is not in SITUATIONS"):
        SituationCounts().hit("no such situation")
