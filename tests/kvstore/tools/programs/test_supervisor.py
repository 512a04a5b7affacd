"""The supervisor's decisions, with scripted changes and fake processes."""

import signal
from typing import Any
from unittest.mock import Mock

import pytest

from kvstore.client.settings.config_feed import ConfigView
from kvstore.tools.errors import ToolError
from kvstore.tools.processes import child_process, signals
from kvstore.tools.processes.child_process import ChildProcess
from kvstore.tools.programs import supervisor
from kvstore.tools.programs.environment import variables_of
from kvstore.tools.programs.feed import merged_keys
from kvstore.tools.programs.machine.state import Starts
from kvstore.tools.programs.machine.steps import Machine

TERM, HUP, KILL = signal.SIGTERM, signal.SIGHUP, signal.SIGKILL
TERMINATED = 128 + TERM
BOOKKEEPING = ("take", "release", "wait", "register", "drain", "deregister", "ready")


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
        self.scene.log.append(number)
        if number == HUP and self.scene.machine.state.newest.values == {"V": "crash"}:
            self.returncode = 3
        if number == KILL or (number == TERM and self.value != "stubborn"):
            self.returncode = -number
            if self.value == "interrupted":
                signal.raise_signal(TERM)


class Scene:
    """The feed, readiness check and registrar. Each step comes when the supervisor is idle.

    A step is a value, a signal or a function. Those in ``urgent`` come at the next poll.
    """

    problem, failure, error, is_paced, is_registered = "status 503", "", None, True, False
    rejection, name, has_candidates = "", "shop/1", False
    is_http = is_passing = False

    def __init__(self):
        self.source = self.turns = self
        self.log: list[object] = []
        self.steps: list[Any] = []
        self.urgent: list[str] = []
        self.cached: str | None = None
        self.starts: Starts | None = None
        self.has_turn = False
        self.turn_steps: list[Any] = []
        self.unready = {"hang"}
        self.child = ChildProcess(stop_seconds=0, owns_descendants=False)

    @property
    def events(self):
        return [event for event in self.log if event not in BOOKKEEPING]

    def new_machine(self, *arguments: Any) -> Machine:
        self.machine = Machine(*arguments)
        return self.machine

    def start(self, command, variables, **_):
        if variables["V"] == "missing":
            raise ToolError("server: No such file or directory")
        self.log.append(f"start {variables['V']}")
        self.process = Process(self, variables["V"])
        return self.process

    def poll(self, variables=None):
        if variables is not None:
            if variables["V"] not in self.unready:
                self.log.append("ready")
            return variables["V"] not in self.unready
        if self.urgent:
            return view_of(self.urgent.pop(0))
        if self.child.survives_quit and not self.machine.state.is_pending:
            step = self.steps.pop(0) if self.steps else TERM
            if isinstance(step, str):
                return view_of(step)
            signal.raise_signal(step) if isinstance(step, int) else step()
        return None

    def describe(self, service, unready):
        pass

    def fall_back(self, view):
        return self.cached and view_of(self.cached)

    def applied(self, view):
        self.log.append(f"applied {view.layers[0][b'v'].decode()}")

    def rejected(self, view, reason):
        self.log.append(f"rejected: {reason}")

    def request(self, failing):
        if not self.turn_steps:
            return True
        self.log.append("wait")
        self.has_turn = True
        self.turn_steps.pop(0)()
        return False

    def take(self):
        self.has_turn = True
        self.log.append("take")

    def leave(self):
        self.has_left = True

    def release(self):
        self.log += ["release"] * self.has_turn
        self.has_turn = False

    def reset(self):
        pass

    def register(self):
        self.log += ["register"] * (not self.is_registered)
        self.is_registered = True

    def drain(self, event="drain"):
        self.log += [event] * self.is_registered
        self.is_registered = False

    def deregister(self):
        self.drain("deregister")

    def fail(self, reason: str) -> None:
        self.deregister()

    def run(
        self,
        first,
        *steps,
        reload_signal=None,
        is_service=False,
        has_readiness=False,
        ready_seconds=0,
    ):
        self.steps = list(steps)
        scene: Any = self
        runner = supervisor.Supervisor(
            supervisor.RunOptions(["server"], reload_signal, TERM, 0, 0, 0, ready_seconds),
            scene,
            lambda view: variables_of(merged_keys(view)),
            self.child,
            readiness=scene if is_service or has_readiness else None,
            registrar=scene if is_service else None,
            start_file=Mock(load=lambda: self.starts),
        )
        with self.child:
            return runner.run(view_of(first))


def view_of(value):
    return ConfigView(1, ({b"v": value.encode()},))


