"""Messages for kvstore's extensions to etcd: listing, search, key history and timestamps."""

import enum
from typing import Annotated

import msgspec

from kvstore.types.base import Int64, Record, ResponseHeader


class SearchPlace(enum.IntEnum):
    """The part of a key-value pair to search."""

    ANYWHERE = 0
    KEYS = 1
    VALUES = 2


AnySearchPlace = Annotated[int, msgspec.Meta(extra={"wire": SearchPlace})]


class ChildrenRequest(Record):
    """List one level of keys under a prefix, like a directory.

    Attributes:
        prefix: The prefix to list; empty for all keys.
        separator: The level separator; defaults to a slash.
        from_name: Start at the child that has this name or contains this key.
        limit: The maximum number of children; 0 for the server's maximum.
        revision: The revision to read at; 0 for the current one.
        serializable: Read from the local member, which may be stale.
        reveal: Whether to include secret values.
        skip_reserved: Whether to omit the keys under ``__kvstore/``.
    """

    prefix: bytes = b""
    separator: bytes = b""
    from_name: bytes = b""
    limit: Int64 = 0
    revision: Int64 = 0
    serializable: bool = False
    reveal: bool = False
    skip_reserved: bool = False


class Child(Record):
    """A key, or a group of keys that share a prefix up to a separator.

    Attributes:
        name: The key, or the shared prefix including its separator.
        keys: The number of keys in the group, or 0 for a single key, which the other fields
            describe.
        value_bytes: The size of the key's value.
        time: The time of the last write in Unix milliseconds, or 0 if unknown.
        preview: The first 120 bytes of the value, without splitting a UTF-8 character.
        masked: Whether the value is secret. ``preview`` is then ``MASK``, and ``value_bytes`` is 0.
    """

    name: bytes = b""
    keys: Int64 = 0
    create_revision: Int64 = 0
    mod_revision: Int64 = 0
    version: Int64 = 0
    value_bytes: Int64 = 0
    time: Int64 = 0
    preview: bytes = b""
    masked: bool = False


class ChildrenResponse(Record):
    """A page of children, sorted by name.

    Attributes:
        revision: The revision that was read.
        count: The total number of keys under the prefix.
        next_name: The ``from_name`` for the next page; empty on the last page.
        skipped: Why results may be missing; see ``SKIPPED_FORBIDDEN``.
    """

    header: ResponseHeader | None = None
    revision: Int64 = 0
    count: Int64 = 0
    children: list[Child] = []
    next_name: bytes = b""
    skipped: list[str] = []


class SearchRequest(Record):
    """Search for a substring in the keys under a prefix, their values, or both.

    Attributes:
        text: The bytes to search for.
        ignore_case: Whether to ignore case.
        limit: The maximum number of hits; 0 for the default of 1,000.
        revision: The revision to search at; 0 for the current one.
        serializable: Read from the local member, which may be stale.
        reveal: Whether to search secret values too.
        skip_reserved: Whether to omit the keys under ``__kvstore/``.
    """

    text: bytes = b""
    prefix: bytes = b""
    place: AnySearchPlace = SearchPlace.ANYWHERE
    ignore_case: bool = False
    limit: Int64 = 0
    revision: Int64 = 0
    serializable: bool = False
    reveal: bool = False
    skip_reserved: bool = False


class SearchHit(Record):
    """A key whose name or value matches, with an excerpt for a match in the value.

    Attributes:
        masked: Whether the value is secret and was not searched.
    """

    key: bytes = b""
    mod_revision: Int64 = 0
    in_value: bool = False
    excerpt: bytes = b""
    masked: bool = False


class SearchResponse(Record):
    """The hits found since the previous response.

    Attributes:
        revision: The revision being searched.
        searched: The approximate number of keys searched, reported every second and at the end.
        total: The total number of keys to search.
        done: Whether this is the last response.
        more: Whether there are more hits than the limit; set in the last response.
        skipped: Why results may be missing; see ``SKIPPED_FORBIDDEN``.
    """

    header: ResponseHeader | None = None
    revision: Int64 = 0
    hits: list[SearchHit] = []
    searched: Int64 = 0
    total: Int64 = 0
    done: bool = False
    more: bool = False
    skipped: list[str] = []


