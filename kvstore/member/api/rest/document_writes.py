"""``PUT`` and ``PATCH /v1/config``: a configuration file, or a patch, as one revision."""

import math
from itertools import chain
from typing import Annotated, Any, Final

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from kvstore import types as t
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.rest import uploads
from kvstore.member.api.rest.fields import Base64, Maybe, NamedKey, named_keys, text_field
from kvstore.member.api.rest.modes import Mode
from kvstore.member.api.rest.preconditions import opaque_tags
from kvstore.member.api.rest.query import Bytes, Flag, Override, Query, Seconds, Syntax
from kvstore.member.api.rest.request import RestRequest, bad_request
from kvstore.member.api.rest.route import (
    JSON,
    REVISION,
    WRITE_HEADERS,
    Handlers,
    Response,
    Returns,
    route,
)
from kvstore.member.api.rest.serialize import joined, json_as_of, opening
from kvstore.member.rpc.context import CallContext
from kvstore.types import calls
lazy from kvstore.documents.parsing.flattened import first_value, is_flattened, may_assign
lazy from kvstore.member.rpc.document_errors import InvalidBodyError

_PUT, _PATCH = calls.CONFIG_APPLY.rest
_ALIASES: Final = {"yml": "yaml"}
_FORMAT_OF: Final = {
    "application/json": "json",
    "application/toml": "toml",
    # RFC 9512 §2.1 lists the deprecated names.
    **dict.fromkeys(("application/yaml", "application/x-yaml", "text/yaml", "text/x-yaml"), "yaml"),
}
_ROLLOUT_OPTIONS: Final = "bake timeout id no_health ignore require_traffic"
_PUT_OPTIONS: Final = "prefix dry_run force unmask format profile prune stored whole"


def _text(value: bytes, _: str) -> str:
    return value.decode(errors="replace")


_Text = Annotated[str, Syntax(_text, {"type": "string"})]


class _WriteQuery(Query, frozen=True):
    prefix: Annotated[Bytes, "the prefix of the document's keys, which is required"] = b""
    dry_run: Annotated[Flag, "only check the write, and return its changes"] = False
    force: Annotated[Override, "write it even if that breaks a reader"] = False
    unmask: Annotated[Override, "let a secret get a key that no policy masks"] = False
    steps: Annotated[_Text, "start a rollout with these steps (comma-separated) instead"] = ""
    bake: Annotated[Seconds, "with 'steps', the bake time of each step"] = 60.0
    timeout: Annotated[Seconds, "with 'steps', how long canaries may take to confirm"] = 60.0
    id: Annotated[_Text, "with 'steps', the rollout's ID, which makes a retry safe"] = ""
    no_health: Annotated[Flag, "with 'steps', ignore the canaries' health and traffic"] = False
    ignore: Annotated[_Text, "with 'steps', the signals not to judge by (comma-separated)"] = ""
    require_traffic: Annotated[Flag, "with 'steps', roll back without enough traffic"] = False


class _PatchQuery(_WriteQuery, frozen=True):
    format: Annotated[
        str,
        Syntax(_text, {"type": "string", "enum": ["json"]}),
        "the body's format, which is always JSON",
    ] = "json"

    modes = (
        Mode("steps", f"prefix dry_run force unmask format {_ROLLOUT_OPTIONS}", "start a rollout"),
        Mode("", "prefix dry_run force unmask format", "write one revision"),
    )


class _PutQuery(_WriteQuery, frozen=True):
    format: Annotated[
        str,
        Syntax(_text, {"type": "string", "enum": [*t.FILE_FORMATS, *_ALIASES]}),
        "the body's format; by default, that of its Content-Type",
    ] = ""
    profile: Annotated[_Text, "the Spring profile to read from a file with several documents"] = ""
    prune: Annotated[
        Flag, "if false, keep the keys that the document lacks; if true, delete even most keys"
    ] = True
    stored: Annotated[Flag, "the body is an edit of the text from GET with 'stored'"] = False
    whole: Annotated[Flag, "store a YAML or JSON body as one key, with its comments"] = False

    modes = (
        Mode("steps", f"{_PUT_OPTIONS} {_ROLLOUT_OPTIONS}", "start a rollout"),
        Mode("", _PUT_OPTIONS, "write one revision"),
    )


class KeyDifference(msgspec.Struct, kw_only=True):
    """The change to one key."""

    change: str
    key: Maybe[str] = UNSET
    key_base64: Maybe[Base64] = UNSET
    old_value: Maybe[str] = UNSET
    old_value_base64: Maybe[Base64] = UNSET
    value: Maybe[str] = UNSET
    value_base64: Maybe[Base64] = UNSET
    old_type: Maybe[str] = UNSET
    type: Maybe[str] = UNSET
    masked: Maybe[bool] = UNSET


class AppliedDocument(msgspec.Struct, kw_only=True):
    """The changes to a document's keys. `etag` is for the next write's If-Match."""

    revision: int
    dry_run: bool
    etag: str
    rollout: Maybe[str] = UNSET
    kept_secrets: Maybe[list[NamedKey]] = UNSET
    warnings: list[str]
    changes: list[KeyDifference]


