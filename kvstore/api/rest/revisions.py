"""The ``time`` parameter and ``/v1/revisions``, which map between times and revisions."""

from typing import Any, Final

import msgspec

from kvstore.api.await_reply import response_to
from kvstore.api.response import HttpResponse
from kvstore.api.rest.errors import text_field
from kvstore.api.rest.request import Parameters, RestRequest, bad_request
from kvstore.api.rest.serialize import attribution, format_time, json_response, key_version
from kvstore.rpc.context import CallContext
from kvstore.rpc.service import Service
from kvstore.types import KeyChange, RevisionsRequest, RevisionsResponse, RevisionTime

REVISIONS_PATH: Final = "/v1/revisions"
REVISIONS_PARAMETERS: Final = {
    "time": "return the revision that was current at this time",
    "revision": "return the time at which this revision was written",
    "revisions": "also return the times and authors of these revisions (comma-separated)",
    "changes": "with 'revision' or 'time', also return the keys that the revision changed",
    "reveal": "with 'changes', do not mask secret values",
    "serializable": "read from this member only, which may be stale",
}

_NOT_WITH_TIME: Final = ("revision", "watch", "wait", "history")


class RevisionHandlers:
    """REST handlers that map between times and revisions."""

    def __init__(self, service: Service) -> None:
        self._service = service

    async def revisions(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """Return the newest and oldest readable revisions, and the requested one, if any."""
        parameters = Parameters(request.query, REVISIONS_PARAMETERS)
        if "time" in parameters:
            parameters.reject(("revision",), "time")
        elif parameters.flag("changes") and not parameters.number("revision", 0):
            raise bad_request("parameter 'changes' requires 'revision' or 'time'")
        response = await self._lookup(parameters, caller)
        body: dict[str, Any] = {
            "current": _to_json(response.current),
            "oldest": _to_json(response.oldest),
        }
        if response.asked is not None:
            body["asked"] = _to_json(response.asked)
        if "revisions" in parameters:
            body["revisions"] = list(map(_to_json, response.revisions))
        if parameters.flag("changes"):
            body |= {"changes": list(map(_change, response.changes)), "more": response.more}
        return json_response(body)

    async def with_revision(
        self, request: RestRequest, parameters: Parameters, caller: CallContext
    ) -> RestRequest:
        """Return a copy of the request with ``time`` replaced by the matching revision.

        Raises:
            KvError: The time is invalid, or its revision has been compacted.
        """
        parameters.reject(_NOT_WITH_TIME, "time")
        response = await self._lookup(parameters, caller)
        assert response.asked is not None, "the request has a time"
        pairs = [pair for pair in request.query.split("&") if pair.partition("=")[0] != "time"]
        query = "&".join([*pairs, f"revision={response.asked.revision}"])
        return RestRequest(request.method, request.path, query, request.headers, request.body)

    async def _lookup(self, parameters: Parameters, caller: CallContext) -> RevisionsResponse:
        request = RevisionsRequest(
            parameters.moment("time"),
            parameters.number("revision", 0),
            parameters.flag("serializable"),
            parameters.numbers("revisions"),
            parameters.flag("changes"),
            parameters.flag("reveal"),
        )
        response: RevisionsResponse = await response_to(self._service.revisions, request, caller)
        return response


def _to_json(entry: RevisionTime | None) -> dict[str, Any]:
    assert entry is not None, "the service always sets this field"
    return {"revision": entry.revision, "time": format_time(entry.time), **attribution(entry)}


def _change(change: KeyChange) -> dict[str, Any]:
    versions = {"written": change.written, "previous": change.previous}
    return text_field("key", change.key) | {
        name: None if version is None else msgspec.Raw(key_version(version))
        for name, version in versions.items()
    }
