"""The duties of a container's first process, for every command.

That process inherits all orphans, such as those of probes and ``docker exec``, and receives only
the signals that it handles (pid_namespaces(7)). It therefore runs the command in a child, and only
forwards signals and reaps processes itself.
"""

import os
import signal
from typing import Final, NoReturn
lazy from pathlib import Path

_SI_KERNEL: Final = 0x80
"""The ``si_code`` of a signal from the terminal."""

_command_pid = 0
"""The ID of the child that runs the command, if this is that child or was forked from it."""


def leave_first_process() -> None:
    """Continue in a child if this is process 1, which then exits with the child's code."""
    global _command_pid
    if os.getpid() != 1:
        return
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    if child := os.fork():
        _supervise(child)
    _command_pid = os.getpid()
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def started_pid() -> int:
    """Return the process ID that this command was started with."""
    return 1 if os.getpid() == _command_pid else os.getpid()


def ends_container(pid: int) -> bool:
    """Return whether a process is the first one, or runs the first one's command."""
    try:
        return Path(f"/proc/{pid}/cmdline").read_bytes() == Path("/proc/1/cmdline").read_bytes()
    except OSError:
        return pid == 1


def _supervise(child: int) -> NoReturn:
    while True:
        ended, status = os.waitpid(-1, os.WNOHANG)
        if ended == child:
            code = os.waitstatus_to_exitcode(status)
            os._exit(code if code >= 0 else 128 - code)
        if not ended:
            _forward(signal.sigwaitinfo(signal.valid_signals()), child)


def _forward(received: signal.struct_siginfo, child: int) -> None:
    # A terminal signals the whole process group, except that only the leader gets its hangup.
    reached_child = received.si_code == _SI_KERNEL and received.si_signo != signal.SIGHUP
    if received.si_signo != signal.SIGCHLD and not reached_child:
        os.kill(child, received.si_signo)
