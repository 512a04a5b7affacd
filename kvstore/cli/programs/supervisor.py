"""The supervisor of ``kvstore run``, which keeps one command running with the current values."""

from __future__ import annotations

import os
import random
import shlex
import signal
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Final

import click

from kvstore.cli.common import child_process
from kvstore.cli.programs.feed import POLL_SECONDS, Feed, Rejected, describe, log
from kvstore.cli.programs.files import replace_file
from kvstore.cli.programs.process_tree import ProcessTree
from kvstore.client.recipes.config_feed import ConfigView

ENV_FILE_VARIABLE: Final = "KVSTORE_ENV_FILE"


@dataclass(frozen=True)
class RunOptions:
    """How the command is started, stopped and notified of a change. See ``kvstore run --help``."""

    command: Sequence[str]
    reload_signal: int | None
    stop_signal: int
    stop_seconds: float
    min_uptime_seconds: float
    splay_seconds: float


class Supervisor:
    """Runs a command, and restarts or signals it when its variables change.

    Args:
        options: The command and its timing.
        feed: The source of changes, which also receives the results.
        convert: Returns the variables of a view, or raises ``Rejected``.
        signals: The signals that this process receives, and 0 when a child exits.
        env_file: The file that receives the variables, for a command that is not restarted.
    """

    def __init__(
        self,
        options: RunOptions,
        feed: Feed,
        convert: Callable[[ConfigView], dict[str, str]],
        signals: SimpleQueue[int],
        env_file: Path | None,
    ) -> None:
        self._options = options
        self._feed = feed
        self._convert = convert
        self._signals = signals
        self._env_file = env_file
        self._child: ProcessTree
        self._good: Mapping[str, str] = {}
        self._is_ending = False
        self._is_idle = False

    def run(self, view: ConfigView) -> int:
        """Run the command until it exits for a reason other than a change, and return its code.

        Raises:
            click.ClickException: The first values are invalid, or the command cannot be started.
        """
        self._good = self._convert(view)
        self._start(self._good)
        try:
            if self._survives(self._options.min_uptime_seconds):
                self._feed.applied(view)
            while self._survives_idle(POLL_SECONDS):
                if changed := self._feed.poll():
                    self._change(changed)
            self._wait(lambda: not self._is_running(), float("inf"))
        finally:
            self._stop()
        return child_process.exit_code(self._child.process)

    def _change(self, view: ConfigView) -> None:
        try:
            if self._convert(view) != self._good:
                if not self._survives_idle(random.Random().random() * self._options.splay_seconds):
                    return
                view = self._feed.poll() or view
            variables = self._convert(view)
            if variables == self._good or self._try(view, variables):
                self._good = variables
                self._feed.applied(view)
        except Rejected as error:
            self._feed.rejected(view, error.message)
            if not self._is_running() and not self._is_ending:
                log("restarting with the last good values")
                self._start(self._good)

    def _try(self, view: ConfigView, variables: Mapping[str, str]) -> bool:
        """Give new variables to the command, and return whether it is running with them.

        Raises:
            Rejected: The command did not start, or failed soon after the change.
        """
        options = self._options
        try:
            if options.reload_signal is None:
                log(f"restarting for {describe(view)}")
                self._stop()
                if self._is_ending:
                    return False
                self._start(variables)
            else:
                log(f"sending {signal.Signals(options.reload_signal).name} for {describe(view)}")
                self._write_env_file(variables)
                self._child.find_descendants()
                self._child.process.send_signal(options.reload_signal)
        except click.ClickException as error:
            raise Rejected(error.message) from error
        if self._survives(options.min_uptime_seconds):
            return True
        if self._is_ending or (code := child_process.exit_code(self._child.process)) == 0:
            return False
        self._stop()
        raise Rejected(
            f"{options.command[0]} exited with code {code} within "
            f"{options.min_uptime_seconds:g}s of the change"
        )

    def _start(self, variables: Mapping[str, str]) -> None:
        if self._env_file is not None:
            self._write_env_file(variables)
            variables = {**variables, ENV_FILE_VARIABLE: str(self._env_file)}
        process = child_process.start(self._options.command, variables)
        child_process.notify_exit(process, self._signals)
        self._child = ProcessTree(process)

    def _write_env_file(self, variables: Mapping[str, str]) -> None:
        assert self._env_file is not None, "the command is restarted instead"
        lines = [f"{name}={shlex.quote(value)}\n" for name, value in variables.items()]
        replace_file(self._env_file, os.fsencode("".join(lines)), is_private=True)

    def _stop(self) -> None:
        """Stop the command, then the descendants that outlive it, and kill them on timeout."""
        child, options = self._child, self._options
        deadline = time.monotonic() + options.stop_seconds
        child.stop(options.stop_signal)
        if self._wait(lambda: not self._is_running(), deadline):
            child.signal_descendants(options.stop_signal)
            if self._wait(lambda: not child.signal_descendants(0), deadline):
                return
        log(f"{options.command[0]} did not stop within {options.stop_seconds:g}s; killing it")
        child.kill()

    def _is_running(self) -> bool:
        return self._child.process.poll() is None

    def _survives(self, seconds: float) -> bool:
        """Wait, and return False as soon as the command exits or is asked to."""
        deadline = time.monotonic() + seconds
        return not self._wait(lambda: self._is_ending or not self._is_running(), deadline)

    def _survives_idle(self, seconds: float) -> bool:
        """Wait like ``_survives``, at a time when an exit cannot be blamed on a change."""
        self._is_idle = True
        survives = self._survives(seconds)
        self._is_idle = False
        return survives

    def _wait(self, condition: Callable[[], bool], deadline: float) -> bool:
        """Forward signals until a condition holds, and return False at the deadline."""
        while not (self._signals.empty() and condition()):
            remaining = deadline - time.monotonic()
            try:
                number = self._signals.get(timeout=min(max(remaining, 0), POLL_SECONDS))
            except Empty:
                if remaining <= 0:
                    return False
                continue
            if number:
                self._forward(number)
        return True

    def _forward(self, number: int) -> None:
        if number in child_process.TERMINATING:
            self._child.find_descendants()
            # SIGQUIT makes a JVM print its threads and continue, so keep following changes.
            self._is_ending |= number not in child_process.QUIT or not self._is_idle
        child_process.forward(self._child.process, number)
