"""``/v1/history``, ``/v1/state`` and ``/v1/revert``: the past of a prefix."""

import secrets
from typing import Annotated

import msgspec
from msgspec import UNSET

from kvstore import types as t
from kvstore.documents.keys import neighbor_warnings
from kvstore.errors import Code, ErrorKind, KvError
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.rest.fields import Base64, Maybe, Timestamp, text_field
from kvstore.member.api.rest.modes import Mode
from kvstore.member.api.rest.preconditions import reject_conditions
from kvstore.member.api.rest.query import (
    Bytes,
    Flag,
    Number,
    Query,
    Seconds,
    Serializable,
    TimeOrAge,
    UnixMs,
)
from kvstore.member.api.rest.recent_changes import RecentRevision, revision_summary
from kvstore.member.api.rest.request import RestRequest, bad_request, decode_key
from kvstore.member.api.rest.revisions import Change, change_of
from kvstore.member.api.rest.route import ATTRIBUTION, REVISION, Handlers, Response, Returns, route
from kvstore.member.api.rest.serialize import (
    Version,
    format_time,
    json_as_of,
    json_response,
    key_version,
    revision_of,
    sliced,
)
from kvstore.member.rpc.batches import check_count
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.service import Service
from kvstore.shared.runtime.json_log import timestamp
from kvstore.types import calls
from kvstore.types.rows import Rest


class _HistoryQuery(Query, frozen=True):
    revision: Annotated[Number, "start at this revision instead of the current one"] = 0
    from_: Annotated[Bytes, "start at this key within that revision"] = b""
    limit: Annotated[Number, "the maximum number of changes or revisions, at most 1,000"] = 0
    reveal: Annotated[Flag, "do not mask secret values"] = False
    serializable: Serializable = False
    since: Annotated[TimeOrAge, "list the revisions since this time, or of this last period"] = 0
    all_: Annotated[Flag, "also list leased keys, and those under __kvstore/"] = False

    modes = (
        Mode("since", "all revision limit reveal serializable", "list the recent revisions"),
        Mode("", "revision from limit reveal serializable", "list the changes of each key"),
    )


class _PointQuery(Query, frozen=True):
    revision: Annotated[Number, "the past revision"] = 0
    time: Annotated[UnixMs, "the past time, instead of 'revision'"] = 0


class _StateQuery(_PointQuery, frozen=True):
    changes: Annotated[Flag, "list only the keys that differ now, with both versions"] = False
    for_revert: Annotated[Flag, "list the type markers that are gone as hints"] = False
    from_: Annotated[Bytes, "start at this key"] = b""
    limit: Annotated[Number, "the maximum number of keys, at most 1,000"] = 0
    reveal: Annotated[Flag, "do not mask secret values"] = False
    serializable: Serializable = False

    modes = (
        Mode("", "revision|time changes for_revert from limit reveal serializable", "list keys"),
    )


