"""The errors of document writes that REST reports with their own status or fields."""

from kvstore.changes.errors import ChangeConflictError
from kvstore.errors import ErrorKind, KvError


class InvalidBodyError(KvError):
    """A document cannot be parsed or stored. ``line`` is 0 if it is unknown."""

    def __init__(self, problem: str, line: int = 0) -> None:
        kind = ErrorKind.INVALID_SOURCE
        message = f"line {line}: {problem}" if line else problem
        super().__init__(kind.code, message, kind=kind.label)
        self.line = line


class DocumentConflictError(ChangeConflictError):
    """The stored keys do not form the requested document."""

    def __init__(self, problem: str) -> None:
        super().__init__(problem, ErrorKind.NOT_A_DOCUMENT)
