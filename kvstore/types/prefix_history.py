"""Messages for the history of a prefix, which includes the versions that policies retain."""

from kvstore.types.base import Int64, Record, ResponseHeader
from kvstore.types.browsing import KeyChange, KeyVersion


class PrefixHistoryRequest(Record):
    """List the changes under a prefix, newest revision first, and by key within a revision.

    Attributes:
        revision: Start at this revision; 0 for the current one.
        from_key: Start at this key within that revision.
        limit: The maximum number of changes; 0 for the server's maximum.
        serializable: Read from the local member, which may be stale.
        reveal: Whether to include secret values.
    """

    prefix: bytes = b""
    revision: Int64 = 0
    from_key: bytes = b""
    limit: Int64 = 0
    serializable: bool = False
    reveal: bool = False


class PrefixHistoryResponse(Record):
    """A page of changes. ``previous`` is also None if that version is no longer retained.

    Attributes:
        next_revision: The ``revision`` for the next page; 0 on the last page.
        next_key: The ``from_key`` for the next page.
        skipped: Has ``compacted`` if a compaction may have removed versions.
    """

    header: ResponseHeader | None = None
    changes: list[KeyChange] = []
    next_revision: Int64 = 0
    next_key: bytes = b""
    skipped: list[str] = []


class PrefixStateRequest(Record):
    """Read the keys that a prefix had at a revision or time, even if that has been compacted.

    The call fails if the retained history does not cover all keys.

    Attributes:
        revision: The revision to read; 0 for the current one.
        time: Alternatively, a time in Unix milliseconds.
        changes: List only the keys that differ now, including those that were created since.
        from_key: Start at this key.
        limit: The maximum number of keys; 0 for the server's maximum.
        serializable: Read from the local member, which may be stale.
        reveal: Whether to include secret values.
        for_revert: From state format 7, list the type markers that are gone as hints of their
            keys, so that a revert does not bring them back. Also omit the secrets that a revert
            keeps, if their past is no longer known.
    """

    prefix: bytes = b""
    revision: Int64 = 0
    time: Int64 = 0
    changes: bool = False
    from_key: bytes = b""
    limit: Int64 = 0
    serializable: bool = False
    reveal: bool = False
    for_revert: bool = False


class PastKey(Record):
    """A key at a past revision.

    Attributes:
        past: Its version then, or None if it did not exist.
        current: With ``changes``, its version now, or None if it does not exist.
    """

    key: bytes = b""
    past: KeyVersion | None = None
    current: KeyVersion | None = None

    @property
    def follows_lease(self) -> bool:
        """Whether it appeared or disappeared with a lease, as a lock does. A revert skips it."""
        versions = [each for each in (self.past, self.current) if each is not None]
        return len(versions) == 1 and bool(versions[0].lease)


class PrefixStateResponse(Record):
    """A page of keys, sorted. Reserved keys are omitted.

    Attributes:
        revision: The revision that was read. Request it for the following pages.
        time: When that revision was written, in Unix milliseconds, or 0 if unknown.
        next_key: The ``from_key`` for the next page; empty on the last page.
        warnings: On the first page, why deleted keys may be missing.
    """

    header: ResponseHeader | None = None
    revision: Int64 = 0
    time: Int64 = 0
    keys: list[PastKey] = []
    next_key: bytes = b""
    warnings: list[str] = []
