"""A wrapper around the ``git`` command for a single repository."""

import os
import subprocess
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from kvstore.errors import KvstoreError

GIT_SECONDS: Final = 60.0
"""The timeout for each Git command."""

LINK: Final = "120000"
SUBMODULE: Final = "160000"
"""Index entry modes."""

_HOOK_VARIABLES: Final = frozenset({"GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_PREFIX"})
"""Git sets these for hooks, where they may name another repository."""


class GitError(KvstoreError):
    """Git is not installed, or a Git command failed."""


class NoHistoryError(GitError):
    """Git is not installed, or the repository has no such commit. Nothing is broken."""


class IndexEntry(NamedTuple):
    """A tracked file, link or submodule.

    Attributes:
        path: Relative to the top of the work tree.
        mode: In octal.
        object_id: The hash of the blob, or of the submodule's commit.
        is_sparse: Whether a sparse checkout may omit it.
    """

    path: str
    mode: str
    object_id: str
    is_sparse: bool


class Repository(NamedTuple):
    """A Git repository.

    Attributes:
        git_dir: Holds its objects and configuration.
        top: The top of its work tree; ``git_dir`` if it is bare.
        index_file: Replaces the repository's own index file.
    """

    git_dir: Path
    top: Path
    index_file: Path | None = None

    @classmethod
    def containing(cls, folder: Path) -> Repository:
        """Find the repository that contains a folder.

        Raises:
            GitError: No repository was found, or it belongs to another user.
        """
        output = _git(folder, ["rev-parse", "--is-inside-work-tree", "--absolute-git-dir"])
        has_work_tree, _, git_dir = output.removesuffix("\n").partition("\n")
        top = git_dir
        if has_work_tree == "true":
            top = _git(folder, ["rev-parse", "--show-toplevel"]).removesuffix("\n")
        return cls(Path(git_dir), Path(top))

    def run(
        self,
        *arguments: str,
        paths: Iterable[str] = (),
        variables: Mapping[str, str] | None = None,
        may_find_nothing: bool = False,
    ) -> str:
        """Run a command at the top of the work tree, and return its output.

        Args:
            arguments: The command and its options.
            paths: Written to its standard input, each terminated by NUL.
            variables: Added to its environment.
            may_find_nothing: Accept exit code 1.

        Raises:
            GitError: The command failed.
        """
        environment = {"GIT_DIR": str(self.git_dir), "GIT_WORK_TREE": str(self.top)}
        if self.index_file is not None:
            environment["GIT_INDEX_FILE"] = str(self.index_file)
        environment |= variables or {}
        return _git(self.top, arguments, paths, environment, may_find_nothing=may_find_nothing)

    def entries(self, below: str = ".") -> list[IndexEntry]:
        """List the index entries at or below a path."""
        entries = []
        listing = self.run("--literal-pathspecs", "ls-files", "-z", "-t", "--stage", "--", below)
        for line in records(listing):
            details, _, path = line.partition("\t")
            tag, mode, object_id, _ = details.split()
            entries.append(IndexEntry(path, mode, object_id, tag == "S"))
        return entries

    def settings(self, pattern: str, *options: str) -> dict[str, str]:
        """Return the configuration settings whose names match a regular expression."""
        output = self.run("config", *options, "-z", "--get-regexp", pattern, may_find_nothing=True)
        return dict(record.partition("\n")[::2] for record in records(output))

    def ignored(self, paths: Iterable[str]) -> set[str]:
        """Return the paths that match an ignore rule, whether or not they exist or are tracked."""
        # Without "./", a leading colon would be pathspec magic.
        output = self.run(
            *("check-ignore", "--no-index", "-z", "--stdin"),
            paths=(f"./{path}" for path in paths),
            may_find_nothing=True,
        )
        return {path.removeprefix("./") for path in records(output)}


def records(output: str) -> list[str]:
    """Split the output of a command that was run with ``-z``."""
    return output.split("\0")[:-1]


def _git(
    folder: Path,
    arguments: Sequence[str],
    paths: Iterable[str] = (),
    variables: Mapping[str, str] | None = None,
    *,
    may_find_nothing: bool = False,
) -> str:
    environment = {name: text for name, text in os.environ.items() if name not in _HOOK_VARIABLES}
    try:
        result = subprocess.run(
            ["git", "-C", folder, "-c", "core.fsmonitor=", *arguments],
            input=b"".join(os.fsencode(path) + b"\0" for path in paths),
            capture_output=True,
            env=environment | {"GIT_OPTIONAL_LOCKS": "0", "LC_ALL": "C", **(variables or {})},
            timeout=GIT_SECONDS,
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        raise GitError(f"git timed out after {GIT_SECONDS:.0f} s") from error
    except OSError as error:
        kind = NoHistoryError if isinstance(error, FileNotFoundError) else GitError
        raise kind(f"git cannot be run: {error}") from error
    if result.returncode and not (may_find_nothing and result.returncode == 1):
        message = " ".join(result.stderr.decode(errors="backslashreplace").split())
        raise GitError(f"git: {message or result.returncode}")
    return os.fsdecode(result.stdout)
