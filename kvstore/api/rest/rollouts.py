"""The REST endpoints for configuration views, instance reports and rollouts."""

import math
from collections.abc import Iterator, Mapping
from typing import Any, Final

import msgspec

from kvstore import types as t
from kvstore.api.await_reply import response_to
from kvstore.api.json.encode import SLICE_BYTES, SLICE_RECORDS
from kvstore.api.response import HttpResponse
from kvstore.api.rest.errors import JSON_HEAD
from kvstore.api.rest.request import INT64_MAX, Parameters, RestRequest, bad_request, decode_key
from kvstore.api.rest.serialize import (
    as_of,
    format_time,
    joined,
    json_as_of,
    json_response,
    named_bytes,
    revision_of,
)
from kvstore.api.rest.watch import WAIT_SECONDS_MAX, unchanged
from kvstore.rpc.context import CallContext
from kvstore.rpc.service import Service

CONFIG_PATH: Final = "/v1/config"
INSTANCES_PATH: Final = "/v1/instances/"
ROLLOUTS_PATH: Final = "/v1/rollouts/"

REPORTER_PARAMETERS: Final = {
    "prefix": "a prefix to read; repeat it for layers, of which the last wins",
    "session": "a random string that changes when the instance restarts",
}
CONFIG_PARAMETERS: Final = {
    **REPORTER_PARAMETERS,
    "instance": "the instance's name, so that it gets the candidates when it is a canary",
    "revision": "the revision of the previous response",
    "digest": "the digest of the previous response; equal values are not sent again",
    "wait": "respond at the next change after 'revision', or with 304 after this duration",
}
REPORT_PARAMETERS: Final = {
    **REPORTER_PARAMETERS,
    "ttl": "expire the report after this duration (default 10s), unless it is repeated",
}
ROLLOUTS_PARAMETERS: Final = {"reveal": "show secret candidates instead of the mask"}


class ReportBody(msgspec.Struct, forbid_unknown_fields=True):
    """The body of a report."""

    revision: int
    rollout: str = ""
    error: str = ""


_decode_report: Final = msgspec.json.Decoder(ReportBody).decode
_json: Final = msgspec.json.Encoder().encode


