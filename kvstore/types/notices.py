"""Warnings and notes about a change."""

from typing import Final, Self

from kvstore.types.base import Record


class NoticeKind:
    """The subjects of notices. A newer member may send others."""

    UNCHECKED: Final = "unchecked"
    """A check failed, or the caller may not read what it needs."""
    TRUNCATED: Final = "truncated"
    """Further notices were omitted."""
    PLAN: Final = "plan"
    """The planner's warning about how the source is stored or read back."""
    SKIPPED: Final = "skipped"
    """A file or a key that the plan leaves out."""
    ABORTS_ROLLOUT: Final = "aborts_rollout"
    BROKEN_READER: Final = "broken_reader"
    WRONG_TYPE: Final = "wrong_type"
    """A reader's document becomes unreadable. The engine rejects that, unless it is forced."""
    MISSED_FILE: Final = "missed_file"
    MESSAGE_REQUIRED: Final = "message_required"
    ROLLOUT_REQUIRED: Final = "rollout_required"
    REJECTING: Final = "rejecting"
    """Instances reject the stored values."""
    CONFLICT: Final = "conflict"
    """In a merge, both sides have changed a key."""
    ACCESS: Final = "access"
    CLUSTER: Final = "cluster"
    DELETED_FILE: Final = "deleted_file"
    EMPTIED_LAYER: Final = "emptied_layer"
    """A prune empties a reader's layer below its prefix, which is the key. It must be forced."""
    GATEWAY: Final = "gateway"
    INVALID_DOCUMENT: Final = "invalid_document"
    KEPT_FIX: Final = "kept_fix"
    """The plan leaves the key alone, because it has an emergency fix that the source lacks."""
    KEPT_SECRET: Final = "kept_secret"  # noqa: S105 # a name
    UNINTENDED_ACCESS: Final = "unintended_access"
    """A gateway would admit or deny callers that the change does not name. It must be forced."""
    CHANGED_ACCESS: Final = "changed_access"
    """The same, in an undo that admits no anonymous callers. It need not be forced."""
    LAST_INSTANCE: Final = "last_instance"
    LOCK: Final = "lock"
    LOST_RULE: Final = "lost_rule"
    NEIGHBOR: Final = "neighbor"
    READER: Final = "reader"
    REQUIRED_KEY: Final = "required_key"
    RESERVED: Final = "reserved"
    ROLLOUT: Final = "rollout"
    UNMASKS_SECRET: Final = "unmasks_secret"  # noqa: S105 # a name
    """A secret gets a key that no policy masks. The engine rejects that without ``unmask``."""
    # These findings have an error of their own, so they reach a caller only as a rejection.
    DELETES_ALL: Final = "deletes_all"
    DOUBTFUL_SOURCE: Final = "doubtful_source"
    FORBIDDEN: Final = "forbidden"
    LEASE_IN_ROLLOUT: Final = "lease_in_rollout"
    OWNERSHIP: Final = "ownership"
    PARTIAL_UPDATE: Final = "partial_update"
    ROLLOUT_IN_PROGRESS: Final = "rollout_in_progress"
    SOURCE: Final = "source"
    TOO_LARGE: Final = "too_large"
    VIOLATION: Final = "violation"


class Notice(Record):
    """One finding about a change, in printable text. Programs decide on its kind, not its text.

    Attributes:
        level: ``warning``, ``note`` for an effect that may be intended, or ``info``.
        kind: One of ``NoticeKind``.
        text: The message, without the level.
        key: For ``MISSED_FILE``, the key that holds the file whole. For ``CONFLICT``,
            ``EMPTIED_LAYER`` and ``UNMASKS_SECRET``, the key that it is about.
    """

    level: str = ""
    kind: str = ""
    text: str = ""
    key: bytes = b""

    @classmethod
    def warning(cls, kind: str, text: str) -> Self:
        """Return a warning."""
        return cls("warning", kind, text)

    @classmethod
    def note(cls, kind: str, text: str) -> Self:
        """Return a note."""
        return cls("note", kind, text)

    @classmethod
    def info(cls, kind: str, text: str) -> Self:
        """Return a line that only describes the plan."""
        return cls("info", kind, text)

    @property
    def is_warning(self) -> bool:
        """Whether the level is ``warning``."""
        return self.level == "warning"

    def __str__(self) -> str:
        return self.text if self.level == "info" else f"{self.level}: {self.text}"
