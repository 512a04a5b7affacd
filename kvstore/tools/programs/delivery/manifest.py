"""The record of the files that ``run`` maintains in a folder. See docs/internals/formats.md."""

import hashlib

import msgspec

from kvstore.tools.programs.delivery.names import is_relative_name
from kvstore.tools.programs.delivery.version import File
from kvstore.tools.programs.permissions import DiskFile, Mode, Permissions, secret_mode


class Entry(msgspec.Struct, frozen=True, omit_defaults=True):
    """The record of one file.

    During a replacement, ``digests`` and ``modes`` have the new value and then the old one, so
    ``run`` recognizes its file wherever it is killed. Any other content or mode is the user's.

    Attributes:
        digests: The hash of the content that ``run`` last delivered.
        modes: The mode that it last left.
        open_mode: The mode for content without secrets.
        is_users_mode: Whether the user chose ``open_mode``, and not the umask.
        is_written: False while the file is the user's own, with the same content as its key.
        prefix: The first layer that has the key. None for ``--file``, and in version 0.10.0.
        cluster_id: The cluster that has the key.
        revision: The earliest revision at which ``run`` saw the key committed, or 0.
        is_adopted: Whether the user's file equaled the key then.
        original: The hash of the copy of the user's file.
        former: The hash of the key's previous value, if the key then changed to match an upgraded
            executable. A rollback to that value leaves the file too.
    """

    digests: tuple[str, ...]
    modes: tuple[int, ...]
    open_mode: Mode
    is_users_mode: bool = False
    is_written: bool = False
    prefix: str | None = None
    cluster_id: int = 0
    revision: int = 0
    is_adopted: bool = False
    original: str = ""
    former: str = ""

    @property
    def secret_mode(self) -> int:
        """The mode for content with secrets."""
        return secret_mode(self.open_mode, is_chosen=self.is_users_mode)

    def mode_for(self, file: File) -> int:
        """Return the mode that a version of the file gets."""
        return self.secret_mode if file.is_secret else self.open_mode

    def has_had_key(self, digest: str) -> bool:
        """Return whether a key's value is not new, so that it asks for no change."""
        return digest in (*self.digests, self.former)

    def recognizes(self, file: DiskFile | None) -> bool:
        """Return whether a file has the recorded content, and so has not been edited."""
        return file is not None and file.is_readable and digest_of(file.content) in self.digests

    def with_mode_of(self, file: DiskFile) -> Entry:
        """Return the entry with a mode that the user has set since, if any."""
        if file.mode in self.modes:
            return self
        return msgspec.structs.replace(self, open_mode=file.mode, is_users_mode=True)

    def disowned(self) -> Entry:
        """Return the entry with only its modes, so that the content counts as the user's."""
        return Entry((), self.modes, self.open_mode, self.is_users_mode)


class Removed(msgspec.Struct, frozen=True):
    """The record of a file that ``run`` has removed, with which a rollback restores it."""

    entry: Entry
    permissions: Permissions


class Manifest(msgspec.Struct, frozen=True, omit_defaults=True):
    """The records of a folder, by relative path. Those of 0.10.0 lack some fields.

    Attributes:
        folders: The subfolders that ``run`` has created.
        keys: The prefix of each committed key, and then of each deleted one whose path is still
            occupied, the latest first.
        removed: The removed files, the latest last.
        removed_folders: The permissions of the removed subfolders.
        pending: Other subfolders that may have temporary files.
    """

    files: dict[str, Entry] = {}
    folders: list[str] = []
    keys: dict[str, str] = {}
    removed: dict[str, Removed] = {}
    removed_folders: dict[str, Permissions] = {}
    pending: list[str] = []


def digest_of(content: bytes) -> str:
    """Return the hash by which a manifest recognizes content."""
    return hashlib.sha256(content).hexdigest()


def encode_manifest(manifest: Manifest) -> bytes:
    """Return the content of a manifest's file."""
    return msgspec.json.encode(manifest) + b"\n"


def decode_manifest(content: bytes, only: str) -> Manifest:
    """Decode the manifest of a folder, or that of its ``only`` file.

    Raises:
        ValueError: It is corrupt, or names a path outside the folder.
    """
    manifest = msgspec.json.decode(content, type=Manifest)
    if only:
        return Manifest({name: each for name, each in manifest.files.items() if name == only})
    for names in msgspec.structs.astuple(manifest):
        if not all(map(is_relative_name, names)):
            raise ValueError("it names a path outside the folder")
    return manifest
