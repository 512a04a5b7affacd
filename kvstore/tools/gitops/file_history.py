"""The values that the keys of a folder or file had in earlier commits."""

import os
import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache, cached_property
from typing import Final, NamedTuple

from kvstore.changes.folders.normalize import value_of
from kvstore.changes.folders.tree import SETTINGS
from kvstore.documents.file_names import key_of
from kvstore.documents.parsing.key_file import read_document
from kvstore.errors import ConfigError
from kvstore.tools.gitops.commits import Commit
from kvstore.tools.gitops.git import LINK, SUBMODULE, records

_HASH: Final = re.compile(r"[0-9a-f]{7,64}")
_REFLOG_MAX: Final = 100
_LOG: Final = (
    *("-c", "log.showRoot=true", "-c", "log.diffMerges=separate", "-c", "log.follow=false"),
    *("--literal-pathspecs", "log", "--full-history", "-m", "--raw", "-z", "--no-abbrev"),
    *("--no-renames", "--no-show-signature", "--ignore-submodules=none", "--format=%H %ct %P"),
)
_RENAMES: Final = (
    *("diff-tree", "-r", "-z", "--no-commit-id"),
    *("--find-renames", "--diff-filter=R", "--name-status"),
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


class _Successors(NamedTuple):
    """The state of a commit that does not lead to the source.

    Attributes:
        is_rewritten: Whether the source's branch had it.
        fork: Its last common ancestor with the source.
        edits: Those of its descendants in this clone.
    """

    is_rewritten: bool = False
    fork: str = ""
    edits: Sequence[_Edit] = ()


class FileHistory:
    """The commits that lead to a folder or file. Git runs only when a question needs it.

    Each question raises ``GitError`` if Git fails, as it does when a partial clone cannot fetch an
    old file. A failure is no evidence either way.

    Args:
        commit: The source's commit.
        parse: For a single file, returns the values of one of its versions.
        name_of: Returns the key of a path in the repository, if that is not its path in the
            folder. It raises ``ValueError`` for a file that has none.
    """

    def __init__(
        self,
        commit: Commit,
        parse: Callable[[bytes], Mapping[bytes, bytes]] | None,
        name_of: Callable[[str], bytes] | None = None,
    ) -> None:
        self._commit = commit
        self._git = commit.repository
        self._location = commit.resolved_path.as_posix()
        self._parse = parse
        self._name_of = name_of
        self._commits_of = cache(self._read_commits)
        self._values_in = cache(self._read_values)
        self._contained = cache(self._contains)
        self._successors = cache(self._read_successors)
        self._current_values = cache(self._read_current_values)

    def has_commit(self, commit: str) -> bool | None:
        """Check whether a commit leads to the source. None means that there is no evidence."""
        if not _HASH.fullmatch(commit):
            return None
        return self._contained(commit) or (None if self._is_shallow else False)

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
        edits = self._edits_of(name)
        if not self._edits or any(each.is_indirect for each in edits):
            return None
        earlier = self._commits_of(after_commit) if self.has_commit(after_commit) else ()
        return any(
            self._sets(each, name, value)
            for each in edits
            if each.seconds >= since_seconds and each.commit not in earlier
        )

    def has_removed(self, name: bytes, *, after_commit: str = "", since_seconds: int = 0) -> bool:
        """Check whether a key that the source lacks was removed. The limits are ``had_value``'s.

        A removal that is not committed yet counts too.
        """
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

    def has_replaced(self, commit: str, name: bytes) -> bool:
        """Check whether the source replaces a key's value from a commit that does not lead to it.

        It does if its branch had the commit, as before an amendment, or if it has taken a key's
        later value from that commit's successors, as by squashing them.
        """
        is_rewritten, fork, later = self._successors(commit)
        values = self._values_from(later, name)
        return is_rewritten or any(self.had_value(name, it, after_commit=fork) for it in values)

    def _read_successors(self, commit: str) -> _Successors:
        own, full = self._commit.id, self._resolve(commit)
        fork = full and self._git.run("merge-base", full, own, may_find_nothing=True).strip()
        # A source that is only behind the commit replaces nothing.
        if fork in ("", own):
            return _Successors()
        later = self._log(["--ancestry-path", "--all", "--reflog", f"^{full}"], self._location)
        return _Successors(self._leads_to(full, self._former_tips), fork, list(later))

    def _values_from(self, edits: Sequence[_Edit], name: bytes) -> Iterator[bytes | None]:
        """Yield the values to which some edits change a key."""
        for edit in edits:
            with suppress(ValueError):
                if edit.is_indirect or edit.is_merge or self._key_of(edit.path) not in (name, None):
                    continue
                new = self._values_in(edit.path, edit.new_blob).get(name)
                if new != self._values_in(edit.path, edit.old_blob).get(name):
                    yield new

    def _read_current_values(self, path: str) -> Mapping[bytes, bytes]:
        options = ("--quiet", "--verify", f"{self._commit.id}:{path}")
        blob = self._git.run("rev-parse", *options, may_find_nothing=True).strip()
        return self._values_in(path, blob)

    def _sets(self, edit: _Edit, name: bytes, value: bytes | None) -> bool:
        if value is None and self._key_of(edit.path) is not None:
            # The removal of a key's own file shows without its content, which a clone may lack.
            return not edit.new_blob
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
        for edit in self._log_across_renames():
            with suppress(ValueError):
                edits[self._key_of(edit.path)].append(edit)
        return edits

    def _key_of(self, path: str) -> bytes | None:
        if self._name_of is not None:
            return self._name_of(path)
        name = path.removeprefix(f"{self._location}/")
        return None if self._parse is not None or name == SETTINGS else key_of(name)[0]

    def _log_across_renames(self) -> Iterator[_Edit]:
        """Yield the source's edits. Those of a single file continue under its former names."""
        revisions, path = [self._tip], self._location
        while path and (edits := list(self._log(revisions, path))):
            yield from edits
            added = next((it.commit for it in edits if not (it.old_blob or it.is_merge)), "")
            path = self._renamed_from(added, path) if added and self._parse else ""
            revisions = [f"{added}^"]

    def _renamed_from(self, commit: str, path: str) -> str:
        """Return the name that a file had before a commit moved it, or an empty string."""
        fields = records(self._git.run(*_RENAMES, commit))
        return dict(zip(fields[2::3], fields[1::3], strict=True)).get(path, "")

    def _log(self, revisions: Sequence[str], path: str) -> Iterator[_Edit]:
        fields = iter(records(self._git.run(*_LOG, *revisions, "--", path)))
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
        """The newest commit that the source has seen. A rollback may name an ancestor of HEAD.

        A detached HEAD has seen nothing later, because a late CI job also checks out an old commit.
        """
        own, head = self._commit.id, self._resolve("HEAD")
        return head if head and head != own and self._leads_to(own, [head]) else own

    @cached_property
    def _former_tips(self) -> list[str]:
        """The latest commits at which the source's branch has been, if it is checked out."""
        branch = self._git.run("symbolic-ref", "--quiet", "HEAD", may_find_nothing=True).strip()
        if not branch or self._resolve("HEAD") != self._commit.id:
            return []
        options = ("--walk-reflogs", f"--max-count={_REFLOG_MAX}", branch, "--")
        return self._git.run("rev-list", *options).split()

    @cached_property
    def _is_shallow(self) -> bool:
        return self._git.run("rev-parse", "--is-shallow-repository").strip() != "false"

    def _contains(self, commit: str) -> bool:
        if commit == self._commit.id or self._leads_to(commit, [self._commit.id]):
            return True
        return self._tip != self._commit.id and self._leads_to(commit, [self._tip])

    def _leads_to(self, commit: str, tips: Sequence[str]) -> bool:
        """Check whether a commit, which this clone may lack, is an ancestor of one of some."""
        full = self._resolve(commit)
        return bool(full) and not self._git.run("rev-list", "-1", full, "--not", *tips, "--")

    def _resolve(self, name: str) -> str:
        options = ("--quiet", "--verify", f"{name}^{{commit}}")
        # A partial clone would ask its remote for a commit that it lacks.
        local = {"GIT_NO_LAZY_FETCH": "1"}
        return self._git.run("rev-parse", *options, variables=local, may_find_nothing=True).strip()

    def _read_commits(self, tip: str) -> frozenset[str]:
        return frozenset(self._git.run("rev-list", tip, "--").split())
