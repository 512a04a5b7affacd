"""Event rate, delay and CPU cost with 1,000 watchers. Takes about four minutes."""

import contextlib
import statistics
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec

from bench import generator
from bench.figures import Figure, Goal, Section, Table
from bench.generator import Watch
from bench.growth import both, goal_of_ratio, raise_file_limit, running, section, times
from bench.parts import Options, plural, say
from bench.processes import wait_quiet
from bench.systems import System

RATES: Final = (100, 1_000)
WATCHERS: Final = 1_000
WATCHERS_QUICK: Final = 100
SECONDS_MIN: Final = 5
CONNECTIONS: Final = 64
OPEN_FILES: Final = 8_192
"""Open file limit per process; each watcher has its own connection."""
EVENTS_RATIO: Final = 2.0
CPU_RATIO: Final = 0.5
KEPT_UP: Final = 0.97
"""Fraction of the offered event rate. It allows for the delivery time of the last events."""

TEXT: Final = """\
{watchers:,} watchers of one prefix each have an HTTP/JSON connection to the leader. A generator
puts 64-byte values on a fixed schedule, for {rounds} of {seconds} s at each rate, and skips a put
if {outstanding} others are waiting. Delay is the time from sending a put to receiving its event. An
event is missing if it has not arrived ten seconds after the last put."""


class Turn(msgspec.Struct, frozen=True, kw_only=True):
    """One run and its leader."""

    run: Watch
    leader: int
    """Index of the leader at the start of the run."""
    moved: bool = False
    """Whether the leader changed during the run."""

    @property
    def leader_cpu_us(self) -> float:
        """The leader's CPU time per event."""
        return self.run.cpu_us[self.leader] / self.run.events

    @property
    def faults(self) -> int:
        """Number of missing, duplicate or unexpected events and closed watchers."""
        run = self.run
        return run.missing + run.duplicates + run.strange + run.ended


Results = Mapping[int, Mapping[str, Sequence[Turn]]]
"""Runs in round order, keyed by rate and system."""


def measure(options: Options, base_dir: Path) -> Section:
    """Run the watch workload on both systems in turn.

    Raises:
        BenchError: A system did not start or delivered no events.
    """
    generator.build()
    raise_file_limit(OPEN_FILES)
    watchers = WATCHERS_QUICK if options.quick else WATCHERS
    seconds = options.seconds if options.quick else max(options.seconds, SECONDS_MIN)
    systems = both(nodes=3)
    results: dict[int, dict[str, list[Turn]]] = {
        rate: {system.name: [] for system in systems} for rate in RATES
    }
    busy_starts = 0
    with contextlib.ExitStack() as stack:
        for system in systems:
            stack.enter_context(running(system, base_dir))
        pids = [pid for system in systems for pid in system.pids]
        for number in range(options.rounds):
            for rate in RATES:
                for system in systems if number % 2 == 0 else systems[::-1]:
                    if not wait_quiet(pids):
                        say("watch: a system is still busy; starting the run anyway")
                        busy_starts += 1
                    turn = _turn(system, rate, seconds, watchers)
                    results[rate][system.name].append(turn)
                    say(f"watch: round {number + 1}: {system.name}: {rate}/s: {_describe(turn)}")
    text = TEXT.format(
        watchers=watchers,
        outstanding=generator.WATCH_OUTSTANDING,
        rounds=plural(options.rounds, "round"),
        seconds=seconds,
    )
    return section(
        "watch",
        "Watch",
        f"{text}\n\n" + "\n".join(remarks(results, busy_starts)),
        systems,
        [table(results)],
        [_figure(results[RATES[0]], watchers)],
        goals(results),
    )


def _turn(system: System, rate: int, seconds: int, watchers: int) -> Turn:
    leader = system.leader()
    url = system.urls[leader]
    run = generator.watch(url, rate, seconds, CONNECTIONS, watchers, system.pids)
    return Turn(run=run, leader=leader, moved=system.leader() != leader)


def _describe(turn: Turn) -> str:
    run = turn.run
    summary = f"{run.rate:,.0f} events/s, p99 {run.delay.at(99.0) / 1e3:.1f} ms"
    summary += f", {run.puts.done} of {run.puts.due} puts"
    return summary + (f", {turn.faults} faults" if turn.faults else "")


def _median(turns: Sequence[Turn], figure: Callable[[Turn], float]) -> float:
    return statistics.median(figure(turn) for turn in turns)


def _rate(turn: Turn) -> float:
    return turn.run.rate


def _p99_ms(turn: Turn) -> float:
    return turn.run.delay.at(99.0) / 1e3


def kept_up(rate: int, turns: Sequence[Turn]) -> bool:
    """Return whether events were delivered at the offered rate in every round."""
    return all(turn.run.rate >= KEPT_UP * rate * turn.run.watchers for turn in turns)


