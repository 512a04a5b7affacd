"""Installations of kvstore as its users have them: from pip, with cached bytecode."""

import functools
import io
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Final

from bench.figures import BenchError
from bench.go import PROGRAMS
from release.previous import COMMIT

ROOT: Final = Path(__file__).parent.parent


@functools.cache
def previous() -> str:
    """Install the previous release unless an earlier run has, and return its command's path.

    Raises:
        BenchError: The clone lacks the release's commit, or the installation failed.
    """
    command = PROGRAMS / COMMIT / "bin" / "kvstore"
    return str(command) if command.exists() else _install(COMMIT, PROGRAMS / COMMIT)


@functools.cache
def current() -> str:
    """Install the tracked files of this source tree, and return the command's path.

    An editable installation would add its import hook to the start of every command.

    Raises:
        BenchError: The installation failed.
    """
    # This commit has the uncommitted changes. Creating it changes no file or reference.
    commit = _run("git", "stash", "create").decode().strip()
    return _install(commit or "HEAD", PROGRAMS / "current")


def _install(commit: str, environment: Path) -> str:
    archive = io.BytesIO(_run("git", "archive", commit))
    python = str(environment / "bin" / "python")
    pip = (sys.executable, "-m", "pip", "--python", python, "install", "--quiet")
    with tempfile.TemporaryDirectory() as source, tarfile.open(fileobj=archive) as files:
        files.extractall(source, filter="data")
        _run(sys.executable, "-m", "venv", "--without-pip", str(environment))
        _run(*pip, "--requirement", f"{source}/requirements.lock")
        _run(*pip, "--no-deps", "--no-build-isolation", "--force-reinstall", source)
    return str(environment / "bin" / "kvstore")


def _run(*command: str) -> bytes:
    result = subprocess.run(command, cwd=ROOT, capture_output=True, check=False)
    if result.returncode != 0:
        reason = result.stderr.decode(errors="replace").strip()
        raise BenchError(f"cannot install kvstore: {' '.join(command)} failed: {reason}")
    return result.stdout
