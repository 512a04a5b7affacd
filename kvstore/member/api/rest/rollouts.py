"""The REST endpoints for instance reports and rollouts."""

import math
from collections.abc import Iterator
from typing import Annotated, Any, ClassVar, Final, Literal

import msgspec
from msgspec import UNSET

from kvstore import types as t
from kvstore.errors import Code, KvError
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.response import HttpResponse, Reply
from kvstore.member.api.rest.bodies import Body, RejectedBodyError, decode_body
from kvstore.member.api.rest.fields import INT64_MAX, Base64, Maybe, Skipped, Timestamp, text_field
from kvstore.member.api.rest.modes import Mode
from kvstore.member.api.rest.query import Flag, Override, Query, Wait, duration
from kvstore.member.api.rest.reporters import Name, ReporterQuery, decode_name
from kvstore.member.api.rest.request import RestRequest, decode_key
from kvstore.member.api.rest.rollout_actions import (
    NewRollout,
    RolloutCommand,
    parse_action,
    parse_rollout,
)
from kvstore.member.api.rest.route import (
    ATTRIBUTION,
    REVISION,
    Handlers,
    Response,
    Returns,
    route,
)
from kvstore.member.api.rest.serialize import (
    format_time,
    joined,
    json_as_of,
    json_response,
    revision_of,
)
from kvstore.member.api.rest.type_warnings import WARNING, with_type_warnings
from kvstore.member.api.rest.unchanged import unchanged
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.service import Service
from kvstore.types import calls
lazy from kvstore.changes.checks.empty_layers import marked_layers
lazy from kvstore.changes.checks.pipeline import absent_kinds

_PUT_REPORT, _DELETE_REPORT = calls.CONFIG_REPORT.rest


class _ReportQuery(ReporterQuery, frozen=True):
    ttl: Annotated[
        float,
        duration(t.REPORT_TTL_SECONDS_MAX),
        "expire the report after this duration (default 10s), unless it is repeated",
    ] = 0


class _ExitQuery(ReporterQuery, frozen=True):
    error: Annotated[Name, "how the instance crashed; omit it for a planned exit"] = ""


class _RolloutsQuery(Query, frozen=True):
    reveal: Annotated[Flag, "show secret candidates instead of the mask"] = False
    history: Annotated[Flag, "list the last 50 finished rollouts too, but no instances"] = False
    keys_only: Annotated[Flag, "omit the values of changes"] = False
    id: Annotated[Name, "list only the rollout with this ID"] = ""
    wait: Wait = 0

    modes = (
        Mode("history", "keys_only id wait", "list past rollouts, which keep no secret values"),
        Mode("keys_only", "id wait", "list the latest rollouts without values", ignores="reveal"),
        Mode("", "reveal id wait", "list the instances and the latest rollouts"),
    )


class _StartQuery(Query, frozen=True):
    dry_run: Annotated[Flag, "only check the rollout"] = False
    force: Annotated[Override, "start it even if its commit would break a reader"] = False


class Report(Body):
    """The revision that an instance applied, or rejected with an error."""

    revision: int
    rollout: str = ""
    error: str = ""
    reload: Literal["", "restart", "live"] = ""
    turn: Literal["", "wanted", "failing", "down"] = ""
    hold_seconds: int = 0
    max_down: str = ""
    service: str = ""
    unready: str = ""

    example: ClassVar = {"revision": 42, "rollout": "", "error": ""}


class Reported(msgspec.Struct):
    """The store's revision after the report, and the state of the instance's turn to restart."""

    revision: int
    turn: str = ""
    outage_round: int = 0


class ReportedInstance(msgspec.Struct):
    """An instance's latest report."""

    id: str
    name: str
    user: str
    prefixes: list[str]
    state: Literal["starting", "applied", "rejected"]
    revision: int
    applied_revision: int
    rollout: str
    error: str
    reload: str
    turn: str
    address: str
    processes: int
    registration: str
    health: Literal["", "starting", "passing", "ejected", "failing"]
    unready: str
    requests: int
    failures: int
    format: Maybe[str] = UNSET
    kept_files: Maybe[list[str]] = UNSET
    file_warning: Maybe[str] = UNSET


class _Canary(msgspec.Struct):
    id: str
    name: str


class _Change(msgspec.Struct, kw_only=True):
    deleted: bool
    masked: bool
    truncated: Maybe[bool] = UNSET
    key: Maybe[str] = UNSET
    key_base64: Maybe[Base64] = UNSET
    value: Maybe[str] = UNSET
    value_base64: Maybe[Base64] = UNSET
    old_value: Maybe[str] = UNSET
    old_value_base64: Maybe[Base64] = UNSET
    hint: Maybe[str] = UNSET
    old_hint: Maybe[str] = UNSET


