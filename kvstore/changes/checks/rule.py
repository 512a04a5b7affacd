"""The columns of ``table.py``."""

import enum
from typing import NamedTuple

from kvstore.changes.checks.check import Check
from kvstore.errors import ErrorKind


class Level(enum.Enum):
    """The effect of a finding on its change."""

    ADVISES = enum.auto()
    REJECTS = enum.auto()
    """The remaining checks still run, so that the rejected plan is shown with all its notices."""
    ENDS = enum.auto()
    """It rejects the change before any other finding does, and the remaining checks do not run."""


class Override(enum.Enum):
    """The field of the request with which the caller accepts a finding."""

    FORCE = enum.auto()
    UNMASK = enum.auto()


class Unfinished(enum.Enum):
    """The outcome of a check that cannot finish."""

    WARN = enum.auto()
    OBJECT = enum.auto()
    """If it exceeds a limit, that is a finding of the rule's kind. Any other error fails."""
    RETRY = enum.auto()
    """If it runs out of time, the error is retryable, and ``force`` makes it a warning, so that a
    repair works under load. Any other error fails.
    """
    FAIL = enum.auto()


class Wording(NamedTuple):
    """How the findings of one kind become an error.

    Attributes:
        template: Its fields are ``first`` and ``all`` for the findings' texts, ``keys``, ``more``,
            and the change's ``prefix``.
        more: The field ``more`` for several findings. Its own fields are ``count`` and ``others``.
        shown: The findings that are also shown as notices.
        override: Joins the text to the advice on how to accept the findings, if there is a way.
    """

    template: str
    more: str = ""
    shown: slice = slice(0)
    override: str = "; to write it anyway, "


class Rule(NamedTuple):
    """The meaning of one kind of finding.

    Attributes:
        kind: One of ``NoticeKind``.
        check: The check that yields it.
        error: The kind of the rejection, unless it varies.
        wording: The text of the rejection. An ``ErrorFinding`` has its own, and is never a notice.
        is_correctable: Whether another edit of the same text can get past the rejection.
    """

    kind: str
    check: Check
    level: Level
    override: Override | None
    unfinished: Unfinished
    error: ErrorKind | None = None
    wording: Wording | None = None
    is_correctable: bool = False
