"""The sources that ``diff`` and ``apply`` read keys from: a folder, a file or a commit."""

import os
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from kvstore.changes.folders.tree import SETTINGS, keys_of, read_tree
from kvstore.documents.file_names import printable
from kvstore.documents.parsing.reader import FileSyntaxError, MissingPrefixError, read_file
from kvstore.documents.planning.baseline import Stamp
from kvstore.documents.planning.source import DIRTY, SourceKeys
from kvstore.documents.whole_file import KEEP_UNCHANGED
from kvstore.errors import ConfigError
from kvstore.tools.gitops.baseline import read_baseline
from kvstore.tools.gitops.commits import Commit
from kvstore.tools.gitops.directory import KeyFolder, Scan
from kvstore.tools.gitops.file_history import FileHistory
from kvstore.tools.gitops.git import GitError, NoHistoryError, Repository
from kvstore.tools.gitops.work_tree import WorkTree
from kvstore.util.quoting import some_of
from kvstore.util.text_encoding import to_utf8

HEAD: Final = "HEAD"


class ReadOptions(NamedTuple):
    """Overrides for a source's own prefix and format.

    Attributes:
        prefix: The target prefix.
        file_format: The format of a single file.
        profile: The Spring profile to read from a single file.
        all_keys: Use the empty prefix if the source names none.
        encoding: The character encoding of a single file.
    """

    prefix: bytes | None = None
    file_format: str = ""
    profile: str = ""
    all_keys: bool = False
    encoding: str = ""


DEFAULTS: Final = ReadOptions()


def read_keys(location: Path, branch: str = "", options: ReadOptions = DEFAULTS) -> SourceKeys:
    """Read the keys in a folder or file, or in the latest commit of a branch.

    Raises:
        ConfigError: The source cannot be read. The message names the file and the fix.
    """
    if not branch:
        return _read_files(_Snapshot.take(location, str(location)), location, options)
    try:
        return _read_commit(Commit.find(location, branch), location, options)
    except GitError as error:
        raise ConfigError(f"--branch {branch}: {error}") from error


class _Snapshot(NamedTuple):
    """The contents of a folder or a file, before they are parsed."""

    label: str
    content: Scan | bytes
    work_tree: WorkTree

    @classmethod
    def take(cls, location: Path, label: str, checked_out: Sequence[Repository] = ()) -> _Snapshot:
        with _reading(label):
            tree = WorkTree(location, checked_out)
            content = (
                KeyFolder(location, label).scan(tree)
                if location.is_dir()
                else location.read_bytes()
            )
        return cls(label, content, tree)

    def keys(self, location: Path, options: ReadOptions) -> SourceKeys:
        try:
            keys = self._keys(location, options)
        except MissingPrefixError:
            if not options.all_keys:
                raise
            return self._keys(location, options._replace(prefix=b""))
        is_own_prefix = options.prefix is None and not keys.is_prefix_inferred
        return keys._replace(names_all_keys=is_own_prefix and not keys.prefix)

    def _keys(self, location: Path, options: ReadOptions) -> SourceKeys:
        prefix, file_format, profile, _, encoding = options
        if isinstance(self.content, bytes):
            try:
                file = read_file(
                    to_utf8(self.content, self.label, encoding),
                    location.name,
                    prefix=prefix,
                    file_format=file_format,
                    source=self.label,
                    profile=profile,
                )
            except FileSyntaxError as error:
                if error.profiles:
                    raise
                raise FileSyntaxError(f"{error}; {KEEP_UNCHANGED}", error.line) from None
            return SourceKeys(
                file.document.prefix,
                file.document.values,
                warnings=file.warnings,
                is_prefix_inferred=file.is_prefix_inferred,
                has_masks=file.document.has_masks,
                has_types=file.has_types,
                hints=file.document.hints,
                quoted=file.quoted,
                split_file=str(location) if file.has_types else "",
            )
        for flag, value in (
            ("--format", file_format),
            ("--profile", profile),
            ("--encoding", encoding),
        ):
            if value:
                raise ConfigError(f"{flag} applies to a single file, but {self.label} is a folder")
        scan = self.content
        document = read_tree(scan.files, self.label, prefix)
        names = keys_of(path for path in scan.files if path != SETTINGS)
        return SourceKeys(
            document.prefix,
            document.values,
            scan.skipped,
            self.work_tree.ignored,
            [*self.work_tree.warnings, *_losses(scan)],
            has_masks=document.has_masks,
            hints=document.hints,
            contents={
                key: scan.files[path]
                for path, key in names.items()
                if document.values[key] != scan.files[path]
            },
            modes={key: scan.effective_mode(path) for path, key in names.items()},
            is_folder=True,
        )


def _losses(scan: Scan) -> Iterator[str]:
    """Name the parts of a folder that keys cannot represent."""
    if names := sorted(map(printable, scan.empty_folders)):
        yield f"empty folders are skipped: {some_of(names)}; to keep one, add a file to it"
    if names := sorted(map(printable, scan.links)):
        yield f"links are stored as copies of their targets: {some_of(names)}"


