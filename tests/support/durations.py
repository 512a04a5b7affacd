"""A pytest plugin that measures the wall and CPU time of every test.

``--record-durations FILE`` writes one line per test. CPU time includes the child processes that
exited during the test, so a shared cluster counts toward the last test that uses it.

``python -m tests.support.durations FILE...`` updates the table of seconds per test file from such
records. The table only decides the order in which files start, so it need not be current.
"""

import os
import sys
import time
from collections import defaultdict
from collections.abc import Generator, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Final, TextIO

import pytest

SLOWEST_FILES: Final = 10
ROOT: Final = Path(__file__).parents[2]
TABLE: Final = ROOT / "tests" / "durations.txt"


@dataclass
class Duration:
    """The time that one or more tests took, including setup and teardown."""

    wall_seconds: float = 0.0
    cpu_seconds: float = 0.0

    def add(self, other: Duration) -> None:
        self.wall_seconds += other.wall_seconds
        self.cpu_seconds += other.cpu_seconds


def _cpu_seconds() -> float:
    times = os.times()
    return time.process_time() + times.children_user + times.children_system


class CpuMeter:
    """Adds ``cpu_seconds`` to each report, in the process that runs the test."""

    def __init__(self) -> None:
        self._previous = 0.0

    def pytest_runtest_logstart(self) -> None:
        self._previous = _cpu_seconds()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        now = _cpu_seconds()
        # pytest-xdist sends a report's additional attributes to the main process.
        vars(report)["cpu_seconds"] = now - self._previous
        self._previous = now
        return report


class Recorder:
    """Sums the reports of all workers, writes them to a file, and prints the slowest files."""

    def __init__(self, path: Path | None) -> None:
        self._running: defaultdict[str, Duration] = defaultdict(Duration)
        self._files: defaultdict[str, Duration] = defaultdict(Duration)
        self._output: TextIO | None = None
        if path is not None:
            path.parent.mkdir(parents=True, exist_ok=True)
            # Line-buffered, so that an interrupted run keeps its measurements.
            self._output = path.open("w", buffering=1, encoding="utf-8")

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        # The report of a crashed worker has no CPU time.
        phase = Duration(report.duration, getattr(report, "cpu_seconds", 0.0))
        self._files[report.nodeid.partition("::")[0]].add(phase)
        self._running[report.nodeid].add(phase)
        if report.when == "teardown":
            test = self._running.pop(report.nodeid)
            if self._output is not None:
                times = f"{test.wall_seconds:.3f}\t{test.cpu_seconds:.3f}"
                self._output.write(f"{times}\t{report.nodeid}\n")

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if len(self._files) <= 1:
            return
        total = Duration()
        for duration in self._files.values():
            total.add(duration)
        files = sorted(self._files.items(), key=lambda item: -item[1].wall_seconds)
        terminalreporter.section("slowest files")
        for name, duration in [*files[:SLOWEST_FILES], ("all files", total)]:
            times = f"{duration.wall_seconds:>7.1f} s {duration.cpu_seconds:>7.1f} s of CPU"
            terminalreporter.write_line(f"{times}  {name}")

    def pytest_unconfigure(self) -> None:
        if self._output is not None:
            self._output.close()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--record-durations",
        type=Path,
        metavar="FILE",
        help="write each test's wall seconds, CPU seconds and ID to FILE",
    )


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(CpuMeter())
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(Recorder(config.getoption("record_durations")))


def read_file_seconds(table: Path = TABLE) -> dict[str, float]:
    """Return the recorded wall time of each test file."""
    rows = (line.split() for line in table.read_text(encoding="utf-8").splitlines())
    return {name: float(seconds) for name, seconds in rows}


def update_table(records: Iterable[Path], table: Path = TABLE) -> None:
    """Replace the times of the files in ``records``, and remove files that no longer exist."""
    measured: defaultdict[str, float] = defaultdict(float)
    for record in records:
        for line in record.read_text(encoding="utf-8").splitlines():
            wall_seconds, _, test = line.split("\t", 2)
            measured[test.partition("::")[0]] += float(wall_seconds)
    seconds = read_file_seconds(table) | measured
    rows = [f"{name} {seconds[name]:.0f}\n" for name in sorted(seconds) if (ROOT / name).exists()]
    table.write_text("".join(rows), encoding="utf-8")


if __name__ == "__main__":
    update_table(map(Path, sys.argv[1:]))
