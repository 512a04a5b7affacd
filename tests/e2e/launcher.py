"""The launcher for processes that log to a file. It forks kvstore where that changes nothing.

``[env [--chdir=DIR] NAME=VALUE...] python [-P] -m kvstore[.cli] COMMAND...`` is forked, also if
``PYTHONPATH`` selects an earlier release. Anything else starts cold, as a new process: a command
behind ``strace``, ``unshare`` or a shell, for example, or one with a ``sitecustomize`` hook.
"""

import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from kvstore.cli.command_table import COMMANDS
from kvstore.cli.serve.processes import NodeProcess
from tests.e2e import forking
from tests.e2e.forking import ROOT, Invocation

Process = subprocess.Popen[bytes] | forking.ForkedProcess


def launch(
    command: Sequence[str],
    log_path: Path,
    variables: Mapping[str, str],
    *,
    is_cold: bool = False,
    is_immediate: bool = False,
) -> Process:
    """Start a child process in its own session, appending its output to a log.

    A fork first sleeps for as long as its imports would take, unless ``is_immediate``. A restart
    therefore keeps its real downtime, and leaves the CPU to other tests.
    """
    invocation = parse(command, variables)
    if invocation is None or is_cold or not _can_fork(invocation):
        return NodeProcess(log_path.stem, command, log_path, variables).process
    return forking.FORK_SERVERS.fork(invocation, log_path, is_immediate=is_immediate)


def parse(command: Sequence[str], inherited: Mapping[str, str]) -> Invocation | None:
    """Return the kvstore command that a command line runs, or None for any other command line."""
    words, variables, directory = list(map(str, command)), dict(inherited), Path.cwd()
    while words[:1] == ["env"]:
        del words[0]
        if words and words[0].startswith("--chdir="):
            directory /= words.pop(0).removeprefix("--chdir=")
        while words and "=" in words[0] and not words[0].startswith("-"):
            name, _, value = words.pop(0).partition("=")
            variables[name] = value
    is_path_safe = bool(variables.get("PYTHONSAFEPATH"))
    if words[1:2] == ["-P"]:
        del words[1]
        is_path_safe = True
    if words[:3] not in ([sys.executable, "-m", "kvstore"], [sys.executable, "-m", "kvstore.cli"]):
        return None
    arguments = words[3:]
    name = next((word for word in arguments if word in COMMANDS), "")
    source = _source(directory, variables.get("PYTHONPATH", ""), is_path_safe=is_path_safe)
    if source is None or not name:
        return None
    return Invocation(source, name, arguments, variables, directory)


def _can_fork(invocation: Invocation) -> bool:
    if not forking.IS_SUPPORTED or "LD_PRELOAD" in invocation.variables:
        return False
    if invocation.name in ("run", "render"):
        # In earlier releases, their forks would report as the workers of one instance.
        return invocation.source == ROOT
    # `cluster` derives the command of its nodes from how its own interpreter was started.
    return invocation.name != "cluster"


def _source(directory: Path, python_path: str, *, is_path_safe: bool) -> Path | None:
    """Return the tree in which Python finds kvstore, or None if the path also has other code."""
    entries = [directory / entry for entry in python_path.split(":") if entry]
    trees = [entry for entry in entries if entry.exists()]
    if any(not _has_kvstore(tree) or (tree / "sitecustomize.py").exists() for tree in trees):
        return None
    if not is_path_safe and _has_kvstore(directory):
        return directory.resolve()
    return trees[0].resolve() if trees else ROOT


def _has_kvstore(tree: Path) -> bool:
    return (tree / "kvstore" / "__init__.py").exists()
