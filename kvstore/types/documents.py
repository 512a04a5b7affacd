"""Messages for storing a configuration file or a patch, and for explaining a merged document."""

from typing import Final

from kvstore.types.base import Int64, Record, ResponseHeader, masked
from kvstore.types.rollout import Rollout

FILE_FORMATS: Final = ("yaml", "json", "toml", "env", "dotenv", "properties", "ini")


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
        prune: Delete the keys that the document lacks even if they are more than half.
        force: Write it even if that breaks a reader.
        unmask: Write it even if a secret gets a key that no policy masks.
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
    prune: bool = False
    force: bool = False
    unmask: bool = False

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
        kept_secrets: The secrets that stay as they are, because the document does not name them.
    """

    header: ResponseHeader | None = None
    revision: Int64 = 0
    etag: str = ""
    changes: list[DocumentChange] = []
    warnings: list[str] = []
    rollout: str = ""
    kept_secrets: list[bytes] = []


class ConfigExplainRequest(Record):
    """List each property of a merged document with its origin.

    Attributes:
        prefixes: The layers, in order.
        against: The layers of another document. Only the differences are then listed.
        format: The format whose merge rules apply; by default ``json``.
        reveal: Do not mask secrets.
        revision: A past revision to read; 0 for the current one.
        time: Alternatively, a time in Unix milliseconds.
    """

    prefixes: list[bytes] = []
    against: list[bytes] = []
    format: str = ""
    reveal: bool = False
    revision: Int64 = 0
    time: Int64 = 0


class ValueOrigin(Record):
    """A property's value in one key, and the last write of that key.

    Attributes:
        time: Unix milliseconds, or 0 if unknown.
        value: The value as JSON.
        type: ``string``, ``number``, ``boolean``, ``null``, ``array`` or ``object``.
        masked: Whether the value is secret and was replaced by the mask.
    """

    key: bytes = b""
    revision: Int64 = 0
    time: Int64 = 0
    user: str = ""
    message: str = ""
    commit: str = ""
    value: bytes = b""
    type: str = ""
    masked: bool = False

    def __repr__(self) -> str:
        return masked(self, "value")


class ExplainedProperty(Record):
    """One leaf of a merged document.

    Attributes:
        merged_keys: The other keys that provide items of a list.
        overrides: The values that it replaces, the latest first.
    """

    path: list[str] = []
    origin: ValueOrigin | None = None
    merged_keys: list[bytes] = []
    overrides: list[ValueOrigin] = []


class PropertyDifference(Record):
    """A property on which two documents differ.

    Attributes:
        difference: ``value``, ``type``, ``only_first`` or ``only_against``.
    """

    name: str = ""
    difference: str = ""
    first: ExplainedProperty | None = None
    against: ExplainedProperty | None = None


class ConfigExplainResponse(Record):
    """The properties of a document, or the differences between two, at one revision.

    Attributes:
        is_past: Confirms ``revision`` or ``time``. Commands of 0.14.0 require it.
    """

    header: ResponseHeader | None = None
    revision: Int64 = 0
    properties: list[ExplainedProperty] = []
    differences: list[PropertyDifference] = []
    warnings: list[str] = []
    is_past: bool = False
