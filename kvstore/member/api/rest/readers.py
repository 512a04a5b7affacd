"""The ``/v1/readers`` endpoint."""

import msgspec
from msgspec import UNSET

from kvstore import types as t
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.rest.fields import Skipped, Timestamp
from kvstore.member.api.rest.query import Query
from kvstore.member.api.rest.request import RestRequest, decode_key
from kvstore.member.api.rest.route import REVISION, Handlers, Response, Returns, route
from kvstore.member.api.rest.serialize import format_time, json_as_of, revision_of, sliced
from kvstore.member.rpc.context import CallContext
from kvstore.types import calls


class DocumentReader(msgspec.Struct):
    """A client that has read some layers in one format, and its revision, or 0 if unknown."""

    user: str
    address: str
    prefixes: list[str]
    format: str
    required: bool
    last_read: Timestamp | None
    revision: int
    failed: bool


class DocumentReaders(msgspec.Struct):
    """The readers of a prefix. `complete_since` is null while a member is missing."""

    revision: int
    complete_since: Timestamp | None
    missing_members: list[str]
    skipped: Skipped
    readers: list[DocumentReader]


class RestReaders(Handlers):
    """The REST handler for the list of readers."""

    @route(calls.CONFIG_READERS, Returns(DocumentReaders, REVISION))
    async def get_readers(self, request: RestRequest, _: Query, caller: CallContext) -> Response:
        """List the clients that have read keys under a prefix from /v1/config."""
        read = t.ConfigReadersRequest(decode_key(request.path))
        listing = await response_to(self._service.config_readers, read, caller)
        revision, since = revision_of(listing), format_time(listing.complete_since)
        head = DocumentReaders(
            revision, since, listing.missing_members, listing.skipped or UNSET, []
        )
        return json_as_of(revision, sliced(head, map(_described, listing.readers)))


def _described(reader: t.ConfigReader) -> DocumentReader:
    return DocumentReader(
        reader.user,
        reader.address,
        [prefix.decode() for prefix in reader.prefixes],
        reader.format,
        reader.required,
        format_time(reader.time),
        reader.revision,
        reader.failed,
    )
