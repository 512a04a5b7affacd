"""The ``/v1/readers`` endpoint."""

from typing import Annotated

import msgspec
from msgspec import UNSET

from kvstore import types as t
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.rest.fields import Skipped, Timestamp
from kvstore.member.api.rest.query import Bytes, Query
from kvstore.member.api.rest.request import RestRequest, bad_request, decode_key
from kvstore.member.api.rest.route import REVISION, Handlers, Response, Returns, route
from kvstore.member.api.rest.serialize import (
    format_time,
    json_as_of,
    json_response,
    revision_of,
    sliced,
)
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


class _ForgetQuery(Query, frozen=True):
    address: Annotated[Bytes, "the readers' address, as listed; required"] = b""


class Forgotten(msgspec.Struct):
    """The number of readers that were forgotten."""

    forgotten: int


class RestReaders(Handlers):
    """The REST handlers for the list of readers."""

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

    @route(calls.FORGET_READERS, Returns(Forgotten))
    async def delete_readers(
        self, request: RestRequest, query: _ForgetQuery, caller: CallContext
    ) -> Response:
        """Forget the clients at an address that have read a prefix, until they read it again."""
        if "address" not in query.given:
            raise bad_request("parameter 'address' is missing")
        address = query.address.decode(errors="replace")
        forget = t.ForgetReadersRequest(decode_key(request.path), [address])
        result = await response_to(self._service.forget_readers, forget, caller)
        return json_response(Forgotten(result.forgotten))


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
