"""Performs a plan.

All new contents are written to temporary files, and only then renamed. So a full disk or a missing
permission changes nothing, and a watching program sees the changes together.
"""

import contextlib
import os
from collections.abc import Collection
from posixpath import dirname, join

from msgspec.structs import replace

from kvstore import atomic_file
from kvstore.shared.runtime.portable import is_posix
from kvstore.tools.programs.delivery import trust
from kvstore.tools.programs.delivery.manifest import Manifest, digest_of, encode_manifest
from kvstore.tools.programs.delivery.names import folders_of, manifest_name
from kvstore.tools.programs.delivery.plan import FolderState, Plan
from kvstore.tools.programs.feed import log
from kvstore.tools.programs.file_tree import FileTree, set_permissions
from kvstore.tools.programs.files import file_errors, log_kept_mode
from kvstore.tools.programs.permissions import ROOT, DiskFile, Permissions


class Installer:
    """Changes a folder whose state was just read.

    Args:
        is_exclusive: Whether no other process is installing files with the same manifest.
    """

    def __init__(self, tree: FileTree, state: FolderState, *, is_exclusive: bool) -> None:
        self._tree = tree
        self.state = state
        self._is_exclusive = is_exclusive
        self._saved = state.manifest
        """The manifest that is on disk."""

    def _suffix(self, folder: str) -> str:
        """Return the suffix that only this manifest's temporary files have."""
        if not self._is_exclusive:
            return ""
        return ".tmp" + digest_of(os.fsencode(f"{folder}/{self.state.only}"))[:8]

    def remove_abandoned(self) -> None:
        """Remove the temporary files of killed processes."""
        for folder in {*self.state.folders, *self._saved.pending}:
            self._tree.remove_abandoned(folder, self._suffix(folder))

    def sample_defaults(self, names: Collection[str]) -> None:
        """Complete the state with the permissions that the missing files would get."""
        state = self.state
        missing = {state.nearest_folder(name): name for name in names if name not in state.files}
        self._announce(missing)
        for folder, name in missing.items():
            with file_errors(state.root / name):
                state.defaults[folder] = self._tree.new_file_permissions(
                    folder, self._suffix(folder)
                )

    def perform(self, plan: Plan) -> None:
        """Take a plan's steps. After a kill between any two, the next plan finishes or undoes them.

        Raises:
            Rejected: A file cannot be written.
        """
        tree, owner = self._tree, trust.manifest_owner(self.state, plan)
        self._announce({self.state.nearest_folder(name) for name in plan.writes})
        with contextlib.ExitStack() as stack:
            temporaries = {name: self._prepare(plan, name, stack) for name in plan.writes}
            for name, copy in plan.copies.items():
                tree.replace(name, copy, suffix=self._suffix(dirname(name)))
            if plan.writes or plan.removals:
                self._save(plan.during, owner)
            elif plan.modes:
                self._try_to_save(plan.during, owner)
            self._switch(plan, temporaries)
        for name in plan.discards:
            tree.remove(name)
        folders = [name for name in plan.after.folders if os.path.isdir(tree.root / name)]
        self._try_to_save(replace(plan.after, folders=folders), owner)
        for message in plan.messages:
            log(message)
        for name, file in (plan.writes | plan.modes).items():
            log_kept_mode(tree.root / name, file)

    def rehearse(self, plan: Plan) -> None:
        """Try whatever can make a plan fail, without changing any of the program's files.

        Raises:
            Rejected: A file cannot be written.
        """
        tree, state = self._tree, self.state
        replaced = [name for name in (*plan.writes, *plan.removals) if name in state.files]
        self._announce({state.nearest_folder(name) for name in plan.writes})
        # The other files only need their space, and a writable folder.
        private = Permissions(0o600, state.user.uid, state.folders[""].gid)
        others = plan.copies | dict.fromkeys(plan.removals, DiskFile(b"", private))
        if plan.writes or plan.removals:
            others[manifest_name(state.only)] = DiskFile(encode_manifest(plan.during), private)
        trial = Plan(writes=others | plan.writes, needs_owner=plan.needs_owner)
        with contextlib.ExitStack() as stack:
            for name in trial.writes:
                self._prepare(trial, name, stack)
        for name in replaced:
            with file_errors(tree.root / name):
                tree.check_replaceable(name, self._suffix(dirname(name)))
        for name in plan.modes:
            with file_errors(tree.root / name):
                tree.change_mode(name, state.files[name], state.files[name].mode)

    def _announce(self, folders: Collection[str]) -> None:
        """Record the folders that get temporary files, unless the manifest leads to them."""
        saved = self._saved
        known = {"", *saved.pending, *(each for name in saved.files for each in folders_of(name))}
        if unknown := sorted(set(folders) - known):
            manifest = replace(saved, pending=[*saved.pending, *unknown])
            self._try_to_save(manifest, trust.manifest_owner(self.state, Plan(after=manifest)))

    def _prepare(self, plan: Plan, name: str, stack: contextlib.ExitStack) -> str:
        # Its own folder may not exist yet, or still be a file.
        folder = self.state.nearest_folder(name)
        prepared = self._tree.prepare(
            name,
            plan.writes[name],
            folder=folder,
            suffix=self._suffix(folder),
            needs_owner=name in plan.needs_owner,
        )
        with file_errors(self._tree.root / name):
            return stack.enter_context(prepared)

    def _switch(self, plan: Plan, temporaries: dict[str, str]) -> None:
        tree = self._tree
        for name in plan.removals:
            with file_errors(tree.root / name):
                tree.remove(name)
        for name in plan.old_folders:
            tree.remove_if_empty(name)
        for name, permissions in plan.new_folders.items():
            if tree.folder(name) is None:
                self._make_folder(name, permissions)
        for name, temporary in temporaries.items():
            with file_errors(tree.root / name):
                tree.rename(temporary, name)
        for name, file in plan.modes.items():
            with file_errors(tree.root / name):
                tree.change_mode(name, file, file.mode)
        changed = (*plan.removals, *plan.old_folders, *plan.new_folders, *temporaries)
        for folder in sorted({dirname(name) for name in changed}):
            if tree.folder(folder) is not None:
                tree.sync(folder)

    def _make_folder(self, name: str, permissions: Permissions | None) -> None:
        """Create a folder. Root gives it to the owner of its parent, who may need to write it."""
        tree, parent = self._tree, dirname(name)
        owner = self.state.folders[self.state.nearest_folder(name)]
        is_for_owner = self.state.user.uid == ROOT and owner.uid != ROOT
        if not is_posix() or (permissions is None and not is_for_owner):
            tree.make_folder(name)
            return
        temporary = join(parent, atomic_file.temporary_name(self._suffix(parent)))
        tree.make_folder(temporary)
        permissions = permissions or replace(
            tree.folder(temporary) or owner, uid=owner.uid, gid=owner.gid
        )
        with tree.open(temporary) as descriptor:
            # Otherwise, the parent's owner has put a folder of root in its place.
            if not os.listdir(descriptor):
                set_permissions(descriptor, permissions)
        tree.rename(temporary, name)

    def _try_to_save(self, manifest: Manifest, owner: int) -> None:
        # The files are right, which is enough even in a read-only folder.
        with contextlib.suppress(OSError):
            status = self._tree.status(manifest_name(self.state.only))
            if manifest != self._saved or (status is not None and status.st_uid != owner):
                self._save(manifest, owner)

    def _save(self, manifest: Manifest, owner: int) -> None:
        """Replace the manifest. It is private, because a hash can reveal a short secret."""
        permissions = Permissions(0o600, owner, self.state.folders[""].gid)
        file = DiskFile(encode_manifest(manifest), permissions)
        self._tree.replace(manifest_name(self.state.only), file, suffix=self._suffix(""))
        self._saved = manifest
