"""The folder in which ``run`` maintains a program's files, beside those of the user."""

import contextlib
import dataclasses
import os
import stat
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from kvstore.client.settings.config_view import ConfigView
from kvstore.tools.processes.credentials import Credentials
from kvstore.tools.programs.delivery.access import access_of, paths_of
from kvstore.tools.programs.delivery.former_copies import move_former_copies
from kvstore.tools.programs.delivery.git_exclude import exclude_hidden_files
from kvstore.tools.programs.delivery.installer import Installer
from kvstore.tools.programs.delivery.locks import (
    InstallationLock,
    has_other_holders,
    record_prefixes,
    recorded_prefixes,
    take_share,
)
from kvstore.tools.programs.delivery.manifest import Manifest, digest_of
from kvstore.tools.programs.delivery.obstacles import blocked_files
from kvstore.tools.programs.delivery.permission_watch import PermissionWatch
from kvstore.tools.programs.delivery.plan import FolderState, Plan
from kvstore.tools.programs.delivery.planner import Planner
from kvstore.tools.programs.delivery.survey import is_occupied, survey
from kvstore.tools.programs.delivery.version import File, Files, KeyedFiles, origin_of
from kvstore.tools.programs.feed import Rejected, log
from kvstore.tools.programs.file_tree import open_tree
from kvstore.tools.programs.files import file_errors, open_lock, private_to_owner
from kvstore.types import FileAccess
from kvstore.types.reports import KEPT_FILES_MAX
from kvstore.util.private_keys import contains_private_key
from kvstore.util.quoting import escape_text

__all__ = ["File", "Files", "Folder"]


