"""Skips a test if a program that it needs is missing or too old."""

import re
import shutil
import subprocess
from functools import cache
from pathlib import Path
from typing import Final

import pytest

NODE_MODULES: Final = Path(__file__).parents[1] / "clients" / "typescript" / "node_modules"
NODE_MIN: Final = "26"
JAVA_MIN: Final = "25"
MAVEN_MIN: Final = "3.10"


def _numbers(text: str) -> tuple[int, ...]:
    """Parse the first version number in a string, or return () if it has none."""
    match = re.search(r"\d+(?:\.\d+)*", text)
    return tuple(map(int, match.group().split("."))) if match else ()


@cache
def _problem(command: tuple[str, ...], minimum: str, directory: Path | None = None) -> str:
    """Return why a program cannot be used, or "". ``command`` prints the program's version."""
    needs = f"needs {command[0]} {minimum} or newer"
    if shutil.which(command[0]) is None:
        return f"{needs}, which is not installed"
    result = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    output = (result.stdout or result.stderr).strip()
    if result.returncode != 0 or _numbers(output) < _numbers(minimum):
        return f"{needs}; `{' '.join(command)}` prints: {output}"
    return ""


def needs(*programs: str) -> pytest.MarkDecorator:
    """Return a marker that skips a test unless all programs are installed, in any version."""
    missing = [program for program in programs if shutil.which(program) is None]
    return pytest.mark.skipif(bool(missing), reason=f"needs {', '.join(missing)}")


def go_problem(module: Path) -> str:
    """Return why the installed Go cannot build a module, or "" if it can."""
    directive = re.search(r"^go (\S+)", (module / "go.mod").read_text(), re.MULTILINE)
    assert directive is not None, f"{module}/go.mod has no go directive"
    # Inside a module, Go reports the toolchain that it would switch to.
    return _problem(("go", "version"), directive.group(1), module)


def require_go(module: Path) -> None:
    """Skip the test unless Go is as new as the module's go.mod requires."""
    if problem := go_problem(module):
        pytest.skip(problem)


def require_java() -> None:
    """Skip the test without a JDK."""
    if problem := _problem(("javac", "-version"), JAVA_MIN):
        pytest.skip(problem)


def require_maven() -> None:
    """Skip the test without Maven and a JDK."""
    require_java()
    if problem := _problem(("mvn", "--batch-mode", "--version"), MAVEN_MIN):
        pytest.skip(problem)


def require_node(package: str) -> None:
    """Skip the test without Node.js and a package of ``tests/clients/typescript``."""
    if problem := _problem(("node", "--version"), NODE_MIN):
        pytest.skip(problem)
    if not (NODE_MODULES / package).exists():
        pytest.skip("needs `npm ci` in tests/clients/typescript")