class HistoryRequest(Record):
    """Get the version history of a key.

    Attributes:
        after: Return only versions written after this revision.
        limit: The maximum number of versions; 0 for the server's maximum.
        serializable: Read from the local member, which may be stale.
        reveal: Whether to include secret values.
    """

    key: bytes = b""
    after: Int64 = 0
    limit: Int64 = 0
    serializable: bool = False
    reveal: bool = False


class KeyVersion(Record):
    """One entry in the history of a key.

    Attributes:
        revision: The revision of the write.
        time: The time of the write in Unix milliseconds, or 0 if unknown.
        deleted: Whether the write deleted the key.
        version: The number of writes since the key was created, or 0 for a deletion.
        user: The authenticated user who wrote it.
        message: The reason that the user gave.
        commit: The Git commit that the write came from.
        masked: Whether the value is secret and was replaced with ``MASK``.
        hint: The value's type and position in its document. Write it back to restore them.
        type: The hint's type. In a key's history, that of its type marker takes precedence.
        expired: Whether the key was deleted because its lease expired.
    """

    revision: Int64 = 0
    time: Int64 = 0
    value: bytes = b""
    deleted: bool = False
    version: Int64 = 0
    create_revision: Int64 = 0
    lease: Int64 = 0
    user: str = ""
    message: str = ""
    commit: str = ""
    masked: bool = False
    hint: str = ""
    type: str = ""
    expired: bool = False


class HistoryResponse(Record):
    """The versions of a key that are uncompacted or retained by a policy, oldest first.

    Attributes:
        more: Whether newer versions follow.
        skipped: Has ``compacted`` if a compaction may have removed versions.
    """

    header: ResponseHeader | None = None
    versions: list[KeyVersion] = []
    more: bool = False
    skipped: list[str] = []


class RevisionsRequest(Record):
    """Get the range of readable revisions, and convert between revisions and times.

    Attributes:
        time: Look up the revision that was current at this time, in Unix milliseconds.
        revision: Alternatively, look up the time of this revision.
        serializable: Read from the local member, which may be stale.
        revisions: Also look up these revisions, at most 1,000.
        changes: Also list the keys that the requested revision changed. This works for a
            compacted revision too, if policies retain all of its changes.
        reveal: Whether to include secret values.
        for_revert: List as many changes as a revert can undo, instead of 1,000. As in
            ``PrefixStateRequest``, type markers that are gone become hints.
    """

    time: Int64 = 0
    revision: Int64 = 0
    serializable: bool = False
    revisions: list[Int64] = []
    changes: bool = False
    reveal: bool = False
    for_revert: bool = False


class RevisionTime(Record):
    """A revision and its timestamp in Unix milliseconds, which is 0 if unknown.

    The other fields are as in ``KeyVersion``. They are empty unless the caller may read a key that
    the revision changed.
    """

    revision: Int64 = 0
    time: Int64 = 0
    user: str = ""
    message: str = ""
    commit: str = ""
    expired: bool = False


class KeyChange(Record):
    """The change of one key in one revision.

    Attributes:
        written: The version that the revision wrote, which may be a deletion.
        previous: The version that it replaced, or None if it created the key.
    """

    key: bytes = b""
    written: KeyVersion | None = None
    previous: KeyVersion | None = None


class RevisionsResponse(Record):
    """The current revision, the oldest readable revision and the requested ones.

    Attributes:
        asked: The revision requested by ``time`` or ``revision``.
        revisions: One item for each of the requested ``revisions``, in the same order.
        changes: The changes of ``asked``, sorted by key.
        more: Whether ``changes`` is incomplete, because the revision is too large.
    """

    header: ResponseHeader | None = None
    current: RevisionTime | None = None
    oldest: RevisionTime | None = None
    asked: RevisionTime | None = None
    revisions: list[RevisionTime] = []
    changes: list[KeyChange] = []
    more: bool = False