class RestDocumentWrites(Handlers):
    """REST handlers for the Documents service."""

    @route(
        _PUT,
        Returns(AppliedDocument, REVISION),
        body={"application/octet-stream": bytes},
        example="db:\n  host: db1\n  port: 5432\n",
        headers=WRITE_HEADERS,
    )
    async def put_config(
        self, request: RestRequest, query: _PutQuery, caller: CallContext
    ) -> Response:
        """Replace the keys under a prefix with those of a configuration file, in one revision."""
        uploads.check_appended_name(request)
        file_format = query.format or _format_of(uploads.media_type_of(request))
        write = _write_of(request, query, _ALIASES.get(file_format, file_format))
        write.profile, write.keep, write.stored = query.profile, not query.prune, query.stored
        # An empty value may be an unset variable, so it does not allow deleting most keys.
        write.whole, write.prune = query.whole, query.prune and bool(query.given.get("prune"))
        if write.format != "json" and uploads.may_have_lost_lines(request):
            result = await self._apply_line(write, caller)
        else:
            result = await response_to(self._service.config_apply, write, caller)
        return _response(write, result)

    @route(
        _PATCH,
        Returns(AppliedDocument, REVISION),
        body={JSON: dict[str, Any]},
        example={"db": {"port": 6432}},
        headers=WRITE_HEADERS,
    )
    async def patch_config(
        self, request: RestRequest, query: _PatchQuery, caller: CallContext
    ) -> Response:
        """Change part of a prefix's document with a JSON Merge Patch, in one revision."""
        if query.format != "json":
            raise bad_request("a patch is always JSON: omit 'format', or send a file with PUT")
        write = _write_of(request, query, query.format)
        write.patch = True
        return _response(write, await response_to(self._service.config_apply, write, caller))

    async def _apply_line(
        self, write: t.ConfigApplyRequest, caller: CallContext
    ) -> t.ConfigApplyResponse:
        """Write a body that may be a file without its line breaks."""
        line = write.document
        if is_flattened(line, write.format) or may_assign(first_value(line, write.format)):
            raise uploads.flattened_error()
        try:
            if not write.keep:
                preview = replace(write, dry_run=True, prune=True, force=True, rollout=None)
                planned = await response_to(self._service.config_apply, preview, caller)
                if any(change.change == "deleted" for change in planned.changes):
                    raise uploads.deleting_line_error()
            return await response_to(self._service.config_apply, write, caller)
        except InvalidBodyError as error:
            error.message += f". The body has no line break: {uploads.LOST_LINES}"
            raise


def _format_of(media_type: str) -> str:
    """Return the format of a media type, which may have a suffix such as ``+yaml``, or ""."""
    _, plus, suffix = media_type.rpartition("+")
    return _FORMAT_OF.get(f"application/{suffix}" if plus else media_type, "")


def _response(write: t.ConfigApplyRequest, result: t.ConfigApplyResponse) -> Response:
    head = AppliedDocument(
        revision=result.revision,
        dry_run=write.dry_run,
        etag=f'"{result.etag}"',
        rollout=result.rollout or UNSET,
        kept_secrets=named_keys(result.kept_secrets),
        warnings=result.warnings,
        changes=[],
    )
    changes = joined(map(encoded_change, result.changes))
    return json_as_of(result.revision, chain([opening(head)], changes, [b"]}\n"]))


def _write_of(request: RestRequest, query: _WriteQuery, file_format: str) -> t.ConfigApplyRequest:
    if not query.prefix:
        raise bad_request("parameter 'prefix' is missing or empty; use one such as config/shop/")
    uploads.check_whole_body(request)
    return t.ConfigApplyRequest(
        query.prefix,
        uploads.utf8_body(request),
        file_format,
        dry_run=query.dry_run,
        force=query.force,
        unmask=query.unmask,
        if_match=_tags(request.header("If-Match"), "If-Match"),
        if_none_match=_tags(request.header("If-None-Match"), "If-None-Match"),
        rollout=_rollout(query),
    )


def _tags(value: str | None, header: str) -> list[str]:
    tags = opaque_tags(value, header)
    return ["*"] if tags is None else tags


def _rollout(query: _WriteQuery) -> t.Rollout | None:
    if "steps" not in query.given:
        return None
    if problem := t.steps_problem(steps := query.steps.split(",")):
        raise bad_request(problem)
    return t.Rollout(
        id=query.id,
        steps=steps,
        bake_ms=math.ceil(query.bake * 1000),
        timeout_ms=math.ceil(query.timeout * 1000),
        no_health=query.no_health,
        ignore=query.ignore.split(",") if query.ignore else [],
        require_traffic=query.require_traffic,
    )


def encoded_change(change: t.DocumentChange) -> bytes:
    """Return the JSON of a ``KeyDifference``."""
    fields = text_field("key", change.key)
    if change.change != "added":
        fields |= text_field("old_value", change.old_value)
    if change.change != "deleted":
        fields |= text_field("value", change.value)
    described = KeyDifference(
        change=change.change,
        old_type=change.old_type or UNSET,
        type=change.type or UNSET,
        masked=change.masked or UNSET,
        **fields,
    )
    return msgspec.json.encode(described)
