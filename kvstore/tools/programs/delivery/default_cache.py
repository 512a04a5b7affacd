"""The cache that ``run`` keeps beside the delivered files, unless ``--cache`` names another.

The folder may be a web root, whose server runs as the same user. So the file's name ends in a
random part that is stored nowhere else, and only a process that can list the folder finds it.
"""

import hashlib
import os
import secrets
import stat
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from kvstore.client.settings.config_cache import DefaultCachePath, is_own
from kvstore.tools.programs.delivery.git_exclude import exclude_hidden_files
from kvstore.tools.programs.feed import log
from kvstore.tools.programs.files import hidden_sibling


class DefaultCache:
    """The default cache of one file, or of one instance in a folder.

    Args:
        stem: The cache's path without its random part.
    """

    def __init__(self, stem: Path) -> None:
        self._folder = Path(os.path.abspath(stem.parent))
        self._prefix = f"{stem.name}-"

    @staticmethod
    def of_file(path: Path) -> DefaultCache:
        """Return the cache of ``--file``."""
        target = Path(os.path.realpath(path)) if os.path.islink(path) else path
        return DefaultCache(hidden_sibling(target, "cache"))

    @staticmethod
    def of_folder(path: Path, layers: object) -> DefaultCache:
        """Return the cache of ``--dir``, which instances with different layers may share."""
        digest = hashlib.sha256(ascii(layers).encode()).hexdigest()[:8]
        return DefaultCache(path / f".kvstore-cache-{digest}")

    def choose(self) -> DefaultCachePath | None:
        """Return the path of the newest cache or of a new one, or None if Git could commit it."""
        if not exclude_hidden_files(Path(os.path.realpath(self._folder))):
            log(
                f"warning: cannot make Git ignore a cache in {self._folder}, so a start during an "
                "outage fails; name a file outside the repository with --cache, or pass --no-cache"
            )
            return None
        newest, *older = self._files() or [self._folder / (self._prefix + secrets.token_hex(8))]
        _delete(older)  # Instances that started simultaneously have each chosen a name.
        return DefaultCachePath(newest)

    def delete(self) -> None:
        """Delete the cache, which would otherwise keep old secrets and serve a later start."""
        _delete(self._files())

    def _files(self) -> list[Path]:
        """Return this user's caches, the newest first."""
        times: dict[Path, int] = {}
        with suppress(OSError), os.scandir(self._folder) as entries:
            for entry in (each for each in entries if each.name.startswith(self._prefix)):
                with suppress(OSError):
                    status = entry.stat(follow_symlinks=False)
                    if stat.S_ISREG(status.st_mode) and is_own(status):
                        times[Path(entry.path)] = status.st_mtime_ns
        return sorted(times, key=lambda path: (times[path], path), reverse=True)


def _delete(paths: Iterable[Path]) -> None:
    for path in paths:
        with suppress(OSError):
            path.unlink()
