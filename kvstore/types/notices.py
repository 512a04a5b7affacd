"""Warnings and notes about a change."""

from typing import Final, Self

from kvstore.types.base import Record


class NoticeKind:
    """The subjects of notices. A newer member may send others."""

    UNCHECKED: Final = "unchecked"
    """A check failed, or the caller may not read what it needs."""
    TRUNCATED: Final = "truncated"
    """Further notices were omitted."""
    ACCESS: Final = "access"
    CLUSTER: Final = "cluster"
    DELETED_FILE: Final = "deleted_file"
    GATEWAY: Final = "gateway"
    INVALID_DOCUMENT: Final = "invalid_document"
    LAST_INSTANCE: Final = "last_instance"
    LOCK: Final = "lock"
    LOST_RULE: Final = "lost_rule"
    NEIGHBOR: Final = "neighbor"
    READER: Final = "reader"
    REQUIRED_KEY: Final = "required_key"
    RESERVED: Final = "reserved"
    ROLLOUT: Final = "rollout"
    TYPE: Final = "type"
    UNMASKED: Final = "unmasked"


class Notice(Record):
    """One line of printable text about a change. Programs decide on its kind, never on its text.

    Attributes:
        level: ``warning``, or ``note`` for an effect that may be intended.
        kind: One of ``NoticeKind``.
        text: The message, without the level.
    """

    level: str = ""
    kind: str = ""
    text: str = ""

    @classmethod
    def warning(cls, kind: str, text: str) -> Self:
        """Return a warning."""
        return cls("warning", kind, text)

    @classmethod
    def note(cls, kind: str, text: str) -> Self:
        """Return a note."""
        return cls("note", kind, text)

    @property
    def is_warning(self) -> bool:
        """Whether the level is ``warning``."""
        return self.level == "warning"

    def __str__(self) -> str:
        return f"{self.level}: {self.text}"
