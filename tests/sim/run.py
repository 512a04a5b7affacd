"""Runs one seed, minimizes a failing seed, or runs a campaign of many."""

import asyncio
import hashlib
import logging
import multiprocessing
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from itertools import islice, takewhile
from typing import Any

import click
import msgspec

from tests.checking.history import History
from tests.checking.violation import ViolationError
from tests.sim.checkers.serial_order import check_races
from tests.sim.profile import PROFILES, Profile
from tests.sim.schedule import Fault, draw
from tests.sim.situations import SITUATIONS
from tests.sim.world import World
from tests.support.virtual_loop import VirtualLoop

SECONDS_MAX = 600.0
"""The virtual time after which a run counts as hung."""
WORK_SECONDS_MAX = 180.0
"""The CPU time limit, for runs in which virtual time stops advancing. A normal run takes one or two
seconds.
"""


class HungError(KeyboardInterrupt):
    """A run exceeded its CPU limit. No task or error handler catches this exception."""


class Report(msgspec.Struct):
    """The result of a run.

    Attributes:
        violation: The first violation, or None.
        faults: The fault schedule.
        struck: The kinds of the injected faults, in order.
        situations: The count of each situation.
        history: The client history.
        trace: The event trace, one line per event.
        virtual_seconds: The duration in virtual time.
    """

    violation: ViolationError | None
    faults: list[Fault]
    struck: list[str]
    situations: Counter[str]
    history: History
    trace: str
    virtual_seconds: float

    @property
    def digest(self) -> str:
        """A hash of the trace."""
        return hashlib.sha256(self.trace.encode()).hexdigest()[:16]


def run(
    seed: int,
    profile: Profile,
    faults: list[Fault] | None = None,
    *,
    messages: bool = False,
    work_seconds_max: float = WORK_SECONDS_MAX,
) -> Report:
    """Run one seed. Must be called from the main thread.

    Args:
        seed: Determines the whole run.
        profile: The run's parameters.
        faults: A schedule to use instead of the seed's own, for minimization.
        messages: Whether to trace every message.
        work_seconds_max: The CPU time after which the run is aborted as hung.

    Returns:
        The report. Violations are recorded in it, not raised.
    """
    schedule = draw(seed, profile) if faults is None else faults
    loop = VirtualLoop()
    world = World(loop, seed, profile, schedule, messages=messages)
    violation = None
    signal.signal(signal.SIGVTALRM, _on_timeout)
    signal.setitimer(signal.ITIMER_VIRTUAL, work_seconds_max)
    try:
        loop.run_until_complete(asyncio.wait_for(world.run(), SECONDS_MAX))
        check_races(world)
    except ViolationError as error:
        violation = error
    except HungError:
        text = f"hung after {work_seconds_max} s of CPU time; virtual time is {loop.now}"
        violation = ViolationError("liveness", text)
    except Exception as error:  # noqa: BLE001 - whatever it is, a person wants to replay it
        violation = _unexpected_error(error)
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0.0)
        loop.close()
    if violation is None and loop.failures:
        failure = loop.failures[0]
        violation = _unexpected_error(
            failure.get("exception") or RuntimeError(str(failure["message"]))
        )
    trace = "".join(world.trace)
    situations, history = world.situations.counts, world.history
    return Report(violation, schedule, world.struck, situations, history, trace, loop.now)


def _on_timeout(_signal: int, _frame: object) -> None:
    raise HungError


def _unexpected_error(error: BaseException) -> ViolationError:
    violation = ViolationError("no surprise", f"{type(error).__name__}: {error}")
    violation.__cause__ = error
    return violation


