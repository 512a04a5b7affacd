"""The supervisor of ``kvstore run``, which keeps one command running with the current values."""

import random
import signal
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from kvstore.client.settings.config_feed import ConfigView
from kvstore.shared.runtime import sd_notify
from kvstore.tools.errors import ToolError
from kvstore.tools.processes.child_process import ChildProcess
from kvstore.tools.processes.signals import QUIT
from kvstore.tools.programs.feed import DiskFull, Feed, Rejected, describe, log
from kvstore.tools.programs.machine.effects import (
    Accept,
    Action,
    Check,
    Effect,
    LoadCache,
    Log,
    Observation,
    Rehearse,
    Reject,
    Reload,
    SaveStarts,
    Start,
    Withdraw,
    Write,
)
from kvstore.tools.programs.machine.state import Phase, Settings, State, Version
from kvstore.tools.programs.machine.steps import Machine
from kvstore.tools.programs.program_record import ProgramRecord
lazy from kvstore.tools.processes.readiness import Readiness
lazy from kvstore.tools.programs.access_monitor import AccessMonitor
lazy from kvstore.tools.programs.check_command import CheckCommand, RunningCheck
lazy from kvstore.tools.programs.delivery.checking import checked_path
lazy from kvstore.tools.programs.delivery.folder import Files, Folder
lazy from kvstore.tools.programs.registrar import Registrar
lazy from kvstore.tools.programs.start_file import StartFile, digest_of_view

if TYPE_CHECKING:
    from kvstore.tools.programs.probes import Probes

type Values = Mapping[str, str] | Files
"""A view in the form that the command reads: environment variables or files."""


@dataclass(frozen=True)
class RunOptions:
    """How the command is started, stopped and notified of a change. See ``kvstore run --help``."""

    command: Sequence[str]
    reload_signal: int | None
    stop_signal: int
    stop_seconds: float
    min_uptime_seconds: float
    splay_seconds: float
    ready_seconds: float
    watches_file: bool = False
    check: str = ""
    min_drain: float = 0.0

    @property
    def reloads(self) -> bool:
        """Whether the command loads a change without a restart."""
        return self.watches_file or self.reload_signal is not None