class RestRollouts:
    """REST handlers for the Rollouts service."""

    def __init__(self, service: Service) -> None:
        self._service = service

    async def config(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """Return an instance's values, or wait for newer ones."""
        prefixes, parameters = _parse(request.query, CONFIG_PARAMETERS)
        name, session = _text(parameters.raw("instance")), _text(parameters.raw("session"))
        query = t.ConfigViewRequest(
            t.Reporter(prefixes, name, session),
            parameters.number("revision", 0),
            _text(parameters.raw("digest")),
            math.ceil((parameters.seconds("wait", WAIT_SECONDS_MAX) or 0) * 1000),
        )
        view: t.ConfigViewResponse = await response_to(self._service.config_view, query, caller)
        is_known = view.revision == query.revision and (view.unchanged or not query.digest)
        if query.wait_ms and is_known:
            return unchanged(view.revision)
        if _is_large(view):
            return json_as_of(view.revision, _view(view))
        # One write is cheaper than a chunked response, and all instances ask together.
        return HttpResponse(b"".join(_view(view)), None, 200, JSON_HEAD + as_of(view.revision))

    async def report(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """Write or renew a report, or remove it."""
        is_removal = request.method == "DELETE"
        known = REPORTER_PARAMETERS if is_removal else REPORT_PARAMETERS
        prefixes, parameters = _parse(request.query, known)
        name, session = _text(decode_key(request.path)), _text(parameters.raw("session"))
        report = t.ConfigReportRequest(t.Reporter(prefixes, name, session), remove=is_removal)
        if not is_removal:
            try:
                body = _decode_report(request.body)
            except ValueError as error:
                example = '{"revision": 42, "rollout": "", "error": ""}'
                raise bad_request(f"invalid report: {error}; expected {example}") from None
            if body.revision > INT64_MAX:
                raise bad_request("revision must be copied from the view")
            report.revision, report.rollout, report.error = body.revision, body.rollout, body.error
            report.ttl = math.ceil(parameters.seconds("ttl", t.REPORT_TTL_SECONDS_MAX) or 0)
        response = await response_to(self._service.config_report, report, caller)
        return json_response({"revision": revision_of(response)})

    async def status(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """List the instances and rollouts under a prefix."""
        reveal = Parameters(request.query, ROLLOUTS_PARAMETERS).flag("reveal")
        query = t.RolloutStatusRequest(decode_key(request.path), values=True, reveal=reveal)
        response = await response_to(self._service.rollout_status, query, caller)
        return json_as_of(revision_of(response), _status(response))


def _parse(query: str, known: Mapping[str, str]) -> tuple[list[bytes], Parameters]:
    """Split a query into its prefixes, which may repeat, and its other parameters."""
    pairs = query.split("&", t.INSTANCE_PREFIXES_MAX + len(known))
    others = [pair for pair in pairs if not pair.startswith("prefix=")]
    prefixes = [
        Parameters(pair, known).raw("prefix") for pair in pairs if pair.startswith("prefix=")
    ]
    if not prefixes:
        raise bad_request("parameter 'prefix' is missing, as in prefix=config/shop/")
    return prefixes, Parameters("&".join(others), known)


def _text(value: bytes) -> str:
    try:
        return value.decode()
    except UnicodeDecodeError:
        raise bad_request("instance names, sessions and digests must be UTF-8") from None


def _opened(fields: dict[str, Any], *more: bytes) -> bytes:
    """Encode an object without its closing brace, followed by more encoded fields."""
    return b",".join([_json(fields)[:-1], *more])


def _is_large(view: t.ConfigViewResponse) -> bool:
    if sum(len(layer.items) for layer in view.layers) > SLICE_RECORDS:
        return True
    items = (item for layer in view.layers for item in layer.items)
    return sum(len(item.key) + len(item.value) for item in items) > SLICE_BYTES


def _view(view: t.ConfigViewResponse) -> Iterator[bytes]:
    violations = [
        {"key": each.key.decode(errors="replace")}
        | {"location": each.location, "rule": each.rule, "message": each.message}
        for each in view.violations
    ]
    fields = {"revision": view.revision, "digest": view.digest, "rollout": view.rollout}
    yield _opened(fields | {"unchanged": view.unchanged, "violations": violations}, b'"layers":[')
    for position, layer in enumerate(view.layers):
        yield b'%b{%b,"items":[' % (b"," if position else b"", named_bytes("prefix", layer.prefix))
        yield from joined(map(_item, layer.items))
        yield b"]}"
    yield b"]}\n"


def _item(item: t.ConfigItem) -> bytes:
    key, value = named_bytes("key", item.key), named_bytes("value", item.value)
    return b'{%b,%b,"secret":%b}' % (key, value, _json(item.secret))


def _status(status: t.RolloutStatusResponse) -> Iterator[bytes]:
    yield b'{"revision":%d,"instances":[' % revision_of(status)
    yield from joined(_json(instance.described()) for instance in status.instances)
    yield b'],"rollouts":['
    yield from joined(map(_rollout, status.rollouts))
    yield b"]}\n"


def _rollout(rollout: t.Rollout) -> bytes:
    fields = rollout.described() | {"time": format_time(rollout.time)}
    changes = b",".join(_change(each, has_value=rollout.in_progress) for each in rollout.changes)
    return _opened(fields, named_bytes("prefix", rollout.prefix), b'"changes":[%b]}' % changes)


def _change(change: t.RolloutChange, *, has_value: bool) -> bytes:
    fields = [named_bytes("key", change.key)]
    if has_value and not change.deleted:
        fields.append(named_bytes("value", change.value))
    return _opened({"deleted": change.deleted, "masked": change.masked}, *fields) + b"}"
