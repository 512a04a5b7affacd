"""``/v1/history`` and ``/v1/state``: the past of a prefix."""

from typing import Annotated

import msgspec
from msgspec import UNSET

from kvstore import types as t
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.rest.fields import (
    Base64,
    Maybe,
    Timestamp,
    text_field,
)
from kvstore.member.api.rest.modes import Mode
from kvstore.member.api.rest.query import (
    Bytes,
    Flag,
    Number,
    Query,
    Serializable,
    TimeOrAge,
    UnixMs,
)
from kvstore.member.api.rest.recent_changes import RecentRevision, revision_summary
from kvstore.member.api.rest.request import RestRequest, decode_key
from kvstore.member.api.rest.revisions import Change, change_of
from kvstore.member.api.rest.route import REVISION, Handlers, Response, Returns, route
from kvstore.member.api.rest.serialize import (
    Version,
    format_time,
    json_as_of,
    json_response,
    key_version,
    revision_of,
    sliced,
)
from kvstore.member.rpc.context import CallContext
from kvstore.shared.runtime.json_log import timestamp
from kvstore.types import calls


class _HistoryQuery(Query, frozen=True):
    revision: Annotated[Number, "start at this revision instead of the current one"] = 0
    from_: Annotated[Bytes, "start at this key within that revision"] = b""
    limit: Annotated[Number, "the maximum number of changes or revisions, at most 1,000"] = 0
    reveal: Annotated[Flag, "do not mask secret values"] = False
    serializable: Serializable = False
    since: Annotated[TimeOrAge, "list the revisions since this time, or of this last period"] = 0
    all_: Annotated[Flag, "also list leased keys, and those under __kvstore/"] = False
    author: Annotated[Bytes, "keep only this user's entries of each page"] = b""

    def selects(self, user: str) -> bool:
        """Check whether to list a user's changes."""
        return "author" not in self.given or user.encode() == self.author

    modes = (
        Mode("since", "all author revision limit reveal serializable", "list the recent revisions"),
        Mode("", "author revision from limit reveal serializable", "list the changes of each key"),
    )


class _StateQuery(Query, frozen=True):
    revision: Annotated[Number, "the past revision"] = 0
    time: Annotated[UnixMs, "the past time, instead of 'revision'"] = 0
    changes: Annotated[Flag, "list only the keys that differ now, with both versions"] = False
    for_revert: Annotated[Flag, "list the type markers that are gone as hints"] = False
    from_: Annotated[Bytes, "start at this key"] = b""
    limit: Annotated[Number, "the maximum number of keys, at most 1,000"] = 0
    reveal: Annotated[Flag, "do not mask secret values"] = False
    serializable: Serializable = False

    modes = (
        Mode("", "revision|time changes for_revert from limit reveal serializable", "list keys"),
    )


class PrefixHistory(msgspec.Struct, kw_only=True):
    """A page of the changes under a prefix or, with ``since``, of its revisions, newest first."""

    changes: Maybe[list[Change]] = UNSET
    since: Maybe[Timestamp] = UNSET
    more: bool
    skipped: Maybe[list[str]] = UNSET
    next_revision: Maybe[int] = UNSET
    next: Maybe[str] = UNSET
    next_base64: Maybe[Base64] = UNSET
    warnings: Maybe[list[str]] = UNSET
    revisions: Maybe[list[RecentRevision]] = UNSET


class _PastKey(msgspec.Struct, kw_only=True):
    key: Maybe[str] = UNSET
    key_base64: Maybe[Base64] = UNSET
    past: Version | None
    current: Maybe[Version | None] = UNSET
    follows_lease: Maybe[bool] = UNSET


class PrefixState(msgspec.Struct, kw_only=True):
    """A page of the keys that a prefix had."""

    revision: int
    time: Timestamp | None
    warnings: list[str]
    keys: list[_PastKey]
    more: bool
    next: Maybe[str] = UNSET
    next_base64: Maybe[Base64] = UNSET


class RestPrefixHistory(Handlers):
    """REST handlers for the past of a prefix."""

    @route(calls.PREFIX_HISTORY, Returns(PrefixHistory, REVISION))
    async def get_history(
        self, request: RestRequest, query: _HistoryQuery, caller: CallContext
    ) -> Response:
        """List the changes under a prefix, including those that policies retain."""
        if query.since:
            return await self._recent_changes(decode_key(request.path), query, caller)
        read = t.PrefixHistoryRequest(
            decode_key(request.path),
            query.revision,
            query.from_,
            query.limit,
            serializable=query.serializable,
            reveal=query.reveal,
        )
        page = await response_to(self._service.prefix_history, read, caller)
        body = PrefixHistory(
            changes=[
                change_of(c) for c in page.changes if c.written and query.selects(c.written.user)
            ],
            more=bool(page.next_key),
            skipped=page.skipped or UNSET,
            next_revision=page.next_revision or UNSET,
            **(text_field("next", page.next_key) if page.next_key else {}),
        )
        return json_response(body)

    async def _recent_changes(
        self, prefix: bytes, query: _HistoryQuery, caller: CallContext
    ) -> Response:
        since = query.since
        if since < 0:
            now = int(self._service.handlers.backend.authorizer.wall_clock() * 1000)
            since = max(now + since, 1)
        read = t.RecentChangesRequest(
            prefix,
            since,
            query.revision,
            query.limit,
            all_keys=query.all_,
            serializable=query.serializable,
            reveal=query.reveal,
        )
        page = await response_to(self._service.recent_changes, read, caller)
        body = PrefixHistory(
            since=timestamp(since),
            more=bool(page.next_revision),
            next_revision=page.next_revision or UNSET,
            skipped=page.skipped,
            warnings=page.warnings,
            revisions=[],
        )
        listed = (revision_summary(each) for each in page.revisions if query.selects(each.user))
        return json_as_of(revision_of(page), sliced(body, listed))

    @route(calls.PREFIX_STATE, Returns(PrefixState))
    async def get_state(
        self, request: RestRequest, query: _StateQuery, caller: CallContext
    ) -> Response:
        """Get the keys that a prefix had at a revision or time, even after compaction."""
        read = t.PrefixStateRequest(decode_key(request.path), query.revision, query.time)
        read.changes, read.from_key, read.limit = query.changes, query.from_, query.limit
        read.for_revert = query.for_revert
        read.serializable, read.reveal = query.serializable, query.reveal
        page = await response_to(self._service.prefix_state, read, caller)
        body = PrefixState(
            revision=page.revision,
            time=format_time(page.time),
            warnings=page.warnings,
            keys=[_past_key(each, changes=query.changes) for each in page.keys],
            more=bool(page.next_key),
            **(text_field("next", page.next_key) if page.next_key else {}),
        )
        return json_response(body)


def _past_key(entry: t.PastKey, *, changes: bool) -> _PastKey:
    past, current = (None if it is None else key_version(it) for it in (entry.past, entry.current))
    return _PastKey(
        **text_field("key", entry.key),
        past=past,
        current=current if changes else UNSET,
        follows_lease=(changes and entry.follows_lease) or UNSET,
    )
