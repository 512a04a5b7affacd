"""Git's view of a folder of keys: which files it ignores, and which it has not checked out."""

import os
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvstore.changes.folders.tree import SETTINGS, is_key_file
from kvstore.documents.file_names import printable
from kvstore.documents.planning.safeguards import IGNORED, SPARSE
from kvstore.errors import ConfigError
from kvstore.tools.gitops.git import LINK, SUBMODULE, GitError, IndexEntry, Repository, records

_SUBMODULE_PATH: Final = re.compile(r'^\s*path\s*=\s*"?(.*?)"?\s*$', re.MULTILINE)


class WorkTree:
    """A folder and any repositories that contain it or are nested in it.

    Args:
        root: The folder.
        checked_out: The repositories of a private checkout, all of whose files are tracked.

    Attributes:
        warnings: Repositories that Git cannot read.
    """

    def __init__(self, root: Path, checked_out: Sequence[Repository] = ()) -> None:
        self.root = Path(os.path.realpath(root))
        self.warnings: list[str] = []
        self._is_private = bool(checked_out)
        self._repositories: dict[Path, Repository | None] = {r.top: r for r in checked_out}
        self._listed: set[Repository] = set()
        self._excluded: defaultdict[Path, dict[str, str]] = defaultdict(dict)

    def excluded(self, folder: Path) -> Mapping[str, str]:
        """Return the names in a folder that must not be read, each with the reason.

        Raises:
            ConfigError: The checkout is incomplete.
            GitError: Git failed.
        """
        if self._is_private:
            return {}
        repository = self._repository(folder)
        if repository is None:
            self._check_without_git(folder)
        elif repository not in self._listed:
            self._listed.add(repository)
            self._list(repository)
        return self._excluded.get(folder, {})

    def exclusion(self, path: Path) -> str | None:
        """Return why a path below the root, or one of its parents, must not be read."""
        folder = self.root
        for name in path.relative_to(self.root).parts:
            if reason := self.excluded(folder).get(name):
                return reason
            folder /= name
        return None

    def ignored(self, paths: Iterable[str]) -> set[str]:
        """Return the paths below the root that match an ignore rule. They need not exist."""
        groups: defaultdict[Repository, list[tuple[str, str]]] = defaultdict(list)
        for path in paths:
            real = Path(os.path.realpath(self.root / path))
            if self.root in real.parents and (repository := self._repository(real.parent)):
                groups[repository].append((path, real.relative_to(repository.top).as_posix()))
        ignored = set()
        for repository, pairs in groups.items():
            if not self._ignores_root(repository):
                matches = repository.ignored(name for _, name in pairs)
                ignored |= {path for path, name in pairs if name in matches}
        return ignored

    def is_in_repository(self) -> bool:
        """Check whether the root is in a repository, even one that Git cannot read."""
        return self._repository(self.root) is not None or self.is_in_unreadable_repository()

    def is_in_unreadable_repository(self) -> bool:
        """Check whether the root is in a repository that Git cannot read, or Git is missing."""
        return self._repository(self.root) is None and bool(self.warnings)

    def _repository(self, folder: Path) -> Repository | None:
        """Find the innermost repository of a folder."""
        for top in (folder, *folder.parents):
            if top not in self._repositories and os.path.lexists(top / ".git"):
                self._repositories[top] = None
                try:
                    self._repositories[top] = Repository.containing(top)
                except GitError as error:
                    self.warnings.append(f"files that Git ignores are not skipped: {error}")
            if top in self._repositories:
                repository = self._repositories[top]
                return repository if repository and repository.top == top else None
        return None

    def _ignores_root(self, repository: Repository) -> bool:
        if repository.top not in self.root.parents:
            return False
        return bool(repository.ignored([self.root.relative_to(repository.top).as_posix()]))

    def _list(self, repository: Repository) -> None:
        top = repository.top
        below = self.root.relative_to(top).as_posix() if top in self.root.parents else "."
        entries = repository.entries(below)
        if not entries and self._ignores_root(repository):
            # The user named an ignored folder, such as build output.
            return
        for entry in entries:
            self._check_entry(top, entry)
        options = ("-z", "--others", "--ignored", "--exclude-standard", "--", below)
        listing = repository.run("--literal-pathspecs", "ls-files", *options)
        ignored = {path.rstrip("/") for path in records(listing)}
        if folders := set(_parents(ignored)):
            ignored |= repository.ignored(folders - set(_parents(e.path for e in entries)))
        for path in (top / name for name in ignored):
            if path != self.root / SETTINGS:
                self._excluded[path.parent][path.name] = IGNORED

    def _check_entry(self, top: Path, entry: IndexEntry) -> None:
        if not entry.is_sparse and entry.mode not in (LINK, SUBMODULE):
            return
        path = top / entry.path
        if self.root not in path.parents or not is_key_file(path.relative_to(self.root).as_posix()):
            return
        if entry.is_sparse and not os.path.lexists(path):
            while not os.path.lexists(path.parent):
                path = path.parent
            self._excluded[path.parent][path.name] = SPARSE
        elif entry.mode == SUBMODULE and _is_empty(path):
            raise _not_checked_out(path)
        elif entry.mode == LINK and path.is_file() and not path.is_symlink():
            repository = self._repositories[top]
            if (
                repository
                and "false" in repository.settings(r"^core\.symlinks$", "--bool").values()
            ):
                raise ConfigError(
                    f"{printable(str(path))} is a link that Git checked out as a plain file "
                    "(core.symlinks is false): use --branch=HEAD"
                )

    def _check_without_git(self, folder: Path) -> None:
        """Detect a missing submodule in a source archive, or where Git is not installed."""
        if not _is_empty(folder):
            return
        for top in folder.parents:
            with suppress(OSError):
                paths = _SUBMODULE_PATH.findall(os.fsdecode((top / ".gitmodules").read_bytes()))
                if folder.relative_to(top).as_posix() in paths:
                    raise _not_checked_out(folder)


def _is_empty(folder: Path) -> bool:
    return folder.is_dir() and set(os.listdir(folder)) <= {".git"}


def _not_checked_out(path: Path) -> ConfigError:
    return ConfigError(
        f"submodule {printable(str(path))} is not checked out: run "
        "'git submodule update --init --recursive'"
    )


def _parents(paths: Iterable[str]) -> Iterator[str]:
    for path in paths:
        folder = path
        while folder := folder.rpartition("/")[0]:
            yield folder
