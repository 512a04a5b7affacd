"""Directory-style listings, key history, and lookup of revisions by time."""

from collections import deque
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import Any, Final

import msgspec

import kvstore.types as t
from kvstore.client.base import ClientMethods, record
from kvstore.client.models import Item
from kvstore.client.transport.base import Failover
from kvstore.client.transport.json_codec import Data, as_bytes
from kvstore.client.transport.sync_bridge import AsyncIteratorBase, BlockingIterator
from kvstore.types import calls
lazy from kvstore.client.search import SearchResults

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND: Final = timedelta(milliseconds=1)


def milliseconds(time: datetime | None) -> int:
    """Convert a time to Unix milliseconds, or None to 0.

    Raises:
        ValueError: The time is not timezone-aware.
    """
    if time is None:
        return 0
    if time.tzinfo is None:
        raise ValueError("time must be timezone-aware, for example datetime.now(UTC)")
    return max((time - _EPOCH) // _MILLISECOND, 1)


class BrowsingMethods(ClientMethods):
    """Methods for kvstore's extensions to the etcd API."""

    def children(
        self,
        prefix: Data = "",
        *,
        separator: Data = "/",
        from_name: Data = "",
        limit: int = 0,
        revision: int = 0,
        serializable: bool = False,
        reveal: bool = False,
    ) -> t.ChildrenResponse:
        """List one level of keys under a prefix. The next page starts at ``next_name``."""
        request = record(
            t.ChildrenRequest,
            prefix=prefix,
            separator=separator,
            from_name=from_name,
            limit=limit,
            revision=revision,
            serializable=serializable,
            reveal=reveal,
        )
        return self.call(calls.CHILDREN, request)

    def history(
        self,
        key: Data,
        *,
        after: int = 0,
        limit: int = 0,
        serializable: bool = False,
        reveal: bool = False,
    ) -> t.HistoryResponse:
        """Return the versions of a key that are uncompacted or retained, oldest first.

        If the response has ``more`` set, pass its last revision as ``after`` to continue.
        """
        request = record(
            t.HistoryRequest,
            key=key,
            after=after,
            limit=limit,
            serializable=serializable,
            reveal=reveal,
        )
        return self.call(calls.HISTORY, request)

    def revisions(
        self,
        *,
        time: datetime | None = None,
        revision: int = 0,
        serializable: bool = False,
        revisions: Sequence[int] = (),
        changes: bool = False,
        reveal: bool = False,
    ) -> t.RevisionsResponse:
        """Return the current and oldest readable revisions, and the revision at ``time``.

        ``revisions`` looks up the time and author of further revisions, and ``changes`` lists the
        keys that the requested revision changed.
        """
        request = t.RevisionsRequest(
            milliseconds(time),
            revision,
            serializable=serializable,
            revisions=list(revisions),
            changes=changes,
            reveal=reveal,
        )
        return self.call(calls.REVISIONS, request)

    def search(
        self,
        text: Data,
        prefix: Data = "",
        *,
        place: t.SearchPlace = t.SearchPlace.ANYWHERE,
        ignore_case: bool = False,
        limit: int = 0,
        revision: int = 0,
        reveal: bool = False,
    ) -> SearchResults:
        """Search keys and values for a substring. See ``Store.search``."""
        return SearchResults(
            self.transport,
            text,
            prefix,
            place=place,
            ignore_case=ignore_case,
            limit=limit,
            revision=revision,
            reveal=reveal,
        )


# --- For Store and AsyncStore ---------------------------------------------------------------------


class Child(msgspec.Struct, frozen=True, gc=False):
    """An entry in a listing: a key, or a common prefix that ends with the separator.

    Attributes:
        name_bytes: The key or the common prefix, as bytes.
        keys: The number of keys under the prefix, or 0 for a key. Only keys have the fields below.
        revision: The revision at which the key was last modified.
        created: The revision at which the key was created.
        version: The number of writes since the key was created.
        value_bytes: The size of the value.
    """

    name_bytes: bytes
    keys: int = 0
    revision: int = 0
    created: int = 0
    version: int = 0
    value_bytes: int = 0

    @property
    def name(self) -> str:
        """The name, decoded as UTF-8.

        Raises:
            UnicodeDecodeError: The name is not valid UTF-8; use ``name_bytes``.
        """
        return self.name_bytes.decode()


class KeyVersion(msgspec.Struct, frozen=True, gc=False):
    """One version in a key's history.

    Attributes:
        revision: The revision of the write.
        time: The time of the write, or None if it is unknown.
        item: The item that was written, or None if the key was deleted.
        user: The authenticated user who made the change.
        message: The reason for the change.
        commit: The Git commit that the change came from.
        masked: Whether the value is secret and was replaced with a mask.
        type: The type that the value has in documents, such as ``number``, if it has one.
        hint: That type and the value's position in its file, in the form that the API takes.
        expired: Whether the key was deleted because its lease expired.
    """

    revision: int
    time: datetime | None
    item: Item | None
    user: str = ""
    message: str = ""
    commit: str = ""
    masked: bool = False
    type: str = ""
    hint: str = ""
    expired: bool = False


class RevisionTime(msgspec.Struct, frozen=True, gc=False):
    """A revision and the time it was written, which is None if unknown."""

    revision: int
    time: datetime | None


class Revisions(msgspec.Struct, frozen=True, gc=False):
    """The result of ``Store.revisions``.

    Attributes:
        current: The latest revision.
        oldest: The oldest revision that has not been compacted.
        asked: An alias of ``at_time``.
    """

    current: RevisionTime
    oldest: RevisionTime
    asked: RevisionTime | None

    @property
    def at_time(self) -> RevisionTime | None:
        """The revision that was current at the requested time, or None if no time was given."""
        return self.asked


async def read_revisions(transport: Failover[Any], time: datetime | None) -> Revisions:
    """Implement ``Store.revisions``."""
    request = t.RevisionsRequest(milliseconds(time))
    response = await transport.invoke(calls.REVISIONS, request)
    assert response.current is not None, "response has no current revision"
    assert response.oldest is not None, "response has no oldest revision"
    at_time = None if response.asked is None else _revision_time(response.asked)
    return Revisions(_revision_time(response.current), _revision_time(response.oldest), at_time)


async def read_history(
    transport: Failover[Any], key: Data, *, reveal: bool = False
) -> list[KeyVersion]:
    """Implement ``Store.history``."""
    request = t.HistoryRequest(as_bytes("key", key), reveal=reveal)
    versions: list[KeyVersion] = []
    while True:
        page = await transport.invoke(calls.HISTORY, request)
        versions += [key_version_of(request.key, version) for version in page.versions]
        if not page.more or not page.versions:
            return versions
        request.after = page.versions[-1].revision


class BaseChildren:
    """A paginated listing of a prefix's children at a single revision."""

    def __init__(
        self, transport: Failover[Any], prefix: Data, separator: Data, revision: int
    ) -> None:
        self._transport = transport
        self._request = t.ChildrenRequest(
            as_bytes("prefix", prefix), as_bytes("separator", separator), revision=revision
        )
        self._buffer: deque[Child] = deque()
        self._is_read = False
        self.revision = revision
        """The revision being read. Unless one was given, it is 0 until the first page arrives."""

    async def _next(self) -> Child | None:
        while not self._buffer and not self._is_read:
            page = await self._transport.invoke(calls.CHILDREN, self._request)
            self.revision = self._request.revision = page.revision
            self._request.from_name = page.next_name
            self._is_read = not page.next_name
            self._buffer.extend(map(_child, page.children))
        return self._buffer.popleft() if self._buffer else None


class Children(BaseChildren, BlockingIterator[Child]):
    """An iterator over the children of a prefix."""


class AsyncChildren(BaseChildren, AsyncIteratorBase[Child]):
    """An async iterator over the children of a prefix."""


def _child(entry: t.Child) -> Child:
    return Child(
        entry.name,
        entry.keys,
        entry.mod_revision,
        entry.create_revision,
        entry.version,
        entry.value_bytes,
    )


def key_version_of(key: bytes, entry: t.KeyVersion) -> KeyVersion:
    """Convert an API version of a key."""
    item = None
    if not entry.deleted:
        written = (entry.revision, entry.create_revision, entry.version, entry.lease)
        item = Item(key, entry.value, *written)
    attribution = (entry.user, entry.message, entry.commit)
    return KeyVersion(
        entry.revision,
        time_of(entry.time),
        item,
        *attribution,
        entry.masked,
        entry.type,
        entry.hint,
        entry.expired,
    )


def _revision_time(entry: t.RevisionTime) -> RevisionTime:
    return RevisionTime(entry.revision, time_of(entry.time))


def time_of(milliseconds: int) -> datetime | None:
    """Convert Unix milliseconds to a time, or 0 to None."""
    return _EPOCH + milliseconds * _MILLISECOND if milliseconds else None
