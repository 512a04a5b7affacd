"""The file through which ``kvstore run --file`` configures its command."""

from __future__ import annotations

import contextlib
import os
import shlex
import stat
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from kvstore.client.recipes.config_feed import ConfigView
from kvstore.shared.runtime.portable import try_lock
from kvstore.tools.programs.document import document_of
from kvstore.tools.programs.feed import Rejected, log, merged_keys
from kvstore.tools.programs.files import file_errors, replace_file


@dataclass(frozen=True)
class ConfigFile:
    """One version of the file. Versions are equal if the command reads the same bytes from them."""

    path: Path
    content: bytes = field(repr=False)
    has_secrets: bool = field(default=False, compare=False)

    @classmethod
    def of(
        cls, view: ConfigView, *, path: Path, prefixes: Sequence[bytes], format_name: str
    ) -> ConfigFile:
        """Return the version that holds a view's document.

        Raises:
            Rejected: The view has no keys, or they form no valid document.
        """
        if not merged_keys(view):
            # Otherwise a mistyped prefix would erase the program's existing configuration.
            prefix = shlex.quote(os.fsdecode(prefixes[-1]))
            raise Rejected(
                f"there are no keys to write to {path}; check --prefix, or store an empty "
                f"document with: kvstore put {prefix} '{{}}'"
            )
        return cls(path, document_of(view, prefixes, format_name), bool(view.secrets))

    def install(self) -> None:
        """Replace the file, unless it has this content. With secrets, only its owner may read it.

        Raises:
            Rejected: The file cannot be written.
        """
        path = Path(os.path.realpath(self.path))
        with file_errors(path):
            if not path.exists():
                path.parent.mkdir(parents=True, exist_ok=True)
            elif not path.is_file():
                raise Rejected(f"{path} is not a regular file; name a file with --file")
            else:
                # The replacement inherits this mode, so a secret is never readable by others.
                mode = stat.S_IMODE(path.stat().st_mode)
                if self.has_secrets and mode & ~stat.S_IRWXU:
                    path.chmod(mode & stat.S_IRWXU)
                if path.read_bytes() == self.content:
                    return
        replace_file(path, self.content, is_private=self.has_secrets)


@contextlib.contextmanager
def claim_file(path: Path) -> Iterator[None]:
    """Mark a file as this instance's for the block, or warn if another instance has done so."""
    target = Path(os.path.realpath(path))
    with contextlib.ExitStack() as stack:
        # `install` explains an unusable folder, and some file systems have no locks.
        with contextlib.suppress(OSError):
            target.parent.mkdir(parents=True, exist_ok=True)
            # The file itself is replaced, and would lose its lock.
            lock = os.open(target.parent / f".{target.name}.lock", os.O_RDWR | os.O_CREAT, 0o600)
            stack.callback(os.close, lock)
            if not try_lock(lock):
                log(
                    f"warning: another 'kvstore run' also writes {path}, so a canary's values can "
                    "reach both programs; give each instance its own --file"
                )
        yield
