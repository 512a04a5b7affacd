"""Makes Python resemble the system in ``SIMULATED_PLATFORM`` by removing what that system lacks.

On macOS, each F_FULLFSYNC appends the synced path to ``FULL_SYNC_LOG``, and a plain fsync fails.
"""

import asyncio  # It needs the real modules while it loads.
import fcntl
import os
import select
import signal
import socket
import subprocess  # noqa: F401
import sys
import time
from pathlib import Path

LINUX_ONLY = {
    os: "fdatasync sched_getaffinity eventfd eventfd_read posix_fadvise posix_fallocate O_DIRECT "
    "memfd_create pidfd_open pipe2",
    time: "CLOCK_BOOTTIME",
}
NOT_ON_MACOS = {fcntl: "F_SETLEASE", socket: "TCP_KEEPIDLE TCP_USER_TIMEOUT TCP_CORK"}
NOT_ON_WINDOWS = {
    os: "fork register_at_fork killpg getpgrp tcgetpgrp setsid getuid geteuid getgid chown fchown "
    "fchmod pread pwrite pwritev statvfs fstatvfs uname wait O_CLOEXEC O_DIRECTORY O_NOFOLLOW "
    "O_NONBLOCK O_NOCTTY",
    signal: "SIGHUP SIGQUIT SIGKILL SIGUSR1 SIGUSR2 SIGPIPE SIGCHLD SIGALRM SIGWINCH SIGSTOP "
    "SIGCONT pthread_sigmask alarm pause setitimer",
    select: "poll epoll",
    socket: "AF_UNIX SO_REUSEPORT CMSG_SPACE",
    time: "clock_gettime",
}
F_FULLFSYNC = 51


def remove(attributes, modules):
    for module, names in (*LINUX_ONLY.items(), *attributes.items()):
        for name in names.split():
            vars(module).pop(name, None)
    sys.modules.update(dict.fromkeys(modules.split()))
    vars(os).update(process_cpu_count=os.cpu_count)  # As on systems without CPU affinity.


def simulate_macos():
    real_fsync, real_fcntl = os.fsync, fcntl.fcntl

    def full_sync(descriptor, command, *more):
        if command != F_FULLFSYNC:
            return real_fcntl(descriptor, command, *more)
        with open(os.environ["FULL_SYNC_LOG"], "a") as log:
            print(Path(f"/proc/self/fd/{descriptor}").readlink(), file=log)
        return real_fsync(descriptor)

    def plain_sync(descriptor):
        raise AssertionError("fsync is not durable on macOS")

    remove(NOT_ON_MACOS, "uvloop")
    vars(fcntl).update(F_FULLFSYNC=F_FULLFSYNC, fcntl=full_sync)
    vars(os).update(fsync=plain_sync)


def simulate_windows():
    import selectors

    real_open, real_pair, unix = os.open, socket.socketpair, socket.AF_UNIX

    def open_file(path, flags, mode=0o777, *, dir_fd=None):
        if dir_fd is not None or os.path.isdir(path):
            raise PermissionError(13, "Windows cannot open a directory", path)
        return real_open(path, flags, mode)

    remove(NOT_ON_WINDOWS, "uvloop fcntl termios tty pty pwd grp resource")
    vars(os).update(open=open_file)
    vars(socket).update(socketpair=lambda: real_pair(unix))
    vars(selectors).update(DefaultSelector=selectors.SelectSelector)
    del asyncio.SelectorEventLoop.add_signal_handler


{"macos": simulate_macos, "windows": simulate_windows}[os.environ["SIMULATED_PLATFORM"]]()
