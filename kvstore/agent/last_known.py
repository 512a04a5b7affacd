"""Problems that a restart must keep, because the agent cannot look them up during an outage."""

import asyncio
import logging
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from kvstore.atomic_file import replace_file
from kvstore.types.service_health import READY, UNCHECKED

log: Final = logging.getLogger("kvstore.agent")

STATUSES_MAX: Final = 100_000
SAVED_STATUSES_MAX: Final = 1_000
"""The file has the instances that most recently stopped being ready."""


class _Saved(msgspec.Struct):
    is_outage: bool = False
    unready: dict[bytes, str] = {}


class LastKnown:
    """Whether there is an outage, and the status of each instance that gateways check.

    Problems are saved in the background whenever they change, so they also outlast a kill.

    Args:
        path: The file, or None to save nothing.
    """

    def __init__(self, path: Path | None = None) -> None:
        self._path = path
        self._saved = _Saved() if path is None else _load(path)
        self._statuses = dict(self._saved.unready)
        self._has_changed = False
        self._saving: asyncio.Task[None] | None = None

    async def close(self) -> None:
        """Finish saving."""
        if self._saving is not None:
            await self._saving

    @property
    def is_outage(self) -> bool:
        """Whether no member served the last request."""
        return self._saved.is_outage

    def note_outage(self, *, is_outage: bool) -> None:
        """Record the start or the end of an outage."""
        self._saved.is_outage = is_outage
        self._save_soon()

    def status(self, key: bytes) -> str:
        """Return an instance's last known status, for a read without a quorum."""
        return self._statuses.get(key, UNCHECKED)

    def note_statuses(self, statuses: Mapping[bytes, str]) -> None:
        """Record the current statuses of some instances, by their keys."""
        unready = self._saved.unready
        if len(self._statuses) > STATUSES_MAX:
            self._statuses = dict(unready)
        for key, status in statuses.items():
            if self._statuses.get(key) == status:
                continue
            self._statuses[key] = status
            if unready.pop(key, None):
                self._save_soon()
            if status not in READY:
                unready[key] = status
                if len(unready) > SAVED_STATUSES_MAX:
                    del unready[next(iter(unready))]
                self._save_soon()

    def _save_soon(self) -> None:
        self._has_changed = True
        if self._path is not None and (self._saving is None or self._saving.done()):
            self._saving = asyncio.create_task(self._save(self._path))

    async def _save(self, path: Path) -> None:
        while self._has_changed:
            self._has_changed = False
            try:
                await asyncio.to_thread(replace_file, path, msgspec.json.encode(self._saved))
            except OSError as error:
                log.warning("cannot write %s: %s", path, error.strerror)


def _load(path: Path) -> _Saved:
    try:
        return msgspec.json.decode(path.read_bytes(), type=_Saved)
    except FileNotFoundError:
        return _Saved()
    except (OSError, ValueError, msgspec.DecodeError) as error:
        log.warning("ignoring %s: %s", path, error)
        return _Saved()