class StagedRollout(msgspec.Struct, kw_only=True):
    """A rollout. Its changes have values only in a history, or while it is in progress."""

    id: str
    steps: list[str]
    step: int
    bake_ms: int
    timeout_ms: int
    has_check: bool
    revision: int
    reason: str
    user: str
    message: str
    commit: str
    by_leader: bool
    no_health: bool
    ignore: list[str]
    require_traffic: bool
    verdict: Literal["healthy", "harmful", "inconclusive", ""]
    waiting: str
    unjudged: str
    needs_approval: bool
    approved_by: str
    ended_by: str
    omitted_changes: int
    digest: str
    state: Literal["awaiting_approval", "running", "paused", "committed", "rolled_back", "aborted"]
    canaries: list[_Canary]
    rejection: ReportedInstance | None
    time: Timestamp | None
    prefix: Maybe[str] = UNSET
    prefix_base64: Maybe[Base64] = UNSET
    changes: list[_Change]
    warnings: Maybe[list[str]] = UNSET


class Rollouts(msgspec.Struct):
    """The instances and rollouts under a prefix."""

    revision: int
    instances: list[ReportedInstance]
    rollouts: list[StagedRollout]
    skipped: Skipped = UNSET


_json: Final = msgspec.json.Encoder().encode


class _ReportCall:
    """The ``PreparedCall`` of an instance's reports, which all have the same head."""

    __slots__ = ("_reporter", "_service", "_ttl")

    def __init__(self, service: Service, request: RestRequest, query: _ReportQuery) -> None:
        self._service = service
        self._reporter = _reporter(request, query)
        self._ttl = math.ceil(query.ttl)

    def begin(self, body: bytes, caller: CallContext, reply: Reply) -> None:
        given = decode_body(body, Report)
        if given.revision > INT64_MAX:
            raise RejectedBodyError(Report, ["revision must be copied from the view"])
        report = t.ConfigReportRequest(self._reporter)
        report.revision, report.rollout, report.error = given.revision, given.rollout, given.error
        report.ttl, report.reload, report.turn = self._ttl, given.reload, given.turn
        report.hold_seconds, report.max_down = given.hold_seconds, given.max_down
        report.service, report.unready = given.service, given.unready
        self._service.config_report(report, caller, reply)

    def finish(self, outcome: t.ConfigReportResponse) -> HttpResponse:
        return json_response(Reported(revision_of(outcome), outcome.turn, outcome.outage_round))


