"""The errors of document writes that REST reports with their own status or fields."""

from collections.abc import Mapping, Sequence

from kvstore.errors import Code, KvError
from kvstore.shared.policy.checker import ViolationError
from kvstore.types import Violation


class InvalidBodyError(KvError):
    """A document cannot be parsed or stored. ``line`` is 0 if it is unknown."""

    def __init__(self, problem: str, line: int = 0) -> None:
        super().__init__(Code.INVALID_ARGUMENT, f"line {line}: {problem}" if line else problem)
        self.line = line


class BodyViolationError(ViolationError):
    """A document violates a policy. ``lines`` has the line of each of its keys."""

    def __init__(
        self, violations: Sequence[Violation], lines: Mapping[bytes, int], advice: str = ""
    ) -> None:
        super().__init__(violations, advice=f"; {advice}" if advice else "")
        self.lines = lines


class DocumentConflictError(KvError):
    """The stored keys or a rollout prevent the request."""

    def __init__(self, problem: str) -> None:
        super().__init__(Code.FAILED_PRECONDITION, problem)


class StaleDocumentError(KvError):
    """The stored document does not have the entity tag that the request requires."""

    def __init__(self, state: str) -> None:
        super().__init__(Code.FAILED_PRECONDITION, f"precondition failed: {state}")