def minimize(
    seed: int,
    profile: Profile,
    progress: Callable[[str], Any],
    run_once: Callable[[int, Profile, list[Fault] | None], Report] = run,
) -> Report:
    """Remove every fault that is not needed to fail the same checker.

    Each fault's randomness is seeded by its number, so the remaining faults behave as before.
    """
    report = run_once(seed, profile, None)
    for fault in reversed(report.faults if report.violation is not None else []):
        fewer = run_once(seed, profile, [each for each in report.faults if each != fault])
        assert report.violation is not None, "the remaining faults must still fail"
        if fewer.violation is not None and fewer.violation.checker == report.violation.checker:
            report = fewer
            progress(f"without {fault.number} ({fault.kind}): {len(report.faults)} faults left")
    return report


# --- many seeds on several processes --------------------------------------------------------------

PROGRESS_SECONDS = 10.0


class Campaign(msgspec.Struct):
    """The combined results of one or more runs.

    Attributes:
        virtual_seconds: The total duration in virtual time.
        failures: The profile, seed and violation of each failed run.
        counts: Counters by profile ("seeds"), fault kind ("faults"), call outcome ("calls") and
            situation ("situations").
    """

    virtual_seconds: float
    failures: list[tuple[str, int, str]]
    counts: dict[str, Counter[str]]

    def add(self, other: Campaign) -> None:
        """Merge another campaign into this one."""
        self.virtual_seconds += other.virtual_seconds
        self.failures += other.failures
        for kind, counts in other.counts.items():
            self.counts.setdefault(kind, Counter()).update(counts)

    def __str__(self) -> str:
        seeds, hours = self.counts["seeds"].total(), self.virtual_seconds / 3600
        return f"{seeds} seeds, {hours:.2f} simulated hours, {len(self.failures)} failures"

    def lines(self) -> Iterator[str]:
        """Yield the lines of the report."""
        git = ["git", "describe", "--always", "--dirty"]
        commit = subprocess.run(git, capture_output=True, text=True, check=False).stdout.strip()
        yield f"at {commit}: {self}"
        for kind, counts in self.counts.items():
            yield f"{kind}: {', '.join(f'{name} {counts[name]:,}' for name in sorted(counts))}"
        missed = [name for name in SITUATIONS if name not in self.counts["situations"]]
        yield f"situations never reached: {', '.join(missed) or 'none'}"
        for name, seed, violation in self.failures:
            yield f"FAILED {name} {seed}: {violation}"
            yield f"  replay: {sys.executable} -m tests.sim replay --profile {name} {seed}"


def run_one(job: tuple[str, int]) -> Campaign:
    """Run one seed of one profile, in a worker process."""
    # Silence member logs: the report has the essentials, and ``replay`` shows the rest.
    logging.getLogger("kvstore").setLevel(logging.CRITICAL + 1)
    name, seed = job
    report = run(seed, PROFILES[name])
    failures = [] if report.violation is None else [(name, seed, str(report.violation))]
    calls = Counter(operation.outcome.value for operation in report.history.operations)
    counts = {"faults": Counter(report.struck), "calls": calls, "situations": report.situations}
    return Campaign(report.virtual_seconds, failures, {"seeds": Counter([name]), **counts})


def run_campaign(profiles: list[str], seeds: range, seconds_max: float, processes: int) -> Campaign:
    """Run the seeds of all profiles in parallel, starting none after ``seconds_max``. Print
    failures immediately and progress periodically.
    """
    campaign = Campaign(0.0, [], {"seeds": Counter()})
    started_at = printed_at = time.monotonic()
    jobs = ((name, seed) for seed in seeds for name in profiles)
    in_time = takewhile(lambda _: time.monotonic() - started_at <= seconds_max, jobs)
    # Use fresh interpreters, so that no state leaks from this process.
    with multiprocessing.get_context("spawn").Pool(processes) as pool:
        # Submit in small batches: a pool drains its iterator eagerly, defeating the time limit.
        while batch := list(islice(in_time, 8 * processes)):
            for one in pool.imap_unordered(run_one, batch):
                campaign.add(one)
                if one.failures or time.monotonic() - printed_at > PROGRESS_SECONDS:
                    printed_at = time.monotonic()
                    click.echo(f"{campaign} {one.failures or ''}", err=True)
    return campaign
