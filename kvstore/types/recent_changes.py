"""Messages for the list of revisions since a time."""

from typing import Annotated, Final

from kvstore.types.base import Int64, Record, ResponseHeader, numbered

KEEP_HISTORY_ADVICE: Final = (
    "to keep more from now on, run 'kvstore policy set PREFIX --keep-history 90d'"
)


class RecentChangesRequest(Record):
    """List the revisions since a time that changed keys the caller may read, newest first.

    Attributes:
        since: The earliest time, in Unix milliseconds.
        revision: Start at this revision; 0 for the current one.
        limit: The maximum number of revisions; 0 for the server's maximum.
        all_keys: Whether to include leased keys, and those under ``__kvstore/``.
        serializable: Read from the local member, which may be stale.
        reveal: Whether to include secret values.
    """

    prefix: bytes = b""
    since: Int64 = 0
    revision: Int64 = 0
    limit: Int64 = 0
    all_keys: bool = False
    serializable: bool = False
    reveal: bool = False


class ChangedKey(Record):
    """A summary of the change of one key.

    Attributes:
        action: ``added``, ``changed`` or ``deleted``.
        has_old_value: Whether the key had a value that is still known.
        truncated: Whether the values are only excerpts around their first difference.
        masked: Whether the values are secret and were replaced with ``MASK``.
        old_type: The previous type of a key whose type changed. Otherwise, it is empty.
        type: Its new type.
    """

    key: bytes = b""
    action: str = ""
    value: bytes = b""
    old_value: bytes = b""
    has_old_value: bool = False
    truncated: bool = False
    masked: bool = False
    old_type: str = ""
    type: str = ""

    def byte_fields(self) -> dict[str, bytes]:
        """Return the key and the values that the change has, by field name."""
        fields = {"key": self.key}
        if self.has_old_value:
            fields["old_value"] = self.old_value
        if self.action != "deleted":
            fields["value"] = self.value
        return fields


class RolloutEnding(Record):
    """How a rollout ended: ``committed``, ``rolled_back`` or ``aborted``. See ``Rollout``."""

    id: str = ""
    state: str = ""
    reason: str = ""
    ended_by: str = ""


class RevisionSummary(Record):
    """One revision and its keys. ``KeyVersion`` describes the fields that it shares.

    Attributes:
        keys: The first 100 keys, sorted.
        omitted_keys: The number of further keys.
        rollout: The rollout that the revision ended. Unless it was committed, the user, message
            and keys are those of the change that it tried.
    """

    revision: Int64 = 0
    time: Int64 = 0
    user: str = ""
    message: str = ""
    commit: str = ""
    expired: bool = False
    keys: Annotated[list[ChangedKey], numbered(8)] = []
    omitted_keys: Int64 = 0
    rollout: RolloutEnding | None = None


class RecentChangesResponse(Record):
    """A page of revisions. It may be empty even if another page follows.

    Attributes:
        next_revision: The ``revision`` for the next page; 0 on the last page.
        skipped: Why changes are or may be missing: ``forbidden``, ``compacted``, ``leased``,
            ``reserved`` or ``limit``.
        warnings: An explanation of each of those reasons.
    """

    header: ResponseHeader | None = None
    revisions: list[RevisionSummary] = []
    next_revision: Int64 = 0
    skipped: list[str] = []
    warnings: list[str] = []
