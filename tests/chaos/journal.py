"""Unbuffered per-process journals that survive when the process is killed."""

import itertools
import os
from pathlib import Path
from typing import Any

import msgspec


class Journal:
    """A process's journal. Each line is one system call, so no lock is needed."""

    def __init__(self, directory: str, name: str) -> None:
        path = Path(directory, f"{name}.journal")
        self._file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        self._numbers = itertools.count(1)

    def number(self) -> int:
        """Return a number that is unique within this process."""
        return next(self._numbers)

    def write(self, line: object) -> None:
        """Append a record."""
        os.write(self._file, msgspec.json.encode(line) + b"\n")


def read(directory: Path, kind: Any) -> list[Any]:
    """Read the records of all journals, ignoring a partial line from a killed process."""
    decoder = msgspec.json.Decoder(kind)
    journals = [path.read_bytes().split(b"\n")[:-1] for path in directory.glob("*.journal")]
    return [decoder.decode(line) for lines in journals for line in lines]
