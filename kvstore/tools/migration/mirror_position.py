"""The position of a mirror, saved so that a restart replays the changes that it missed.

Each pair of prefixes at a destination has a folder, with one file for each source cluster.
"""

import hashlib
import math
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from kvstore.atomic_file import replace_file
from kvstore.errors import ConfigError
from kvstore.shared.runtime.state_directory import state_directory

SAVE_SECONDS: Final = 1.0
"""The shortest interval between two saves. An older position only repeats changes."""


class Position(msgspec.Struct, frozen=True):
    """How far a mirror has come.

    Attributes:
        source_id: The source's cluster ID.
        source_urls: Its endpoints, which identify a source that a restore gave another ID.
        next_revision: The first source revision that may not be at the destination.
        destination_revision: The revision of the last write, or 0 during a copy of all keys.
    """

    source_id: int
    source_urls: tuple[str, ...]
    next_revision: int
    destination_revision: int


class PositionFile:
    """The saved position of one mirror."""

    def __init__(
        self,
        source_id: int,
        source_urls: Sequence[str],
        destination_id: int,
        prefixes: tuple[bytes, bytes],
    ) -> None:
        name = hashlib.sha256(msgspec.msgpack.encode((destination_id, prefixes))).hexdigest()[:16]
        self.path = state_directory() / f"mirror-{name}" / f"{source_id:x}.json"
        self.source_id = source_id
        self._source_urls = tuple(source_urls)
        self._saved: Position | None = None
        self._saved_at = -math.inf

    def load(self) -> tuple[Path, Position] | None:
        """Return this source's file and position, or else those of a former one at its endpoints.

        Raises:
            ConfigError: A file is unreadable.
        """
        for path in sorted(self.path.parent.glob("*.json"), key=lambda each: each != self.path):
            try:
                position = msgspec.json.decode(path.read_bytes(), type=Position)
            except (OSError, ValueError, msgspec.DecodeError) as error:
                raise ConfigError(
                    f"cannot read the mirror's position in {path}: {error}; delete that file, and "
                    "copy all keys again with --prune"
                ) from error
            if path == self.path or set(position.source_urls) & set(self._source_urls):
                return path, position
        return None

    def save(self, next_revision: int, destination_revision: int, *, immediately: bool) -> None:
        """Save a position, unless it can wait and the last one is recent or the same.

        Raises:
            ConfigError: The file cannot be written.
        """
        position = Position(self.source_id, self._source_urls, next_revision, destination_revision)
        is_recent = time.monotonic() - self._saved_at < SAVE_SECONDS
        if not immediately and (is_recent or position == self._saved):
            return
        try:
            self.path.parent.mkdir(parents=True, exist_ok=True)
            replace_file(self.path, msgspec.json.encode(position))
        except OSError as error:
            raise ConfigError(
                f"cannot save the mirror's position in {self.path.parent}: {error.strerror}; set "
                "XDG_STATE_HOME to a writable directory that outlasts a restart"
            ) from error
        self._saved, self._saved_at = position, time.monotonic()
