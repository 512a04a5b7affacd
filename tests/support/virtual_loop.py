"""An event loop with virtual time, and simulated processes that can be paused and killed.

When nothing is ready, time jumps to the next timer, so waiting is free. There are no sockets,
threads or wall clock, so a run is determined by its seed alone.

A ``Process`` models an operating system process. It owns the timers, tasks and deliveries scheduled
from within it, through a context variable that every callback inherits. None of them run after it
is killed (SIGKILL), and all of them wait while it is paused (SIGSTOP). Each process has its own
clock, which may drift or stop during a pause.
"""

import asyncio
import contextvars
import heapq
import math
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import suppress
from importlib import import_module
from typing import Any
from unittest import mock

from kvstore.member.server import aiohttp_loader
from tests.support.memory_disk import PowerCutError
from tests.support.memory_tcp import MemoryTransport, Wire

_process: contextvars.ContextVar[Process | None] = contextvars.ContextVar("process", default=None)

CLOCK_COST_SECONDS = 0.000_01
"""The virtual time that reading the clock takes. Sliced work checks the clock between steps, so a
slice would never end if that were free.
"""


class DeadlockError(Exception):
    """A task is waiting, but nothing is scheduled."""


class ProcessKilledError(Exception):
    """The process was killed before it finished the work."""


class Clock:
    """A process's monotonic clock, as a function of loop time."""

    def __init__(self) -> None:
        self._rate = 1.0
        self._loop_then = 0.0
        self._then = 0.0

    def at(self, loop_time: float) -> float:
        """Return the clock's reading at a loop time."""
        return self._then + (loop_time - self._loop_then) * self._rate

    def when(self, shown: float) -> float:
        """Return the loop time at which the clock has a given reading."""
        return self._loop_then + (shown - self._then) / self._rate if self._rate else math.inf

    def set_rate(self, loop_time: float, rate: float) -> None:
        """Change the rate from a loop time on. A rate of 0 stops the clock."""
        self._then, self._loop_then, self._rate = self.at(loop_time), loop_time, rate


