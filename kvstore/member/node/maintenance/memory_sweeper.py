"""Frees unused memory in time slices, so that the event loop never stalls."""

import gc
from collections import deque
from collections.abc import Callable

from kvstore.member.node.sliced_task import PAUSE_SECONDS, SlicedTask
from kvstore.member.node.status import NodeStatus
from kvstore.store.apply import StateMachine
from kvstore.util.time_slicing import Budget, Sliced

YOUNG_VERSIONS_MAX = 16 * 1024
"""The number of new key versions that triggers a young-generation garbage collection.

The collector does not track versions, but it walks each list that holds them once. Writes allocate
few tracked objects, so an automatic collection would be rare, would cover hundreds of thousands of
versions, and would stall the loop for 80 ms.
"""


class MemorySweeper:
    """Frees compacted versions and replaced state machines.

    Args:
        new_budget: Returns the time budget for a slice.
    """

    def __init__(
        self,
        view: NodeStatus,
        new_budget: Callable[[], Budget],
        fail: Callable[[BaseException], None],
    ) -> None:
        self._view = view
        self._new_budget = new_budget
        self._fail = fail
        self._seen_log_end = view.machine.store.log_end
        """Versions up to here have been collected, or were frozen at startup."""
        self._sweeping: SlicedTask | None = None
        self._when_swept: list[tuple[int, Callable[[], None]]] = []
        self._retired: deque[StateMachine] = deque()
        self._dismantling: SlicedTask | None = None
        view.on_tick(self._tick)

    def _tick(self, _: float) -> None:
        log_end = self._view.machine.store.log_end
        if abs(log_end - self._seen_log_end) >= YOUNG_VERSIONS_MAX:
            self._seen_log_end = log_end
            gc.collect(1)
        self._sweep()
        if self._retired:
            self._dismantle()

    def when_swept(self, revision: int, callback: Callable[[], None]) -> None:
        """Call ``callback`` once the versions compacted at ``revision`` are freed."""
        self._when_swept.append((revision, callback))
        self._sweep()

    def _sweep(self) -> None:
        store = self._view.machine.store
        if self._when_swept:
            waiting, self._when_swept = self._when_swept, []
            for revision, callback in waiting:
                if revision <= store.swept_revision:
                    callback()
                else:
                    self._when_swept.append((revision, callback))
        if self._sweeping is not None or self._view.is_applying or not store.sweep_due:
            return

        def done() -> None:
            self._sweeping = None
            self._sweep()

        budget = self._new_budget()
        task = self._run(store.sweep(budget), budget, done)
        if task.running:
            self._sweeping = task

    def _run(self, work: Sliced[None], budget: Budget, done: Callable[[], None]) -> SlicedTask:

        def ended(result: object) -> None:
            if isinstance(result, BaseException):
                self._fail(result)
            else:
                done()

        return SlicedTask(self._view.loop, work, budget, ended, pause_seconds=PAUSE_SECONDS)

    def retire(self, machine: StateMachine) -> None:
        """Free a replaced state machine in slices, once no reader uses it.

        Freeing a million records in one step would stall the loop for a third of a second.
        """
        if self._sweeping is not None:
            self._sweeping.cancel()
            self._sweeping = None
        self._retired.append(machine)

    def has_retired(self) -> bool:
        """Return whether a replaced state machine has yet to be freed."""
        return bool(self._retired) or self._dismantling is not None

    def _dismantle(self) -> None:
        if self._dismantling is not None or self._retired[0].store.is_pinned:
            return
        machine = self._retired.popleft()
        budget = self._new_budget()

        def work() -> Sliced[None]:
            yield from machine.lessor.dismantle(budget)
            yield from machine.store.dismantle(budget)

        def done() -> None:
            self._dismantling = None

        task = self._run(work(), budget, done)
        if task.running:
            self._dismantling = task
