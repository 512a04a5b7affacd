"""Setup and teardown shared by all chaos runs."""

import argparse
import random
import shutil
import tempfile
import traceback
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from tests.chaos import sandbox
from tests.chaos.report import say

EXIT_INTERRUPTED: Final = 130
LOG_LINES: Final = 15
"""Shown for each process when a run fails."""


def new_parser(program: str, description: str | None) -> argparse.ArgumentParser:
    """Return a parser with the options common to all runs."""
    parser = argparse.ArgumentParser(prog=program, description=description)
    parser.add_argument("--minutes", type=float, default=2.0, help="how long to inject faults")
    parser.add_argument("--seed", type=int, help="the random seed, to reproduce a run")
    parser.add_argument("--directory", type=Path, help="where a failed run keeps its logs and data")
    parser.add_argument("--keep", action="store_true", help="keep the logs and data on success too")
    parser.set_defaults(seed=random.SystemRandom().getrandbits(32))
    return parser


def lead(
    module: str,
    options: argparse.Namespace,
    arguments: Sequence[str],
    command: str,
    work: Callable[[Path], None],
) -> int:
    """Execute a run and report the result.

    The run executes in a child process, so that everything it starts is cleaned up with it.

    Args:
        module: The module to run in the child process.
        options: The parsed arguments.
        arguments: The command line.
        command: The command that reproduces the run.
        work: Takes the output directory and raises on a violation.

    Returns:
        0 on success, 1 on a violation, or ``EXIT_INTERRUPTED``.
    """
    if sandbox.is_led():
        return _work(options.directory, command, work)
    directory = options.directory or Path(tempfile.mkdtemp(prefix="chaos"))
    directory.mkdir(parents=True, exist_ok=True)
    # The child process must use the same seed.
    same = [f"--seed={options.seed}", f"--directory={directory}"]
    try:
        code = sandbox.lead(module, [*arguments, *same])
    except KeyboardInterrupt:
        say("interrupted; nothing was checked after the last line above")
        code = EXIT_INTERRUPTED
    if code in (0, EXIT_INTERRUPTED) and not options.keep:
        shutil.rmtree(directory, ignore_errors=True)
    return code


def _work(directory: Path, command: str, work: Callable[[Path], None]) -> int:
    if sandbox.is_inside():
        sandbox.prepare()
    say(f"{command}  (traces in {directory})")
    try:
        work(directory)
    except Exception:  # noqa: BLE001 - whatever it is, it is a finding
        for log in sorted(directory.rglob("*.log")):
            end = log.read_text(errors="replace").splitlines()[-LOG_LINES:]
            say("\n".join([f"--- end of {log}", *end]))
        say(f"{traceback.format_exc()}\nlogs and data are in {directory}; to reproduce:\n{command}")
        say("violations 1")
        return 1
    say("violations 0")
    return 0