class Process:
    """A simulated process, created by ``VirtualLoop.new_process``."""

    def __init__(self, loop: VirtualLoop, name: str) -> None:
        self._loop = loop
        self.name = name
        self.member = 0
        """Its member ID on the network, or 0."""
        self.alive = True
        self.context = contextvars.copy_context()
        self.context.run(_process.set, self)
        self.tasks: dict[asyncio.Task[Any], None] = {}
        self.ended: asyncio.Future[None] = loop.create_future()
        self.clock = Clock()
        self._clock_rate = 1.0
        self.paused = False
        self.suspended = False
        """Whether its clock is stopped."""
        self._held: deque[tuple[Callable[..., object], tuple[Any, ...]]] = deque()
        self.busy_until = 0.0
        """The loop time at which the work that it has been charged for ends."""
        self._backlog: deque[tuple[Callable[..., object], Any, contextvars.Context]] = deque()
        """The callbacks that wait for its CPU. Unless it is empty, ``_catch_up`` is scheduled."""

    def run[T](self, function: Callable[..., T], *args: Any) -> T:
        """Call a function in this process's context."""
        return self.context.copy().run(function, *args)

    def call_soon(self, function: Callable[..., object], *args: Any) -> None:
        """Schedule a call in this process's next iteration."""
        self._loop.call_soon(function, *args, context=self.context.copy())

    def spawn[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Start a task in this process."""
        return self._loop.create_task(work, context=self.context.copy())

    async def finish[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine to completion in this process.

        Raises:
            ProcessKilledError: The process was killed first.
        """
        task = self.spawn(work)
        both: list[asyncio.Future[Any]] = [task, self.ended]
        await asyncio.wait(both, return_when=asyncio.FIRST_COMPLETED)
        if not self.alive or not task.done():
            raise ProcessKilledError(self.name)
        return task.result()

    def execute(self, callback: Callable[..., object], args: Any, _shown: float = 0.0) -> None:
        """Run a due callback, unless this process is dead or paused."""
        if self.paused:
            self._held.append((callback, args))
        elif self._backlog or self._loop.now < self.busy_until:
            self._backlog.append((callback, args, contextvars.copy_context()))
            if len(self._backlog) == 1:
                self._loop.call_at(self.busy_until, self._catch_up, context=self._loop.no_process)
        elif self.alive:
            callback(*args)

    def spend(self, seconds: float) -> None:
        """Charge the running callback CPU time, which delays this process but no other."""
        self.busy_until = max(self.busy_until, self._loop.now) + seconds

    def _catch_up(self) -> None:
        """Run the oldest callback that waited for the CPU."""
        callback, args, context = self._backlog.popleft()
        try:
            if self.paused:
                self._held.append((callback, args))
            elif self.alive:
                context.run(callback, *args)
        finally:
            if self._backlog:
                self._loop.call_at(self.busy_until, self._catch_up, context=self._loop.no_process)

    def pause(self, *, with_clock: bool = False) -> None:
        """Pause the process (SIGSTOP), deferring its callbacks.

        Args:
            with_clock: Also stop its clock, as when a virtual machine is suspended.
        """
        self.paused = True
        self.suspended |= with_clock
        self.set_clock_rate(self._clock_rate)

    def resume(self) -> None:
        """Resume the process (SIGCONT). Deferred callbacks run first, in order."""
        self.paused = self.suspended = False
        self.set_clock_rate(self._clock_rate)
        while self._held and not self.paused:
            callback, args = self._held.popleft()
            self.call_soon(callback, *args)

    def set_clock_rate(self, rate: float) -> None:
        """Set the clock's rate relative to the loop's, unless the clock is stopped."""
        self._clock_rate = rate
        self.clock.set_rate(self._loop.now, 0.0 if self.suspended else rate)
        self._loop.move_timers(self)

    def kill(self) -> None:
        """Kill the process (SIGKILL), so that none of its code runs again."""
        self.alive = False
        self.paused = False
        self._held.clear()
        if not self.ended.done():
            self.ended.set_result(None)
        for task in list(self.tasks):
            # Unwind its frames now, while its callbacks are being dropped, instead of during a
            # later garbage collection.
            task._log_destroy_pending = False  # type: ignore[attr-defined]  # silence is meant here
            work = task.get_coro()
            assert work is not None, "every task runs a coroutine"
            if getattr(work, "cr_running", False):
                # This task is currently running, and is unwound by the exception raised in it.
                continue
            with suppress(PowerCutError):
                self.run(work.close)
        self.tasks.clear()


def current_process() -> Process | None:
    """Return the running process, or None in network or test code."""
    return _process.get()


class _TimeSkippingSelector:
    """A selector that advances time instead of waiting."""

    def __init__(self, loop: VirtualLoop) -> None:
        self._loop = loop

    def select(self, timeout: float | None) -> list[object]:
        if timeout is None:
            raise DeadlockError(
                f"a task is waiting at {self._loop.now:.3f} s with nothing scheduled"
            )
        if timeout > 0:
            self._loop.now += timeout
        return []


class VirtualLoop(asyncio.BaseEventLoop):
    """An event loop with virtual time. ``now`` is the time in seconds since its creation.

    ``failures`` collects unhandled exceptions, any of which fails the test.
    """

    def __init__(self) -> None:
        self.now = 0.0
        self.clock_cost_seconds = CLOCK_COST_SECONDS
        self.failures: list[dict[str, Any]] = []
        self._processes: list[Process] = []
        self.no_process = contextvars.Context()
        """The context of work that belongs to no process: the network, the test."""
        self.wire = Wire(self)
        super().__init__()
        self._selector = _TimeSkippingSelector(self)
        # Timers closer together than this run in the same iteration.
        self._clock_resolution = 1e-9
        self.set_exception_handler(lambda _, failure: self._on_failure(failure))

    def new_process(self, name: str) -> Process:
        """Create an empty process, whose connections close when it ends."""
        process = Process(self, name)
        process.ended.add_done_callback(
            lambda _: self.wire.disconnect(process), context=self.no_process
        )
        self._processes.append(process)
        return process

    @staticmethod
    def process_in(context: contextvars.Context) -> Process | None:
        """Return the process that owns a context."""
        return context.get(_process)

    def _on_failure(self, failure: dict[str, Any]) -> None:
        # Expected: the test cut the power.
        if not isinstance(failure.get("exception"), PowerCutError):
            self.failures.append(failure)

    def time(self) -> float:
        """Return the calling process's time, which advances slightly with each call."""
        self.now += self.clock_cost_seconds
        process = _process.get()
        if process is None:
            return self.now
        return process.clock.at(max(self.now, process.busy_until))

    def move_timers(self, process: Process) -> None:
        """Reschedule a process's timers after its clock has changed."""
        timers: list[Any] = self._scheduled  # type: ignore[attr-defined]  # asyncio's own heap
        for timer in timers:
            if not timer.cancelled() and timer._context.get(_process) is process:
                timer._when = max(self.now, process.clock.when(timer._args[-1]))
        heapq.heapify(timers)

    def _process_events(self, event_list: list[object]) -> None:
        """Do nothing: there are no external events."""

    def _write_to_self(self) -> None:
        """Do nothing: there is no other thread to wake."""

    # Typeshed expects the callback types to be preserved, which gains nothing here.
    def call_soon(  # type: ignore[override]
        self,
        callback: Callable[..., object],
        *args: Any,
        context: contextvars.Context | None = None,
    ) -> asyncio.Handle:
        """Schedule a callback in the current process."""
        context = _current_if_none(context)
        process = context.get(_process)
        if process is None:
            return super().call_soon(callback, *args, context=context)
        if not process.alive:
            return asyncio.Handle(callback, args, self, context)
        return super().call_soon(process.execute, callback, args, context=context)

    def call_at(  # type: ignore[override]
        self,
        when: float,
        callback: Callable[..., object],
        *args: Any,
        context: contextvars.Context | None = None,
    ) -> asyncio.TimerHandle:
        """Schedule a timer in the current process."""
        context = _current_if_none(context)
        process = context.get(_process)
        if process is None:
            return super().call_at(when, callback, *args, context=context)
        due = process.clock.when(when)
        if not process.alive:
            return asyncio.TimerHandle(due, callback, args, self, context)
        # Keep the deadline on the process's clock for ``move_timers``.
        return super().call_at(due, process.execute, callback, args, when, context=context)

    def create_task[T](
        self,
        coro: Coroutine[Any, Any, T],
        *,
        context: contextvars.Context | None = None,
        **options: Any,
    ) -> asyncio.Task[T]:
        """Create a task owned by the current process."""
        task = super().create_task(coro, context=context, **options)
        process = _current_if_none(context).get(_process)
        if process is not None:
            tasks = process.tasks
            tasks[task] = None
            task.add_done_callback(lambda done: tasks.pop(done, None))
        return task

    has_own_network = True
    """Keeps the resolver from looking up the names of simulated hosts."""

    async def create_connection(  # type: ignore[override]
        self, protocol_factory: Callable[[], Any], host: str, port: int
    ) -> tuple[MemoryTransport, Any]:
        """Open an in-memory connection."""
        return await self.wire.connect(protocol_factory, host, port)

    def close(self) -> None:
        """Kill every process and close the loop."""
        for process in self._processes:
            process.kill()
        super().close()


def _current_if_none(context: contextvars.Context | None) -> contextvars.Context:
    # An empty context is falsy.
    return contextvars.copy_context() if context is None else context


async def _import_in_place(name: str) -> None:
    """Import without a thread, during whose work any amount of virtual time could pass."""
    import_module(name)


def run_virtual[T](work: Callable[[VirtualLoop], Coroutine[Any, Any, T]], seconds_max: float) -> T:
    """Run a coroutine on a new virtual loop.

    Args:
        work: Creates the coroutine for the loop.
        seconds_max: The time limit, in virtual seconds.

    Raises:
        TimeoutError: The time limit was exceeded.
        ExceptionGroup: A callback or task raised an unhandled exception.
    """
    loop = VirtualLoop()

    async def bounded() -> T:
        async with asyncio.timeout(seconds_max):
            return await work(loop)

    try:
        with mock.patch.object(aiohttp_loader, "import_on_thread", _import_in_place):
            result = loop.run_until_complete(bounded())
    finally:
        loop.close()
    if loop.failures:
        raise ExceptionGroup(
            "; ".join(str(failure["message"]) for failure in loop.failures),
            [failure.get("exception") or RuntimeError(str(failure)) for failure in loop.failures],
        )
    return result
