"""The production supervisor in virtual time, with a modeled program, store and service manager.

A value is ``KIND-NUMBER``. Its kind is its effect on the program:

    ok       nothing                  invalid  it cannot be converted
    crash    it exits with 1          bad      it fails the check and a start, but not a reload
    zero     it exits with 0          oom      its container is killed, including ``run``
    hang     it is never ready        sick     it responds, but only with errors
"""

import contextlib
import math
import random
import signal
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any
from unittest import mock

from kvstore.client.settings.config_feed import ConfigView
from kvstore.tools.programs import supervisor
from kvstore.tools.programs.feed import DiskFull, Rejected
from kvstore.tools.programs.machine.state import EXPLAIN_SECONDS, Starts
from kvstore.tools.programs.probes import Probes

INVARIANTS = {
    "evidence": "values are reported as applied only while the program serves them",
    "check": "values that fail the check never reach the program, and stop nothing",
    "withdrawal": "values whose rollout ends during their check never reach the program",
    "undo": "a program that can reload its last good values is not restarted for them",
    "space": "a serving program is not stopped for files that cannot be written",
    "turn": "a serving program is stopped only in its turn, and the turn ends",
    "probes": "a serving program is ready, and one that is stopped is not",
    "liveness": "a program that responds, or is within its time to start or reload, is alive",
    "fallback": "values that hang a start fail no liveness probe while others remain",
    "drain": "a registered program that still runs is drained before it is deregistered",
    "exit": "a program that has exited is neither registered nor ready, even during a check",
    "reason": "a canary reports the check that it waits for, and stops when that passes",
    "recovery": "after any bad values, crashes and kills, the program serves and is registered",
    "convergence": "it serves the store's values if they work, unless two starts were killed",
    "rejection": "values that it does not serve are reported as rejected",
    "alarm": "a service is marked as failed only by a failure",
}
START_SECONDS, UPTIME_SECONDS, READY_SECONDS, SETTLE_SECONDS = 2, 3, 6, 60
CHECK_SECONDS = 3
EVENTS = 25


class Violation(AssertionError):
    """A broken invariant. The first argument is its name."""


class Killed(BaseException):
    """The container has been killed."""


class Finished(BaseException):
    """The scenario has no more events."""


def kind_of(value: str) -> str:
    return value.partition("-")[0]


def view_of(value: str, rollout: str = "", *, is_cached: bool = False) -> ConfigView:
    return ConfigView(1, ({b"v": value.encode()},), rollout, is_cached=is_cached)


def value_of(view: ConfigView) -> str:
    return view.layers[0][b"v"].decode()


def convert(view: ConfigView) -> dict[str, str]:
    if kind_of(value_of(view)) == "invalid":
        raise Rejected("invalid")
    return {"v": value_of(view)}


