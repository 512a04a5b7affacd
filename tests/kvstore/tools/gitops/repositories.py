"""Real Git repositories that do not depend on the user's configuration."""

import os
import subprocess
from collections.abc import Mapping
from pathlib import Path

import pytest

CONFIGURATION = """
[user]
name = test
email = test@example.invalid
[init]
defaultBranch = main
[core]
safecrlf = false
[gc]
auto = 0
[protocol "file"]
allow = always
[filter "sealed"]
clean = base64
smudge = tr -cd '[:graph:]' | base64 -d
"""
LFS = """
[filter "lfs"]
process = git-lfs filter-process
required = true
"""


def isolate(monkeypatch: pytest.MonkeyPatch, home: Path, more: str = "") -> None:
    """Replace Git's global and system configuration."""
    (home / "gitconfig").write_text(CONFIGURATION + more)
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", str(home / "gitconfig"))
    monkeypatch.setenv("GIT_CONFIG_SYSTEM", os.devnull)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(home))


def git(folder: Path, *arguments: str | Path) -> str:
    result = subprocess.run(["git", "-C", folder, *arguments], capture_output=True, check=False)
    assert result.returncode == 0, result
    return os.fsdecode(result.stdout).strip()


def write(folder: Path, files: Mapping[str, str | bytes | Path]) -> None:
    """Write files. A ``Path`` is the target of a link."""
    for name, content in files.items():
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.unlink(missing_ok=True)
        if isinstance(content, Path):
            path.symlink_to(content)
        else:
            path.write_bytes(os.fsencode(content))


def commit(top: Path, files: Mapping[str, str | bytes | Path]) -> str:
    """Write files and commit the work tree, in a new repository if needed. Return the hash."""
    write(top, files)
    if not (top / ".git").exists():
        git(top, "init", "--template=")
    git(top, "add", "--all")
    git(top, "commit", "--allow-empty", "--message=test")
    return git(top, "rev-parse", "HEAD")
