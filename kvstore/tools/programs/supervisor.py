"""The supervisor of ``kvstore run``, which keeps one command running with the current values."""

from __future__ import annotations

import os
import random
import shlex
import signal
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, TypeAlias

from kvstore.client.recipes.config_feed import ConfigView
from kvstore.tools.errors import ToolError
from kvstore.tools.processes.child_process import ChildProcess
from kvstore.tools.processes.readiness import Readiness
from kvstore.tools.processes.signals import QUIT
from kvstore.tools.programs.config_file import ConfigFile
from kvstore.tools.programs.feed import Feed, Rejected, describe, log
from kvstore.tools.programs.files import replace_file
from kvstore.tools.programs.registrar import Registrar

ENV_FILE_VARIABLE: Final = "KVSTORE_ENV_FILE"

Values: TypeAlias = Mapping[str, str] | ConfigFile
"""A view in the form that the command reads: environment variables or a file."""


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

    @property
    def reloads(self) -> bool:
        """Whether the command loads a change without a restart."""
        return self.watches_file or self.reload_signal is not None


class Supervisor:
    """Runs a command, and restarts or reloads it when its values change.

    Args:
        options: The command and its timing.
        feed: The source of changes and restart turns, which also receives the results.
        convert: Returns the values of a view, or raises ``Rejected``.
        child: Starts and stops the command.
        env_file: The file that receives the variables, for a command that is not restarted.
        readiness: Decides when the command has started. Without it, that is immediate.
        registrar: Registers the command while it is ready.
    """

    def __init__(
        self,
        options: RunOptions,
        feed: Feed,
        convert: Callable[[ConfigView], Values],
        child: ChildProcess,
        *,
        env_file: Path | None = None,
        readiness: Readiness | None = None,
        registrar: Registrar | None = None,
    ) -> None:
        self._options = options
        self._feed = feed
        self._convert = convert
        self._child = child
        self._env_file = env_file
        self._readiness = readiness
        self._registrar = registrar
        self._view = ConfigView(0, ())
        """The newest view."""
        self._converted: tuple[ConfigView, Values | None] = self._view, None
        self._is_pending = False
        """Whether the newest view still needs a result."""
        self._good: Values = {}
        """The values that the command last accepted, which may be a rollout's candidates."""
        self._rollout = ""
        """The rollouts whose candidates were in the last accepted view."""
        self._stable: ConfigFile | None = None
        """The file that was good before those rollouts, until they end."""
        self._current: Values | None = None
        """The values that the command was last given."""
        self._is_ready = False
        self._unready = ""
        """Why a canary is no longer ready. It is kept until the rollout ends for this instance."""
        child.enforces_sigterm = True
        child.before_stop = self._before_stop

    def run(self, view: ConfigView) -> int:
        """Run the command until it exits for a reason other than a change, and return its code.

        Raises:
            ToolError: The first values are invalid, or the command cannot be started.
        """
        child = self._child
        self._view = view
        try:
            self._begin(view)
            while True:
                if self._idle_until(self._has_change):
                    self._change()
                elif not self._recover_canary():
                    break
        finally:
            self._forget_readiness()
            if self._registrar is not None:
                self._registrar.deregister()
        if code := child.finish():
            if not child.is_ending:
                self._feed.failure = f"{self._options.command[0]} exited with code {code}"
            child.stop()
        return code

    def _begin(self, view: ConfigView) -> None:
        """Start the command for the first time, from the cache if it rejects the view."""
        try:
            self._good = self._convert(view)
            self._start(self._good)
            if self._comes_up(self._options.min_uptime_seconds, "of starting"):
                self._feed.applied(view)
                self._feed.turns.release()
            elif self._has_succeeded():
                self._feed.applied(view)
        except Rejected as error:
            cached = self._feed.source.fall_back(view)
            if cached is None and self._current is None:
                raise
            if cached is not None or self._child.is_running:
                self._feed.rejected(view, error.message)
            if cached is not None:
                self._good = self._convert(cached)
                self._recover()

    def _change(self) -> None:
        if not self._await_turn():
            return
        view, self._is_pending = self._view, False
        previous = self._current
        try:
            values = self._convert(view)
            if values == self._stable:
                # The candidates were rolled back, so a failure must not bring them back.
                self._good = values
            if values == self._current:
                if isinstance(values, ConfigFile):
                    values.install()  # A value may have become secret.
            elif not self._try(view, values):
                return
            if self._is_ready:
                self._accept(view, values)
        except Rejected as error:
            self._feed.rejected(view, error.message)
            has_failed_reload = self._options.reloads and self._current != previous
            if self._current != self._good or has_failed_reload or not self._child.is_running:
                log("restarting with the last good values")
                self._recover()
                if has_failed_reload and self._is_ready and self._values() == self._current:
                    self._is_pending = True
        if self._is_ready:
            self._feed.turns.release()

    def _accept(self, view: ConfigView, values: Values) -> None:
        if not view.rollout:
            self._stable = None
        elif view.rollout != self._rollout and isinstance(self._good, ConfigFile):
            self._stable = self._good
        self._good, self._rollout = values, view.rollout
        self._feed.applied(view)

    def _recover_canary(self) -> bool:
        """Restore the stable file if the command crashed with candidates, and return whether so."""
        child, stable = self._child, self._stable
        if stable is None or stable == self._current or child.is_ending or child.exit_code == 0:
            return False
        name = self._options.command[0]
        self._feed.rejected(self._view, f"{name} exited with code {child.exit_code}")
        log("restarting with the last good values")
        self._good = stable
        self._recover()
        return True

    def _await_turn(self) -> bool:
        """Wait until the newest view may be applied, and return False if this process must exit."""
        child, feed = self._child, self._feed

        def is_needless() -> bool:
            self._has_change()
            return self._values() in (None, self._current)

        is_due = self._idle_until(
            lambda: is_needless() or feed.turns.request(failing=not self._is_ready)
        )
        if is_due and not feed.turns.is_paced:
            self._idle_until(is_needless, random.Random().random() * self._options.splay_seconds)
        if child.is_running or child.is_ending:
            return not child.is_ending
        # A program that crashed needs no turn, and the change may be its fix.
        return child.exit_code != 0 and not is_needless()

    def _try(self, view: ConfigView, values: Values) -> bool:
        """Give new values to the command, and return whether it is running with them.

        Raises:
            Rejected: The command did not start, failed soon after the change, or is unregistered.
        """
        options = self._options
        uptime_seconds = options.min_uptime_seconds
        if not options.reloads or not self._child.is_running:
            log(f"restarting for {describe(view)}")
            self._start(values)
        else:
            self._reload(view, values)
            # Until the command has reloaded, its old values would pass the check.
            self._child.survives(uptime_seconds)
            self._forget_readiness()
            uptime_seconds = 0.0
        is_up = self._comes_up(uptime_seconds, "of the change")
        # Otherwise a rollout would succeed while it takes every instance out of service.
        if is_up and self._registrar is not None and (reason := self._registrar.rejection):
            raise Rejected(f"cannot register the instance: {reason}")
        return is_up

    def _reload(self, view: ConfigView, values: Values) -> None:
        self._write(values)
        self._current = values
        if (number := self._options.reload_signal) is None:
            log(f"replaced the file for {describe(view)}")
        else:
            log(f"sending {signal.Signals(number).name} for {describe(view)}")
            self._child.send(number)

    def _recover(self) -> None:
        """Restart the command with the last good values. If they fail too, nothing else is left."""
        self._start(self._good)
        try:
            if self._comes_up(self._options.min_uptime_seconds, "of starting"):
                self._feed.turns.release()
        except Rejected as error:
            log(error.message)

    def _comes_up(self, uptime_seconds: float, since: str) -> bool:
        """Wait until the command is ready and has stayed up.

        Returns:
            False if the result no longer matters: the change was undone, the command was a job
            that finished, or this process is ending.

        Raises:
            Rejected: The command failed, or did not become ready.
        """
        child, options, name = self._child, self._options, self._options.command[0]

        def is_undone() -> bool:
            is_trial = self._current != self._good
            return is_trial and self._has_change() and self._values() == self._good

        if not child.wait(
            lambda: self._has_ended() or self._poll_readiness() or is_undone(),
            options.ready_seconds,
        ):
            assert self._readiness is not None, "without a check, a command is always ready"
            raise Rejected(
                f"{name} was not ready within {options.ready_seconds:g}s (--ready-timeout): "
                f"{self._readiness.problem}"
            )
        if self._is_ready and child.survives(uptime_seconds):
            if (registrar := self._registrar) is not None:
                child.wait(
                    lambda: self._has_ended() or registrar.is_registered or bool(registrar.error)
                )
            if not self._has_ended():
                return True
        # A Node.js server that only logs a startup error exits with 0, so the code is not enough.
        if child.is_ending or child.is_running or self._has_succeeded():
            return False
        when = f"within {options.min_uptime_seconds:g}s {since}"
        if self._readiness is not None:
            when = "soon after it was ready" if self._is_ready else "before it was ready"
        raise Rejected(f"{name} exited with code {child.exit_code} {when}")

    def _idle_until(self, condition: Callable[[], bool], seconds: float = float("inf")) -> bool:
        """Wait at a time when an exit cannot be blamed on a change, and return False on one."""

        def is_done() -> bool:
            if self._has_ended():
                return True
            if not self._is_ready and self._poll_readiness():
                log(f"{self._options.command[0]} is ready")
                self._is_pending |= self._values() == self._current
                self._feed.turns.release()
            self._monitor()
            return condition()

        self._child.survives_quit = self._options.stop_signal not in QUIT
        self._child.wait(is_done, seconds)
        self._child.survives_quit = False
        return not self._has_ended()

    def _monitor(self) -> None:
        """Keep checking a canary's readiness, and report it with the registration."""
        if not self._feed.source.has_candidates:
            self._unready = ""
            if self._stable is not None and not self._has_change():
                self._stable = None  # The rollout was committed.
        elif self._is_ready and self._readiness is not None and not self._unready:
            # The values in effect are the candidates only once they have been applied.
            is_applied = not self._is_pending and self._values() == self._current
            if is_applied and (problem := self._readiness.monitor(_variables(self._current))):
                log(f"{self._options.command[0]} is no longer ready: {problem}")
                self._unready = problem
        self._feed.source.describe(self._registrar.name if self._registrar else "", self._unready)

    def _has_succeeded(self) -> bool:
        """Return whether the command was a job that finished, and so has accepted its values."""
        child, was_ready = self._child, self._is_ready or self._readiness is None
        return was_ready and not (child.is_running or child.is_ending) and child.exit_code == 0

    def _has_ended(self) -> bool:
        return self._child.is_ending or not self._child.is_running

    def _has_change(self) -> bool:
        if (view := self._feed.poll()) is not None:
            self._view, self._is_pending = view, True
        return self._is_pending

    def _values(self) -> Values | None:
        """Return the values of the newest view, or None if it is invalid."""
        if self._converted[0] is not self._view:
            try:
                self._converted = self._view, self._convert(self._view)
            except Rejected:
                self._converted = self._view, None
        return self._converted[1]

    def _poll_readiness(self) -> bool:
        if not self._is_ready:
            self._is_ready = self._readiness is None or self._readiness.poll(
                _variables(self._current)
            )
            if self._is_ready and self._registrar is not None:
                self._registrar.register()
        return self._is_ready

    def _forget_readiness(self) -> None:
        self._is_ready, self._unready = False, ""
        if self._readiness is not None:
            self._readiness.reset()

    def _before_stop(self) -> None:
        if self._registrar is not None:
            self._registrar.drain()

    def _start(self, values: Values) -> None:
        """Stop the command and whatever it left running, and start it with these values.

        Raises:
            Rejected: The command cannot be started.
        """
        self._feed.turns.take()
        self._forget_readiness()
        if self._registrar is not None and not self._child.is_running:
            self._registrar.deregister()
        self._child.stop()
        self._write(values)
        extra = {} if self._env_file is None else {ENV_FILE_VARIABLE: str(self._env_file)}
        try:
            self._child.start(self._options.command, {**_variables(values), **extra})
        except ToolError as error:
            raise Rejected(error.message) from error
        self._current = values

    def _write(self, values: Values) -> None:
        """Update the file that the command reads, if it has one."""
        if isinstance(values, ConfigFile):
            values.install()
        elif self._env_file is not None:
            lines = [f"{name}={shlex.quote(value)}\n" for name, value in values.items()]
            replace_file(self._env_file, os.fsencode("".join(lines)), is_private=True)


def _variables(values: Values | None) -> Mapping[str, str]:
    return {} if values is None or isinstance(values, ConfigFile) else values
