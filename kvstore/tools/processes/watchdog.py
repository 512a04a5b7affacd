"""A process that stops a command if its parent is killed, for a command that must not outlive it.

The parent writes the command's process ID to a pipe, which the kernel closes when the parent dies.
Linux's ``PR_SET_PDEATHSIG`` would reach only the command itself, and not the children of a shell.
"""

import contextlib
import os
import select
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import kvstore
from kvstore.shared.runtime.portable import is_posix
from kvstore.tools.processes.child_process import SCAN_SECONDS, start
from kvstore.tools.processes.orphan import stop_orphan, survivors
from kvstore.tools.processes.process_tree import identify


@contextlib.contextmanager
def watchdog(stop_seconds: float) -> Iterator[Callable[[int], None]]:
    """Provide a function that ties a process to this one for the block. Windows is skipped.

    Enter this before a ``ChildProcess``, which would otherwise stop the watchdog as a descendant.

    Raises:
        ToolError: The watchdog cannot be started.
    """
    if not is_posix():
        yield lambda _: None
        return
    # The self-contained build must ignore the PYTHONHOME of the image that it runs in.
    isolation = "-IB" if sys.flags.isolated else "-P"
    command = [sys.executable, isolation, "-m", __name__, str(stop_seconds)]
    variables = {"PYTHONPATH": str(Path(kvstore.__file__).parents[1])}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.DEVNULL, "bufsize": 0}
    # In its own session, it survives the signals that a terminal sends to the whole job.
    with start(command, variables, start_new_session=True, **pipes) as process:

        def tie(pid: int) -> None:
            assert process.stdin is not None, "the watchdog has a pipe"
            with contextlib.suppress(BrokenPipeError):
                process.stdin.write(b"%d\n" % pid)

        try:
            yield tie
        finally:
            process.kill()


def _watch(stop_seconds: float) -> None:
    line = sys.stdin.buffer.readline()
    if line and (command := identify(int(line))):
        # The command may exit before its parent is killed, and leave children of its own.
        known = survivors({command})
        while not select.select([sys.stdin], [], [], SCAN_SECONDS)[0]:
            known = survivors(known)
        stop_orphan(command, signal.SIGTERM, stop_seconds, known)
        with contextlib.suppress(OSError):
            os.write(2, b"kvstore was killed, so its command was stopped\n")


if __name__ == "__main__":
    _watch(float(sys.argv[1]))
