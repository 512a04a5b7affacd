"""The drift check of ``apply``, for the gateway's documents."""

import os
from collections.abc import Mapping, Sequence
from pathlib import Path

from kvstore.changes.plan import Plan
from kvstore.client import Item, Store
from kvstore.documents.planning.changes import PlannedChange
from kvstore.documents.planning.source import DIRTY, SourceKeys
from kvstore.routes.parsing.document_types import key_of_file
from kvstore.tools.gitops.commits import Commit
from kvstore.tools.gitops.drift import Drift, find_drift, versions_of
from kvstore.tools.gitops.file_history import FileHistory
from kvstore.tools.gitops.gateway_files import is_document
from kvstore.tools.gitops.git import GitError, NoHistoryError
from kvstore.tools.gitops.sources import HEAD
from kvstore.tools.gitops.work_tree import WorkTree
from kvstore.types.prefixes import GATEWAY


class GatewaySource:
    """The documents of some files and folders, and the Git commits that lead to them.

    Args:
        paths: The files and folders. They have a history only if they are in one repository.
        documents: The content of each document by key, or None for one to delete.
    """

    def __init__(self, paths: Sequence[Path], documents: Mapping[str, bytes | None]) -> None:
        self._paths = [path.resolve() for path in paths]
        self._label = ", ".join(map(str, paths))
        self._documents = documents
        values = {_name(key): it for key, it in documents.items() if it is not None}
        self._keys = self._with_history(SourceKeys(GATEWAY, values, is_folder=True))

    @property
    def commit(self) -> str:
        """The commit to record with the changes, or an empty string."""
        return self._keys.commit

    def drift(self, store: Store, stored: Mapping[str, Item | None], *, force: bool) -> Drift:
        """Find the versions that replacing some stored documents, by key, would undo."""
        # Filling an empty store is a restore.
        if not (self._keys.history or self._keys.history_error) or not any(stored.values()):
            return Drift()
        changes = []
        for key, item in stored.items():
            value = self._documents[key]
            if value != (item.value if item else None):
                versions = versions_of(store, item.key_bytes, item.revision - 1) if item else []
                changes.append(PlannedChange(os.fsencode(key), next(iter(versions), item), value))
        plan = Plan(GATEWAY, 0, changes, (), is_emptying=False, notices=())
        try:
            return find_drift(store, plan, self._keys, force=force)
        except GitError as error:
            self._keys = self._keys._replace(history=None, history_error=str(error))
        return find_drift(store, plan, self._keys, force=force)

    def problem(self, drift: Drift) -> str:
        """Say why the documents must not be stored, or return an empty string."""
        return drift.problem(self._keys, self._label)

    def is_from_git(self, store: Store, item: Item) -> bool:
        """Check whether a stored document was applied from a commit, or copied into one."""
        if any(each.commit for each in versions_of(store, item.key_bytes, item.revision - 1)):
            return True
        history = self._keys.history
        return bool(history and history.had_value(_name(item.key), item.value))

    def _with_history(self, keys: SourceKeys) -> SourceKeys:
        location = Path(os.path.commonpath(self._paths))
        try:
            commit = Commit.find(location, HEAD)
            if not commit.is_tracked():
                return keys
            history = FileHistory(commit, None, lambda it: self._key(commit.repository.top / it))
            suffix = DIRTY if commit.is_modified() else ""
        except GitError as error:
            if isinstance(error, NoHistoryError) or not WorkTree(location).is_in_repository():
                return keys
            return keys._replace(history_error=str(error))
        return keys._replace(history=history, commit=commit.id + suffix)

    def _key(self, path: Path) -> bytes:
        if not (is_document(path) and any(map(path.is_relative_to, self._paths))):
            raise ValueError(f"{path} is not one of the documents")
        return _name(key_of_file(path))


def _name(key: str) -> bytes:
    return os.fsencode(key).removeprefix(GATEWAY)