@pytest.fixture
def scene(monkeypatch):
    scene = Scene()
    monkeypatch.setattr(signals, "POLL_SECONDS", 0)
    monkeypatch.setattr(child_process, "start", scene.start)
    monkeypatch.setattr(supervisor, "Machine", scene.new_machine)
    return scene


def test_change_is_rejected_if_the_store_rejects_the_new_registration(scene):
    scene.run("a", lambda: setattr(scene, "rejection", "denied"), "b", is_service=True)
    assert scene.events[2:] == [
        *(TERM, "start b", "rejected: cannot register the instance: denied"),
        *(TERM, "start a", TERM),
    ]


def test_changes_while_waiting_for_a_turn_cause_one_restart(scene):
    scene.turn_steps = [lambda: scene.urgent.append("c")]
    assert scene.run("a", "b") == TERMINATED
    assert scene.events == ["start a", "applied a", TERM, "start c", "applied c", TERM]


def test_change_that_is_undone_while_waiting_gives_up_the_turn(scene):
    scene.turn_steps = [lambda: scene.urgent.append("a")]
    scene.run("a", "b")
    assert scene.log[4:] == ["wait", "applied a", "release", TERM]


def test_command_that_crashes_while_waiting_needs_no_turn(scene):
    scene.turn_steps = [lambda: setattr(scene.process, "returncode", 1), pytest.fail]
    scene.run("a", "b")
    assert scene.events[2:4] == ["start b", "applied b"]


@pytest.mark.parametrize(("number", "name"), [(KILL, "SIGKILL"), (40, "signal 40")])
def test_signal_that_kills_the_command_is_logged_once(scene, capsys, number, name):
    assert scene.run("a", lambda: setattr(scene.process, "returncode", -number)) == 128 + number
    assert capsys.readouterr().err == f"server was killed by {name}\n"


def test_signal_from_elsewhere_is_logged_although_it_stopped_an_earlier_process(scene, capsys):
    scene.run("a", "b", lambda: setattr(scene.process, "returncode", -TERM))
    assert capsys.readouterr().err.count("server was killed by SIGTERM") == 1


@pytest.mark.parametrize("value", ["a", "stubborn"])
def test_sent_and_forwarded_signals_are_not_logged(scene, capsys, value):
    assert scene.run(value, "b") == TERMINATED
    assert "was killed by" not in capsys.readouterr().err


def test_restart_drains_first_and_holds_the_turn_until_registered_again(scene):
    scene.run("a", "b", is_service=True)
    assert scene.log == [
        *("take", "start a", "ready", "register", "applied a", "release"),
        *("take", "drain", TERM, "start b", "ready", "register", "applied b", "release"),
        *("drain", TERM),
    ]


def test_command_that_is_never_ready_is_rejected_within_one_turn(scene):
    scene.run("a", "hang", is_service=True)
    reason = "rejected: server was not ready within 0s (--ready-timeout): status 503"
    assert scene.log[6:-2] == [
        *("take", "drain", TERM, "start hang", reason),
        *("take", TERM, "start a", "ready", "register", "release"),
    ]


LATE = "rejected: server was not ready within 0s (--ready-timeout): status 503"


def test_late_reload_is_undone_without_a_restart(scene: Scene) -> None:
    scene.run("a", "hang", reload_signal=HUP, is_service=True)
    assert scene.log[6:10] == [HUP, LATE, HUP, "ready"]
    assert scene.log.count("start a") == 1


def test_program_that_stays_unready_after_the_undo_is_drained_and_restarted(scene: Scene) -> None:
    scene.run("a", lambda: scene.unready.add("a"), "hang", reload_signal=HUP, is_service=True)
    assert scene.log[6:13] == [HUP, LATE, HUP, "drain", "take", TERM, "start a"]


def test_rollback_does_not_wait_for_the_ready_timeout(scene):
    def poll(variables=None, poll=scene.poll):
        if variables == {"V": "hang"} and not scene.machine.state.is_pending:
            scene.urgent.append("a")
        return poll(variables)

    scene.poll = poll
    scene.run("a", "hang", is_service=True, ready_seconds=3600)
    assert scene.events[2:] == [TERM, "start hang", TERM, "start a", "applied a", TERM]


def test_first_start_that_is_late_is_applied_once_ready(scene):
    scene.run("hang", scene.unready.clear, is_service=True)
    assert "not ready" in scene.log.pop(2)
    assert scene.log[2:-2] == ["ready", "register", "release", "applied hang"]


@pytest.mark.parametrize("value", ["crash", "missing", "\0", "hang"])
def test_rejected_first_values_are_replaced_by_the_cache(scene, value):
    scene.cached = "old"
    scene.run(value, "new", is_service=True)
    assert any(str(event).startswith("rejected") for event in scene.events[:2])
    assert scene.events[-5:] == ["start old", TERM, "start new", "applied new", TERM]


