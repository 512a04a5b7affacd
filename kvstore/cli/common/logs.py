"""Log formatting: one line per record, as text or JSON."""

import logging
import sys
import time
from typing import Final, TextIO

import msgspec

from kvstore.shared.runtime.log_levels import name_of, set_log_level
from kvstore.shared.runtime.queued_stderr import queue_stderr

_ESCAPES: Final = {
    code: f"\\x{code:02x}" for code in (*range(32), *range(127, 160)) if chr(code) != "\t"
}
"""Escapes for control characters, so that logged client input cannot forge lines or colors."""


def set_up(level: str, form: str, stream: TextIO) -> None:
    """Send all records of ``level`` and above to ``stream``, as ``text`` or ``json``.

    Standard error gets a queue, so that a stalled reader cannot block the process.
    """
    if stream is sys.stderr:
        queue_stderr()
        stream = sys.stderr
    handler = logging.StreamHandler(stream)
    handler.setFormatter(JsonFormatter() if form == "json" else TextFormatter())
    root = logging.getLogger()
    root.handlers[:] = [handler]
    set_log_level(level)


def _timestamp(record: logging.LogRecord) -> str:
    seconds = time.gmtime(record.created)
    return f"{time.strftime('%Y-%m-%dT%H:%M:%S', seconds)}.{int(record.msecs):03d}Z"


class TextFormatter(logging.Formatter):
    """Formats ``2026-01-31T12:00:00.000Z info kvstore.server: message``, then any traceback."""

    def format(self, record: logging.LogRecord) -> str:
        """Format a record as text."""
        level = name_of(record.levelno)
        message = record.getMessage().translate(_ESCAPES)
        line = f"{_timestamp(record)} {level} {record.name}: {message}"
        if record.exc_info:
            stack = self.formatException(record.exc_info)
            line += "".join(f"\n    {part.translate(_ESCAPES)}" for part in stack.splitlines())
        return line


class JsonFormatter(logging.Formatter):
    """Formats one JSON object per line: ``ts``, ``level``, ``logger``, ``msg`` and any
    ``stack``.
    """

    def format(self, record: logging.LogRecord) -> str:
        """Format a record as JSON."""
        entry = {
            "ts": _timestamp(record),
            "level": name_of(record.levelno),
            "logger": record.name,
            "msg": record.getMessage(),
        }
        if record.exc_info:
            entry["stack"] = self.formatException(record.exc_info)
        # The encoder rejects lone surrogates, which come from file names that are not UTF-8.
        clean = {
            key: text.encode(errors="backslashreplace").decode() for key, text in entry.items()
        }
        return msgspec.json.encode(clean).decode()
