"""The child processes of ``run``, ``render``, ``service register``, ``lock`` and other commands."""

import contextlib
import errno
import math
import os
import signal
import subprocess
import time
import weakref
from collections.abc import Callable, Mapping, Sequence
from queue import Empty, SimpleQueue
from typing import Any, Final, Self
lazy import shutil

from kvstore.file_advice import this_user
from kvstore.shared.runtime.portable import is_posix, kill_group
from kvstore.tools.common.retry import print_status
from kvstore.tools.errors import ToolError
from kvstore.tools.processes import signals
from kvstore.tools.processes.process_tree import (
    KILL_SECONDS,
    ProcessId,
    ProcessTree,
    adopting_orphans,
    signal_all,
)
lazy from kvstore.tools.processes.credentials import (
    Credentials,
    credentials_of,
    worker_credentials_of,
)

STOP_SECONDS: Final = 30.0
SCAN_SECONDS: Final = 1.0
"""How often descendants are recorded on systems where orphans cannot be adopted."""

_STARTED: Final[weakref.WeakValueDictionary[int, subprocess.Popen[bytes]]] = (
    weakref.WeakValueDictionary()
)
"""The children whose exit code is needed, unlike that of an adopted orphan."""


def start(
    command: Sequence[str] | str, variables: Mapping[str, str], **options: Any
) -> subprocess.Popen[bytes]:
    """Start a program, or a shell command if it is a string, with extra environment variables.

    Raises:
        ToolError: The command cannot be started.
    """
    is_shell = isinstance(command, str)
    try:
        if not is_posix() and not is_shell:
            # Windows itself finds only .exe files, and not scripts such as npm.cmd.
            command = [shutil.which(command[0]) or command[0], *command[1:]]
        process = subprocess.Popen(command, shell=is_shell, env=os.environ | variables, **options)
    except OSError as error:
        # For a shell command, it is the shell that could not be started.
        name = str(error.filename or command) if is_shell else command[0]
        fix = _fix_for(name, error, is_shell=is_shell)
        raise ToolError(f"{name}: {error.strerror}" + (f"; {fix}" if fix else "")) from error
    _STARTED[process.pid] = process
    return process


def _fix_for(program: str, error: OSError, *, is_shell: bool) -> str:
    """Return how to make a program start, or an empty string if the error has no usual fix."""
    if error.errno == errno.EACCES:
        return f"name a file, and give {this_user()} execute permission on it and its folders"
    if error.errno == errno.ENOEXEC:
        return "build it for this system, or add a #! line if it is a script"
    if error.errno not in (errno.ENOENT, errno.ENOTDIR):
        return ""
    if is_shell:
        return "this command needs a shell, so install one"
    if shutil.which(program):
        # The same error stands for a missing interpreter or dynamic loader (execve(2)).
        return (
            "the file exists, but its interpreter does not: a script needs LF line endings and the "
            "program in its #! line; build a binary statically, or for this system's C library"
        )
    if os.sep in program:
        return "correct the program's path, and pass its arguments as separate words"
    return "install it in PATH or give its path, and pass its arguments as separate words"


