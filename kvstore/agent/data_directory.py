"""The files that carry an agent's state across a restart. See docs/internals/formats.md."""

import logging
from pathlib import Path
from typing import Final, Literal

import msgspec

from kvstore.agent.config_url.copies import Copies
from kvstore.agent.definitions import CheckDefinition, CheckStatus, ServiceDefinition
from kvstore.agent.indexes import Results, digest
from kvstore.agent.last_known import LastKnown
from kvstore.atomic_file import replace_file
from kvstore.errors import ConfigError
from wal.durability import sync_directory
from wal.errors import LockedError
from wal.lock import OsLock

log: Final = logging.getLogger("kvstore.agent")

_ADDRESS: Final = "address"


class SavedCheck(msgspec.Struct):
    """A check and its last result."""

    definition: CheckDefinition
    status: CheckStatus
    output: str = ""


class SavedService(msgspec.Struct):
    """A registration, with the token that maintains it."""

    format: Literal[1]
    service: ServiceDefinition
    checks: list[SavedCheck]
    token: str
    lease: int
    node: str = ""
    is_drained: bool = False
    rejection: str | msgspec.UnsetType = msgspec.UNSET


def last_address(path: Path) -> str | None:
    """Return the address that the agent last advertised with this data directory, if any."""
    try:
        return (path / _ADDRESS).read_text()
    except OSError, ValueError:
        return None


class DataDirectory:
    """A locked directory that only its owner can read, because it contains tokens.

    Raises:
        ConfigError: The directory is unusable or in use.
    """

    def __init__(self, path: Path) -> None:
        self._root = path
        self._services = path / "services"
        self._indexes = path / "indexes.json"
        try:
            path.mkdir(0o700, parents=True, exist_ok=True)
            self._services.mkdir(0o700, exist_ok=True)
            self._services.chmod(0o700)
            self._lock = OsLock(str(path))
        except LockedError:
            raise ConfigError(f"another agent is using {path}; set another --data-dir") from None
        except OSError as error:
            raise ConfigError(f"cannot use --data-dir {path}: {error.strerror}") from None

    def close(self) -> None:
        """Unlock the directory."""
        self._lock.release()

    def open_copies(self, *, is_enabled: bool) -> Copies | None:
        """Return the copies of configuration documents, or delete them if they are disabled.

        Raises:
            ConfigError: Their directory is unusable.
        """
        path = self._root / "copies"
        try:
            copies = Copies(path)
            if not is_enabled:
                copies.clear()
        except OSError as error:
            raise ConfigError(f"cannot use {path}: {error.strerror}") from None
        return copies if is_enabled else None

    def open_last_known(self) -> LastKnown:
        """Return the problems that the last run knew of."""
        return LastKnown(self._root / "last-known.json")

    def save_address(self, address: str) -> None:
        """Save the advertised address, for ``last_address``."""
        try:
            if address != last_address(self._root):
                replace_file(self._root / _ADDRESS, address.encode())
        except OSError as error:
            log.warning("cannot write %s: %s", self._root / _ADDRESS, error.strerror)

    def services(self) -> list[SavedService]:
        """Return the saved registrations. Unreadable files are reported and skipped."""
        services = []
        for path in sorted(self._services.glob("*.json")):
            try:
                services.append(msgspec.json.decode(path.read_bytes(), type=SavedService))
            except (OSError, ValueError, msgspec.DecodeError) as error:
                log.warning("cannot restore %s: %s; register its service again", path, error)
        return services

    def save(self, saved: SavedService) -> None:
        """Save a registration durably."""
        replace_file(self._path(saved.service.ID), msgspec.json.encode(saved))

    def remove(self, service_id: str) -> None:
        """Remove a registration durably."""
        self._path(service_id).unlink(missing_ok=True)
        sync_directory(self._services)

    def _path(self, service_id: str) -> Path:
        return self._services / f"{digest(service_id.encode()).hex()}.json"

    def take_indexes(self) -> Results:
        """Return and delete the indexes of the last run, which would be outdated after a crash."""
        try:
            content = self._indexes.read_bytes()
            self._indexes.unlink()
            sync_directory(self._indexes.parent)
            return msgspec.json.decode(content, type=Results)
        except FileNotFoundError:
            return {}
        except (OSError, ValueError, msgspec.DecodeError) as error:
            log.warning("ignoring %s: %s", self._indexes, error)
            return {}

    def save_indexes(self, results: Results) -> None:
        """Save the indexes at shutdown, so that a restart does not make clients reload."""
        try:
            replace_file(self._indexes, msgspec.json.encode(results))
        except OSError as error:
            log.warning("cannot write %s: %s", self._indexes, error.strerror)
