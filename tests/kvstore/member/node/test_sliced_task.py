"""Time-sliced tasks and result delivery."""

import asyncio
from typing import Any

import pytest

from kvstore.member.node.sliced_task import DELIVERIES_MAX, SlicedTask, deliver_all, in_lane
from kvstore.util.time_slicing import (
    SLICES_PER_ITERATION,
    ClockBudget,
    CountedBudget,
    RoundRobin,
    Sliced,
)
from tests.support.memory_disk import MemoryDisk
from tests.support.virtual_loop import VirtualLoop, run_virtual


def work(steps: int, log: list[int], fail_at: int = -1) -> Sliced[str]:
    for step in range(steps):
        if step == fail_at:
            raise ValueError("the work broke")
        log.append(step)
        yield
    return "done"


def test_clock_budget_is_spent_when_its_time_is_up() -> None:
    now = [0.0]
    budget = ClockBudget(lambda: now[0], seconds=0.5)
    assert not budget.spent()
    now[0] = 0.5
    assert budget.spent()
    budget.renew()
    assert not budget.spent()
    in_haste = ClockBudget(lambda: now[0], seconds=0.5, is_spent=True)
    assert in_haste.spent()
    in_haste.renew()
    assert not in_haste.spent()


def test_single_slice_finishes_before_the_constructor_returns() -> None:
    async def scenario(loop: VirtualLoop) -> None:
        results: list[Any] = []
        SlicedTask(loop, work(0, []), CountedBudget(1), results.append)
        assert results == ["done"]

    run_virtual(scenario, 1.0)


def test_slices_alternate_with_other_callbacks() -> None:
    async def scenario(loop: VirtualLoop) -> None:
        log: list[int] = []
        results: list[Any] = []
        SlicedTask(loop, work(3, log), CountedBudget(1), results.append)
        for turn in range(3):
            assert log == list(range(turn + 1))
            assert results == []
            await asyncio.sleep(0)
        assert results == ["done"]

    run_virtual(scenario, 1.0)


def test_background_work_pauses_between_its_slices() -> None:
    async def scenario(loop: VirtualLoop) -> None:
        log: list[int] = []
        results: list[Any] = []
        task = SlicedTask(loop, work(3, log), CountedBudget(1), results.append, pause_seconds=0.5)
        for step in range(3):
            await asyncio.sleep(0.4)
            assert log == list(range(step + 1))
            await asyncio.sleep(0.1)
        assert results == ["done"]
        assert not task.running
        SlicedTask(loop, work(3, log), CountedBudget(1), results.append, pause_seconds=0.5).cancel()
        await asyncio.sleep(5.0)
        assert (log, results) == ([0, 1, 2, 0], ["done"])

    run_virtual(scenario, 10.0)


def test_iteration_time_is_independent_of_the_task_count() -> None:
    async def scenario(loop: VirtualLoop) -> None:
        log: list[int] = []
        results: list[Any] = []
        round_robin = RoundRobin(loop.call_soon, loop.time)
        assert not round_robin.is_busy
        for count in range(100):
            SlicedTask(round_robin, work(3, log), CountedBudget(1), results.append)
            assert round_robin.is_busy == (count + 1 >= SLICES_PER_ITERATION)
        for _ in range(38):
            before = len(log) + len(results)
            await asyncio.sleep(0)
            assert 0 < len(log) + len(results) - before <= SLICES_PER_ITERATION
        assert results == ["done"] * 100
        assert sorted(log) == log, "all tasks make progress"

    run_virtual(scenario, 1.0)


def test_first_slice_gets_the_remaining_shared_budget() -> None:
    async def scenario(loop: VirtualLoop) -> None:
        items: list[int] = []
        budget = ClockBudget(loop.time, is_spent=True)

        def reading() -> Sliced[str]:
            for item in range(100):
                items.append(item)
                if budget.spent():
                    yield
            return "done"

        results: list[Any] = []
        SlicedTask(RoundRobin(loop.call_soon, loop.time), reading(), budget, results.append)
        assert items == [0]
        await asyncio.sleep(0.1)
        assert results == ["done"]

    run_virtual(scenario, 1.0)


def test_failing_slice_does_not_block_the_others() -> None:
    async def scenario(loop: VirtualLoop) -> None:
        errors: list[str] = []
        done: list[int] = []
        loop.set_exception_handler(lambda _, context: errors.append(str(context["exception"])))

        def broken() -> None:
            raise ValueError("a slice broke")

        round_robin = RoundRobin(loop.call_soon, loop.time)
        for slice_of in (broken, lambda: done.append(1), broken, lambda: done.append(2)):
            round_robin.call_soon(slice_of)
        await asyncio.sleep(1.0)
        assert errors == ["a slice broke"] * 2
        assert done == [1, 2]
        round_robin.call_soon(lambda: done.append(3))
        await asyncio.sleep(1.0)
        assert done == [1, 2, 3]

    run_virtual(scenario, 10.0)


def test_exception_is_delivered_but_nothing_after_cancel() -> None:
    async def scenario(loop: VirtualLoop) -> None:
        results: list[Any] = []
        SlicedTask(loop, work(3, [], fail_at=1), CountedBudget(1), results.append)
        await asyncio.sleep(1.0)
        assert [str(result) for result in results] == ["the work broke"]
        log: list[int] = []
        task = SlicedTask(loop, work(3, log), CountedBudget(1), results.append)
        task.cancel()
        await asyncio.sleep(1.0)
        assert log == [0]
        assert len(results) == 1

    run_virtual(scenario, 10.0)


def test_io_thread_runs_jobs_in_order_and_propagates_exceptions() -> None:
    async def scenario(loop: VirtualLoop) -> None:
        disk = MemoryDisk(schedule=loop.call_soon)
        lane = disk.lane("test")
        log: list[int] = []
        first = loop.create_task(in_lane(lane, lambda: log.append(1)))
        second = loop.create_task(in_lane(lane, lambda: log.append(2)))
        await asyncio.gather(first, second)
        assert log == [1, 2]

        def breaks() -> None:
            raise OSError("the disk broke")

        with pytest.raises(OSError, match="the disk broke"):
            await in_lane(lane, breaks)
        given_up = loop.create_task(in_lane(lane, lambda: log.append(3)))
        await asyncio.sleep(0)
        given_up.cancel()
        await asyncio.sleep(1.0)
        assert given_up.cancelled()
        assert log[-1] == 3

    run_virtual(scenario, 10.0)


def test_results_are_delivered_in_order_over_several_iterations() -> None:
    async def scenario(_: VirtualLoop) -> None:
        delivered: list[int] = []
        callers = range(2 * DELIVERIES_MAX + 1)
        deliver_all([(delivered.append, number) for number in callers])
        for iteration in range(1, 4):
            assert delivered == list(callers[: iteration * DELIVERIES_MAX])
            await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert delivered == list(callers), "each result is delivered once"

    run_virtual(scenario, 1.0)