class Supervisor:
    """Runs a command, and restarts or reloads it when its values change.

    The decisions are those of ``machine/``. This class waits, observes and performs effects.

    Args:
        options: The command and its timing.
        feed: The source of changes and restart turns, which also receives the results.
        convert: Returns the values of a view, or raises ``Rejected``.
        child: Starts and stops the command.
        folder: Receives the values, if they are files.
        access: Follows whether the command can read those files.
        readiness: Decides when the command has started. Without it, that is immediate.
        registrar: Registers the command while it is ready.
        service: The service that reports name if the command is not registered.
        probes: Receives the results for the service manager's probes.
        start_file: Counts the starts that do not finish.
        record: Names the command for a successor, and finds that of a killed predecessor.
        clock: Returns the monotonic time.
    """

    def __init__(
        self,
        options: RunOptions,
        feed: Feed,
        convert: Callable[[ConfigView], Values],
        child: ChildProcess,
        *,
        folder: Folder | None = None,
        access: AccessMonitor | None = None,
        readiness: Readiness | None = None,
        registrar: Registrar | None = None,
        service: str = "",
        probes: Probes | None = None,
        start_file: StartFile | None = None,
        record: ProgramRecord | None = None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._options = options
        self._feed = feed
        self._convert = convert
        self._child = child
        self._readiness = readiness
        self._registrar = registrar
        self._clock = clock
        self._folder = folder
        self._access = access
        self._probes = probes
        self._start_file = start_file
        self._record = record
        self._is_in_service = False
        """Whether the command has been ready since it started, and is not about to be stopped."""
        self._service = service
        """For reports: a worker's service, or the registration once the first attempt has ended."""
        self._running_check: RunningCheck | None = None
        self._error: Rejected | None = None
        """Why the last effect failed, for the next observation."""
        self._cached: Version | None = None
        """The result of ``LoadCache``, for the next observation."""
        child.enforces_sigterm = True
        child.before_stop = self._drain

    def run(self, view: ConfigView) -> int:
        """Run the command until it exits for a reason other than a change, and return its code.

        Raises:
            ToolError: The first values are invalid, or the command cannot be started.
        """
        child = self._child
        starts = None if self._start_file is None else self._start_file.load()
        machine = Machine(self._settings(), self._version_of(view), starts)
        try:
            while machine.state.phase is not Phase.ENDED:
                self._advance(machine)
        finally:
            self._act(Action.RESET_READINESS)
            self._act(Action.DEREGISTER)
            self._act(Action.CANCEL_CHECK)
        if machine.state.error:
            raise Rejected(machine.state.error)
        if code := child.finish():
            child.log_fatal_signal()
            if not child.is_ending:
                self._feed.failure = f"{self._options.command[0]} exited with code {code}"
            child.stop()
        elif not child.is_ending and child.has_descendants:
            log(
                f"{self._options.command[0]} exited but left processes in the background, which "
                "get no changes; start a server in the foreground, without its daemon mode"
            )
        return code

    def _settings(self) -> Settings:
        options = self._options
        return Settings(
            name=options.command[0],
            reloads=options.reloads,
            has_files=self._folder is not None,
            has_check=bool(options.check),
            start_file="" if self._start_file is None else str(self._start_file.path),
            has_readiness=self._readiness is not None,
            has_http_readiness=self._readiness is not None and self._readiness.is_http,
            min_uptime_seconds=options.min_uptime_seconds,
            ready_seconds=options.ready_seconds,
        )

    def _advance(self, machine: Machine) -> None:
        """Wait until the machine has effects or enters another phase, and perform the effects."""
        child, state, phase = self._child, machine.state, machine.state.phase
        effects: list[Effect] = []

        def has_advanced() -> bool:
            seen = self._observe(state)
            effects.extend(machine.step(seen))
            self._publish(machine, seen)
            return bool(effects) or state.phase is not phase

        child.survives_quit = state.is_between_attempts and self._options.stop_signal not in QUIT
        child.wait(has_advanced, max(state.deadline - self._clock(), 0))
        child.survives_quit = False
        self._error, self._cached = None, None
        try:
            for effect in effects:
                self._perform(effect, state)
        except Rejected as error:
            self._error = error

    def _publish(self, machine: Machine, seen: Observation) -> None:
        """Update the probes and the report, which is sent only if it has changed."""
        state = machine.state
        if self._probes is not None:
            self._probes.is_ready = machine.accepts_traffic(seen)
            self._probes.is_alive = not state.is_hung
        if state.is_between_attempts and self._registrar is not None:
            self._service = self._registrar.name
        if state.is_between_attempts and state.is_ready and self._access is not None:
            self._access.poll(seen.now)
        self._feed.source.describe(self._service, _masked(state.reported_problem, state))

    # --- Observations ---

    def _observe(self, state: State) -> Observation:
        child, feed = self._child, self._feed
        seen = Observation(
            now=self._clock(),
            error="" if self._error is None else self._error.message,
            is_disk_full=isinstance(self._error, DiskFull),
            cached=self._cached,
            has_candidates=feed.source.has_candidates,
            is_running=child.is_running,
            is_ending=child.is_ending,
            is_in_service=self._is_in_service,
        )
        self._observe_check(seen)
        if state.current is not None and not seen.is_running:
            seen.exit_code = child.exit_code
            child.log_fatal_signal()
        is_checking = state.phase is Phase.CHECKING
        if seen.has_ended and not (state.is_pending or is_checking):
            return seen
        is_open = state.is_between_attempts or state.is_on_trial or is_checking
        if is_open and (view := feed.poll()) is not None:
            seen.change = self._version_of(view)
        if seen.has_ended:
            return seen
        self._observe_readiness(state, seen)
        if state.phase is Phase.AWAITING_TURN:
            seen.has_turn = feed.turns.request(failing=not state.is_ready)
            if seen.has_turn and not feed.turns.is_paced:
                seen.splay_seconds = random.Random().random() * self._options.splay_seconds
        self._observe_registration(seen)
        return seen

    def _observe_check(self, seen: Observation) -> None:
        if self._running_check is None:
            return
        try:
            seen.is_checking = not self._running_check.poll()
        except Rejected as error:
            seen.error = error.message
        if not seen.is_checking:
            self._running_check = None

    def _observe_registration(self, seen: Observation) -> None:
        if (registrar := self._registrar) is None:
            seen.is_registered = True
            return
        has_failed = registrar.error is not None
        seen.is_registered = registrar.is_registered
        seen.is_registering = not (seen.is_registered or has_failed)
        seen.has_store_error = has_failed or self._feed.source.error is not None
        seen.registration_error = registrar.rejection

    def _observe_readiness(self, state: State, seen: Observation) -> None:
        if (readiness := self._readiness) is None:
            seen.is_ready = True
            return
        variables = {} if state.current is None else self._variables(state.current)
        if state.awaits_readiness:
            seen.is_ready = readiness.poll(variables)
        elif self._is_monitored(state, seen):
            seen.keeps_failing = bool(readiness.monitor(variables))
        seen.problem, seen.is_passing = readiness.problem, readiness.is_passing
        if self._probes is not None and state.should_respond(seen.now):
            seen.is_responding = readiness.poll_liveness()

    def _is_monitored(self, state: State, seen: Observation) -> bool:
        """Return whether probes or a rollout follow the readiness of a program that has started."""
        if self._probes is not None:
            return self._is_in_service
        return seen.has_candidates and state.runs_newest and not state.unready

    def _version_of(self, view: ConfigView) -> Version:
        try:
            values, problem = self._convert(view), ""
        except Rejected as error:
            values, problem = None, error.message
        digest = "" if view.is_cached or self._start_file is None else digest_of_view(view)
        return Version(view, values, describe(view), view.rollout, problem, digest)

    # --- Effects ---

    def _perform(self, effect: Effect, state: State) -> None:
        feed = self._feed
        match effect:
            case Check(version):
                self._check(version)
            case Rehearse(version) if self._folder is not None:
                self._folder.rehearse(version.values)
            case Start(version):
                self._start(version)
            case Reload(version):
                self._reload(version)
            case Write(version):
                self._write(version)
            case LoadCache(version):
                if (cached := feed.source.fall_back(version.view)) is not None:
                    self._cached = self._version_of(cached)
            case Accept(version):
                if self._access is not None:
                    # A rollout may end as soon as it has the result.
                    self._access.observe_program()
                feed.applied(version.view)
            case Reject(version, reason):
                feed.rejected(version.view, reason)
            case Withdraw(reason):
                if self._access is not None:
                    self._access.explain_failure()
                self._leave_service()
                if self._registrar is not None:
                    self._registrar.fail(reason)
            case SaveStarts(starts, is_starting) if self._start_file is not None:
                self._start_file.save(starts, is_starting=is_starting)
            case Log(message, problem):
                log(f"{message}: {_masked(problem, state)}" if problem else message)
            case Action():
                self._act(effect)

    def _act(self, action: Action) -> None:
        match action:
            case Action.CANCEL_CHECK if self._running_check is not None:
                self._running_check.cancel()
                self._running_check = None
            case Action.REGISTER:
                self._is_in_service = True
                if self._registrar is None:
                    sd_notify.notify(sd_notify.READY)
                else:
                    self._registrar.register()  # It notifies systemd once that has succeeded.
            case Action.DRAIN:
                self._drain()
            case Action.DEREGISTER:
                self._leave_service()
                if self._registrar is not None:
                    self._registrar.deregister()
            case Action.RELEASE_TURN:
                self._feed.turns.release()
            case Action.RESET_READINESS if self._readiness is not None:
                self._readiness.reset()

    def _check(self, version: Version) -> None:
        assert self._folder is not None, "a check needs files"
        if not self._feed.source.has_cached(version.view):
            check = CheckCommand(
                self._options.check, self._options.ready_seconds, "--ready-timeout"
            )
            path = checked_path(self._folder, version.values, is_in_place=check.is_in_place)
            self._running_check = RunningCheck(check, path)

    def _reload(self, version: Version) -> None:
        self._write(version)
        if (number := self._options.reload_signal) is None:
            noun = "file" if len(version.values) == 1 else "files"
            log(f"replaced the {noun} for {version.label}")
        else:
            log(f"sending {signal.Signals(number).name} for {version.label}")
            self._child.send(number)

    def _leave_service(self) -> None:
        """Update the probes immediately, because the machine takes no step during a stop."""
        self._is_in_service = False
        if self._probes is not None:
            self._probes.is_ready, self._probes.is_alive = False, True

    def _drain(self) -> None:
        """Drain the instance, and give the service manager time to notice that it is not ready."""
        is_probed = self._probes is not None and self._is_in_service
        drained_at = self._clock() + self._options.min_drain
        self._leave_service()
        if self._child.is_ending:
            self._feed.turns.leave()
        if self._registrar is not None:
            self._registrar.drain()
        if is_probed:
            time.sleep(max(drained_at - self._clock(), 0))

    def _start(self, version: Version) -> None:
        """Stop the command and whatever it left running, and start it with a version.

        Raises:
            Rejected: The command cannot be started.
        """
        self._feed.turns.take()
        if not self._child.is_running:
            self._act(Action.DEREGISTER)
        self._child.stop()
        # Not earlier, so that an orphan keeps serving until there are values to replace it with.
        if self._record is not None and self._child.pid is None and self._child.sleep(0):
            self._record.stop_orphans(self._options.stop_signal, self._options.stop_seconds)
        self._write(version)
        try:
            self._child.start(self._options.command, self._variables(version))
        except ToolError as error:
            raise Rejected(error.message) from error
        if self._record is not None and self._child.pid is not None:
            self._record.save(self._child.pid)

    def _write(self, version: Version) -> None:
        """Update the files that the command reads, if it has any."""
        if self._folder is not None:
            self._folder.install(version.values)
            if self._access is not None:
                self._access.observe_files()

    def _variables(self, version: Version) -> Mapping[str, str]:
        return version.values if self._folder is None else {}


def _masked(problem: str, state: State) -> str:
    """Mask the secret values that a check's output may quote."""
    if not problem:
        return ""
    return state.good.view.redact((state.current or state.good).view.redact(problem))