class Folder:
    """Installs versions of a program's files.

    Attributes:
        root: The folder's real path.
        only: The real name of the one file of ``--file``, or empty for ``--dir``.
        alias: The folder's absolute path as the user spells it, which may contain links.
    """

    def __init__(self, path: Path, only: str = "") -> None:
        self.alias = Path(os.path.abspath(path))
        self._given = path / only
        self.only = only
        self._lock: int | None = None
        """The lock file of which each running instance has a share."""
        self._is_lock_foreign = False
        """Whether that file is another user's, who may be running an instance."""
        self._other_prefixes: list[str] = []
        """The prefixes of the instance that was here first, if they differ from this one's."""
        self._uncommitted: KeyedFiles | None = None
        """The installed version, until it is both accepted and committed."""
        self._kept: list[str] = []
        """The deleted keys whose paths were occupied after the last installation."""
        self._staying: set[str] = set()
        """The files that the last installation warned about, which the next does not repeat."""
        self._blocked: set[str] = set()
        """Likewise, the files that it could not write."""
        self._unmovable: set[str] = set()
        """Likewise, the copies of earlier versions that cannot be moved."""
        self._installed: Files = {}
        """The files that the last installation wrote or confirmed."""
        self._manifest = Manifest()
        """Their records."""
        self._is_on_trial = False
        """Whether the folder has other files than those, during a check."""
        self._installation_lock = InstallationLock(self._is_shared)
        self.follow_links()

    def follow_links(self) -> None:
        """Resolve the user's path again, because a deployment may have switched a link in it."""
        target = Path(os.path.realpath(self._given))
        self.root, self.only = (target.parent, target.name) if self.only else (target, "")

    def locate(self, files: Files) -> Files:
        """Follow the links, and return the files under the names that they then have."""
        self.follow_links()
        return {self.only: next(iter(files.values()))} if self.only else files

    @contextlib.contextmanager
    def claim(self, prefixes: Sequence[bytes] = ()) -> Iterator[None]:
        """Mark the files as in use for the block, and warn if another instance has done so."""
        # The files themselves are replaced, and would lose their locks.
        name, option = (f".{self.only}.lock", "--file") if self.only else (".kvstore-lock", "--dir")
        path, own = self.root / self.only, [each.decode(errors="replace") for each in prefixes]
        with contextlib.ExitStack() as stack:
            try:
                self.root.mkdir(parents=True, exist_ok=True)
                owner = private_to_owner(path if path.exists() else self.root)
                self._lock = stack.enter_context(open_lock(self.root / name, owner))
                take_share(self._lock)
                with open_tree(self.root) as tree, self._installation_lock.held(tree):
                    if has_other_holders(self._lock):
                        log(
                            f"warning: another 'kvstore run' also writes {path}, so a canary's "
                            f"values can reach both programs; give each instance its own {option}"
                        )
                        first = recorded_prefixes(self._lock)
                        self._other_prefixes = [] if first == own else first
                    else:
                        record_prefixes(self._lock, own)
            except OSError:  # `install` explains an unusable folder.
                self._is_lock_foreign = os.path.lexists(self.root / name)
            try:
                yield
            finally:
                self._lock = None

    def check_other_instance(self, first_files: Callable[[], Files]) -> None:
        """Raise ``Rejected`` if starting would replace another instance's file.

        That counts only if its prefixes differ. Otherwise, this one may be its successor.
        """
        if not self._other_prefixes:
            return
        try:
            files = self.locate(first_files())
        except Rejected:
            return  # The supervisor reports that, and may start from the cache.
        with self._surveyed(files) as installer:
            entries = installer.state.manifest.files
        for name, file in files.items():
            entry = entries.get(name)
            is_theirs = entry and (self.only or entry.prefix in self._other_prefixes)
            if entry and is_theirs and digest_of(file.content) not in entry.digests:
                raise Rejected(
                    f"another 'kvstore run' delivers {self.root / name} with other content, from "
                    f"{escape_text(' + '.join(self._other_prefixes))}; stop it first, or choose "
                    f"another {'--file' if self.only else '--dir'}"
                )

    def check(self, files: Files) -> None:
        """Raise ``Rejected`` if something that must not be replaced is in the way of a file."""
        if os.path.lexists(self.root):
            with self._surveyed(files) as installer:
                blocked_files(installer.state, files)

    def preview(self, files: Files) -> tuple[FolderState, Plan]:
        """Return the present state, and the plan that would install these files."""
        with self._surveyed(files) as installer:
            exclude_hidden_files(self.root)
            return installer.state, _plan(installer, files)

    def rehearse(self, files: Files) -> None:
        """Raise ``Rejected`` if these files cannot be written, without installing them."""
        files = self.locate(files)
        with self._surveyed(files) as installer:
            installer.rehearse(_plan(installer, files))

    def install(self, files: Files) -> None:
        """Make the folder hold these files, and none that belong to other versions.

        Raises:
            Rejected: A file cannot be written.
        """
        files = self.locate(files)
        _, plan = self._install(files)
        origin = origin_of(files)
        self._uncommitted = files if isinstance(files, KeyedFiles) else None
        self._kept = [
            key
            for key, prefix in plan.after.keys.items()
            if prefix in origin.prefixes and key not in origin.keys and is_occupied(self.root, key)
        ]
        staying = dict.fromkeys(self._kept, "kvstore did not create it") | plan.staying
        for name in sorted(staying.keys() - self._staying - plan.writes.keys()):
            log(f"warning: {self.root / name} no longer has a key, but stays: {staying[name]}")
        self._staying = set(staying)
        for name in sorted(plan.blocked.keys() - self._blocked):
            log(
                f"warning: {self.root / name} no longer matches its key, but stays: "
                f"{plan.blocked[name]}; once all machines have it, delete the key"
            )
        self._blocked = set(plan.blocked)
        written = {name: file for name, file in files.items() if name not in plan.blocked}
        self._installed, self._manifest = KeyedFiles(written, origin), plan.after

    def access_of(self, program: Credentials) -> FileAccess | None:
        """Return a program's access to the installed files, or None if the folder is gone."""
        with contextlib.suppress(OSError), open_tree(self.root) as tree:
            return access_of(program, tree, self.only, self._installed, self._manifest)
        return None

    def watch_permissions(self) -> PermissionWatch:
        """Start to watch for the changes that can alter the result of ``access_of``."""
        return PermissionWatch(self.root, paths_of(self._installed))

    def private_secret(self) -> Path | None:
        """Return an installed secret file that only its owner can read, if there is one."""
        for name, file in self._installed.items():
            is_secret = file.is_secret or contains_private_key(file.content)
            if is_secret and not self._manifest.files[name].mode_for(file) & stat.S_IRGRP:
                return self.root / name
        return None

    @contextlib.contextmanager
    def on_trial(self, files: Files) -> Iterator[None]:
        """Install files, and restore the exact previous state if the block raises ``Rejected``."""
        state, plan = self._install(files)
        self._is_on_trial = True
        try:
            yield
        except Rejected:
            with self._surveyed(files) as installer:
                installer.perform(plan.inverse(state))
            raise
        finally:
            self._is_on_trial = False

    def note_applied(self, view: ConfigView | None) -> list[str]:
        """Note the view that the program has accepted, and return the deleted keys that stay.

        A commit changes no value, so it causes no installation that could record it.
        """
        files = self._uncommitted
        if (
            files
            and view
            and not (view.rollout or view.is_cached or self._is_on_trial)
            and view.has_values_of(files.origin.view)
        ):
            self._uncommitted = None
            committed = KeyedFiles(files, dataclasses.replace(files.origin, view=view))
            # The next installation reports an unusable folder.
            with contextlib.suppress(Rejected), self._surveyed(committed) as installer:
                installer.perform(Planner(installer.state, committed).commit())
        # This runs many times a second, so it looks only at the files that a report can name.
        reported = self._kept[:KEPT_FILES_MAX]
        self._kept[:KEPT_FILES_MAX] = [key for key in reported if os.path.lexists(self.root / key)]
        return self._kept

    def _is_shared(self) -> bool:
        return self._is_lock_foreign if self._lock is None else has_other_holders(self._lock)

    def _install(self, files: Files) -> tuple[FolderState, Plan]:
        with self._surveyed(files) as installer:
            plan = _plan(installer, files)
            if not exclude_hidden_files(self.root) and plan.copies:
                log(
                    f"warning: cannot make Git ignore the hidden copies in {self.root}; "
                    "add *.kvstore-* to your .gitignore"
                )
            installer.perform(plan)
        return installer.state, plan

    @contextlib.contextmanager
    def _surveyed(self, files: Files) -> Iterator[Installer]:
        """Read the folder's state, and keep other instances from changing it during the block."""
        with file_errors(self.root / self.only):
            self.root.mkdir(parents=True, exist_ok=True)
            with open_tree(self.root) as tree, self._installation_lock.held(tree) as is_exclusive:
                is_shared = self._is_shared()
                state = survey(tree, self.only, files, is_shared=is_shared)
                has_moved, warnings = move_former_copies(tree, state)
                for name in sorted(warnings.keys() - self._unmovable):
                    log(f"warning: {warnings[name]}")
                self._unmovable = set(warnings)
                if has_moved:
                    state = survey(tree, self.only, files, is_shared=is_shared)
                installer = Installer(tree, state, is_exclusive=is_exclusive)
                installer.remove_abandoned()
                yield installer


def _plan(installer: Installer, files: Files) -> Plan:
    blocked = blocked_files(installer.state, files)
    installer.sample_defaults([name for name in files if name not in blocked])
    return Planner(installer.state, files).installation(blocked)