class World:
    """The store, the disk and the service manager, which outlast each ``Container``."""

    path = "starts"

    def __init__(self, seed: int) -> None:
        self.rng = rng = random.Random(seed)
        self.mode = rng.choice(["restart", "signal", "watch"])
        self.has_check = rng.random() < 0.5
        self.kinds = ["ok", "ok", "ok", "crash", "zero", "hang", "sick", "oom", "invalid"]
        if self.has_check or self.mode == "restart":
            self.kinds.append("bad")
        self.now = 0
        self.stored, self.candidate, self.cache, self.file = "ok-0", "", "", ""
        self.is_available = self.checker_works = True
        self.has_database = self.is_http = self.has_space = True
        self.withdrawn = ""
        """The candidate whose rollout ended while it was being checked."""
        self.hung_starts = 0
        """How many of the next starts hang, whatever their values."""
        self.starts: Starts | None = None
        self.kills: Counter[str] = Counter()
        self.trace: list[str] = []
        self.container = Container(self)
        self._script = self._scenario()

    def run(self) -> None:
        """Restart the container whenever it ends, until the scenario does."""
        patches = mock.patch.multiple(
            supervisor,
            log=self.trace.append,
            checked_path=lambda _, files, **__: files["v"],
            RunningCheck=lambda _, value: Check(self, value),
        )
        with patches, contextlib.suppress(Finished):
            while True:
                with contextlib.suppress(Killed, Rejected):
                    self.container.run()
                self.container = Container(self)
                with contextlib.suppress(Killed):
                    self.tick()

    def require(self, invariant: str, holds: object) -> None:
        if not holds:
            raise Violation(invariant, INVARIANTS[invariant], self.mode, self.trace[-20:])

    def tick(self) -> None:
        self.now += 1
        if next(self._script, None) is None:
            raise Finished
        self.container.tick()

    def load(self) -> Starts | None:
        return self.starts

    def save(self, starts: Starts | None, **_: bool) -> None:
        self.starts = starts

    def _scenario(self) -> Iterator[int]:
        """Yield once per second."""
        yield from self._settle()
        for number in range(1, EVENTS):
            value = f"{self.rng.choice(self.kinds)}-{number}"
            event = self.rng.choice(["put", "put", "undo", "rollout", "outage", "fault"])
            self.trace.append(f"{event} {value}")
            if event == "rollout":
                yield from self._roll_out(value)
            elif event == "fault":
                yield from self._fault()
            elif event == "outage":
                self.is_available = False
            else:
                self.stored = value if event == "put" else self.cache
            yield from self._disturb()
            if self.rng.random() < 0.5:
                yield from self._settle()
            self.is_available = True

    def _fault(self) -> Iterator[int]:
        """Make the program fail for a reason other than its values."""
        self.stored = self.cache
        yield from self._settle()
        fault = self.rng.choice(["database", "deadlock", "hung start", "full disk"])
        self.trace.append(fault)
        if fault == "database":
            self.has_database = False
            self.container.is_killed = self.rng.random() < 0.5
            yield from range(3 * READY_SECONDS)
            self.require("probes", not self.container.probes.is_ready)
            self.has_database = True
        elif fault == "full disk":
            self.has_space, self.stored = False, f"ok-at-{self.now}"
            yield from range(3 * READY_SECONDS)
            self.has_space = True
        elif fault == "deadlock":
            self.container.program.is_deadlocked = True
        else:
            self.hung_starts, self.container.is_killed = 1, True
        yield from self._settle()

    def _roll_out(self, value: str) -> Iterator[int]:
        self.stored = self.cache
        yield from self._settle()
        self.candidate = value
        yield from self._disturb()
        feed = self.container.feed
        if feed.accepted == value and self.rng.random() < 0.5:
            self.stored = value
        else:
            # Even a broken checker must not block the rollback.
            self.checker_works = self.stored != self.cache or self.rng.random() < 0.5
        self.trace.append(f"the rollout ends with {self.stored}")
        if self.stored != value and self.container.checked == value:
            self.withdrawn = value
        self.candidate = ""
        yield from self._settle()
        self.checker_works = True

    def _disturb(self) -> Iterator[int]:
        """Let some time pass, in which the program can crash and the container be killed."""
        for second in range(self.rng.randrange(20)):
            program, chance = self.container.program, self.rng.random()
            if chance < 0.05:
                self.trace.append("kill")
                self.kills[self.file] += 1
                self.container.is_killed = True
            elif chance < 0.1 and program.is_running and program.is_established:
                self.trace.append("crash")
                program.exit(1)
            yield second

    def _settle(self) -> Iterator[int]:
        yield from range(SETTLE_SECONDS)
        container = self.container
        served = container.program.served
        self.require("recovery", served and container.registrar.is_registered)
        self.require("probes", container.probes.is_ready)
        self.require("turn", not container.turns.is_held)
        if not self.is_available:
            return
        if kind_of(self.stored) == "ok" and self.kills[self.stored] < 2:
            self.require("convergence", served == self.stored == self.cache)
        if served != self.stored:
            self.require("rejection", container.feed.rejected_value == self.stored)


