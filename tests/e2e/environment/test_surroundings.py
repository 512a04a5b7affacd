"""Every long-running process under every fault of its surroundings.

It keeps serving or reports why not, and then recovers automatically. Most faults share one
set of processes.
"""

import os
import re
import resource
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, suppress
from functools import partial
from typing import Final, NamedTuple

import pytest

from kvstore.errors import KvError
from tests.e2e.environment.surroundings import FILES_MAX, Site, on_volume
from tests.e2e.processes import wait_for

pytestmark = [pytest.mark.long, pytest.mark.skipif(sys.platform != "linux", reason="uses /proc")]

PROCESSES: Final = ("member", "gateway", "agent", "run", "render", "register", "backup")
SECONDS: Final = 40.0
PAUSE_SECONDS: Final = 4.0
"""Longer than an election timeout and the registration's lease."""


def stall_logs(site: Site, undo: ExitStack) -> None:
    for subject in site.subjects.values():
        subject.is_stalled = True
        undo.callback(setattr, subject, "is_stalled", False)
        pipe = os.open(f"/proc/self/fd/{subject.pipe.fileno()}", os.O_WRONLY | os.O_NONBLOCK)
        for size in (4096, 1):
            with suppress(BlockingIOError):
                while True:
                    os.write(pipe, bytes(size))
        os.close(pipe)


def break_dns(how: str, site: Site, undo: ExitStack) -> None:
    (site.directory / how).touch()
    undo.callback((site.directory / how).unlink)


def flood_ports(site: Site, undo: ExitStack) -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, 8192)), hard))
    undo.callback(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))
    for name, subject in site.subjects.items():
        for port in subject.ports * (2 * FILES_MAX):
            undo.enter_context(socket.create_connection(("127.0.0.1", port), SECONDS))
        for pid in site.pids(name):
            assert len(os.listdir(f"/proc/{pid}/fd")) < FILES_MAX - 32, f"{name} has no reserve"


def remove_descriptors(site: Site, undo: ExitStack) -> None:
    # A worker that is still starting needs descriptors. New connections are spread over both.
    port = site.subjects["gateway"].ports[0]
    for _ in range(16):
        with socket.create_connection(("127.0.0.1", port), SECONDS) as connection:
            connection.sendall(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
            assert connection.recv(1)
    for name in PROCESSES:
        for pid in site.pids(name):
            limits = resource.prlimit(pid, resource.RLIMIT_NOFILE, (3, FILES_MAX))
            undo.callback(_unless_exited, resource.prlimit, pid, resource.RLIMIT_NOFILE, limits)


def _unless_exited(call: Callable[..., object], *arguments: object) -> None:
    with suppress(ProcessLookupError, FileNotFoundError):
        call(*arguments)


def fill_disks(site: Site, undo: ExitStack) -> None:
    for subject in site.subjects.values():
        filler = subject.volume / "filler"
        undo.callback(_unless_exited, filler.unlink)
        with suppress(OSError):
            filler.write_bytes(bytes(64 << 20))


def pause(site: Site, undo: ExitStack) -> None:
    for name in PROCESSES:
        for pid in site.pids(name):
            os.kill(pid, signal.SIGSTOP)
            undo.callback(os.kill, pid, signal.SIGCONT)
    time.sleep(PAUSE_SECONDS)
    undo.close()


class Fault(NamedTuple):
    """A fault, and the reason that each process may give for not serving. The others must serve."""

    inject: Callable[[Site, ExitStack], None]
    reasons: Mapping[str, str] = {}
    site: str = "shared"


FAULTS: Final = {
    "stalled-log": Fault(stall_logs),
    "slow-dns": Fault(partial(break_dns, "slow")),
    "failed-dns": Fault(partial(break_dns, "failed")),
    "too-many-clients": Fault(
        flood_ports, dict.fromkeys(("member", "gateway", "agent"), "503 .*too many .*connections")
    ),
    "pause": Fault(pause),
    # An earlier fault would load the modules that a process imports only to handle an error.
    "no-descriptors": Fault(
        remove_descriptors, dict.fromkeys(PROCESSES, "too many open files"), site="new"
    ),
    "full-disk": Fault(
        fill_disks,
        dict.fromkeys(("member", "agent", "render", "backup"), "no space|disk is full"),
        site="on volumes",
    ),
}


def failures(site: Site, reasons: Mapping[str, str]) -> dict[str, str]:
    """Give all processes work, and return the output of those that neither do it nor say why."""
    pending = {name: site.give_work(name) for name in PROCESSES}

    def poll() -> bool:
        for name, subject in site.subjects.items():
            text = subject.output()
            if name in pending and subject.process.poll() is None:
                has_reason = name in reasons and re.search(reasons[name], text, re.IGNORECASE)
                with suppress(OSError, KvError):
                    if has_reason or pending[name]():
                        del pending[name]
        return all(site.subjects[name].process.poll() is not None for name in pending)

    with suppress(AssertionError):
        wait_for("all processes serve", poll, SECONDS, interval=0.1)
    return {name: site.subjects[name].output()[-5000:] for name in pending}


@pytest.fixture(scope="module")
def site(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Site]:
    """Start the processes for the faults that name the same site."""
    directory, has_volumes = tmp_path_factory.mktemp("site"), request.param == "on volumes"
    command = [*on_volume(directory, "1m"), "true"]
    if has_volumes and subprocess.run(command, check=False).returncode:
        pytest.skip("needs mount namespaces")
    with ExitStack() as stack:
        yield Site(directory, stack, has_volumes=has_volumes)


@pytest.mark.parametrize(
    ("name", "site"),
    [pytest.param(name, fault.site, id=name) for name, fault in FAULTS.items()],
    indirect=["site"],
    scope="module",
)
def test_processes_serve_or_say_why_not_and_recover(name: str, site: Site) -> None:
    fault = FAULTS[name]
    assert not (failed := failures(site, {})), describe("before the fault", failed)
    pids = {each: site.pids(each) for each in PROCESSES}
    # A reason that a process gave during an earlier fault must not count for this one.
    for each, subject in site.subjects.items():
        assert "Traceback" not in subject.output(), describe(each, {each: subject.text})
        subject.text = ""
    with ExitStack() as undo:
        fault.inject(site, undo)
        # Every process now has to log, resolve a name and open a connection.
        site.store.kill()
        site.store.start()
        site.store.wait_output("ready to serve")
        assert not (failed := failures(site, fault.reasons)), describe("during it", failed)
    assert not (failed := failures(site, {})), describe("after it", failed)
    for each, subject in site.subjects.items():
        assert "Traceback" not in subject.output(), describe(each, {each: subject.text})
        assert site.pids(each) == pids[each], f"a process of {each} was replaced"


def describe(when: str, outputs: Mapping[str, str]) -> str:
    return "".join(f"\n--- {name}, {when}:\n{text}" for name, text in outputs.items())
