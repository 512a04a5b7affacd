"""The ``time`` parameter and ``/v1/revisions``, which map between times and revisions."""

from collections.abc import Iterable
from typing import Annotated, Final

import msgspec
from msgspec import UNSET

from kvstore import types as t
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.rest.fields import INT64_MAX, Base64, Maybe, Timestamp, text_field
from kvstore.member.api.rest.keys import KeyQuery
from kvstore.member.api.rest.modes import Mode
from kvstore.member.api.rest.query import (
    Flag,
    Number,
    Query,
    Serializable,
    Syntax,
    UnixMs,
    matching,
)
from kvstore.member.api.rest.request import DECIMAL, RestRequest, bad_request
from kvstore.member.api.rest.route import Handlers, Response, Returns, route
from kvstore.member.api.rest.serialize import (
    Version,
    attribution,
    format_time,
    json_response,
    key_version,
)
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.service import Service
from kvstore.types import calls

_WITH_CHANGES: Final = "reveal for_revert revisions serializable"


def _numbers(value: bytes, what: str) -> list[int]:
    items = value.split(b",") if value else []
    if not all(DECIMAL.fullmatch(item) and 0 < int(item) <= INT64_MAX for item in items):
        raise bad_request(f"{what} must be positive numbers separated by commas")
    return list(map(int, items))


class _RevisionsQuery(Query, frozen=True):
    time: Annotated[UnixMs, "return the revision that was current at this time"] = 0
    revision: Annotated[Number, "return the time at which this revision was written"] = 0
    revisions: Annotated[
        Iterable[int],
        Syntax(_numbers, matching("([1-9][0-9]{0,18}(,[1-9][0-9]{0,18})*)?")),
        "also return the times and authors of these revisions (comma-separated)",
    ] = ()
    changes: Annotated[Flag, "with 'revision' or 'time', also return the changed keys"] = False
    reveal: Annotated[Flag, "with 'changes', do not mask secret values"] = False
    for_revert: Annotated[Flag, "with 'changes', list all that a revert must write"] = False
    serializable: Serializable = False

    modes = (
        Mode("changes time", _WITH_CHANGES, "list the keys of the last write before a time"),
        Mode("changes revision", _WITH_CHANGES, "list the keys that a revision changed"),
        Mode(
            "",
            "revision|time revisions serializable",
            "map between revisions and times",
            ignores="reveal for_revert",
        ),
    )


class _Revision(msgspec.Struct):
    revision: int
    time: Timestamp | None
    user: Maybe[str] = UNSET
    message: Maybe[str] = UNSET
    commit: Maybe[str] = UNSET
    expired: Maybe[bool] = UNSET


class Change(msgspec.Struct, kw_only=True):
    """The version that a revision wrote, and the one that it replaced."""

    key: Maybe[str] = UNSET
    key_base64: Maybe[Base64] = UNSET
    written: Version
    previous: Version | None


class Revisions(msgspec.Struct):
    """The newest and oldest readable revisions, and the requested ones."""

    current: _Revision
    oldest: _Revision
    asked: Maybe[_Revision] = UNSET
    revisions: Maybe[list[_Revision]] = UNSET
    changes: Maybe[list[Change]] = UNSET
    more: Maybe[bool] = UNSET


class RestRevisions(Handlers):
    """The REST handler that maps between times and revisions."""

    @route(calls.REVISIONS, Returns(Revisions))
    async def get_revisions(
        self, _: RestRequest, query: _RevisionsQuery, caller: CallContext
    ) -> Response:
        """Get the range of readable revisions, or the revision at a given time."""
        lookup = t.RevisionsRequest(
            time=query.time,
            revision=query.revision,
            serializable=query.serializable,
            revisions=list(query.revisions),
            changes=query.changes,
            reveal=query.reveal,
            for_revert=query.for_revert,
        )
        response: t.RevisionsResponse = await response_to(self._service.revisions, lookup, caller)
        body = Revisions(_revision(response.current), _revision(response.oldest))
        if response.asked is not None:
            body.asked = _revision(response.asked)
        if "revisions" in query.given:
            body.revisions = list(map(_revision, response.revisions))
        if query.changes:
            body.changes, body.more = list(map(change_of, response.changes)), response.more
        return json_response(body)


async def with_revision(service: Service, query: KeyQuery, caller: CallContext) -> KeyQuery:
    """Return a copy of a query with ``time`` replaced by the matching revision.

    Raises:
        KvError: The time is invalid, or its revision has been compacted.
    """
    lookup = t.RevisionsRequest(query.time, serializable=query.serializable, reveal=query.reveal)
    response = await response_to(service.revisions, lookup, caller)
    assert response.asked is not None, "the request has a time"
    return msgspec.structs.replace(query, time=0, revision=response.asked.revision)


def _revision(entry: t.RevisionTime | None) -> _Revision:
    assert entry is not None, "the service always sets this field"
    return _Revision(entry.revision, format_time(entry.time), **attribution(entry))


def change_of(change: t.KeyChange) -> Change:
    """Convert the change of one key to its REST form."""
    assert change.written is not None, "a change has a new version"
    return Change(
        **text_field("key", change.key),
        written=key_version(change.written),
        previous=None if change.previous is None else key_version(change.previous),
    )
