"""Checks of files that a running process has already loaded, and that its next start needs."""

import logging
import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from kvstore.errors import ConfigError
from kvstore.shared.runtime.fd_limits import is_caused_by_fd_limit

CHECK_SECONDS: Final = 10.0

FileCheck = Callable[[], object]
"""Loads files as a start does, and raises ``ConfigError`` if they are unusable. Blocks."""


class _PipeError(Exception):
    """The file is a pipe or a device, which cannot be read again."""


def rereadable(path: str) -> str:
    """Return the path for a check. A pipe, as in ``--config-file <(…)``, ends the check instead."""
    if Path(path).is_fifo() or Path(path).is_char_device():
        raise _PipeError
    return path


def reread(path: str) -> bytes:
    """Read a file for a check, unless it is a pipe."""
    return Path(rereadable(path)).read_bytes()


def nearest_existing(path: str) -> str:
    """Return a path if it exists, or else the directory in which creating it would begin."""
    absolute = Path(path).absolute()
    return str(next(each for each in (absolute, *absolute.parents) if os.path.exists(each)))


def check_writable(path: str, flag: str) -> None:
    """Raise ``ConfigError`` unless this user can write or create a flag's path."""
    existing = nearest_existing(path)
    if not os.access(existing, os.W_OK):
        raise ConfigError(
            f"{flag}: cannot write to {existing}; check its owner, its permissions, and that its "
            "file system is not read-only"
        )


def errors_of(checks: Sequence[FileCheck]) -> tuple[str, ...]:
    """Run the checks, and return their distinct errors. Blocks."""
    errors = []
    for check in checks:
        try:
            check()
        except _PipeError:
            continue
        except (ConfigError, OSError) as error:
            # A lack of descriptors says nothing about the file.
            if not is_caused_by_fd_limit(error):
                errors.append(str(error))
    return tuple(dict.fromkeys(errors))


def log_changes(log: logging.Logger, before: Sequence[str], errors: Sequence[str]) -> None:
    """Log each new error, and the end of all errors."""
    for error in errors:
        if error not in before:
            log.error("the next start would fail: %s", error)
    if before and not errors:
        log.info("the files that the next start needs are valid again")
