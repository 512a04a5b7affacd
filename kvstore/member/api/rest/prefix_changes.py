"""``/v1/revert``, ``/v1/undo`` and ``/v1/promote``: changes whose values are already stored."""

from itertools import chain
from typing import Annotated, Final

import msgspec
from msgspec import UNSET

from kvstore import types as t
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.rest.document_writes import KeyDifference, encoded_change
from kvstore.member.api.rest.fields import Maybe, NamedKey, named_keys
from kvstore.member.api.rest.modes import Mode
from kvstore.member.api.rest.preconditions import reject_conditions
from kvstore.member.api.rest.query import Bytes, Flag, Number, Override, Query, Seconds, UnixMs
from kvstore.member.api.rest.request import RestRequest, bad_request, decode_key
from kvstore.member.api.rest.route import ATTRIBUTION, REVISION, Handlers, Response, Returns, route
from kvstore.member.api.rest.serialize import joined, json_as_of, json_response, opening
from kvstore.member.rpc.context import CallContext
from kvstore.types.prefixes import check_all_keys
from kvstore.types.rows import Rest
lazy from kvstore.client.prefix_history import rollout_settings
lazy from kvstore.documents.planning.described import document_changes


def _modes(options: str, summary: str) -> tuple[Mode, ...]:
    rollout = f"{options} bake no_health ignore require_traffic"
    return Mode("steps", rollout, "start a rollout"), Mode("", options, summary)


class _ChangeQuery(Query, frozen=True):
    force: Annotated[Override, "make the change even if that breaks a reader"] = False
    steps: Annotated[Bytes, "start a rollout with these steps (comma-separated) instead"] = b""
    bake: Annotated[Seconds, "with 'steps', the bake time of each step"] = 60.0
    no_health: Annotated[Flag, "with 'steps', ignore the canaries' health and traffic"] = False
    ignore: Annotated[Bytes, "with 'steps', the signals not to judge by (comma-separated)"] = b""
    require_traffic: Annotated[Flag, "with 'steps', roll back without enough traffic"] = False


class _RevertQuery(_ChangeQuery, frozen=True):
    revision: Annotated[Number, "the past revision"] = 0
    time: Annotated[UnixMs, "the past time, instead of 'revision'"] = 0
    all_: Annotated[Override, "restore all keys; the prefix must then be empty"] = False

    modes = _modes("revision|time all force", "restore the keys in one revision")


class _UndoQuery(_ChangeQuery, frozen=True):
    dry_run: Annotated[Flag, "only check the change, and return its plan"] = False

    modes = _modes("dry_run force", "write one revision")


class _PromoteQuery(_UndoQuery, frozen=True):
    from_: Annotated[Bytes, "the folder or service to promote, which is required"] = b""
    revision: Annotated[Number, "promote the folder as it was at a dry run's revision"] = 0
    allow_missing: Annotated[
        Bytes, "the secrets and own values that the target does not need (comma-separated)"
    ] = b""
    unmask: Annotated[Override, "let a secret get a key that no policy masks"] = False

    modes = _modes("from revision allow_missing dry_run force unmask", "write one revision")


class Reverted(msgspec.Struct):
    """The store's revision, the restored one, the number of changed keys, and any rollout's ID."""

    revision: int
    restored_revision: int
    changed: int
    warnings: list[str]
    rollout: Maybe[str] = UNSET
    kept_secrets: Maybe[list[NamedKey]] = UNSET


class ChangedPrefix(msgspec.Struct, kw_only=True):
    """The changes of an undo or a promotion. `notes` report what is undone or omitted."""

    revision: int
    dry_run: bool
    undone_revision: Maybe[int] = UNSET
    rollout: Maybe[str] = UNSET
    warnings: list[str]
    notes: list[str]
    changes: list[KeyDifference]


_CHANGED: Final = Returns(ChangedPrefix, REVISION)


class RestPrefixChanges(Handlers):
    """REST handlers that give a prefix earlier values, or those of another environment."""

    @route(Rest("POST", "/v1/revert/{prefix}"), Returns(Reverted), headers=ATTRIBUTION)
    async def revert(
        self, request: RestRequest, query: _RevertQuery, caller: CallContext
    ) -> Response:
        """Restore the keys that a prefix had at a revision or time, directly or as a rollout."""
        change = _change_of(request, query, "a revert")
        if not (query.revision or query.time):
            raise bad_request(
                "parameter 'revision' or 'time' is missing; POST /v1/undo/PREFIX undoes the last "
                "change"
            )
        check_all_keys(change.prefix, all_keys=query.all_, spelling="'all'")
        change.revert = t.RevertSource(revision=query.revision, time=query.time)
        change.all_keys = query.all_
        result = await response_to(self._service.change, change, caller)
        body = Reverted(
            result.revision,
            result.restored_revision,
            len(result.changes),
            result.warnings,
            result.rollout or UNSET,
            named_keys(result.kept_secrets),
        )
        return json_response(body)

    @route(Rest("POST", "/v1/undo/{prefix}"), _CHANGED, headers=ATTRIBUTION)
    async def undo(self, request: RestRequest, query: _UndoQuery, caller: CallContext) -> Response:
        """Undo the last change under a prefix, directly or as a rollout."""
        change = _change_of(request, query, "an undo")
        change.revert, change.dry_run = t.RevertSource(last=True), query.dry_run
        return await self._make(change, caller)

    @route(Rest("POST", "/v1/promote/{prefix}"), _CHANGED, headers=ATTRIBUTION)
    async def promote(
        self, request: RestRequest, query: _PromoteQuery, caller: CallContext
    ) -> Response:
        """Give a prefix another environment's configuration, directly or as a rollout."""
        change = _change_of(request, query, "a promotion")
        if not query.from_:
            raise bad_request("parameter 'from' is missing, as in from=config/shop-staging/")
        missing = query.allow_missing.split(b",") if query.allow_missing else []
        change.promote = t.PromoteSource(query.from_, query.revision, missing)
        change.dry_run, change.unmask = query.dry_run, query.unmask
        return await self._make(change, caller)

    async def _make(self, change: t.ChangeRequest, caller: CallContext) -> Response:
        # As for a document, a dry run only mentions a missing message or rollout.
        change.undecided = True
        result = await response_to(self._service.change, change, caller)
        head = ChangedPrefix(
            revision=result.revision,
            dry_run=change.dry_run,
            undone_revision=result.undone_revision or UNSET,
            rollout=result.rollout or UNSET,
            warnings=result.warnings,
            notes=[each.text for each in result.notices if not each.is_warning],
            changes=[],
        )
        changes = joined(map(encoded_change, document_changes(result.changes)))
        return json_as_of(result.revision, chain([opening(head)], changes, [b"]}\n"]))


def _change_of(request: RestRequest, query: _ChangeQuery, action: str) -> t.ChangeRequest:
    """Return a request that lacks only its source."""
    reject_conditions(request, action)
    change = t.ChangeRequest(decode_key(request.path), force=query.force)
    if "steps" in query.given:
        change.rollout = rollout_settings(
            query.steps.decode(errors="replace").split(","),
            query.bake,
            query.ignore.decode(errors="replace").split(",") if query.ignore else [],
            no_health=query.no_health,
            require_traffic=query.require_traffic,
        )
    return change
