"""System call traces from strace, with the start and end time of each call."""

import re
import shutil
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Final, NamedTuple

from tests.e2e.processes import wait_for

TRACED: Final = (
    "write,writev,sendto,sendmsg,pwrite64,pwritev,pwritev2,fdatasync,fsync,io_submit,io_getevents"
)
KERNEL_SYNC: Final = "io_submit"
"""A pseudo-call that spans a kernel I/O request and its completion. It syncs a file and may also
write to it, in which case its arguments contain the data.
"""
ROOT: Final = Path(__file__).resolve().parents[3]
LATE: Final = Path(__file__).parent / "late_syncs"
WRITTEN_SECONDS: Final = 10.0
COMMAND: Final = f"strace -D -ff --seccomp-bpf -ttt -T -yy --string-limit=8192 --trace={TRACED}"

# One line of -ttt -T -yy output: time, call, descriptor and its target, other arguments, result and
# duration. Each thread has its own file, so calls are never interleaved.
_LINE: Final = re.compile(
    r"^(?P<begin>\d+\.\d+) (?P<name>\w+)\((?P<fd>\d+)<(?P<what>TCP:\[[^\]]*\]|[^>]*)>"
    r"(?P<rest>.*)\)\s+= (?P<result>-?\d+).*<(?P<seconds>\d+\.\d+)>$"
)
_SUBMITTED: Final = re.compile(
    r"^(?P<begin>\d+\.\d+) io_submit\((?P<context>\w+), 1, \[\{aio_data=(?P<number>\w+), "
    r"(aio_lio_opcode=IOCB_CMD_FDSYNC|aio_rw_flags=RWF_DSYNC, aio_lio_opcode=IOCB_CMD_PWRITE), "
    r"aio_fildes=\d+<(?P<what>[^>]*)>(?P<rest>.*)\)\s+= 1 <.*>$"
)
_ENDED: Final = re.compile(
    r"^(?P<begin>\d+\.\d+) io_getevents\((?P<context>\w+), 1, 1, \[\{data=(?P<number>\w+), "
    r"obj=\w+, res=(?P<result>-?\d+).*\)\s+= 1 <(?P<seconds>\d+\.\d+)>$"
)


class Call(NamedTuple):
    """A system call. ``what`` is the file path or the socket's two endpoints."""

    begin: float
    end: float
    name: str
    what: str
    arguments: str


def parse(lines: Iterable[str]) -> list[Call]:
    """Return the successful calls of one process, ordered by start time."""
    lines = list(lines)
    calls = _kernel_syncs(lines)
    for line in lines:
        match = _LINE.match(line)
        if match is not None and int(match["result"]) >= 0:
            begin = float(match["begin"])
            end = begin + float(match["seconds"])
            calls.append(Call(begin, end, match["name"], match["what"], match["rest"]))
    return sorted(calls)


def _kernel_syncs(lines: list[str]) -> list[Call]:
    """Return kernel syncs, each lasting from submission until the process saw it complete."""
    begun: dict[tuple[str, str], re.Match[str]] = {}
    for submitted in filter(None, map(_SUBMITTED.match, lines)):
        key = submitted["context"], submitted["number"]
        assert key not in begun, f"duplicate request ID: {submitted.string}"
        begun[key] = submitted
    calls = []
    for ended in filter(None, map(_ENDED.match, lines)):
        submitted = begun.pop((ended["context"], ended["number"]))
        rest = submitted["rest"]
        if ended["result"] == "0" or f"aio_nbytes={ended['result']}," in rest:
            end = float(ended["begin"]) + float(ended["seconds"])
            calls.append(Call(float(submitted["begin"]), end, KERNEL_SYNC, submitted["what"], rest))
    return calls


def command(directory: Path, sync_delay_us: int = 0, *, by_thread: bool = False) -> list[str]:
    """Return a command prefix that traces a process and its threads into ``directory``.

    Each sync takes ``sync_delay_us`` longer, as on a slow disk; for kernel syncs, the completion is
    delayed. With ``by_thread``, the kernel rejects asynchronous requests, and thread syncs start
    late.

    The tracer runs as a separate process (-D), so the command keeps its process ID. The tracee
    requests the tracing, which works even if the kernel forbids attaching to other processes.
    """
    directory.mkdir(parents=True, exist_ok=True)
    late = ["env", f"PYTHONPATH={LATE}:{ROOT}", f"LATE_SYNCS_SECONDS={sync_delay_us / 1e6}"]
    prefix = [*late, *COMMAND.split(), f"--output={directory / 'calls'}"]
    if sync_delay_us:
        prefix.append(f"--inject=fdatasync:delay_enter={sync_delay_us}")
    if by_thread:
        prefix.append("--inject=io_submit:error=EAGAIN")
    return prefix


def collected(directory: Path) -> list[Call]:
    """Wait for the trace of an exited process and return the calls of all its threads."""
    paths: list[Path] = []
    lines: list[str] = []

    def is_complete() -> bool:
        paths[:] = sorted(directory.iterdir())
        lines[:] = [line for path in paths for line in path.read_text("utf-8").splitlines()]
        return sum("+++ " in line for line in lines) == len(paths) > 0

    wait_for(f"the end of each thread's trace in {directory}", is_complete, WRITTEN_SECONDS)
    return parse(lines)


def unavailable_reason(directory: Path) -> str:
    """Return the reason that tracing is unavailable, or an empty string if it works."""
    if shutil.which("strace") is None:
        return "strace is not installed"
    attempt = subprocess.run(
        [*command(directory), "true"], capture_output=True, text=True, check=False
    )
    if attempt.returncode:
        return f"ptrace is not permitted: {attempt.stderr.strip()}"
    return ""
