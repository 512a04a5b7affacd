"""JSON Lines logs, written to standard output or to a file that may be rotated."""

import logging
import os
import re
import select
import stat
from abc import abstractmethod
from collections.abc import Sequence
from functools import lru_cache
from pathlib import Path
from time import gmtime, strftime
from typing import Final

import msgspec

from kvstore.errors import ConfigError
from kvstore.shared.runtime.batch_worker import BatchWorker
from kvstore.shared.runtime.throttled_log import ThrottledLog

STANDARD_OUTPUT: Final = "-"

_WAITING_MAX: Final = 65_536
_BATCH_MAX: Final = 1_024
BATCH_SECONDS: Final = 0.2
"""How long the first line of a batch waits for others."""
_STUCK_SECONDS: Final = 5.0

# POSIX guarantees atomic pipe writes only up to this size, and several processes may share the
# pipe.
_PIPE_BYTES: Final = 4_096
_FILE_BYTES: Final = 1 << 20

# Characters that some programs treat as a newline, a terminal control or a change of text
# direction.
_CONTROLS: Final = re.compile("[\x7f-\x9f\u061c\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff]")

_log: Final = logging.getLogger("kvstore.line_log")
_encoder: Final = msgspec.json.Encoder()


@lru_cache(maxsize=1_024)
def timestamp(milliseconds: int) -> str:
    """Format a Unix time as RFC 3339. Cached, because under load many lines share a millisecond."""
    seconds, rest = divmod(milliseconds, 1_000)
    return strftime(f"%Y-%m-%dT%H:%M:%S.{rest:03}Z", gmtime(seconds))


def encode(lines: Sequence[msgspec.Struct]) -> bytes:
    """Encode records as JSON Lines, escaping control characters so that each stays on one line."""
    data = _encoder.encode_lines(lines)
    if data.isascii() and b"\x7f" not in data:
        return data
    return _CONTROLS.sub(lambda match: f"\\u{ord(match[0]):04x}", data.decode()).encode()


class JsonLog[Item](BatchWorker[Item]):
    """Writes one JSON line per item.

    Args:
        name: The log's name in error messages, such as "access log".
        target: A path, or ``-`` for standard output. The file is reopened when it is moved or
            deleted, so rotation needs no signal.
        batch_seconds: How long the first line of a batch waits for others.

    Raises:
        ConfigError: The file cannot be written.
    """

    def __init__(self, name: str, target: str, batch_seconds: float) -> None:
        self._log_name = name
        self._path = None if target == STANDARD_OUTPUT else Path(target)
        self._is_failing = False
        self._warnings = ThrottledLog(_log)
        self._file = 1
        if self._path is not None:
            try:
                self._file = _open(self._path)
            except OSError as error:
                raise ConfigError(
                    f"Cannot write the {name} {target}: {error.strerror}. "
                    f"Use another file, or {STANDARD_OUTPUT} for standard output"
                ) from error
        super().__init__(
            name.replace(" ", "-"),
            waiting_max=_WAITING_MAX,
            batch_max=_BATCH_MAX,
            batch_seconds=batch_seconds,
        )

    def close(self, seconds: float) -> None:
        """Flush the queue for at most ``seconds``, and report the lines that remain. Blocks."""
        before = self.dropped
        super().close(seconds)
        if lost := self.dropped - before:
            _log.error("The %s lost %d lines at shutdown", self._log_name, lost)

    def _on_overflow(self) -> None:
        message = f"The {self._log_name} is dropping lines: its reader or disk is too slow"
        self._warnings.warn("overflow", message)

    @abstractmethod
    def _lines(self, batch: list[Item]) -> Sequence[msgspec.Struct]:
        """Convert a batch to log records on the worker thread."""

    def _handle(self, batch: list[Item]) -> int:
        data = encode(self._lines(batch))
        if self._is_failing:
            # A full disk may have truncated the last line.
            data = b"\n" + data
        try:
            if self._path is not None:
                self._reopen_if_rotated(self._path)
            write_lines(self._file, data)
        except OSError as error:
            if not self._is_failing:
                self._is_failing = True
                _log.warning("The %s is dropping lines: %s", self._log_name, error)
            return len(batch)
        if self._is_failing:
            self._is_failing = False
            _log.warning("The %s is writable again", self._log_name)
        return 0

    def _reopen_if_rotated(self, path: Path) -> None:
        try:
            is_same = os.path.samestat(path.stat(), os.fstat(self._file))
        except FileNotFoundError:
            is_same = False
        if not is_same:
            opened = _open(path)
            os.close(self._file)
            self._file = opened

    def _release(self) -> None:
        if self._path is not None:
            os.close(self._file)


def _open(path: Path) -> int:
    # Workers share the file; without O_APPEND they would overwrite each other's lines.
    return os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o640)


def write_lines(file: int, data: bytes) -> None:
    """Write whole lines, so that output from several processes does not interleave."""
    is_file = stat.S_ISREG(os.fstat(file).st_mode)
    size = _FILE_BYTES if is_file else _PIPE_BYTES
    start = 0
    while start < len(data):
        end = start + size
        if end < len(data):
            # A line that is longer than a chunk is written alone.
            end = data.rfind(b"\n", start, end) + 1 or data.find(b"\n", end) + 1 or len(data)
        rest = memoryview(data)[start:end]
        while rest:
            try:
                rest = rest[os.write(file, rest) :]
            except BlockingIOError:
                if not select.select([], [file], [], _STUCK_SECONDS)[1]:
                    raise
        start = end
