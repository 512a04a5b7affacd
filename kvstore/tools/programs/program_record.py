"""The record through which ``run`` finds the program of a predecessor that was killed.

The program outlives a crash of ``run`` on purpose, so that the service stays up. It then holds its
port and its old values, until the next ``run`` of the same instance stops it. See
docs/internals/formats.md.
"""

import hashlib
import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import msgspec

from kvstore.atomic_file import replace_file
from kvstore.client.recipes.cache_thread import CacheThread
from kvstore.shared.runtime.state_directory import state_directory
from kvstore.tools.processes.process_tree import ProcessId, process_scope, running_processes
from kvstore.tools.programs.feed import log
lazy from kvstore.tools.processes.orphan import stop_orphan


class _Record(msgspec.Struct, frozen=True):
    instance: str
    scope: str
    run: ProcessId
    program: ProcessId


class ProgramRecord:
    """The file that names this process's program. An unusable or hanging disk stops no program.

    Args:
        identity: The options that a restart keeps, and that tell this instance from others.
    """

    def __init__(self, identity: object) -> None:
        self._instance = hashlib.sha256(ascii(identity).encode()).hexdigest()
        self._scope = process_scope()
        self._path = state_directory() / "run" / f"{os.urandom(8).hex()}.json"
        self._thread = CacheThread(self._path)
        self._has_warned = False

    def stop_orphans(self, stop_signal: int, stop_seconds: float) -> None:
        """Stop the programs of this instance whose ``run`` is gone."""
        orphans: list[ProcessId] = []
        self._on_disk(lambda: orphans.extend(self._find_orphans()))
        for orphan in orphans:
            log(f"stopping process {orphan.pid}, the program of a 'kvstore run' that was killed")
            if not stop_orphan(orphan, stop_signal, stop_seconds):
                log(f"warning: cannot stop process {orphan.pid} or its children; stop them as root")

    def save(self, pid: int) -> None:
        """Record the program that has just started."""
        running = {each.pid: each for each in running_processes()}
        if os.getpid() in running and pid in running:
            record = _Record(self._instance, self._scope, running[os.getpid()], running[pid])
            self._on_disk(lambda: self._write(record))

    def close(self) -> None:
        """Delete the record, once the program has exited."""
        self._on_disk(lambda: _delete(self._path))

    def _on_disk(self, job: Callable[[], None]) -> None:
        self._thread.submit(job)
        self._thread.wait()

    def _find_orphans(self) -> list[ProcessId]:
        """Return this instance's orphans, and delete the records of all processes that are gone."""
        # Reading the records first ensures that the process table is not older than any of them.
        records = {path: it for path in self._path.parent.glob("*.json") if (it := _read(path))}
        running = running_processes() if records else {}
        orphans = []
        for path, record in records.items():
            if record.scope != self._scope or running.keys().isdisjoint(
                (record.run, record.program)
            ):
                _delete(path)
            elif record.instance == self._instance and record.run not in running:
                orphans.append(record.program)
        return orphans

    def _write(self, record: _Record) -> None:
        try:
            self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            # No process survives the power failure that would lose the file.
            replace_file(self._path, msgspec.json.encode(record) + b"\n", sync=False)
        except OSError as error:
            if not self._has_warned:
                log(
                    f"cannot write to {self._path.parent}: {error.strerror}; if this process is "
                    "killed, the next cannot stop its program; set XDG_STATE_HOME to a writable "
                    "directory"
                )
            self._has_warned = True


def _read(path: Path) -> _Record | None:
    """Return a record of this user. Another user's could make root stop any process."""
    with suppress(OSError):
        with open(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
            if os.fstat(file.fileno()).st_uid != os.geteuid():
                return None
            content = file.read()
        try:
            return msgspec.json.decode(content, type=_Record)
        except ValueError:
            path.unlink()  # A power failure can leave it empty.
    return None


def _delete(path: Path) -> None:
    with suppress(OSError):
        path.unlink()
