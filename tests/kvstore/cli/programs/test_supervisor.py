"""The supervisor's decisions, with scripted changes and fake processes."""

from __future__ import annotations

import signal
from queue import SimpleQueue
from typing import Any

import click
import pytest

from kvstore.cli.common import child_process
from kvstore.cli.programs import supervisor
from kvstore.cli.programs.environment import variables_of
from kvstore.cli.programs.feed import merged_keys
from kvstore.cli.programs.process_tree import ProcessTree
from kvstore.client.recipes.config_feed import ConfigView

TERM, HUP, KILL = signal.SIGTERM, signal.SIGHUP, signal.SIGKILL
TERMINATED = 128 + TERM


class Process:
    """A process whose behavior is named by its variable V."""

    def __init__(self, scene: Scene, value: str) -> None:
        self.scene, self.value = scene, value
        self.returncode = {"crash": 3, "done": 0}.get(value)

    def poll(self):
        return self.returncode

    wait = poll

    def send_signal(self, number):
        if self.returncode is not None:
            return
        self.scene.events.append(number)
        if number == HUP and self.scene.env_file.read_text() == "V=crash\n":
            self.returncode = 3
        if number == KILL or (number == TERM and self.value != "stubborn"):
            self.returncode = -number
            if self.value == "interrupted":
                self.scene.signals.put(TERM)

    def kill(self):
        self.send_signal(KILL)


class Scene:
    """A feed that yields its values, then SIGTERM, and records what happens."""

    def __init__(self, env_file):
        self.env_file = env_file
        self.events: list[object] = []
        self.signals: SimpleQueue[int] = SimpleQueue()
        self.steps: list[Any] = []

    def start(self, command, variables):
        if variables["V"] == "missing":
            raise click.ClickException("server: No such file or directory")
        self.events.append(f"start {variables['V']}")
        return Process(self, variables["V"])

    def poll(self):
        step = self.steps.pop(0) if self.steps else TERM
        if isinstance(step, int):
            self.signals.put(step)
        return ConfigView(1, ({b"v": step.encode()},)) if isinstance(step, str) else None

    def applied(self, view):
        self.events.append(f"applied {view.layers[0][b'v'].decode()}")

    def rejected(self, view, reason):
        self.events.append(f"rejected: {reason}")

    def run(self, *steps, reload_signal=None):
        self.steps = list(steps)
        feed: Any = self
        return supervisor.Supervisor(
            supervisor.RunOptions(["server"], reload_signal, TERM, 0, 0, 0),
            feed,
            lambda view: variables_of(merged_keys(view)),
            self.signals,
            self.env_file if reload_signal else None,
        ).run(self.poll())


@pytest.fixture
def scene(monkeypatch, tmp_path):
    scene = Scene(tmp_path / "env")
    monkeypatch.setattr(supervisor, "POLL_SECONDS", 0)
    monkeypatch.setattr(child_process, "start", scene.start)
    monkeypatch.setattr(child_process, "notify_exit", lambda *_: None)
    monkeypatch.setattr(ProcessTree, "find_descendants", lambda _: None)
    return scene


def test_changes_during_the_splay_cause_one_restart(scene):
    assert scene.run("a", "b", "c") == TERMINATED
    assert scene.events == ["start a", "applied a", TERM, "start c", "applied c", TERM]


def test_crash_rejects_the_change_and_its_rollback_needs_no_restart(scene):
    assert scene.run("a", "crash", None, "a") == TERMINATED
    reason = "rejected: server exited with code 3 within 0s of the change"
    assert scene.events[2:] == [TERM, "start crash", reason, "start a", "applied a", TERM]


def test_failure_to_start_returns_to_the_last_good_values(scene):
    scene.run("a", "b", None, "missing", None)
    assert scene.events[-3:] == ["rejected: server: No such file or directory", "start b", TERM]


def test_invalid_change_leaves_the_command_running(scene):
    scene.run("a", "\0")
    assert "NUL byte" in scene.events.pop(2)
    assert scene.events == ["start a", "applied a", TERM]


@pytest.mark.parametrize(("steps", "code"), [(["crash"], 3), (["a", "done", None], 0)])
def test_other_exits_are_forwarded(scene, steps, code):
    assert scene.run(*steps) == code
    assert scene.events[-1].startswith("start")


def test_command_that_ignores_the_stop_signal_is_killed(scene):
    scene.run("stubborn", "b", None)
    assert scene.events[2:5] == [TERM, KILL, "start b"]


def test_termination_during_a_restart_starts_nothing(scene):
    assert scene.run("interrupted", "b", None) == TERMINATED
    assert scene.events == ["start interrupted", "applied interrupted", TERM]


def test_changes_are_followed_after_signals_that_the_command_survives(scene, monkeypatch):
    monkeypatch.setattr(child_process, "_is_from_terminal", lambda _: False)
    scene.run("a", signal.SIGUSR1, signal.SIGQUIT, "b", None)
    assert scene.events[2:6] == [signal.SIGUSR1, signal.SIGQUIT, TERM, "start b"]


def test_signal_mode_rewrites_the_file_and_restarts_only_after_a_crash(scene):
    scene.run("a", "b c", None, "crash", None, reload_signal=HUP)
    assert scene.events[2:5] == [HUP, "applied b c", HUP]
    assert scene.events[-2] == "start b c"
    assert scene.env_file.read_text() == "V='b c'\n"
    assert scene.env_file.stat().st_mode & 0o777 == 0o600
