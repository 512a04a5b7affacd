"""Messages for storing a configuration file, or a patch, as the keys of a prefix."""

from typing import Final

from kvstore.types.base import Int64, Record, ResponseHeader, masked
from kvstore.types.rollout import Rollout

FILE_FORMATS: Final = ("yaml", "json", "toml", "env", "properties", "ini")


class ConfigApplyRequest(Record):
    """Make the keys under a prefix match a document, in one revision.

    Attributes:
        format: One of ``FILE_FORMATS``.
        profile: The Spring profile to read from a file with several documents.
        patch: The document is a JSON Merge Patch.
        stored: The document is an edit of the stored text, whose unedited values stay as they are.
        keep: Keep the keys that the document lacks.
        if_match: Write only if the stored document has one of these entity tags; ``*`` is any.
        if_none_match: Write only if it has none of these.
        rollout: Start a rollout with these settings, instead of writing directly.
        whole: Store the document as one key, which equals the prefix. Secret keys are kept.
    """

    prefix: bytes = b""
    document: bytes = b""
    format: str = ""
    profile: str = ""
    patch: bool = False
    stored: bool = False
    keep: bool = False
    dry_run: bool = False
    if_match: list[str] = []
    if_none_match: list[str] = []
    rollout: Rollout | None = None
    whole: bool = False

    @property
    def is_read_only(self) -> bool:
        """Whether the call changes nothing."""
        return self.dry_run

    def __repr__(self) -> str:
        return masked(self, "document")


class DocumentChange(Record):
    """The change to one key of a document.

    Attributes:
        change: ``added``, ``changed``, ``deleted``, ``retyped`` or ``moved``.
        type: The recorded type, or empty for plain text.
        masked: Whether the values are secret and were replaced by the mask.
    """

    change: str = ""
    key: bytes = b""
    old_value: bytes = b""
    value: bytes = b""
    old_type: str = ""
    type: str = ""
    masked: bool = False


class ConfigApplyResponse(Record):
    """The changes that were made, or that a dry run or a rollout would make.

    Attributes:
        revision: The revision of the write, or else the one that was compared with.
        etag: The entity tag of the stored document at that revision, without quotes.
        rollout: The ID of the rollout that was started, if any.
    """

    header: ResponseHeader | None = None
    revision: Int64 = 0
    etag: str = ""
    changes: list[DocumentChange] = []
    warnings: list[str] = []
    rollout: str = ""
