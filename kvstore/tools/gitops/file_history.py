"""The values that the keys of a folder or file had in earlier commits."""

import os
import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import cache, cached_property
from typing import Final, NamedTuple

from kvstore.changes.folders.normalize import value_of
from kvstore.changes.folders.tree import SETTINGS
from kvstore.documents.file_names import key_of
from kvstore.documents.parsing.key_file import read_document
from kvstore.errors import ConfigError
from kvstore.tools.gitops.commits import Commit
from kvstore.tools.gitops.git import LINK, SUBMODULE, GitError, records

_HASH: Final = re.compile(r"[0-9a-f]{7,64}")
_LOG: Final = (
    *("-c", "log.showRoot=true", "-c", "log.diffMerges=separate", "-c", "log.follow=false"),
    *("--literal-pathspecs", "log", "--full-history", "-m", "--raw", "-z", "--no-abbrev"),
    *("--no-renames", "--no-show-signature", "--ignore-submodules=none", "--format=%H %ct %P"),
)


class _Edit(NamedTuple):
    """One commit's change to one file. A blob is empty if the file did not exist."""

    commit: str
    seconds: int
    path: str
    old_blob: str
    new_blob: str
    is_indirect: bool
    """Whether it is a link or a submodule, whose content is elsewhere."""
    is_merge: bool


class FileHistory:
    """The commits that lead to a folder or file. Git runs only when a question needs it.

    Args:
        commit: The source's commit.
        parse: For a single file, returns the values of one of its versions.
    """

    def __init__(
        self, commit: Commit, parse: Callable[[bytes], Mapping[bytes, bytes]] | None
    ) -> None:
        self._commit = commit
        self._git = commit.repository
        self._parse = parse
        self._commits_of = cache(self._read_commits)
        self._values_in = cache(self._read_values)
        self._contained = cache(self._contains)
        self._current_values = cache(self._read_current_values)

    def has_commit(self, commit: str) -> bool | None:
        """Check whether a commit leads to the source. None means that there is no evidence."""
        with suppress(GitError):
            if _HASH.fullmatch(commit):
                return self._contained(commit) or (None if self._is_shallow else False)
        return None

    def had_value(
        self, name: bytes, value: bytes | None, *, after_commit: str = "", since_seconds: int = 0
    ) -> bool | None:
        """Check whether a commit gave a key a value, or removed it. None means no evidence.

        Args:
            name: The key, without the prefix.
            value: The value, or None for a removal.
            after_commit: Ignore this commit and its ancestors.
            since_seconds: Ignore the commits from before this Unix time.
        """
        try:
            edits = self._edits_of(name)
            if not self._edits or any(each.is_indirect for each in edits):
                return None
            earlier = self._commits_of(after_commit) if self.has_commit(after_commit) else ()
            return any(
                self._sets(each, name, value)
                for each in edits
                if each.seconds >= since_seconds and each.commit not in earlier
            )
        except GitError:
            return None

    def has_removed(self, name: bytes, *, after_commit: str = "", since_seconds: int = 0) -> bool:
        """Check whether a key that the source lacks was removed. The limits are ``had_value``'s.

        A removal that is not committed yet counts too.
        """
        with suppress(GitError):
            edits = [each for each in self._edits_of(name) if not each.is_indirect]
            if any(name in self._current_values(path) for path in {each.path for each in edits}):
                return True
            earlier = self._commits_of(after_commit) if self.has_commit(after_commit) else ()
            # The merge of an old branch repeats the removals that the branch had not seen.
            return any(
                self._sets(each, name, None)
                for each in edits
                if each.seconds >= since_seconds and not (each.is_merge or each.commit in earlier)
            )
        return False

    def _read_current_values(self, path: str) -> Mapping[bytes, bytes]:
        options = ("--quiet", "--verify", f"{self._commit.id}:{path}")
        blob = self._git.run("rev-parse", *options, may_find_nothing=True).strip()
        return self._values_in(path, blob)

    def _sets(self, edit: _Edit, name: bytes, value: bytes | None) -> bool:
        new = self._values_in(edit.path, edit.new_blob).get(name)
        if new == self._values_in(edit.path, edit.old_blob).get(name):
            return False
        if new is None or new == value or self._parse is not None:
            return new == value
        with suppress(ConfigError):
            return value_of(new) == value
        return False

    def _edits_of(self, name: bytes) -> list[_Edit]:
        """Return the edits of a key's file, of links above it, and of files with many keys."""
        parents = [name[: slash.start()] for slash in re.finditer(b"/", name)]
        links = [e for parent in parents for e in self._edits.get(parent, ()) if e.is_indirect]
        return [*self._edits.get(name, ()), *links, *self._edits.get(None, ())]

    @cached_property
    def _edits(self) -> Mapping[bytes | None, list[_Edit]]:
        """The edits by key, newest first. Those of a file with many keys are under None."""
        edits = defaultdict(list)
        for edit in self._log():
            with suppress(ValueError):
                edits[self._key_of(edit.path)].append(edit)
        return edits

    def _key_of(self, path: str) -> bytes | None:
        name = path.removeprefix(f"{self._commit.resolved_path.as_posix()}/")
        return None if self._parse is not None or name == SETTINGS else key_of(name)[0]

    def _log(self) -> Iterator[_Edit]:
        location = self._commit.resolved_path.as_posix()
        fields = iter(records(self._git.run(*_LOG, self._tip, "--", location)))
        commit = seconds = ""
        parents: list[str] = []
        for field in map(str.strip, fields):
            if not field.startswith(":"):
                commit, seconds, *parents = field.split()
                continue
            _, mode, *blobs, _ = field.split()
            old, new = (blob if blob.strip("0") else "" for blob in blobs)
            is_indirect = mode in (LINK, SUBMODULE)
            yield _Edit(commit, int(seconds), next(fields), old, new, is_indirect, len(parents) > 1)

    def _read_values(self, path: str, blob: str) -> Mapping[bytes, bytes]:
        if not blob:
            return {}
        content = os.fsencode(self._git.run("cat-file", "--filters", f"--path={path}", blob))
        if (name := self._key_of(path)) is not None:
            return {name: content}
        # An invalid version was never applied.
        with suppress(ConfigError):
            return self._parse(content) if self._parse else read_document(content, path).values
        return {}

    @cached_property
    def _tip(self) -> str:
        """The newest commit that the source has seen. A rollback may name an ancestor of HEAD."""
        head = self._resolve("HEAD")
        is_behind = head not in ("", self._commit.id) and self._leads_to(self._commit.id, head)
        return head if is_behind else self._commit.id

    @cached_property
    def _is_shallow(self) -> bool:
        return self._git.run("rev-parse", "--is-shallow-repository").strip() != "false"

    def _contains(self, commit: str) -> bool:
        if commit == self._commit.id or self._leads_to(commit, self._commit.id):
            return True
        return self._tip != self._commit.id and self._leads_to(commit, self._tip)

    def _leads_to(self, commit: str, tip: str) -> bool:
        """Check whether a commit, which this clone may lack, is an ancestor of another."""
        full = self._resolve(commit)
        return bool(full) and not self._git.run("rev-list", "-1", full, f"^{tip}", "--")

    def _resolve(self, name: str) -> str:
        options = ("--quiet", "--verify", f"{name}^{{commit}}")
        return self._git.run("rev-parse", *options, may_find_nothing=True).strip()

    def _read_commits(self, tip: str) -> frozenset[str]:
        return frozenset(self._git.run("rev-list", tip, "--").split())
