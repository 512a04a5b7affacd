"""The steps of an upgrade, and what a check can find before one of them."""

import enum
from typing import NamedTuple


class Step(enum.StrEnum):
    """The upgrade of one kind of program or of the teams, or a rollback.

    ``PROGRAMS`` are ``run``, ``render`` and agents.
    """

    MEMBERS = enum.auto()
    GATEWAYS = enum.auto()
    BACKUPS = enum.auto()
    PROGRAMS = enum.auto()
    TEAMS = enum.auto()
    ROLLBACK = enum.auto()


class Affected(NamedTuple):
    """An item that a step would break.

    Attributes:
        subject: Distinguishes the items of one kind; empty if there can be only one.
        advice: How to fix it, without a final period.
        command: The shell command that does so, or empty if no command can.
        is_blocking: Whether ``--before`` fails until it is fixed or accepted.
    """

    subject: str
    problem: str
    advice: str
    command: str = ""
    is_blocking: bool = True


class Unchecked(NamedTuple):
    """An item that a step may break. Without a subject, it stands for any item of its kind."""

    subject: str
    reason: str


type Result = Affected | Unchecked


class Finding(NamedTuple):
    """A check's result, with the kind and the step that it checked."""

    kind: str
    step: Step
    result: Result

    @property
    def id(self) -> str:
        """``KIND:SUBJECT``, or only the kind."""
        return f"{self.kind}:{self.result.subject}" if self.result.subject else self.kind
