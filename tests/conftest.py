"""Shared pytest configuration: plugins, Hypothesis profiles and common fixtures."""

import atexit
import gc
import logging
import os
import re
import shutil
import signal
import tempfile
import threading
from collections.abc import Generator, Iterator

import pytest
from hypothesis import HealthCheck, settings

from kvstore.resolver import RESOLVER
from kvstore.shared.runtime.gc_tuning import YOUNG_OBJECTS_MAX
from tests.support.names import Names

pytest_plugins = [
    "tests.support.tiers",
    "tests.support.collection",
    "tests.support.durations",
    "tests.e2e.pacing",
]

MISSING_PREREQUISITE = re.compile(r"\bneeds\b|not installed|could not import|no commit|no \.venv")
"""Matches the skip reasons that an installation can remove, unlike those about the kernel."""
LOAD_WARNINGS = ("the event loop stalled", "slow request: ", "entry %d took")
"""The log messages that any node emits when the machine is busy."""

# Use the same examples on every machine and in every run, so that failures are reproducible. The
# printed failure can be pasted into the test as a regression case.
settings.register_profile(
    "default",
    derandomize=True,
    database=None,
    deadline=None,
    print_blob=True,
    max_examples=50,
    suppress_health_check=[HealthCheck.too_slow],
)

# Many random examples, for long searches rather than for checking a commit.
settings.register_profile(
    "explore",
    settings.get_profile("default"),
    derandomize=False,
    max_examples=2_000,
)

settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", "default"))

# Most tests of failover stop or cut off the first endpoint, and expect the client to be on it.
# Tests of the default, a random order, remove this variable.
os.environ["KVSTORE_ENDPOINT_ORDER"] = "listed"

# Commands such as run and gateway save their state there, which must not outlast the run.
os.environ["XDG_STATE_HOME"] = tempfile.mkdtemp(prefix="kvstore-state-")
atexit.register(shutil.rmtree, os.environ["XDG_STATE_HOME"], ignore_errors=True)

# A shell makes background jobs ignore SIGINT. Child processes would inherit that, and commands that
# a test interrupts would keep running.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)
# Likewise for SIGHUP under nohup. Unlike an ignored signal, a handler is not inherited.
if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
    signal.signal(signal.SIGHUP, lambda *_: None)


@pytest.fixture
def names(monkeypatch: pytest.MonkeyPatch) -> Iterator[Names]:
    """Replace DNS and the resolver's clock."""
    fake = Names()
    monkeypatch.setattr(RESOLVER, "lookup", fake.lookup)
    monkeypatch.setattr(RESOLVER, "clock", lambda: fake.now)
    RESOLVER.reset()
    yield fake
    for gate in fake.gates.values():
        gate.set()
    for thread in threading.enumerate():
        if thread.name == "dns":
            thread.join()
    RESOLVER.reset()


def _is_independent_of_load(record: logging.LogRecord) -> bool:
    # Nodes in the main thread run in virtual time.
    is_real_time = record.thread != threading.main_thread().ident
    return not (is_real_time and str(record.msg).startswith(LOAD_WARNINGS))


@pytest.fixture
def caplog(caplog: pytest.LogCaptureFixture) -> Iterator[pytest.LogCaptureFixture]:
    """Capture the log without the warnings that an in-process server emits on a busy machine."""
    handler = caplog.handler
    handler.addFilter(_is_independent_of_load)
    yield caplog
    handler.removeFilter(_is_independent_of_load)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Exempt the collected tests from garbage collection, whose pauses delay servers in tests."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        # A server's threshold. Python's default spends a twentieth of the time collecting.
        gc.set_threshold(YOUNG_OBJECTS_MAX)
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """With ``REQUIRE_TOOLS=1``, fail an end-to-end test that lacks a prerequisite."""
    report = yield
    is_required = os.environ.get("REQUIRE_TOOLS") == "1" and item.get_closest_marker("e2e")
    if is_required and report.skipped and isinstance(report.longrepr, tuple):
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if MISSING_PREREQUISITE.search(reason):
            report.outcome = "failed"
            report.longrepr = f"{reason}; REQUIRE_TOOLS=1 does not allow skipping this test"
    return report


@pytest.fixture(autouse=True)
def _own_state_directory() -> Iterator[None]:
    """Keep a gateway from finding the copy of an earlier test that had the same ports."""
    shared = os.environ["XDG_STATE_HOME"]
    os.environ["XDG_STATE_HOME"] = os.path.join(shared, os.urandom(8).hex())
    yield
    os.environ["XDG_STATE_HOME"] = shared


@pytest.fixture(autouse=True)
def _restore_log_levels() -> Iterator[None]:
    """Undo changes to the process-wide log levels, which would silence later tests."""
    levels = {logger: logger.level for logger in map(logging.getLogger, ("", "kvstore"))}
    yield
    for logger, level in levels.items():
        if logger.level != level:
            logger.setLevel(level)
