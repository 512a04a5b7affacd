"""A pytest plugin that runs as many concurrent test files as the processors can serve.

Some files keep a core busy, and others mostly wait, so any fixed number of workers either wastes
time or starves nodes into missing heartbeats. With ``--pace``, one file per core may always run. A
further worker starts its next file only after half a core has been idle for a second. The longest
files start first, so that the run does not end with one of them running alone.
"""

import contextlib
import fcntl
import os
import shutil
import tempfile
import time
from collections import defaultdict, deque
from collections.abc import Callable, Generator, Iterator
from pathlib import Path
from typing import Any, Final

import pytest

from tests.support.durations import read_file_seconds

IDLE_CORES_MIN: Final = 0.5
POLL_SECONDS: Final = 0.1
WINDOW_POLLS: Final = 10
"""Long enough to include the start of the file that was admitted last."""
UNMEASURED_SECONDS: Final = 60.0
"""The assumed duration of a new file: enough to start it before most others."""
_DIRECTORY: Final = pytest.StashKey[str]()


def usable_cores() -> set[int]:
    """Return the numbers of the cores that this process may use."""
    if hasattr(os, "sched_getaffinity"):
        return os.sched_getaffinity(0)
    return set(range(os.cpu_count() or 1))


def idle_seconds() -> float:
    """Return the total idle time of the usable cores, or 0 on systems without /proc/stat."""
    try:
        rows = [line.split() for line in Path("/proc/stat").read_text().splitlines()]
    except OSError:
        return 0.0
    names = {f"cpu{number}" for number in usable_cores()}
    # Waiting for the disk has its own column, and counts as busy.
    return sum(int(row[4]) for row in rows if row[0] in names) / os.sysconf("SC_CLK_TCK")


def wait_for_capacity(
    is_core_unclaimed: Callable[[], bool],
    read_idle_seconds: Callable[[], float] = idle_seconds,
    sleep: Callable[[float], None] = time.sleep,
    clock: Callable[[], float] = time.monotonic,
) -> None:
    """Wait until fewer files run than there are cores, or the running files leave CPU idle."""
    samples: deque[tuple[float, float]] = deque(maxlen=WINDOW_POLLS + 1)
    while not is_core_unclaimed():
        now, idle = clock(), read_idle_seconds()
        samples.append((now, idle))
        start, idle_at_start = samples[0]
        if len(samples) > WINDOW_POLLS and idle - idle_at_start >= IDLE_CORES_MIN * (now - start):
            return
        sleep(POLL_SECONDS)


class Admission:
    """One worker's permission to run a file.

    Workers coordinate through file locks in ``directory``, which a crash also releases. A worker
    locks ``NAME.running`` while it runs a file, and ``queue`` while it is next in line.
    """

    def __init__(self, directory: Path, name: str, cores: int) -> None:
        self._directory = directory
        self._name = name
        self._cores = cores

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Wait for this worker's turn, and count it as running inside the block."""
        with (self._directory / f"{self._name}.running").open("w") as mark:
            with (self._directory / "queue").open("w") as queue:
                fcntl.flock(queue, fcntl.LOCK_EX)
                wait_for_capacity(lambda: self.count_running() < self._cores)
                fcntl.flock(mark, fcntl.LOCK_EX)
            try:
                yield
            finally:
                # Closing is not enough if a test has forked a child that is still running.
                fcntl.flock(mark, fcntl.LOCK_UN)

    def count_running(self) -> int:
        """Return the number of workers that are running a file."""
        count = 0
        for path in self._directory.glob("*.running"):
            with path.open() as mark:
                try:
                    fcntl.flock(mark, fcntl.LOCK_SH | fcntl.LOCK_NB)
                except BlockingIOError:
                    count += 1
        return count


class PacedWorker:
    """Orders a worker's tests, and holds its admission from a file's first test to its last."""

    def __init__(self, admission: Admission) -> None:
        self._admission = admission
        self._held: contextlib.ExitStack | None = None

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        """Put the longest files first."""
        seconds = defaultdict(lambda: UNMEASURED_SECONDS, read_file_seconds())
        items.sort(key=lambda item: -seconds[item.nodeid.partition("::")[0]])

    # The outermost wrapper, so that waiting counts toward neither a timeout nor a duration.
    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_protocol(
        self, item: pytest.Item, nextitem: pytest.Item | None
    ) -> Generator[None, object, object]:
        if self._held is None:
            self._held = contextlib.ExitStack()
            self._held.enter_context(self._admission.running())
        try:
            return (yield)
        finally:
            if nextitem is None or nextitem.path != item.path:
                self._held.close()
                self._held = None

    def pytest_sessionfinish(self) -> None:
        """Release the admission of a file that was interrupted, for example by ``-x``."""
        if self._held is not None:
            self._held.close()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--pace",
        action="store_true",
        help="with -n and --dist loadfile, run more files than cores only while CPU is idle",
    )


def pytest_configure(config: pytest.Config) -> None:
    if not config.getoption("pace"):
        return
    if worker := getattr(config, "workerinput", None):
        cores = len(usable_cores())
        admission = Admission(Path(worker["pacing"]), worker["workerid"], cores)
        config.pluginmanager.register(PacedWorker(admission))
    else:
        directory = config.stash[_DIRECTORY] = tempfile.mkdtemp(prefix="kvstore-pacing-")
        config.add_cleanup(lambda: shutil.rmtree(directory))


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: Any) -> None:
    """Tell a pytest-xdist worker where the locks are."""
    node.workerinput["pacing"] = node.config.stash.get(_DIRECTORY, "")
