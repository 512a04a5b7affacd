"""The child process that ``lock``, ``watch``, ``run`` and ``service register`` run."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from queue import Empty, SimpleQueue
from typing import Final

import click

from kvstore.runtime.portable import is_posix


def _available(*names: str) -> tuple[signal.Signals, ...]:
    """Return those of the signals that this system has."""
    return tuple(getattr(signal, name) for name in names if hasattr(signal, name))


TERMINATING: Final = frozenset(_available("SIGINT", "SIGQUIT", "SIGTERM", "SIGBREAK"))
"""Signals that ask a program to exit."""
FORWARDED: Final = (*sorted(TERMINATING), *_available("SIGHUP", "SIGUSR1", "SIGUSR2"))
QUIT: Final = _available("SIGQUIT", "SIGBREAK")
"""The signal of Ctrl-Backslash, or of Ctrl-Break on Windows."""
_FROM_TERMINALS: Final = (signal.SIGINT, *QUIT)
WAIT_SECONDS: Final = None if is_posix() else 0.2
"""The timeout of an indefinite wait. On Windows, signal handlers run only between waits."""


def start(command: Sequence[str], variables: Mapping[str, str]) -> subprocess.Popen[bytes]:
    """Start a command, with extra environment variables.

    Raises:
        click.ClickException: The command cannot be started.
    """
    try:
        if not is_posix():
            # Windows itself finds only .exe files, and not scripts such as npm.cmd.
            command = [shutil.which(command[0]) or command[0], *command[1:]]
        return subprocess.Popen(command, env=os.environ | variables)
    except OSError as error:
        raise click.ClickException(f"{command[0]}: {error.strerror}") from error


def exit_code(process: subprocess.Popen[bytes]) -> int:
    """Return a finished process's exit code. As in a shell, signal n gives 128 + n."""
    code = process.returncode
    return code if code >= 0 else 128 - code


def run(command: Sequence[str], before_end: Callable[[], None]) -> int:
    """Run a command to completion, forwarding signals to it.

    Args:
        command: The program and its arguments. If empty, just wait for a termination signal.
        before_end: Called before a termination signal is forwarded.

    Returns:
        The command's exit code.

    Raises:
        click.ClickException: The command cannot be started.
    """
    with signal_queue() as events:
        process = start(command, {}) if command else None
        if process is not None:
            notify_exit(process, events)
        while number := _next_event(events):
            if number in TERMINATING:
                before_end()
                if process is None:
                    return 0
            if process is not None:
                forward(process, number)
        assert process is not None, "only an exiting process queues 0"
        return exit_code(process)


def _next_event(events: SimpleQueue[int]) -> int:
    while True:
        with suppress(Empty):
            return events.get(timeout=WAIT_SECONDS)


def forward(process: subprocess.Popen[bytes], number: int) -> None:
    """Forward a signal to a process, unless the terminal has sent it there too."""
    if not _is_from_terminal(number):
        process.send_signal(number)


def notify_exit(process: subprocess.Popen[bytes], events: SimpleQueue[int]) -> None:
    """Queue 0 when a process exits."""

    def wait() -> None:
        process.wait()
        events.put(0)

    threading.Thread(target=wait, daemon=True).start()


@contextmanager
def signal_queue() -> Iterator[SimpleQueue[int]]:
    """Divert signals to a queue, in place of their usual handlers."""
    events: SimpleQueue[int] = SimpleQueue()
    # An ignored signal, as under nohup, stays ignored for the child too.
    numbers = [signum for signum in FORWARDED if signal.getsignal(signum) is not signal.SIG_IGN]
    previous = [signal.signal(signum, lambda number, _: events.put(number)) for signum in numbers]
    try:
        yield events
    finally:
        for number, handler in zip(numbers, previous, strict=True):
            signal.signal(number, handler)


def _is_from_terminal(number: int) -> bool:
    """Check whether the signal came from the terminal (Ctrl-C), so the child received it too.

    Many programs abort their graceful shutdown on a second Ctrl-C.
    """
    if number not in _FROM_TERMINALS:
        return False
    if not is_posix():
        return True  # On Windows, only the console sends them.
    try:
        terminal = os.open("/dev/tty", os.O_RDONLY | os.O_NOCTTY)
    except OSError:
        return False
    try:
        return os.tcgetpgrp(terminal) == os.getpgrp()
    except OSError:
        return False
    finally:
        os.close(terminal)