class Container:
    """One process of ``run``, with its program."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.is_killed = False
        self.checked = ""
        """The value whose check is running."""
        self.probes = Probes()
        self.turns = Turns(world)
        self.feed = Feed(world, self.turns)
        self.program = Program(world)
        self.registrar = Registrar(world)

    def run(self) -> None:
        world = self._world
        options = supervisor.RunOptions(
            ["server"],
            reload_signal=signal.SIGHUP if world.mode == "signal" else None,
            stop_signal=signal.SIGTERM,
            stop_seconds=0,
            min_uptime_seconds=UPTIME_SECONDS,
            splay_seconds=0,
            ready_seconds=READY_SECONDS,
            watches_file=world.mode == "watch",
            check="check" if world.has_check else "",
        )
        parts: dict[str, Any] = dict.fromkeys(("child", "folder", "readiness"), self.program)
        parts |= {"feed": self.feed, "registrar": self.registrar, "start_file": world}
        first = self.feed.poll() or view_of(world.cache, is_cached=True)
        supervisor.Supervisor(
            options, convert=convert, probes=self.probes, clock=lambda: world.now, **parts
        ).run(first)

    def tick(self) -> None:
        if self.is_killed:
            self.is_killed = False
            raise Killed
        world, program = self._world, self.program
        if not self.probes.is_alive:
            world.require("liveness", not program.poll_liveness() and program.age >= READY_SECONDS)
            world.require("fallback", program.is_deadlocked)
            raise Killed
        if program.is_running and world.file == world.candidate and program.is_slow:
            world.require("reason", self.feed.unready == program.problem)
        self.feed.save()
        program.tick()


class Check:
    """A run of ``--check``, which takes some time."""

    def __init__(self, world: World, value: str) -> None:
        self._world, self._value = world, value
        self._ends_at = world.now + CHECK_SECONDS
        world.container.checked = value

    def poll(self) -> bool:
        if self._world.now < self._ends_at:
            return False
        self.cancel()
        if kind_of(self._value) == "bad" or not self._world.checker_works:
            raise Rejected("the check failed")
        return True

    def cancel(self) -> None:
        self._world.container.checked = ""


class Program:
    """The program, as the supervisor's child process, folder and readiness check."""

    is_ending = has_descendants = False
    problem = "connection refused"

    def __init__(self, world: World) -> None:
        self._world = world
        self._value, self._since, self._was_reloaded = "", 0, False
        self.is_running = self.is_passing = self.is_deadlocked = False
        self._failing_since = math.inf
        self.exit_code = 0
        self.before_stop: Callable[[], None] = lambda: None

    @property
    def is_http(self) -> bool:
        return self._world.is_http

    @property
    def age(self) -> int:
        """The seconds since the last start or reload."""
        return self._world.now - self._since

    @property
    def is_slow(self) -> bool:
        """Whether a start or reload has failed its check for long enough to say so."""
        return self._world.now > self._failing_since + EXPLAIN_SECONDS

    @property
    def served(self) -> str:
        works = self.poll_liveness() and self._world.has_database
        return self._value if works and kind_of(self._value) == "ok" else ""

    @property
    def is_established(self) -> bool:
        """Whether a crash can no longer be blamed on the values."""
        return self._world.now > self._since + START_SECONDS + UPTIME_SECONDS + 1

    def tick(self) -> None:
        kind = kind_of(self._value) if self.is_running else ""
        if kind == "oom":
            raise Killed
        if kind in ("crash", "bad", "zero"):
            self.exit(0 if kind == "zero" else 1)

    def log_fatal_signal(self) -> None:
        """No signal kills this program."""

    def exit(self, code: int) -> None:
        self.is_running, self.exit_code = False, code

    def rehearse(self, files: dict[str, str]) -> None:
        if not self._world.has_space and files["v"] != self._world.file:
            raise DiskFull("no space")

    def install(self, files: dict[str, str]) -> None:
        world, value = self._world, files["v"]
        world.require("withdrawal", value != world.withdrawn)
        self.rehearse(files)
        world.require("check", not world.has_check or kind_of(value) != "bad")
        is_new, world.file = value != world.file, value
        if is_new and world.mode == "watch":
            self.send(signal.SIGHUP)

    def start(self, *_: object) -> None:
        self._world.trace.append(f"start {self._world.file}")
        self.is_running, self._value, self._since = True, self._world.file, self._world.now
        self.is_deadlocked, self._was_reloaded = self._world.hung_starts > 0, False
        self._world.hung_starts -= self.is_deadlocked

    def send(self, _: int) -> None:
        if "hang" not in self._value and "bad" not in self._world.file:
            self._value, self._since = self._world.file, self._world.now
            self._was_reloaded = True

    def stop(self) -> None:
        world = self._world
        if self.served:
            world.require("turn", world.container.turns.is_granted)
            world.require("space", world.has_space)
        if self.is_running:
            can_undo = self._was_reloaded and kind_of(self._value) == "sick" and world.has_space
            world.require("undo", not can_undo)
            self.before_stop()
        world.require("probes", not world.container.probes.is_ready)
        self.is_running = False

    def finish(self) -> int:
        return self.exit_code

    def wait(self, condition: Callable[[], bool], seconds: float = math.inf) -> bool:
        deadline = self._world.now + seconds
        while not condition():
            if self._world.now >= deadline:
                return False
            container = self._world.container
            is_listed = container.registrar.is_registered or container.probes.is_ready
            self._world.require("exit", self.is_running or not is_listed)
            self._world.tick()
        return True

    def poll(self, _: object) -> bool:
        self.is_passing = bool(self.served)
        now = self._world.now
        self._failing_since = math.inf if self.is_passing else min(self._failing_since, now)
        return self.is_passing

    def poll_liveness(self) -> bool:
        has_started = self.is_running and self.age >= START_SECONDS
        return has_started and not self.is_deadlocked and kind_of(self._value) in ("ok", "sick")

    def monitor(self, _: object) -> str:
        self.is_passing = bool(self.served)
        return "" if self.is_passing else self.problem

    def reset(self) -> None:
        self._failing_since = math.inf


