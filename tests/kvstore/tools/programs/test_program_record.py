"""A new ``run`` stops the program of its killed predecessor, and no other process."""

import contextlib
import json
import os
import signal
import subprocess
from pathlib import Path

import pytest

from kvstore.shared.runtime.state_directory import state_directory
from kvstore.tools.processes import orphan
from kvstore.tools.processes.process_tree import ProcessId, identify
from kvstore.tools.programs.program_record import ProgramRecord

SCRIPT = "sleep 100 & echo $!; wait"


def records():
    return sorted((state_directory() / "run").glob("*"))


def edit(field, value):
    (path,) = records()
    record = json.loads(path.read_text())
    record[field] = value(record[field])
    path.write_text(json.dumps(record))


def other_start_time(process):
    return [process[0], "MA=="]


@contextlib.contextmanager
def recorded(script=SCRIPT):
    """Provide a program that this process has recorded, and the ID of that program's child."""
    with subprocess.Popen(["sh", "-c", script], stdout=subprocess.PIPE, process_group=0) as program:
        try:
            assert program.stdout is not None
            child = int(program.stdout.readline())
            ProgramRecord("web").save(program.pid)
            yield program, child
        finally:
            if program.poll() is None:
                os.killpg(program.pid, signal.SIGKILL)


@pytest.mark.parametrize(
    ("script", "seconds", "number"),
    [(SCRIPT, 60, signal.SIGUSR1), (f"trap '' USR1; {SCRIPT}", 0.1, signal.SIGKILL)],
)
def test_orphan_and_its_children_are_stopped(script, seconds, number):
    with recorded(script) as (program, child):
        edit("run", other_start_time)
        ProgramRecord("web").stop_orphans(signal.SIGUSR1, seconds)
        assert identify(child) is None
        assert program.wait() == -number
    ProgramRecord("other").stop_orphans(signal.SIGTERM, 0)
    assert records() == []


@pytest.mark.parametrize("case", ["live run", "instance", "reused ID", "reboot", "owner", "empty"])
def test_other_process_keeps_running(case, monkeypatch):
    with recorded() as (program, _):
        if case != "live run":
            edit("run", other_start_time)
        if case == "reused ID":
            edit("program", other_start_time)
        elif case == "reboot":
            edit("scope", lambda _: "another boot")
        elif case == "owner":
            monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
        elif case == "empty":
            records()[0].write_text("")
        ProgramRecord("other" if case == "instance" else "web").stop_orphans(signal.SIGTERM, 0)
        assert program.poll() is None
        assert len(records()) == (case in ("live run", "instance", "owner"))


def test_shell_that_started_this_process_is_spared(monkeypatch):
    own = os.getpid()
    sshd, shell, worker, run = (ProcessId(pid, b"") for pid in (own + 1, own + 2, own + 3, own))
    table = {sshd: 0, shell: sshd.pid, worker: sshd.pid, run: shell.pid}
    monkeypatch.setattr(orphan, "running_processes", table.copy)
    monkeypatch.setattr(orphan, "signal_all", lambda targets, _: list(map(table.pop, targets)))
    assert orphan.stop_orphan(sshd, signal.SIGTERM, 60)
    assert list(table) == [shell, run]


def test_unwritable_directory_is_logged_once(tmp_path, monkeypatch, capsys):
    Path(tmp_path, "file").touch()
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "file"))
    record = ProgramRecord("web")
    record.stop_orphans(signal.SIGTERM, 0)
    record.save(os.getpid())
    record.save(os.getpid())
    record.close()
    assert capsys.readouterr().err.count("set XDG_STATE_HOME") == 1
