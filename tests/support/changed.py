"""Prints the test files for the changes since a commit, for ``make test-changed``."""

import re
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path, PurePath
from typing import Final

ROOT: Final = Path(__file__).parents[2]
MIRRORED: Final = ("kvstore", "raft", "wal", "bench")
"""The source folders that have a counterpart in tests/."""


def changed_files(root: Path, base: str) -> list[str]:
    """Return the files that differ from where the branch left ``base``, including new files."""
    commands = (
        ["git", "diff", "-z", "--name-only", "--no-renames", "--merge-base", base, "--"],
        ["git", "ls-files", "-z", "--others", "--exclude-standard"],
    )
    output = "".join(subprocess.check_output(each, cwd=root, text=True) for each in commands)
    return [name for name in output.split("\0") if name]


def select_tests(root: Path, changed: Iterable[str]) -> list[str]:
    """Return the test files that cover the changed files, relative to ``root``."""
    selected = {test for name in changed for test in _tests_of(root, PurePath(name))}
    return sorted(test.relative_to(root).as_posix() for test in selected if test.exists())


def _tests_of(root: Path, path: PurePath) -> Iterable[Path]:
    tests = root / "tests"
    if path.parts[0] in MIRRORED and path.suffix != ".md":
        return _nearest_tests(tests / path.parent)
    if path.parts[0] != "tests":
        return [*tests.glob("test_*.py"), *tests.rglob("test_*_docs.py")]
    if path.match("test_*.py"):
        return [root / path]
    if path.name == "conftest.py":
        return (root / path.parent).rglob("test_*.py")
    return _importers(tests.rglob("test_*.py"), path) or _nearest_tests(root / path.parent)


def _nearest_tests(folder: Path) -> list[Path]:
    """Return the test files in a folder, or else in the nearest parent that has any."""
    while not (files := list(folder.glob("test_*.py"))) and folder.name != "tests":
        folder = folder.parent
    # The helpers at the top of tests/e2e serve all of its subjects.
    return list(folder.rglob("test_*.py")) if folder.name == "e2e" else files


def _importers(files: Iterable[Path], module: PurePath) -> list[Path]:
    """Return the files that import a module directly."""
    package, name = re.escape(".".join(module.parent.parts)), re.escape(module.stem)
    statement = re.compile(rf"^from {package}(\.{name} import| import .*\b{name}\b)", re.MULTILINE)
    return [file for file in files if statement.search(file.read_text("utf-8"))]


def main(base: str) -> None:
    """Print one test file per line."""
    try:
        changed = changed_files(ROOT, base)
    except subprocess.CalledProcessError:
        sys.exit(f"Cannot compare with {base}; name a branch or commit with BASE=.")
    sys.stdout.writelines(f"{test}\n" for test in select_tests(ROOT, changed))


if __name__ == "__main__":
    main(sys.argv[1])
