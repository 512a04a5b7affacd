"""The result types of the high-level client, and paginated range reads."""

from typing import Any, Final, overload

import msgspec

from kvstore.client.base import prefix_end
from kvstore.client.pydantic_types import pydantic_decoder, uses_pydantic
from kvstore.client.transport import json_codec
from kvstore.client.transport.base import Failover
from kvstore.client.transport.json_codec import as_bytes
from kvstore.errors import Code, ErrorKind, KvError
lazy from kvstore.types import Event, KeyValue, RangeRequest, RangeResponse, calls

PAGE_ITEMS: Final = 1_000


class Item(msgspec.Struct, frozen=True, gc=False):
    """A key-value pair at one revision.

    Attributes:
        key_bytes: The key, as bytes.
        value: The value, as bytes.
        revision: The revision at which the key was last modified.
        created: The revision at which the key was created.
        version: The number of writes since the key was created, starting at 1.
        lease: The ID of the attached lease, or 0 if there is none.
    """

    key_bytes: bytes
    value: bytes
    revision: int
    created: int
    version: int
    lease: int = 0

    @property
    def key(self) -> str:
        """The key, decoded as UTF-8.

        Raises:
            UnicodeDecodeError: The key is not valid UTF-8; use ``key_bytes``.
        """
        return self.key_bytes.decode()

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8.

        Raises:
            UnicodeDecodeError: The value is not valid UTF-8; use ``value``.
        """
        return self.value.decode()

    @overload
    def json(self) -> Any: ...
    @overload
    def json[T](self, type: type[T]) -> T: ...
    @overload
    def json(self, type: Any) -> Any: ...
    def json(self, type: Any = Any) -> Any:  # noqa: A002  # matches msgspec
        """Decode the value as JSON, validating and converting it to ``type`` if given.

        ``type`` may be a pydantic model, a dataclass, a ``msgspec.Struct``, or a container of one.

        Raises:
            msgspec.DecodeError: The value is not valid JSON or does not match ``type``.
            pydantic.ValidationError: The same, if ``type`` uses pydantic. Both are ``ValueError``s.
        """
        if type is not Any and uses_pydantic(type):
            return pydantic_decoder(type)(self.value)
        return msgspec.json.decode(self.value, type=type)


class Change(msgspec.Struct, frozen=True, gc=False):
    """A put or delete observed by a watch.

    Attributes:
        key_bytes: The key, as bytes.
        revision: The revision of the change. Changes from one transaction share a revision.
        item: The new item, or None if the key was deleted.
    """

    key_bytes: bytes
    revision: int
    item: Item | None

    @property
    def key(self) -> str:
        """The key, decoded as UTF-8."""
        return self.key_bytes.decode()


class Resynced(msgspec.Struct, frozen=True):
    """A full snapshot that a watch yields after a compaction or a cluster change.

    Attributes:
        revision: The revision of the snapshot.
        items: All items in the watched range. Keys that are not listed do not exist.
        cluster_changed: The cluster was replaced or restored, so ``revision`` may be lower than
            earlier ones.
    """

    revision: int
    items: list[Item]
    cluster_changed: bool = False


class TxnResult(msgspec.Struct, frozen=True):
    """The result of a transaction. It is truthy if the conditions held.

    Attributes:
        succeeded: Whether all conditions held.
        revision: The store's revision after the transaction.
        items: The result of each ``op.get`` in order, with None for a missing key.
    """

    succeeded: bool
    revision: int
    items: list[Item | None]

    def __bool__(self) -> bool:
        return self.succeeded


class ConflictError(KvError):
    """A write was not applied because its ``if_revision`` did not match.

    Attributes:
        item: The current item, or None if the key does not exist.
    """

    def __init__(self, key: bytes, expected: int, item: Item | None) -> None:
        if item is None:
            detail = f"does not exist, expected revision {expected}"
        elif expected:
            detail = f"is at revision {item.revision}, expected {expected}"
        else:
            detail = f"already exists at revision {item.revision}"
        super().__init__(
            Code.FAILED_PRECONDITION, f"{quote_key(key)} {detail}; nothing was written"
        )
        self.item = item


def item_of(kv: KeyValue) -> Item:
    """Convert an API ``KeyValue`` to an ``Item``."""
    return Item(
        kv.key, kv.value, kv.mod_revision, kv.create_revision, kv.version,
        kv.lease,
    )  # fmt: skip


def change_of(event: Event) -> Change:
    """Convert an API ``Event`` to a ``Change``."""
    assert event.kv is not None, "event has no key"
    item = item_of(event.kv) if event.kv.version else None
    return Change(event.kv.key, event.kv.mod_revision, item)


def range_of(prefix: json_codec.Data) -> tuple[bytes, bytes]:
    """Return the start and end of the range that covers a prefix."""
    start = as_bytes("prefix", prefix)
    return start or b"\0", prefix_end(start)


def quote_key(key: bytes) -> str:
    """Quote a key for use in a message."""
    return repr(key.decode(errors="backslashreplace"))


def recipe_name(kind: str, name: json_codec.Data) -> bytes:
    """Validate and encode the name under which a recipe stores its keys.

    Raises:
        ValueError: The name is empty, so its prefix would cover every key that starts with "/".
    """
    encoded = as_bytes("name", name)
    if not encoded:
        raise ValueError(f"{kind} requires a non-empty name")
    return encoded


async def read_range(transport: Failover[Any], request: RangeRequest) -> tuple[list[KeyValue], int]:
    """Return the keys that a request selects, and the revision of the read."""
    response = await transport.invoke(calls.RANGE, request)
    assert response.header is not None, "response has no header"
    return response.kvs, response.header.revision


class Pages:
    """A paginated read of a range at a single revision."""

    def __init__(
        self, transport: Failover[Any], start: bytes, end: bytes, revision: int = 0
    ) -> None:
        self._transport = transport
        self._start: bytes | None = start
        self._end = end
        self._limit = PAGE_ITEMS
        self._buffer: list[Item] = []
        self.revision = revision
        """The revision being read. Unless one was given, it is 0 until the first page arrives."""
        self.cluster_id = 0
        """The ID of the cluster being read, or 0 until the first page arrives."""

    async def _next(self) -> Item | None:
        while not self._buffer and self._start is not None:
            await self._read_page()
        return self._buffer.pop() if self._buffer else None

    async def _read(self, request: RangeRequest) -> RangeResponse:
        return await self._transport.invoke(calls.RANGE, request)

    async def _read_page(self) -> None:
        assert self._start is not None, "no pages left"
        request = RangeRequest(
            key=self._start, range_end=self._end, limit=self._limit, revision=self.revision
        )
        try:
            page = await self._read(request)
        except KvError as error:
            if not ErrorKind.RESPONSE_TOO_LARGE.matches(error) or self._limit == 1:
                raise
            self._limit = max(self._limit // 10, 1)
            return
        assert page.header is not None, "response has no header"
        self.revision = self.revision or page.header.revision
        self.cluster_id = self.cluster_id or page.header.cluster_id
        self._start = page.kvs[-1].key + b"\0" if page.more and page.kvs else None
        # Reversed, so that pop() returns the items in order.
        self._buffer = [item_of(kv) for kv in reversed(page.kvs)]

    async def all(self) -> list[Item]:
        """Return all remaining items."""
        items = []
        while (item := await self._next()) is not None:
            items.append(item)
        return items
