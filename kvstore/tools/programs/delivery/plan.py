"""The state of a folder, and the plan that leads from it to another version."""

from dataclasses import dataclass, field
from pathlib import Path

from kvstore.tools.programs.delivery.manifest import Manifest
from kvstore.tools.programs.delivery.names import folders_of, original_name
from kvstore.tools.programs.permissions import DiskFile, Permissions, User


@dataclass
class FolderState:
    """The part of a folder that an installation depends on, by relative path.

    Attributes:
        only: The one file of ``--file``, or empty for ``--dir``.
        user: The user of this process.
        is_shared: Whether another ``run`` may be using the folder.
        author: The user who may have written the manifest, unless that is ``user`` or root.
        owners: The owners of the manifest, the folder and its files, in that order.
        files: The regular files that the manifest or the version names, and their copies.
        folders: Their existing folders. The empty name is the folder itself.
        occupied: The manifest's keys whose paths have a file or a link.
        defaults: The permissions of a new file, for the folders that will get one.
    """

    root: Path
    only: str
    user: User
    is_shared: bool = False
    manifest: Manifest = field(default_factory=Manifest)
    author: User | None = None
    owners: list[User] = field(default_factory=list)
    files: dict[str, DiskFile] = field(default_factory=dict)
    folders: dict[str, Permissions] = field(default_factory=dict)
    occupied: set[str] = field(default_factory=set)
    defaults: dict[str, Permissions] = field(default_factory=dict)

    def nearest_folder(self, name: str) -> str:
        """Return the innermost existing folder of a path."""
        return next((each for each in reversed(folders_of(name)) if each in self.folders), "")


@dataclass
class Plan:
    """The steps of an installation, in their order.

    Attributes:
        copies: The hidden copies to make before any file changes.
        during: A manifest that is valid before, between and after the next steps.
        removals: The files to remove.
        old_folders: The folders to remove if they are empty, the innermost first.
        new_folders: The folders to create, each with its permissions if it had some before.
        writes: The files to create or replace.
        needs_owner: Those of them that must not be written with another owner or group.
        modes: The files of which only the mode changes.
        discards: The hidden copies that are no longer needed.
        after: The final manifest.
        messages: The lines to log.
        staying: The files that have no key in this version but stay, each with the reason.
        blocked: The files that have a key but are not written, each with its obstacle.
    """

    copies: dict[str, DiskFile] = field(default_factory=dict)
    during: Manifest = field(default_factory=Manifest)
    removals: list[str] = field(default_factory=list)
    old_folders: list[str] = field(default_factory=list)
    new_folders: dict[str, Permissions | None] = field(default_factory=dict)
    writes: dict[str, DiskFile] = field(default_factory=dict)
    needs_owner: set[str] = field(default_factory=set)
    modes: dict[str, DiskFile] = field(default_factory=dict)
    discards: list[str] = field(default_factory=list)
    after: Manifest = field(default_factory=Manifest)
    messages: list[str] = field(default_factory=list)
    staying: dict[str, str] = field(default_factory=dict)
    blocked: dict[str, str] = field(default_factory=dict)

    def inverse(self, state: FolderState) -> Plan:
        """Return the plan that leads back to the state for which this one was made."""
        old = state.files
        originals = map(original_name, self.writes)
        return Plan(
            copies={name: old[name] for name in self.discards},
            during=self.during,
            removals=[name for name in self.writes if name not in old],
            old_folders=sorted(self.new_folders, reverse=True),
            new_folders={name: state.folders[name] for name in sorted(self.old_folders)},
            writes={name: old[name] for name in (*self.writes, *self.removals) if name in old},
            modes={name: old[name] for name in self.modes},
            discards=[name for name in originals if name in self.copies and name not in old],
            after=state.manifest,
        )
