"""The errors of document writes that REST reports with their own status or fields."""

from kvstore.changes.errors import ChangeConflictError
from kvstore.errors import Code, KvError


class InvalidBodyError(KvError):
    """A document cannot be parsed or stored. ``line`` is 0 if it is unknown."""

    def __init__(self, problem: str, line: int = 0) -> None:
        super().__init__(Code.INVALID_ARGUMENT, f"line {line}: {problem}" if line else problem)
        self.line = line


class DocumentConflictError(ChangeConflictError):
    """The stored keys do not form the requested document."""