def remarks(results: Results, busy_starts: int) -> list[str]:
    """Return notes on which systems kept up and what disturbed the runs."""
    notes = []
    if busy_starts:
        notes.append(
            f"{busy_starts} runs started while a system was still busy with the previous one."
        )
    moved = [
        f"{name} in round {number} at {rate:,}/s"
        for rate, by_name in results.items()
        for name, turns in by_name.items()
        for number, turn in enumerate(turns, start=1)
        if turn.moved
    ]
    if moved:
        notes.append(
            f"The leader changed ({'; '.join(moved)}): the watchers were then on a follower, and "
            "the CPU time shown for the leader is that node's."
        )
    for rate, by_name in results.items():
        names = [name for name, turns in by_name.items() if kept_up(rate, turns)]
        systems = " and ".join(names) or "no system"
        notes.append(f"At {rate:,} puts/s {systems} kept up in all rounds.")
    if any(not kept_up(rate, turns) for rate in results for turns in results[rate].values()):
        notes.append(
            "When a system does not keep up, its delay is queueing time, which depends on the "
            "queue limit and the length of the run. Events that never arrived are excluded from "
            "the percentiles."
        )
    return notes


def table(results: Results) -> Table:
    """Tabulate event rates, delays, CPU time and errors."""
    header = [
        *("puts/s", "system", "events/s", "delay p50 ms", "p99 ms", "leader's CPU µs per event"),
        *("puts skipped", "events missing", "other errors"),
    ]
    rows = [
        [
            *(f"{rate:,}", name, f"{_median(turns, _rate):,.0f}"),
            f"{_median(turns, lambda turn: turn.run.delay.at(50.0) / 1e3):.1f}",
            f"{_median(turns, _p99_ms):.1f}",
            f"{_median(turns, lambda turn: turn.leader_cpu_us):.2f}",
            *(f"{count:,}" for count in _counts(turns)),
        ]
        for rate, by_name in results.items()
        for name, turns in by_name.items()
    ]
    return Table(header=header, rows=rows)


def _counts(turns: Sequence[Turn]) -> list[int]:
    """Return the totals of skipped puts, missing events and all other errors."""
    skipped = sum(turn.run.puts.overflowed for turn in turns)
    missing = sum(turn.run.missing for turn in turns)
    errors = sum(turn.run.puts.errors + turn.faults for turn in turns)
    return [skipped, missing, errors - skipped - missing]


def _figure(by_name: Mapping[str, Sequence[Turn]], watchers: int) -> Figure:
    return Figure(
        name="watch",
        title=f"Delay of events to {watchers:,} watchers at {RATES[0]} puts/s",
        x_label="1 in N events is slower",
        y_label="delay, ms",
        series=[
            generator.distribution(name, [turn.run.delay for turn in turns])
            for name, turns in by_name.items()
        ],
        x_log=True,
        y_log=True,
    )


def goals(results: Results) -> list[Goal]:
    """Return the event rate, CPU and delay goals for each put rate. Any kvstore fault fails
    them.
    """
    rate_goals = []
    for rate, by_name in results.items():
        mine, theirs = by_name["kvstore"], by_name.get("etcd")
        where = f"watch, {mine[0].run.watchers:,} watchers, {rate:,} puts/s: "
        faults = sum(turn.faults for turn in mine)
        for goal in (
            _goal_of_events(where, rate, mine, theirs),
            goal_of_ratio(
                where + "leader's CPU per event",
                f"at most {CPU_RATIO:g} times etcd's",
                _median(mine, lambda turn: turn.leader_cpu_us),
                _median(theirs, lambda turn: turn.leader_cpu_us) if theirs else None,
                CPU_RATIO,
            ),
            goal_of_ratio(
                where + "p99 delay",
                "no worse than etcd's",
                _median(mine, _p99_ms),
                _median(theirs, _p99_ms) if theirs else None,
                1.0,
            ),
        ):
            if faults:
                summary = f"{goal.result}, {faults} faults"
                rate_goals.append(msgspec.structs.replace(goal, result=summary, met=False))
            else:
                rate_goals.append(goal)
    return rate_goals


def _goal_of_events(
    where: str, rate: int, mine: Sequence[Turn], theirs: Sequence[Turn] | None
) -> Goal:
    """Return the event rate goal, which is also met by delivering every offered event."""
    ours_rate = _median(mine, _rate)
    other = _median(theirs, _rate) if theirs else None
    complete = kept_up(rate, mine)
    summary = times(ours_rate, other) + (", all delivered" if complete else "")
    return Goal(
        what=where + "events/s",
        wanted=f"at least {EVENTS_RATIO:g} times etcd, or all delivered",
        result=summary,
        met=complete or (other is not None and ours_rate >= EVENTS_RATIO * other),
    )