class _RevertQuery(_PointQuery, frozen=True):
    steps: Annotated[Bytes, "start a rollout with these steps (comma-separated) instead"] = b""
    bake: Annotated[Seconds, "with 'steps', the bake time of each step"] = 60.0
    no_health: Annotated[Flag, "with 'steps', ignore the canaries' health and traffic"] = False
    ignore: Annotated[Bytes, "with 'steps', the signals not to judge by (comma-separated)"] = b""
    require_traffic: Annotated[Flag, "with 'steps', roll back without enough traffic"] = False

    modes = (
        Mode("steps", "revision|time bake no_health ignore require_traffic", "start a rollout"),
        Mode("", "revision|time", "restore the keys in one revision"),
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


class Reverted(msgspec.Struct):
    """The store's revision, the restored one, the number of changed keys, and any rollout's ID."""

    revision: int
    restored_revision: int
    changed: int
    warnings: list[str]
    rollout: Maybe[str] = UNSET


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
            changes=list(map(change_of, page.changes)),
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
        return json_as_of(revision_of(page), sliced(body, map(revision_summary, page.revisions)))

    @route(calls.PREFIX_STATE, Returns(PrefixState))
    async def get_state(
        self, request: RestRequest, query: _StateQuery, caller: CallContext
    ) -> Response:
        """Get the keys that a prefix had at a revision or time, even after compaction."""
        read = _state_request(request, query)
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

    @route(Rest("POST", "/v1/revert/{prefix}"), Returns(Reverted), headers=ATTRIBUTION)
    async def revert(
        self, request: RestRequest, query: _RevertQuery, caller: CallContext
    ) -> Response:
        """Restore the keys that a prefix had at a revision or time, directly or as a rollout."""
        reject_conditions(request, "a revert")
        if not (query.revision or query.time):
            raise bad_request("parameter 'revision' or 'time' is missing")
        read = _state_request(request, query)
        read.changes = read.reveal = read.for_revert = True
        page = await read_state(self._service, read, caller)
        if page.keys and not any(each.past for each in page.keys):
            read.changes, read.limit = False, 1
            if not (await response_to(self._service.prefix_state, read, caller)).keys:
                raise KvError(Code.FAILED_PRECONDITION, t.EMPTY_PAST)
        keys = [each for each in page.keys if not each.follows_lease]
        listing = t.RolloutStatusRequest(read.prefix)
        status = await response_to(self._service.rollout_status, listing, caller)
        if t.outlives_revert(status.rollouts, read.prefix, keys):
            raise KvError(Code.FAILED_PRECONDITION, t.REVERT_DURING_ROLLOUT)
        body = Reverted(0, page.revision, len(keys), page.warnings)
        body.warnings += neighbor_warnings(read.prefix, (each.key for each in keys))
        if keys and "steps" in query.given:
            steps, bake_ms = query.steps.decode(errors="replace").split(","), query.bake * 1000
            body.rollout = secrets.token_hex(8)
            rollout = t.reverting_rollout(read.prefix, keys, body.rollout, steps, round(bake_ms))
            rollout.no_health, rollout.require_traffic = query.no_health, query.require_traffic
            if query.ignore:
                rollout.ignore = query.ignore.decode(errors="replace").split(",")
            start = t.RolloutStartRequest(rollout)
            started = await response_to(self._service.rollout_start, start, caller)
            body.revision = revision_of(started)
            body.warnings += started.warnings
        else:
            response = await response_to(self._service.batch, t.reverting_txn(keys), caller)
            if not response.succeeded:
                raise KvError(Code.ABORTED, t.REVERT_CONFLICT)
            body.revision = revision_of(response)
        return json_response(body)


async def read_state(
    service: Service, request: t.PrefixStateRequest, caller: CallContext
) -> t.PrefixStateResponse:
    """Return the first page of a prefix's state, with the keys of all pages.

    Raises:
        KvError: The state has more keys than one revision can change, or is too large.
    """
    config, size = service.handlers.backend.config, 0
    whole: t.PrefixStateResponse = await response_to(service.prefix_state, request, caller)
    while whole.next_key:
        request = msgspec.structs.replace(
            request, revision=whole.revision, time=0, from_key=whole.next_key
        )
        page = await response_to(service.prefix_state, request, caller)
        whole.keys += page.keys
        whole.next_key = page.next_key
        check_count([each.key for each in whole.keys], config.max_txn_ops)
        size += sum(len(each.past.value) for each in page.keys if each.past)
        if size > config.response_bytes_max:
            raise ErrorKind.RESPONSE_TOO_LARGE.error()
    return whole


def _state_request(request: RestRequest, query: _PointQuery) -> t.PrefixStateRequest:
    return t.PrefixStateRequest(decode_key(request.path), query.revision, query.time)


def _past_key(entry: t.PastKey, *, changes: bool) -> _PastKey:
    past, current = (None if it is None else key_version(it) for it in (entry.past, entry.current))
    return _PastKey(
        **text_field("key", entry.key),
        past=past,
        current=current if changes else UNSET,
        follows_lease=(changes and entry.follows_lease) or UNSET,
    )
