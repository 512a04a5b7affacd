"""Private checkouts of a commit, which are then read like any other folder.

Git writes the files, so attributes, filters and line endings work as in ``git checkout``. The
checkout has its own index and work tree, because the user's may be dirty or partly updated.
"""

import os
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from kvstore.changes.folders.tree import is_key_file
from kvstore.documents.file_names import printable
from kvstore.errors import ConfigError
from kvstore.tools.gitops.git import (
    LINK,
    SUBMODULE,
    GitError,
    IndexEntry,
    NoHistoryError,
    Repository,
)

_OVERRIDES: Final = (
    *("-c", "core.sparseCheckout=false"),
    *("-c", "core.splitIndex=false"),
    *("-c", "core.symlinks=true"),
    *("-c", f"core.hooksPath={os.devnull}"),
)
"""Check out every file, and leave no trace in the repository."""

_IN_WORK_TREE: Final = 'cd "$KVSTORE_WORK_TREE" || exit; GIT_WORK_TREE=$KVSTORE_WORK_TREE; '
"""Filter commands may name scripts and key files relative to the user's work tree."""


class Checkout(NamedTuple):
    """A temporary copy of a folder or file at one commit.

    Attributes:
        path: The copy.
        repositories: The repository and its submodules, with the copy as their work tree.
    """

    path: Path
    repositories: Sequence[Repository]


class Commit(NamedTuple):
    """A folder or file in one commit.

    Attributes:
        repository: The repository that contains the commit.
        id: The commit hash.
        path: Relative to the top of the repository, as the user wrote it.
        resolved_path: The same path, with links in the user's work tree resolved.
    """

    repository: Repository
    id: str
    path: Path
    resolved_path: Path

    @classmethod
    def find(cls, location: Path, branch: str) -> Commit:
        """Look up a branch, tag or commit in the repository that contains a folder or file.

        The path need not exist in the work tree.

        Raises:
            GitError: There is no such repository or commit.
        """
        if branch.startswith("-"):
            raise GitError(f"invalid branch name {branch}")
        resolved = location.resolve()
        folder = next(path for path in (resolved, *resolved.parents) if os.path.isdir(path))
        repository = Repository.containing(folder)
        name = f"{branch}^{{commit}}"
        commit = repository.run("rev-parse", "--quiet", "--verify", name, may_find_nothing=True)
        if not commit:
            raise NoHistoryError(f"there is no branch or commit {branch}")
        # Follow the links that lead to the repository. Links inside it belong to the commit.
        path = resolved
        for parent in reversed(location.absolute().parents):
            if parent.resolve().is_relative_to(repository.top):
                path = parent.resolve() / location.absolute().relative_to(parent)
                break
        top = repository.top
        return cls(repository, commit.strip(), path.relative_to(top), resolved.relative_to(top))

    def subject(self) -> str:
        """Return the first line of the commit message."""
        options = ("-1", "--no-show-signature", "--encoding=UTF-8", "--format=%s")
        subject = self.repository.run("log", *options, self.id, "--")
        return os.fsencode(subject).decode(errors="replace").strip()

    def is_tracked(self) -> bool:
        """Check whether Git tracks the file, or any file in the folder."""
        return bool(self.repository.entries(self.resolved_path.as_posix()))

    def is_modified(self) -> bool:
        """Check whether the folder or file has uncommitted changes, including new files."""
        status = ("--literal-pathspecs", "status", "--porcelain", "--untracked-files=normal")
        return bool(self.repository.run(*status, "--", self.resolved_path.as_posix()))

    @contextmanager
    def checkout(self, *, only_ignore_rules: bool = False) -> Iterator[Checkout]:
        """Check out the folder or file into a temporary directory that only this user can read.

        Args:
            only_ignore_rules: Write only links and ``.gitignore`` files.

        Raises:
            ConfigError: The commit lacks the path, or a submodule is unavailable.
            GitError: Git or one of its filters failed.
        """
        try:
            temporary = tempfile.TemporaryDirectory(prefix="kvstore-")
        except OSError as error:
            raise ConfigError(
                f"cannot check out commit {self.id[:12]}: {error}; set TMPDIR to a writable folder"
            ) from error
        with temporary as name:
            writer = _Writer(Path(name).resolve(), only_ignore_rules=only_ignore_rules)
            copy, entries = writer.start(self.repository, self.id, writer.top)
            # An untracked link exists only in the user's work tree.
            for target in (
                (writer.top / path).resolve() for path in (self.path, self.resolved_path)
            ):
                if target.is_relative_to(writer.top) and any(
                    _covers(copy, e, target) for e in entries
                ):
                    writer.fill(self.repository, copy, entries, target)
                    # In a submodule, the path may be a link that was written just now.
                    if target.resolve().is_relative_to(writer.top):
                        yield Checkout(target, writer.repositories)
                        return
            raise ConfigError(
                f"commit {self.id[:12]} has no folder or file {printable(str(self.path))}: "
                "commit it, or check the path"
            )