def _read_files(snapshot: _Snapshot, location: Path, options: ReadOptions) -> SourceKeys:
    keys = snapshot.keys(location, options)
    with _reading(snapshot.label):
        keys = keys._replace(baseline=read_baseline(location))
    try:
        commit = Commit.find(location, HEAD)
        if commit.is_tracked():
            keys = keys._replace(history=_history(commit, snapshot, location, options))
            if commit.is_modified():
                return keys._replace(commit=commit.id + DIRTY)
            return keys._replace(commit=commit.id, subject=commit.subject)
    except GitError as error:
        if not isinstance(error, NoHistoryError) and snapshot.work_tree.is_in_repository():
            return keys._replace(history=None, history_error=str(error))
    # In a folder, only the console writes a stamp, and 'kvstore export' removes it.
    content = snapshot.content
    stamped = content if isinstance(content, bytes) else content.files.get(SETTINGS, b"")
    if not snapshot.work_tree.is_in_unreadable_repository() and (
        stamp := Stamp.find(to_utf8(stamped, snapshot.label, options.encoding))
    ):
        # A baseline describes an earlier export to this path.
        return keys._replace(stamp=stamp, commit=stamp.id, baseline=None)
    return keys


def _history(
    commit: Commit, snapshot: _Snapshot, location: Path, options: ReadOptions
) -> FileHistory:
    def values_in(content: bytes) -> Mapping[bytes, bytes]:
        return snapshot._replace(content=content).keys(location, options).values

    return FileHistory(commit, values_in if isinstance(snapshot.content, bytes) else None)


def _read_commit(commit: Commit, location: Path, options: ReadOptions) -> SourceKeys:
    label = f"{location} in {commit.id[:12]}"
    with _reading(label), commit.checkout() as checkout:
        snapshot = _Snapshot.take(checkout.path, label, checkout.repositories)
        keys = snapshot.keys(location, options)
        # Git does not record who may read a file.
        keys = keys._replace(commit=commit.id, subject=commit.subject, modes={})
        keys = keys._replace(history=_history(commit, snapshot, location, options))
        if not checkout.path.is_dir():
            return keys
    # The checkout may hold decrypted secrets, so it is not kept while the store is contacted.
    return keys._replace(ignored=partial(_ignored_in, commit, label))


def _ignored_in(commit: Commit, label: str, paths: Collection[str]) -> set[str]:
    with _reading(label), commit.checkout(only_ignore_rules=True) as checkout:
        checkout.path.mkdir(parents=True, exist_ok=True)
        return WorkTree(checkout.path, checkout.repositories).ignored(paths)


@contextmanager
def _reading(label: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        name = os.fsdecode(error.filename or label)
        where = label if name == label else f"{label}: {name}"
        raise ConfigError(f"{printable(where)}: {error.strerror}") from error


class State(NamedTuple):
    """One version of a source.

    Attributes:
        name: Its name in the log.
        token: Identifies the state; equal states have equal tokens.
        read: Reads its keys, raising the same errors as ``read_keys``.
    """

    name: str
    token: object
    read: Callable[[], SourceKeys]


class SourcePoller:
    """Polls a source for its current state.

    Commits are preferred, because a checkout may be incomplete. Files are used only once they are
    unchanged between two polls.

    Args:
        location: A folder or a file.
        branch: The branch to follow; empty for HEAD.
        uncommitted: Use the files even if there are commits.
        report: Called when commits cannot be read, with the reason.
        options: The prefix and format.
    """

    def __init__(
        self,
        location: Path,
        branch: str,
        *,
        uncommitted: bool,
        report: Callable[[str], None],
        options: ReadOptions = DEFAULTS,
    ) -> None:
        self.location = location
        self._branch = branch
        self._uncommitted = uncommitted
        self._report = report
        self._options = options
        self._reason = ""
        self._has_commits = False
        self._seen: Scan | bytes | None = None

    def poll(self) -> State | None:
        """Return the current state, or None if the files may still be changing.

        Raises:
            ConfigError: The source cannot be read.
        """
        if not self._uncommitted:
            try:
                commit = Commit.find(self.location, self._branch or HEAD)
            except GitError as error:
                if self._branch:
                    raise ConfigError(f"--branch {self._branch}: {error}") from error
                if self._has_commits:
                    # Uncommitted changes were never meant to be applied.
                    raise ConfigError(str(error)) from error
                if str(error) != self._reason:
                    self._reason = str(error)
                    self._report(f"applying the files, because commits cannot be read ({error})")
            else:
                self._has_commits = True
                read = partial(_read_commit, commit, self.location, self._options)
                return State(f"commit {commit.id[:12]}", commit, read)
        snapshot = _Snapshot.take(self.location, str(self.location))
        if snapshot.content != self._seen:
            self._seen = snapshot.content
            return None
        # An editor's swap file does not count as a change.
        token = snapshot.content if isinstance(snapshot.content, bytes) else snapshot.content.files
        return State(
            "the files", token, partial(_read_files, snapshot, self.location, self._options)
        )
