"""Which file a canary returns to, with a scripted feed and a modeled command."""

import signal
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from kvstore.client.settings.config_feed import ConfigView
from kvstore.tools.programs.delivery.folder import File, Folder
from kvstore.tools.programs.machine.effects import Effect, Observation, Write
from kvstore.tools.programs.machine.state import Settings, Version
from kvstore.tools.programs.machine.steps import Machine
from kvstore.tools.programs.supervisor import RunOptions, Supervisor
from kvstore.types.policy import MASK

SECRET = "hunter2hunter2"
MODES = {"restart": (None, False), "signal": (signal.SIGHUP, False), "watch": (None, True)}


class Command:
    """A child process. Each step happens when the supervisor has nothing left to do.

    A step is ``VALUE``, ``VALUE@ROLLOUT``, ``commit``, ``crash``, or ``hang`` until a restart.
    """

    is_ending = is_running = is_hung = False
    exit_code = 3

    def __init__(self, path, mode):
        self.path, self.mode = path, mode
        self.steps: list[str] = []
        self.views: list[ConfigView] = []
        self.starts: list[str] = []
        self.feed = mock.Mock(poll=lambda: self.views.pop() if self.views else None)
        self.feed.source.has_candidates = False

    def start(self, *_):
        self.is_running, self.is_hung = True, False
        self.starts.append(self.path.read_text())

    def stop(self):
        self.is_running = False

    def send(self, _):
        pass

    def survives(self, _):
        return self.is_running

    def log_fatal_signal(self):
        """No signal kills this program."""

    def finish(self):
        return 0 if self.is_ending else self.exit_code

    def wait(self, condition, seconds):
        while not condition():
            if not seconds:
                return False
            self.step(self.steps.pop(0) if self.steps else "end")
        return True

    def step(self, step):
        self.is_ending = step == "end"
        if step == "crash":
            self.is_running = False
        elif step == "hang":
            self.is_hung = True
        elif step != "end":
            self.feed.source.has_candidates = "@" in step
            self.views = [] if step == "commit" else [view_of(step)]

    def run(self, steps, ready_seconds=0):
        first, *self.steps = steps.split()
        number, watches_file = MODES[self.mode]
        child: Any = self
        return Supervisor(
            RunOptions(["server"], number, signal.SIGTERM, 0, 0, 0, ready_seconds, watches_file),
            self.feed,
            lambda view: {self.path.name: File(view.layers[0][b"v"])},
            child,
            folder=Folder(self.path.parent, self.path.name),
            readiness=mock.Mock(
                poll=lambda _: not self.is_hung,
                monitor=lambda _: "",
                problem=f"wrong password {SECRET}",
            ),
        ).run(view_of(first))


def view_of(step):
    value, _, rollout = step.partition("@")
    return ConfigView(1, ({b"v": value.encode()},), rollout, secret_values=(SECRET.encode(),))


@pytest.fixture(params=MODES)
def command(request, tmp_path):
    return Command(tmp_path / "config", request.param)


def test_only_the_default_mode_restarts_for_a_change_and_its_rollback(command):
    assert command.run("a b@1 a a") == 0
    assert command.starts == (["a", "b", "a"] if command.mode == "restart" else ["a"])


@pytest.mark.parametrize(
    "steps", ["a b@1 crash", "a b@1 c@1 crash", "z a@1 commit b@2 crash", "z a@1 b@2 crash"]
)
def test_late_crash_rejects_the_candidates_and_restores_the_stable_file(command, steps):
    assert (command.run(steps), command.starts[-1]) == (0, "a")
    command.feed.rejected.assert_called_once_with(mock.ANY, "server exited with code 3")


@pytest.mark.parametrize(
    "steps", ["b crash", "a b crash", "a b@1 commit crash", "b a@1 crash crash"]
)
def test_crash_with_stable_values_ends_the_command(command, steps):
    assert (command.run(steps), command.path.read_text()) == (3, "b")


def test_command_that_cannot_reload_a_rollback_restarts_without_the_candidates(command):
    assert (command.run("a b@1 hang a"), command.starts[-1], command.is_hung) == (0, "a", False)
    command.feed.applied.assert_called_with(view_of("a"))


@pytest.mark.parametrize(
    ("steps", "is_reported"),
    [("a hang b@1", True), ("a@1 hang b@2", True), ("a hang b", False), ("a@1 hang b@1,2", False)],
)
def test_slow_reload_is_logged_and_reported_only_to_rollouts_that_await_it(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], steps: str, is_reported: bool
) -> None:
    command = Command(tmp_path / "config", "signal")
    with mock.patch("kvstore.tools.programs.machine.steps.EXPLAIN_SECONDS", 0):
        command.run(steps, ready_seconds=3600)
    problem = f"wrong password {MASK.decode()}"
    assert f"for server to be ready: {problem}" in capsys.readouterr().err
    reported = {call.args[1] for call in command.feed.source.describe.call_args_list}
    assert reported == ({"", problem} if is_reported else {""})


def test_withdrawn_change_leaves_the_files_that_have_become_secret_private() -> None:
    def version(value: str, rollout: str = "") -> Version:
        return Version(view_of(value), value, value, rollout)

    def steps(**fields: Any) -> list[Effect]:
        seen = Observation(now=0, is_running=True, is_ready=True, has_turn=True, **fields)
        effects = machine.step(seen)
        seen.change = None
        return effects + [each for _ in range(8) for each in machine.step(seen)]

    flags = dict.fromkeys(["reloads", "has_files", "has_check", "has_readiness"], True)
    settings = Settings(
        name="server",
        start_file="",
        has_http_readiness=False,
        min_uptime_seconds=0,
        ready_seconds=1,
        **flags,
    )
    machine, secret = Machine(settings, version("a"), None), version("a")
    steps()
    steps(change=secret)
    steps(change=version("b", "1"), is_checking=True)
    writes = [each for each in steps(change=secret, is_checking=True) if isinstance(each, Write)]
    assert writes
    assert all(each.version is secret for each in writes)