class _Writer:
    """Writes the files of a commit and of its submodules below a temporary directory."""

    def __init__(self, folder: Path, *, only_ignore_rules: bool) -> None:
        self.top = folder / "checkout"
        self.repositories: list[Repository] = []
        self._folder = folder
        self._only_ignore_rules = only_ignore_rules

    def start(
        self, source: Repository, commit: str, top: Path
    ) -> tuple[Repository, list[IndexEntry]]:
        """Read a commit into a new index, and write its links, since any path may go
        through one.
        """
        top.mkdir(parents=True, exist_ok=True)
        copy = Repository(source.git_dir, top, self._folder / f"index{len(self.repositories)}")
        self.repositories.append(copy)
        copy.run(*_OVERRIDES, "read-tree", "--no-recurse-submodules", commit)
        entries = copy.entries()
        _write(source, copy, [entry.path for entry in entries if entry.mode == LINK])
        return copy, entries

    def fill(
        self, source: Repository, copy: Repository, entries: Sequence[IndexEntry], target: Path
    ) -> None:
        """Write the files and submodules at or below a path."""
        files = []
        for entry in entries:
            if entry.mode == SUBMODULE:
                if _covers(copy, entry, target):
                    self._fill_submodule(source, copy, entry, target)
            elif entry.mode != LINK and (
                f"/{entry.path}".endswith("/.gitignore")
                if self._only_ignore_rules
                else _covers(copy, entry, target)
            ):
                files.append(entry.path)
        _write(source, copy, files)

    def _fill_submodule(
        self, parent: Repository, parent_copy: Repository, entry: IndexEntry, target: Path
    ) -> None:
        top = parent_copy.top / entry.path
        source = _find_submodule(parent, parent_copy, entry)
        if source is not None and top.resolve() == top:
            self.fill(source, *self.start(source, entry.object_id, top), target)
        elif target.is_relative_to(top) or is_key_file(top.relative_to(target).as_posix()):
            raise ConfigError(
                f"submodule {printable(str(top.relative_to(self.top)))} lacks commit "
                f"{entry.object_id[:12]}: run 'git submodule update --init --recursive', or "
                "'git fetch' in the submodule"
            )
        else:
            top.mkdir(parents=True, exist_ok=True)


def _covers(copy: Repository, entry: IndexEntry, target: Path) -> bool:
    """Check whether an entry is at or below a path, or is a submodule above it."""
    path = f"{copy.top}/{entry.path}/"
    is_above = entry.mode == SUBMODULE and f"{target}/".startswith(path)
    return is_above or path.startswith(f"{target}/")


def _write(source: Repository, copy: Repository, paths: Sequence[str]) -> None:
    """Check out files from the index of a copy."""
    if not paths:
        return
    options = list(_OVERRIDES)
    for name, command in source.settings(r"^filter\..*\.(smudge|process)$").items():
        if command:
            options += ["-c", f"{name}={_IN_WORK_TREE}{command}"]
            # Otherwise Git writes the unfiltered content, such as ciphertext, if the filter fails.
            options += ["-c", f"{name.rpartition('.')[0]}.required=true"]
    work_tree = copy.top if source.top == source.git_dir else source.top
    variables = {"KVSTORE_WORK_TREE": str(work_tree)}
    try:
        copy.run(*options, "checkout-index", "-z", "--stdin", paths=paths, variables=variables)
    except GitError as error:
        raise GitError(str(error).replace(_IN_WORK_TREE, "")) from error


def _find_submodule(parent: Repository, copy: Repository, entry: IndexEntry) -> Repository | None:
    """Find a local clone that has the commit of a submodule."""
    for repository in _clones(parent, copy, entry.path):
        name = f"{entry.object_id}^{{commit}}"
        if repository.run("rev-parse", "--quiet", "--verify", name, may_find_nothing=True):
            return repository
    return None


def _clones(parent: Repository, copy: Repository, path: str) -> Iterator[Repository]:
    if (parent.top / path / ".git").exists():
        yield Repository.containing(parent.top / path)
    # Git keeps the clone of a submodule that is not checked out, or is checked out at another path.
    paths = copy.settings(r"^submodule\..*\.path$", "--blob", ":.gitmodules")
    common = parent.top / parent.run("rev-parse", "--git-common-dir").removesuffix("\n")
    for name in (setting[len("submodule.") : -len(".path")] for setting in paths):
        # The name comes from the commit, and must not select a Git configuration elsewhere.
        if paths[f"submodule.{name}.path"] == path and ".." not in name.split("/"):
            for git_dir in (Path(f"{base}/modules/{name}") for base in (parent.git_dir, common)):
                if (git_dir / "HEAD").exists():
                    yield Repository(git_dir, git_dir)
