"""Recognizes the worker processes of one program, and notices how a process exits."""

import atexit
import functools
import hashlib
import os
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable, Container, Iterable
from itertools import count
from pathlib import Path
from typing import Final, NoReturn
lazy from multiprocessing.process import BaseProcess

import msgspec

import kvstore.types as t

_AT_RANDOM: Final = 25
"""The auxiliary vector's 16 random bytes, which ``exec`` replaces and ``fork`` keeps."""
_PF_FORKNOEXEC: Final = 0x40
"""The flag in ``/proc/PID/stat`` of a process that was forked and has not called ``exec``."""
_INSTANCES_VARIABLE: Final = "_KVSTORE_INSTANCES"
_INSTANCES_MAX: Final = 64
"""How many instances a process announces, because the size of a variable is limited."""
_WORKER_COMMANDS: Final = ("--multiprocessing-fork", "from multiprocessing.forkserver import main")
"""Parts of the command lines of a spawned worker, and of a fork server and its workers."""
_PLANNED_STATUSES: Final = (None, 0, 155, 128 + signal.SIGTERM, signal.SIGTERM - 256)
"""Success, Celery's status for a recycled worker, and two conventions for SIGTERM."""
_UNWIND_SECONDS: Final = 5.0
"""How long a ``sys.exit`` may take to end the process. An older one was caught."""


def join_program(reporter: t.Reporter, sessions_in_use: Container[str]) -> None:
    """Make a new reporter part of its program's instance, if this process is a worker."""
    if not reporter.name or reporter.main_session:
        return
    for layers, name, session in _parent_instances():
        if layers == _layers_digest(reporter) and session not in sessions_in_use:
            reporter.main_name, reporter.main_session = name, session
            reporter.name = _with_pid(name or reporter.name, os.getpid())
            return
    if (secret := _program_secret()) is None:
        return
    # Clones of a machine share the secret, and one process may hold several instances.
    seeds = (repr((socket.gethostname(), reporter.prefixes, number)) for number in count())
    sessions = (
        hashlib.blake2b(secret + seed.encode(), digest_size=8).hexdigest() for seed in seeds
    )
    reporter.main_session = next(each for each in sessions if each not in sessions_in_use)
    reporter.name = _with_pid(reporter.name, os.getpid())


def join_parent(reporter: t.Reporter) -> None:
    """Make a reporter that was inherited through a fork a worker of its parent's instance."""
    if not reporter.name:
        return
    worker = worker_of(reporter, os.getpid())
    reporter.name = worker.name
    reporter.main_name, reporter.main_session = worker.main_name, worker.main_session


def worker_of(parent: t.Reporter, pid: int) -> t.Reporter:
    """Return the reporter that a child process has for an instance of its parent."""
    worker = msgspec.structs.replace(parent)
    if not parent.main_session:
        worker.main_name, worker.main_session = parent.name, parent.session
    worker.name = _with_pid(worker.main_name or parent.name.rpartition("-")[0], pid)
    worker.session = new_session(worker, pid)
    return worker


def new_session(reporter: t.Reporter, pid: int) -> str:
    """Return a process's session. A worker's is predictable, so that its parent can end it."""
    if not reporter.main_session:
        return os.urandom(8).hex()
    return hashlib.blake2b(f"{reporter.main_session} {pid}".encode(), digest_size=8).hexdigest()


def watch_terminations(on_terminate: Callable[[int], None]) -> None:
    """Call a function with the ID of each live worker that ``multiprocessing`` terminates.

    A pool does that at the end of its ``with`` block. The worker cannot report this exit itself:
    with a handler for SIGTERM, it would keep running for as long as it is in a C function.
    """
    terminate = BaseProcess.terminate

    @functools.wraps(terminate)
    def noting_terminate(self: BaseProcess) -> None:
        pid = self.pid if self.exitcode is None else None
        terminate(self)
        if pid is not None:
            on_terminate(pid)

    BaseProcess.terminate = noting_terminate  # type: ignore[method-assign]