class ChildProcess:
    """A context manager that receives this process's signals, and forwards them to a command.

    The command can be started and stopped repeatedly, or never. Signals are handled, and orphans
    reaped, only while a method waits.

    Args:
        stop_signal: The signal that ``stop`` sends. Receiving it also ends this process.
        stop_seconds: How long ``stop`` waits before it kills.
        owns_descendants: Stop the command's descendants along with it.
        log: Prints a message.

    Attributes:
        before_stop: Called before the command is signaled to stop, by ``stop`` or by a signal.
        is_ending: Whether this process was asked to exit.
        survives_quit: Forward SIGQUIT like any other signal. It makes a JVM print its threads.
        enforces_sigterm: Kill the command ``stop_seconds`` after a forwarded SIGTERM.
    """

    def __init__(
        self,
        *,
        stop_signal: int = signal.SIGTERM,
        stop_seconds: float = STOP_SECONDS,
        owns_descendants: bool = True,
        log: Callable[[str], None] = print_status,
    ) -> None:
        self._stop_signal = stop_signal
        self._stop_seconds = stop_seconds
        self._log = log
        self._tree = ProcessTree() if owns_descendants else None
        self._exit_stack = contextlib.ExitStack()
        self._events: SimpleQueue[int] = SimpleQueue()
        self._process: subprocess.Popen[bytes] | None = None
        self._name = ""
        self._end_signal = 0
        self._known_signals: set[int] = set()
        """The signals that the current command got from this process, or that were logged."""
        self._reaps = self._has_forwarded = False
        self._scan_at = self._kill_at = math.inf
        self.before_stop: Callable[[], None] = lambda: None
        self.is_ending = self.survives_quit = self.enforces_sigterm = False

    def __enter__(self) -> Self:
        self._events = self._exit_stack.enter_context(signals.signal_queue())
        if self._tree is not None:
            if self._exit_stack.enter_context(adopting_orphans()):
                self._reaps = True
            else:
                self._scan_at = 0.0
        return self

    def __exit__(self, *_: object) -> None:
        with self._exit_stack:
            # A command that exits unprompted may have started a daemon on purpose.
            if self.is_running or self.is_ending:
                self.stop()

    @property
    def is_running(self) -> bool:
        """Whether the command was started and has not exited."""
        return self._process is not None and self._process.poll() is None

    @property
    def was_interrupted(self) -> bool:
        """Whether a signal killed the command, or one that may have ended it was forwarded."""
        code = None if self._process is None else self._process.returncode
        return self._has_forwarded or (code or 0) < 0

    @property
    def pid(self) -> int | None:
        """The process ID of the command that was last started, if any."""
        return None if self._process is None else self._process.pid

    @property
    def has_descendants(self) -> bool:
        """Whether a process that the command started is still running."""
        return bool(self._scan())

    @property
    def exit_code(self) -> int:
        """The exit code, or 128 + n if signal n killed the command or prevented its start."""
        code = -self._end_signal if self._process is None else self._process.returncode
        return code if code >= 0 else 128 - code

    def credentials(self) -> Credentials | None:
        """Return the user that the command has now, or None if it is not running."""
        process = self._process
        return credentials_of(process.pid) if process is not None and self.is_running else None

    def worker_credentials(self) -> list[Credentials]:
        """Return the users that the command's workers have now. This reads the process table."""
        process = self._process
        return worker_credentials_of(process.pid) if process is not None and self.is_running else []

    def start(self, command: Sequence[str], variables: Mapping[str, str]) -> None:
        """Start a command with extra environment variables, unless this process is ending.

        Raises:
            ToolError: The command cannot be started.
        """
        if self.sleep(0):
            # Python opens no inheritable descriptor (PEP 446), so only inherited ones are passed.
            self._process = start(command, variables, close_fds=not is_posix())
            self._name = command[0]
            self._known_signals.clear()

    def send(self, number: int) -> None:
        """Send a signal to the command, if it is running."""
        if self._process is not None:
            self._scan()
            self._known_signals.add(number)
            self._process.send_signal(number)

    def log_fatal_signal(self) -> None:
        """Name the signal that has killed the command, once, unless this process sent it."""
        code = None if self._process is None else self._process.returncode
        if code is None or code >= 0 or -code in self._known_signals:
            return
        self._known_signals.add(-code)
        self._log(f"{self._name} was killed by {signals.name_of(-code)}")

    def sleep(self, seconds: float) -> bool:
        """Wait, and return False as soon as this process is asked to exit."""
        return not self.wait(lambda: self.is_ending, seconds)

    def wait(self, condition: Callable[[], bool], seconds: float = math.inf) -> bool:
        """Handle signals until a condition holds, and return False if the time runs out first."""
        deadline = time.monotonic() + seconds
        while True:
            if self._reaps:
                _reap_orphans()
            if self._events.empty() and condition():
                return True
            now = time.monotonic()
            if now >= self._scan_at:
                self._scan_at = now + SCAN_SECONDS
                self._scan()
            try:
                number = self._events.get(timeout=min(max(deadline - now, 0), signals.POLL_SECONDS))
            except Empty:
                if now >= deadline:
                    return False
            else:
                if number in signals.FORWARDED:
                    self._forward(number)

    def finish(self) -> int:
        """Wait for the command to exit, and return its exit code."""
        self.wait(lambda: not self.is_running or time.monotonic() >= self._kill_at)
        if self.is_running:
            self._kill()
        return self.exit_code

    def stop(self, *, spares_daemons: bool = False) -> None:
        """Stop the command, then the descendants that outlive it, and kill them on timeout.

        Args:
            spares_daemons: Leave the descendants that have started a session of their own.
        """
        if self._process is None:
            return
        if spares_daemons and self._tree is not None:
            self._tree.release_daemons()
        if self.is_running:
            self.before_stop()
        deadline = min(time.monotonic() + self._stop_seconds, self._kill_at)
        if is_posix():
            self.send(self._stop_signal)
        else:
            kill_group(self._process)  # Windows has no signal that asks a program to exit.
        signaled: set[ProcessId] = set()

        def has_stopped() -> bool:
            if self.is_running:
                return False
            remaining = self._scan()
            # A process that appears later under a live parent may be part of its shutdown.
            new = [
                each
                for each, parent in remaining.items()
                if not signaled or (each not in signaled and parent == os.getpid())
            ]
            signal_all(new, self._stop_signal)
            signaled.update(new)
            return not remaining

        if not self.wait(has_stopped, deadline - time.monotonic()):
            self._kill()

    def _kill(self) -> None:
        assert self._process is not None, "no command was started"
        self._log(f"{self._name} did not stop within {self._stop_seconds:g}s; killing it")
        if not is_posix():
            kill_group(self._process)
            return

        def is_dead() -> bool:
            signal_all(remaining := list(self._scan()), signal.SIGKILL)
            return not remaining

        self.send(signal.SIGKILL)
        self.wait(is_dead, KILL_SECONDS)
        self._process.wait()

    def _scan(self) -> dict[ProcessId, int]:
        return {} if self._tree is None else self._tree.scan()

    def _forward(self, number: int) -> None:
        self._known_signals.add(number)  # The terminal may deliver it instead of ``send``.
        self._has_forwarded |= number not in signals.RESIZE
        is_stop = number in signals.TERMINATING or number == self._stop_signal
        if is_stop and not (self.survives_quit and number in signals.QUIT):
            self.is_ending, self._end_signal = True, number
            self.before_stop()
        if number == signal.SIGTERM and self.enforces_sigterm:
            self._kill_at = min(self._kill_at, time.monotonic() + self._stop_seconds)
        if not signals.is_from_terminal(number):
            self.send(number)


def _reap_orphans() -> None:
    """Collect the exit status of adopted processes, which otherwise remain as zombies."""
    with contextlib.suppress(ChildProcessError):
        while exited := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            process = _STARTED.get(exited.si_pid)
            if process is None or process.returncode is not None:
                os.waitpid(exited.si_pid, 0)
            elif process.poll() is None:
                return