class Feed:
    """The feed, with its cache and reports."""

    error = None

    def __init__(self, world: World, turns: Turns) -> None:
        self._world = world
        self._returned = self.accepted = self.rejected_value = self.unready = ""
        self.source, self.turns = self, turns

    @property
    def has_candidates(self) -> bool:
        return bool(self._world.candidate)

    def poll(self) -> ConfigView | None:
        world = self._world
        value = world.candidate or world.stored
        if not world.is_available or value == self._returned:
            return None
        self._returned = value
        return view_of(value, world.candidate)

    def applied(self, view: ConfigView) -> None:
        self._world.require("evidence", self._world.container.program.served == value_of(view))
        self._world.require("reason", not self.unready)
        self.accepted = value_of(view)
        if not view.rollout:
            self._world.cache = self.accepted

    def save(self) -> None:
        if self.accepted == self._world.stored:
            self._world.cache = self.accepted

    def rejected(self, view: ConfigView, reason: str) -> None:
        self.rejected_value = value_of(view)
        self._world.trace.append(f"rejected {self.rejected_value}: {reason}")
        if self.rejected_value == self.accepted:
            self.accepted = ""

    def has_cached(self, view: ConfigView) -> bool:
        return value_of(view) == self._world.cache

    def fall_back(self, view: ConfigView) -> ConfigView | None:
        return None if self.has_cached(view) else view_of(self._world.cache, is_cached=True)

    def describe(self, _: str, unready: str) -> None:
        self.unready = unready


class Turns:
    """Turns that are granted at every third second."""

    is_paced = True

    def __init__(self, world: World) -> None:
        self._world = world
        self.is_held = self.is_granted = False

    def request(self, **_: bool) -> bool:
        self.is_held = True
        self.is_granted |= self._world.now % 3 == 0
        return self.is_granted

    def leave(self) -> None:
        pass

    def take(self) -> None:
        self.is_held = True

    def release(self) -> None:
        self.is_held = self.is_granted = False


class Registrar:
    """A registration that succeeds immediately."""

    name, rejection, error = "shop/1", "", None

    def __init__(self, world: World) -> None:
        self._world = world
        self.is_registered = False

    def register(self) -> None:
        self.is_registered = True

    def deregister(self) -> None:
        self.is_registered = False

    drain = deregister

    def fail(self, _: str) -> None:
        program = self._world.container.program
        self._world.require("alarm", not program.served)
        self._world.require("drain", not (self.is_registered and program.is_running))
        self.deregister()
