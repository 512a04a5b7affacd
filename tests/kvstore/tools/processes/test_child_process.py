"""Signals reach a real command, and its descendants stop with it."""

import os
import shutil
import signal
import subprocess
import sys
import threading
from pathlib import Path
from unittest.mock import Mock

import pytest

from kvstore.tools.errors import ToolError
from kvstore.tools.processes import child_process, process_tree
from kvstore.tools.processes.child_process import ChildProcess

WAIT_SECONDS = 60.0
LINUX = pytest.mark.skipif(sys.platform != "linux", reason="needs to adopt orphans")


@pytest.fixture(autouse=True)
def directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def start(child: ChildProcess, script: str) -> int:
    """Start a script, and return the process ID that it writes to the file ``pid``."""
    file = Path("pid")
    file.write_text("")
    child.start(["sh", "-c", script], {})
    assert child.wait(lambda: file.read_text().endswith("\n"), WAIT_SECONDS)
    return int(file.read_text())


def state(pid: int) -> str:
    command = ["ps", "-o", "stat=", "-p", str(pid)]
    return subprocess.run(command, capture_output=True, text=True).stdout.strip()[:1]


needs_ps = pytest.mark.skipif(not shutil.which("ps"), reason="needs ps")


@pytest.mark.parametrize(
    ("stop_signal", "number", "hook_calls"),
    [
        (signal.SIGTERM, signal.SIGTERM, 1),
        (signal.SIGTERM, signal.SIGUSR1, 0),
        (signal.SIGTERM, signal.SIGWINCH, 0),
        (signal.SIGWINCH, signal.SIGWINCH, 1),
        (signal.SIGWINCH, signal.SIGTERM, 1),
    ],
)
def test_stop_signal_runs_the_hook_before_reaching_the_command(stop_signal, number, hook_calls):
    script = f"trap 'exit 5' {number:d}; kill -{number:d} $PPID; while :; do sleep 0.05; done"
    was_running = []
    with ChildProcess(stop_signal=stop_signal) as child:
        child.before_stop = lambda: was_running.append(child.is_running)
        child.start(["sh", "-c", script], {})
        assert child.finish() == 5
    assert was_running == [True] * hook_calls


def test_ignored_signal_stays_ignored():
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    script = "import signal; exit(signal.getsignal(signal.SIGHUP) is signal.SIG_IGN)"
    try:
        with ChildProcess() as child:
            child.start([sys.executable, "-c", script], {})
            assert child.finish() == 1
    finally:
        signal.signal(signal.SIGHUP, before)


def test_signal_that_another_thread_receives_ends_the_wait():
    timer = threading.Timer(
        0.05, lambda: signal.pthread_kill(threading.get_ident(), signal.SIGTERM)
    )
    with ChildProcess() as child:
        timer.start()
        assert child.wait(lambda: child.is_ending)
    timer.join()


def test_signal_before_the_start_prevents_it():
    with ChildProcess() as child:
        signal.raise_signal(signal.SIGTERM)
        child.start(["touch", "started"], {})
        assert child.finish() == 128 + signal.SIGTERM
    assert not Path("started").exists()


@needs_ps
@pytest.mark.parametrize("has_proc", [True, False])
def test_sigterm_stops_a_shells_children_but_not_older_processes(has_proc, monkeypatch, tmp_path):
    if not has_proc:
        monkeypatch.setattr(process_tree, "_PROC", tmp_path)
        monkeypatch.setattr(process_tree, "_set_subreaper", lambda _: False)
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as older:
        with ChildProcess() as child:
            pid = start(child, "sleep 300 & echo $! > pid; wait")
            signal.raise_signal(signal.SIGTERM)
            assert child.finish() == 128 + signal.SIGTERM
        assert (state(pid) in ("", "Z"), older.poll()) == (True, None)


@LINUX
@needs_ps
def test_daemon_of_a_failed_command_is_killed_if_it_ignores_the_signal():
    log = Mock()
    with ChildProcess(stop_seconds=0.05, log=log) as child:
        pid = start(child, "trap '' TERM; setsid sleep 300 & echo $! > pid; exit 3")
        assert child.finish() == 3
        child.stop()
        assert (state(pid) in ("", "Z"), child.exit_code) == (True, 3)
    log.assert_called_once_with("sh did not stop within 0.05s; killing it")


@LINUX
def test_orphan_is_reaped_and_the_exit_code_is_kept():
    with ChildProcess() as child:
        pid = start(child, "sleep 300 & echo $! > pid; exit 7")
        assert child.finish() == 7
        os.kill(pid, signal.SIGKILL)
        assert child.wait(lambda: not Path(f"/proc/{pid}").exists(), WAIT_SECONDS)


def test_command_that_ignores_sigterm_is_killed_when_it_is_enforced():
    with ChildProcess(stop_seconds=0.05, log=Mock()) as child:
        child.enforces_sigterm = True
        start(child, "trap '' TERM; echo $$ > pid; sleep 300")
        signal.raise_signal(signal.SIGTERM)
        assert child.finish() == 128 + signal.SIGKILL


@pytest.mark.parametrize(
    ("program", "content", "mode", "message"),
    [
        ("./srver", b"", 0o755, "No such file or directory; correct the program's path"),
        ("./server/x", b"", 0o755, "Not a directory; correct the program's path"),
        ("server", b"", 0o755, "No such file or directory; install it in PATH or give its path"),
        ("sleep 1", b"", 0o755, "No such file or directory; .* arguments as separate words"),
        ("./server", b"#!/bin/sh\n", 0o644, r"Permission denied; .* give user \d+ execute"),
        ("./server", b"echo\n", 0o755, "Exec format error; .* add a #! line"),
        ("./server", b"#!/no/shell\n", 0o755, "No such file or directory; the file exists, but"),
        ("./server", b"#!/bin/sh\r\n", 0o755, "No such file or directory; .* LF line endings"),
    ],
)
def test_program_that_cannot_start_gets_its_fix(program, content, mode, message):
    Path("server").write_bytes(content)
    Path("server").chmod(mode)
    with pytest.raises(ToolError, match=f"^{program}: {message}"):
        child_process.start([program], {})


def test_missing_shell_is_named_instead_of_the_command():
    with pytest.raises(ToolError, match=r"^/no/sh: No such .*; this command needs a shell"):
        child_process.start("true", {}, executable="/no/sh")


def test_only_inherited_descriptors_are_passed_on():
    with Path("inherited").open("w") as inherited, Path("own").open("w") as own:
        os.set_inheritable(inherited.fileno(), True)
        script = f"import os; os.write({inherited.fileno()}, b'a'); os.write({own.fileno()}, b'b')"
        with ChildProcess() as child:
            child.start([sys.executable, "-c", script], {})
            assert child.finish() == 1
    assert (Path("inherited").read_text(), Path("own").read_text()) == ("a", "")
