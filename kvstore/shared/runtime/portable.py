"""Operations that Linux, macOS and Windows provide in different ways."""

import os
import signal
import subprocess
from contextlib import suppress
lazy import fcntl


def is_posix() -> bool:
    """Return whether this system has Unix processes and signals, which Windows lacks."""
    return hasattr(os, "fork")


def cpu_count() -> int:
    """Return the number of CPUs that this process may use."""
    if hasattr(os, "sched_getaffinity"):
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1


def set_mode(descriptor: int, mode: int) -> None:
    """Set the permissions of an open file. On Windows, it inherits those of its directory."""
    if is_posix():
        os.fchmod(descriptor, mode)


def try_lock(descriptor: int, *, is_shared: bool = False) -> bool:
    """Lock an open file until it is closed, or return False if it is locked. Windows is skipped."""
    if is_posix():
        try:
            fcntl.flock(descriptor, (fcntl.LOCK_SH if is_shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
    return True


def kill_group(process: subprocess.Popen[bytes]) -> None:
    """Kill a process and wait for it, along with its process group or, on Windows, descendants."""
    # The group may have exited. macOS then reports EPERM until its processes are reaped.
    with suppress(OSError):
        if is_posix():
            os.killpg(process.pid, signal.SIGKILL)
        elif process.poll() is None:
            command = ["taskkill", "/F", "/T", "/PID", str(process.pid)]
            subprocess.run(command, capture_output=True, check=False)  # noqa: S603
    process.terminate()
    process.wait()