class RestRollouts(Handlers):
    """REST handlers for the Rollouts service."""

    def _prepare_report(self, request: RestRequest, query: _ReportQuery) -> _ReportCall:
        return _ReportCall(self._service, request, query)

    @route(_PUT_REPORT, Returns(Reported), body=Report, prepare=_prepare_report)
    async def put_report(
        self, request: RestRequest, query: _ReportQuery, caller: CallContext
    ) -> Response:
        """Report that an instance applied or rejected a revision, or renew the report."""
        call = self._prepare_report(request, query)
        return call.finish(await response_to(call.begin, request.body, caller))

    @route(_DELETE_REPORT, Returns(Reported))
    async def delete_report(
        self, request: RestRequest, query: _ExitQuery, caller: CallContext
    ) -> Response:
        """Remove the report of an instance that is exiting."""
        report = t.ConfigReportRequest(_reporter(request, query), error=query.error, remove=True)
        response = await response_to(self._service.config_report, report, caller)
        return json_response(Reported(revision_of(response)))

    @route(
        calls.ROLLOUT_STATUS,
        Returns(Rollouts, REVISION),
        Returns(None, REVISION, 304, "With 'wait', a rollout is still in progress."),
    )
    async def get_rollouts(
        self, request: RestRequest, query: _RolloutsQuery, caller: CallContext
    ) -> Response:
        """List the instances that read keys under a prefix, and its rollouts or their results."""
        read = t.RolloutStatusRequest(
            decode_key(request.path),
            values=not query.keys_only,
            reveal=query.reveal,
            history=query.history,
        )
        response = await self._listing(read, query.id, caller)
        awaited = {each.id: each.prefix for each in response.rollouts if each.in_progress}
        if query.wait and awaited:
            control = self._service.handlers.rollouts.control
            endings = control.await_endings(list(awaited.values()), revision_of(response))
            await self._watches.finishes_within(query.wait, endings, caller)
            response = await self._listing(read, query.id, caller)
            if any(each.in_progress and each.id in awaited for each in response.rollouts):
                return unchanged(revision_of(response))
        return json_as_of(revision_of(response), _status(response, read))

    async def _listing(
        self, read: t.RolloutStatusRequest, wanted: str, caller: CallContext
    ) -> t.RolloutStatusResponse:
        """Read a listing, with only the rollout that has an ID if one is given."""
        status: t.RolloutStatusResponse = await response_to(
            self._service.rollout_status, read, caller
        )
        if not wanted:
            return status
        rollouts = [each for each in status.rollouts if each.id == wanted]
        if not rollouts and not read.history:
            # A later rollout has replaced its result.
            history = t.RolloutStatusRequest(read.prefix, history=True)
            rollouts = (await self._listing(history, wanted, caller)).rollouts
        if not rollouts:
            message = "no rollout under this prefix has this id; '?history' lists the last 50"
            raise KvError(Code.NOT_FOUND, message)
        return msgspec.structs.replace(status, rollouts=rollouts)

    @route(
        calls.ROLLOUT_START,
        Returns(StagedRollout, (WARNING,)),
        body=NewRollout,
        headers=ATTRIBUTION,
    )
    async def post_rollout(
        self, request: RestRequest, query: _StartQuery, caller: CallContext
    ) -> Response:
        """Start a rollout that the leader drives."""
        rollout = parse_rollout(decode_key(request.path), request.body)
        check = t.ChangeRequest(batch=_commit_of(rollout), for_rollout=True)
        check.dry_run, check.force, check.unmask = True, query.force, query.force
        preview = await response_to(self._service.change, check, caller)
        for layer in marked_layers(preview):
            rollout.changes.append(t.RolloutChange(layer))
            # A rollout changes only the keys under its prefix.
            if rollout.prefix.startswith(layer):
                rollout.prefix = layer
        hints = {each.key: each.hint for each in preview.hints}
        for change in rollout.changes:
            if change.key in hints:
                change.hint, change.sets_hint = hints[change.key], True
        rollout.guarded_kinds = absent_kinds(preview.notices)
        start = t.RolloutStartRequest(rollout, query.dry_run)
        response = await response_to(self._service.rollout_start, start, caller)
        assert response.rollout is not None
        body = _staged(response.rollout, has_values=False)
        body.warnings = response.warnings
        staged = json_response(body)
        inheriting = [each for each in rollout.changes if not (each.deleted or each.sets_hint)]
        puts = [t.PutRequest(each.key, each.value) for each in inheriting]
        return await with_type_warnings(staged, self._service, puts, caller)

    @route(calls.ROLLOUT_UPDATE, Returns(StagedRollout), body=RolloutCommand)
    async def patch_rollout(self, request: RestRequest, _: Query, caller: CallContext) -> Response:
        """Approve, abort or resume a rollout."""
        update = parse_action(decode_key(request.path), request.body)
        response = await response_to(self._service.rollout_update, update, caller)
        assert response.rollout is not None
        return json_response(_staged(response.rollout, has_values=False))


def _reporter(request: RestRequest, query: ReporterQuery) -> t.Reporter:
    return t.Reporter(list(query.prefix), decode_name(decode_key(request.path)), query.session)


def _status(status: t.RolloutStatusResponse, read: t.RolloutStatusRequest) -> Iterator[bytes]:
    yield b'{"revision":%d,"instances":[' % revision_of(status)
    yield from joined(_json(instance.described()) for instance in status.instances)
    yield b'],"rollouts":['
    yield from joined(
        _json(_staged(each, has_values=read.values and (read.history or each.in_progress)))
        for each in status.rollouts
    )
    yield b'],"skipped":%b}\n' % _json(status.skipped) if status.skipped else b"]}\n"


def _commit_of(rollout: t.Rollout) -> t.BatchRequest:
    batch = t.BatchRequest()
    for each in rollout.changes:
        if each.deleted:
            batch.success.append(t.RequestOp(request_delete_range=t.DeleteRangeRequest(each.key)))
        else:
            batch.success.append(t.RequestOp(request_put=t.PutRequest(each.key, each.value)))
            batch.hints += [t.KeyHint(each.key, each.hint)] if each.sets_hint else []
    return batch


def _staged(rollout: t.Rollout, *, has_values: bool) -> StagedRollout:
    fields: dict[str, Any] = rollout.described() | text_field("prefix", rollout.prefix)
    changes = [_change(each, has_value=has_values) for each in rollout.changes]
    return StagedRollout(**fields, time=format_time(rollout.time), changes=changes)


def _change(change: t.RolloutChange, *, has_value: bool) -> _Change:
    fields = text_field("key", change.key)
    if has_value and not change.deleted:
        fields |= text_field("value", change.value)
    if has_value and change.base_revision:
        fields |= text_field("old_value", change.old_value)
    if has_value and change.sets_hint:
        fields |= {"hint": change.hint, "old_hint": change.old_hint}
    return _Change(
        deleted=change.deleted, masked=change.masked, truncated=change.truncated or UNSET, **fields
    )
