"""``PUT /v1/service-definitions/NAME``, which does what ``kvstore service add`` does."""

from typing import Annotated, Any, ClassVar

import msgspec

from kvstore import types as t
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.rest.bodies import Body, decode_body
from kvstore.member.api.rest.preconditions import reject_conditions
from kvstore.member.api.rest.query import Flag, Override, Query
from kvstore.member.api.rest.request import RestRequest, decode_key
from kvstore.member.api.rest.route import ATTRIBUTION, Handlers, Response, Returns, route
from kvstore.member.api.rest.serialize import json_response
from kvstore.member.rpc.context import CallContext
from kvstore.types import calls
from kvstore.types.rows import Rest, Rpc
lazy from kvstore.changes.definitions import DefinitionOptions, store_definition


class _DefineQuery(Query, frozen=True):
    replace: Annotated[Override, "ignore the stored definition, instead of adding to it"] = False
    dry_run: Annotated[Flag, "only check the definition, and return it"] = False
    force: Annotated[Override, "store it even if that breaks a reader"] = False


class DefinitionFields(Body):
    """The fields to set. Without `layers`, a new service gets the standard layout."""

    layers: tuple[str, ...] = ()
    optional: tuple[str, ...] = ()
    promoted: str | None = None
    formats: tuple[str, ...] = ()
    env_separator: str | None = None
    keep_case: bool | None = None
    expand: bool | None = None

    example: ClassVar[dict[str, Any]] = {"formats": ["yaml"]}


class ServiceDefinition(msgspec.Struct):
    """A definition, with the layers that were `marked` as empty, or `masked` by a new policy."""

    revision: int
    dry_run: bool
    service: str
    layers: tuple[str, ...]
    optional: tuple[str, ...]
    promoted: str
    formats: tuple[str, ...]
    env_separator: str
    keep_case: bool
    expand: bool
    marked: list[str]
    masked: list[str]
    warnings: list[str]


class RestDefinitions(Handlers):
    """The REST handler that defines a service. A definition is read and deleted as a key."""

    @route(
        Rest("PUT", "/v1/service-definitions/{service}"),
        Returns(ServiceDefinition),
        body=DefinitionFields,
        headers=ATTRIBUTION,
    )
    async def define_service(
        self, request: RestRequest, query: _DefineQuery, caller: CallContext
    ) -> Response:
        """Store a service's definition, or add to it. The body may be empty."""

        async def send[RequestT: t.Record, ResponseT: t.Record](
            row: Rpc[RequestT, ResponseT],
            request: RequestT,
            /,
            *,
            idempotent: bool = False,  # noqa: ARG001 - a member never repeats its own calls
        ) -> ResponseT:
            method = getattr(self._service, row.method)
            response: ResponseT = await response_to(method, request, caller)
            return response

        async def write(batch: t.BatchRequest) -> t.ChangeResponse:
            change = t.ChangeRequest(batch=batch, dry_run=query.dry_run, force=query.force)
            return await send(calls.CHANGE, change)

        reject_conditions(request, "a definition")
        name = decode_key(request.path).decode(errors="replace")
        body = decode_body(request.body or b"{}", DefinitionFields)
        options = DefinitionOptions(**msgspec.structs.asdict(body), replaces=query.replace)
        plan, result = await store_definition(send, name, options, write, dry_run=query.dry_run)
        return json_response(
            ServiceDefinition(
                result.revision,
                query.dry_run,
                name,
                **msgspec.structs.asdict(plan.definition),
                marked=plan.marked,
                masked=plan.masked,
                warnings=[*plan.warnings, *result.warnings],
            )
        )