def test_crash_deregisters_without_a_drain_and_is_reported(scene):
    assert scene.run("a", lambda: setattr(scene.process, "returncode", 4), is_service=True) == 4
    assert (scene.log[-1], scene.failure) == ("deregister", "server exited with code 4")


def test_crash_rejects_the_change_and_its_rollback_needs_no_restart(scene):
    assert scene.run("a", "crash", "a") == TERMINATED
    reason = "rejected: server exited with code 3 within 0s of the change"
    assert scene.events[2:] == [TERM, "start crash", reason, "start a", "applied a", TERM]
    assert scene.failure == ""


def test_failure_to_start_returns_to_the_last_good_values(scene):
    scene.run("a", "b", "missing")
    assert scene.events[-3:] == ["rejected: server: No such file or directory", "start b", TERM]


def test_invalid_change_leaves_the_command_running(scene):
    scene.run("a", "\0")
    events = scene.events
    assert "NUL byte" in events.pop(2)
    assert events == ["start a", "applied a", TERM]


@pytest.mark.parametrize(("steps", "code"), [(["crash"], 3), (["a", "done"], 0)])
def test_other_exits_are_forwarded(scene, steps, code):
    assert scene.run(*steps) == code
    assert scene.events[-1].startswith("start")


def test_command_that_ignores_the_stop_signal_is_killed(scene):
    scene.run("stubborn", "b")
    assert scene.events[2:5] == [TERM, KILL, "start b"]


def test_command_that_ignores_a_forwarded_sigterm_is_killed(scene):
    assert scene.run("stubborn") == 128 + KILL


def test_termination_during_a_restart_starts_nothing(scene):
    assert scene.run("interrupted", "b") == TERMINATED
    assert scene.events == ["start interrupted", "applied interrupted", TERM]


def test_changes_are_followed_after_signals_that_the_command_survives(scene, monkeypatch):
    monkeypatch.setattr(signals, "is_from_terminal", lambda _: False)
    # A background job inherits an ignored SIGQUIT.
    before = signal.signal(signal.SIGQUIT, signal.SIG_DFL)
    try:
        scene.run("a", signal.SIGUSR1, signal.SIGQUIT, "b")
    finally:
        signal.signal(signal.SIGQUIT, before)
    assert scene.events[2:6] == [signal.SIGUSR1, signal.SIGQUIT, TERM, "start b"]


def test_signal_mode_restarts_only_after_a_crash(scene):
    scene.run("a", "b c", "crash", reload_signal=HUP)
    assert scene.events[2:5] == [HUP, "applied b c", HUP]
    assert scene.events[-2] == "start b c"


def test_job_that_succeeds_has_accepted_its_values(scene):
    assert scene.run("done") == 0
    assert scene.events == ["start done", "applied done"]


def test_server_that_exits_with_0_before_it_is_ready_rejects_the_change(scene):
    assert scene.run("a", "done", is_service=True) == TERMINATED
    assert scene.events[3:] == [
        *("start done", "rejected: server exited with code 0 before it was ready"),
        *("start a", TERM),
    ]


@pytest.mark.parametrize(("cached", "code", "last"), [("a", TERMINATED, "a"), (None, 0, "done")])
def test_server_that_exits_with_0_at_startup_uses_its_cache(scene, cached, code, last):
    scene.cached, scene.starts = cached, Starts()
    assert (scene.run("done", is_service=True), scene.process.value) == (code, last)


def test_job_that_has_never_been_ready_does_not_run_again_from_the_cache(scene: Scene) -> None:
    scene.cached = "a"
    assert scene.run("done", is_service=True) == 0
    assert scene.events == ["start done"]


def test_job_that_succeeds_after_a_change_does_not_run_again(scene):
    assert (scene.run("a", "done"), scene.process.value) == (0, "done")


@pytest.mark.parametrize(("value", "notifications"), [("a", ["READY=1"]), ("hang", [])])
def test_systemd_is_notified_of_readiness_without_a_service(
    scene, monkeypatch, value, notifications
):
    sent: list[str] = []
    monkeypatch.setattr("kvstore.shared.runtime.sd_notify.notify", sent.append)
    scene.run(value, has_readiness=True)
    assert sent == notifications


def test_instance_counts_as_stopped_before_it_drains_to_exit(scene):
    seen = []
    scene.has_left = False
    scene.drain = lambda *_: seen.append(scene.has_left)
    scene.run("a", "b", is_service=True)
    assert seen[:3] == [False, False, True], "its first start, its restart and its exit"