def announce_instances(reporters: Iterable[t.Reporter]) -> None:
    """Name this process's instances to the workers that ``multiprocessing`` starts from now on.

    With ``forkserver`` and ``spawn``, a new interpreter imports the main module, and so opens its
    settings again. At that time, it has received nothing from its parent but the environment.
    """
    _parent_instances()  # Read the variable before it is replaced.
    instances = [
        (_layers_digest(each), each.main_name, each.main_session)
        if each.main_session
        else (_layers_digest(each), each.name, each.session)
        for each in reporters
    ]
    if instances:
        os.environ[_INSTANCES_VARIABLE] = msgspec.json.encode(instances[:_INSTANCES_MAX]).decode()
    else:
        os.environ.pop(_INSTANCES_VARIABLE, None)


@functools.cache
def _parent_instances() -> list[tuple[str, str, str]]:
    """Return the layers, name and session of each instance that a worker's parent has announced."""
    # Any other child inherits the variable too, but is a program of its own.
    if not any(marker in word for marker in _WORKER_COMMANDS for word in sys.orig_argv):
        return []
    try:
        text = os.environ.get(_INSTANCES_VARIABLE, "[]")
        return msgspec.json.decode(text, type=list[tuple[str, str, str]])
    except ValueError:
        return []


def _layers_digest(reporter: t.Reporter) -> str:
    return hashlib.blake2b(repr(reporter.prefixes).encode(), digest_size=8).hexdigest()


def _with_pid(name: str, pid: int) -> str:
    suffix = f"-{pid}"
    return name.encode()[: t.INSTANCE_NAME_BYTES_MAX - len(suffix)].decode(errors="ignore") + suffix


def _program_secret() -> bytes | None:
    """Return bytes that only the workers of one program share, or None if this is not a worker."""
    multiprocessing = sys.modules.get("multiprocessing")
    if (
        multiprocessing is not None
        and multiprocessing.parent_process() is not None
        and multiprocessing.get_start_method(allow_none=True) == "spawn"
    ):
        return bytes(multiprocessing.current_process().authkey)
    try:
        flags = int(Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()[6])
        # Without a master, uWSGI's first process is a worker too.
        if not flags & _PF_FORKNOEXEC and "uwsgi" not in sys.modules:
            return None
        import ctypes  # noqa: PLC0415 - some builds of Python lack it

        getauxval = ctypes.CDLL(None).getauxval
    except OSError, ValueError, IndexError, ImportError, AttributeError:
        return None
    getauxval.restype, getauxval.argtypes = ctypes.c_void_p, [ctypes.c_ulong]
    address = getauxval(_AT_RANDOM)
    return ctypes.string_at(address, 16) if address else None


def failure_of(error: BaseException | None) -> str:
    """Describe the crash that an exception amounts to, or return an empty string."""
    if isinstance(error, SystemExit):
        status = error.code if isinstance(error.code, int | None) else 1
        return "" if status in _PLANNED_STATUSES else f"a process exited with status {status}"
    # The message may quote a secret.
    return f"uncaught {type(error).__name__}" if isinstance(error, Exception) else ""


class ExitHooks:
    """Calls a function when the process exits, with how it failed or an empty string.

    It wraps ``sys.exit`` and ``os._exit``, because ``atexit`` does not reveal the status, and
    Celery and ``multiprocessing`` bypass it.
    """

    def __init__(self, on_exit: Callable[[str], None]) -> None:
        self._on_exit = on_exit
        self._last_failure = (0, 0.0, "")
        """The process, time and description of the last ``sys.exit`` with an error status."""
        atexit.register(self._exiting)
        raise_exit, exit_now = sys.exit, os._exit

        def noting_exit(status: str | int | None = None, /) -> NoReturn:
            if threading.current_thread() is threading.main_thread():
                self._note(status)
            raise_exit(status)

        def reporting_exit(status: int) -> NoReturn:
            try:
                self._note(status)
                self._exiting()
            finally:
                exit_now(status)

        sys.exit, os._exit = noting_exit, reporting_exit

    def forget(self) -> None:
        """Ignore the calls of ``sys.exit`` so far, which the program may have caught."""
        self._last_failure = (0, 0.0, "")

    def _note(self, status: object) -> None:
        # A success does not clear a failure: gunicorn catches the exit of a worker that timed out.
        if failure := failure_of(SystemExit(status)):
            self._last_failure = os.getpid(), time.monotonic(), failure

    def _exiting(self) -> None:
        pid, when, failure = self._last_failure
        if pid != os.getpid() or time.monotonic() - when > _UNWIND_SECONDS:
            failure = failure_of(getattr(sys, "last_exc", None))
        self._on_exit(failure)
