"""The conversion of a view to the files of ``--file`` or ``--dir``."""

import os
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Final

from kvstore.client.models import quote_key
from kvstore.client.settings.config_feed import ConfigView
from kvstore.documents.layers import Layer
from kvstore.documents.respelling import respelled
from kvstore.documents.type_markers import is_marker
from kvstore.tools.programs.delivery.folder import Folder
from kvstore.tools.programs.delivery.names import check_nesting, file_name
from kvstore.tools.programs.delivery.version import File, Files, KeyedFiles, Origin
from kvstore.tools.programs.document import document_of
from kvstore.tools.programs.feed import Rejected, log, merged_keys
from kvstore.types import FOLDER_FILES_MAX
from kvstore.util.quoting import command, some_of

FILES_MAX: Final = FOLDER_FILES_MAX
USE_DIR: Final = (
    "to deliver a file unchanged, store its folder with 'kvstore apply FOLDER' and use --dir"
)


class DocumentFile:
    """Converts views to one file with the merged document.

    Args:
        allowed: The protected variables that a file of variables may set.
    """

    def __init__(
        self, path: Path, prefixes: Sequence[bytes], format_name: str, allowed: Collection[str]
    ) -> None:
        self._path = path
        self._prefixes = prefixes
        self._format_name = format_name
        self._allowed = allowed
        self._warnings: list[str] = []
        """The warnings about the last view, which are not repeated for the next."""
        self.folder = Folder(path.parent, only=path.name)

    def convert(self, view: ConfigView) -> Files:
        """Return a view's file.

        Raises:
            Rejected: The keys form no valid document.
        """
        self._warn(view, merged_keys(view))
        content = document_of(view, self._prefixes, self._format_name, self._allowed, USE_DIR)
        return {self._path.name: File(content, is_secret=bool(view.secrets))}

    def _warn(self, view: ConfigView, keys: Collection[bytes]) -> None:
        warnings, name = [], self._path.name
        if os.fsencode(name) in keys:
            warnings.append(
                f"the key {name} becomes one property of the merged document in {self._path}; "
                "to write each key to its own file, use --dir instead of --file"
            )
        layers = [Layer.of(b"", *each) for each in view.contents()]
        if names := [*respelled(layer) for layer in layers]:
            warnings.append(
                f"{self._path} spells {some_of(names)} differently from the stored file, which "
                f"can change the meaning; {USE_DIR}"
            )
        for warning in warnings:
            if warning not in self._warnings:
                log(f"warning: {view.redact(warning)}")
        self._warnings = warnings


class KeyFiles:
    """Converts views to one file per key. A later layer replaces a whole file.

    Args:
        reserved: The files that ``run`` itself uses.
    """

    def __init__(self, path: Path, prefixes: Sequence[bytes], reserved: Collection[str]) -> None:
        self._path = path
        self._prefixes = prefixes
        self._reserved = reserved
        self.folder = Folder(path)

    def convert(self, view: ConfigView) -> Files:
        """Return a view's files.

        Raises:
            Rejected: The view has no keys or too many, or one of them must not be written.
        """
        keys = {key: value for key, value in merged_keys(view).items() if not is_marker(key, value)}
        if not keys:
            raise _no_keys(self._path, self._prefixes, exists=any(self._path.glob("[!.]*")))
        if len(keys) > FILES_MAX:
            raise Rejected(
                f"{len(keys):,} keys exceed the limit of {FILES_MAX:,} files for --dir; "
                "use a narrower --prefix"
            )
        self.folder.follow_links()
        reserved = [os.path.realpath(each) for each in self._reserved]
        origin = self._origin(view, keys)
        files: dict[str, File] = {}
        for key, value in keys.items():
            name = file_name(key, self.folder.root, reserved)
            # An override of a secret file is as private as that file.
            is_secret = any(prefix + key in view.secrets for prefix in self._prefixes)
            same = files.get(name, File(value))
            if same.content != value:
                raise Rejected(
                    f"a link makes key {quote_key(key)} and another key the same file, {name}; "
                    "remove the link, or give them the same value"
                )
            is_link = os.path.islink(self.folder.root / key.decode())
            files[name] = File(
                value,
                is_secret=is_secret or same.is_secret,
                prefix=same.prefix if same.has_own_key else origin.keys[key.decode()],
                has_own_key=same.has_own_key or not is_link,
            )
        check_nesting(files)
        version = KeyedFiles(files, origin)
        self.folder.check(version)
        return version

    def _origin(self, view: ConfigView, keys: Collection[bytes]) -> Origin:
        prefixes = tuple(each.decode() for each in self._prefixes)
        first_layers: dict[str, str] = {}
        for prefix, layer in zip(prefixes, view.layers, strict=False):
            for key in layer:
                if key in keys:
                    first_layers.setdefault(key.decode(errors="replace"), prefix)
        return Origin(view, prefixes, first_layers)


def _no_keys(path: Path, prefixes: Sequence[bytes], *, exists: bool) -> Rejected:
    source = command(str(path)) if exists else "PATH"
    prefix = command(prefixes[-1])
    return Rejected(
        f"there are no keys to write to {path}; check --prefix, or store the configuration "
        f"first with: kvstore apply {source} --prefix {prefix}"
    )
