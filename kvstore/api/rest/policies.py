"""The ``/v1/policies`` and ``/v1/validate`` endpoints."""

from typing import Annotated, Any, Final

import msgspec
from msgspec import UNSET, UnsetType

from kvstore import types as t
from kvstore.api.await_reply import response_to
from kvstore.api.response import HttpResponse
from kvstore.api.rest.errors import CORS, text_field, violation_fields
from kvstore.api.rest.request import (
    INT64_MAX,
    Parameters,
    RestRequest,
    decode_body,
    decode_key,
)
from kvstore.api.rest.serialize import json_as_of, json_response, listed, revision_of
from kvstore.errors import ErrorKind
from kvstore.policy.checker import key_text
from kvstore.rpc.context import CallContext
from kvstore.rpc.service import Service

POLICIES_PATH: Final = "/v1/policies"
VALIDATE_PATH: Final = "/v1/validate"

POLICIES_PARAMETERS: Final = {
    "under": "return only the policies that apply to keys under this prefix",
    "serializable": "read from this member only, which may be stale",
}
SET_PARAMETERS: Final = {
    "force": "set the policy even if existing values violate it",
    "dry_run": "only report the existing values that violate it, and the rules that keys lose",
}
DELETE_POLICY_PARAMETERS: Final = {"dry_run": "only report the rules that keys lose"}
WRITES_MAX: Final = 10_000
"""The maximum number of puts, and of deletes, in a request to validate."""

_LOST_RULES: Final = (
    b"X-Kvstore-Lost-Rules: %s\r\nAccess-Control-Expose-Headers: x-kvstore-lost-rules\r\n"
)

_Count = Annotated[int, msgspec.Meta(ge=0, le=INT64_MAX)]
_Key = Annotated[str, msgspec.Meta(min_length=1)]


class _PolicyBody(msgspec.Struct, forbid_unknown_fields=True):
    schema: msgspec.Raw = msgspec.Raw()
    keep_versions: _Count | UnsetType = UNSET
    keep_seconds: _Count | UnsetType = UNSET
    require_message: bool | UnsetType = UNSET
    secret: bool | UnsetType = UNSET
    quota_bytes: _Count | UnsetType = UNSET
    format: str | UnsetType = UNSET
    # These are ignored, so that the response to a GET can be edited and sent back.
    prefix: str = ""
    prefix_base64: str = ""
    used_bytes: int = 0


class _Put(msgspec.Struct, forbid_unknown_fields=True):
    key: _Key
    value: str


class _ValidateBody(msgspec.Struct, forbid_unknown_fields=True):
    puts: Annotated[tuple[_Put, ...], msgspec.Meta(max_length=WRITES_MAX)] = ()
    deletes: Annotated[tuple[_Key, ...], msgspec.Meta(max_length=WRITES_MAX)] = ()
    whole: bool = False


class RestPolicies:
    """REST handlers for prefix policies."""

    def __init__(self, service: Service) -> None:
        self._service = service

    async def list(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """List the policies of the keys that the caller may read or write."""
        parameters = Parameters(request.query, POLICIES_PARAMETERS)
        query = t.PolicyListRequest(
            parameters.raw("under"), serializable=parameters.flag("serializable")
        )
        response: t.PolicyListResponse = await response_to(self._service.policy_list, query, caller)
        head = b'{"policy_revision":%d,"policies":[' % response.policy_revision
        items = map(msgspec.json.encode, map(_policy, response.policies, response.used_bytes))
        return json_as_of(revision_of(response), listed(head, items))

    async def get(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """Return the policy of exactly the prefix in the path."""
        Parameters(request.query, {})
        query = t.PolicyListRequest(decode_key(request.path), exact=True)
        response: t.PolicyListResponse = await response_to(self._service.policy_list, query, caller)
        if not response.policies:
            error = ErrorKind.POLICY_NOT_FOUND.detailed(f'"{key_text(query.prefix)}"')
            error.hint = f"{POLICIES_PATH} lists all policies"
            raise error
        return json_response(_policy(response.policies[0], response.used_bytes[0]))

    async def put(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """Create or replace the policy of the prefix in the path."""
        return await self._change(t.PolicyAction.SET, request, caller)

    async def patch(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """Change only the given rules of the policy of the prefix in the path."""
        return await self._change(t.PolicyAction.UPDATE, request, caller)

    async def _change(
        self, action: t.PolicyAction, request: RestRequest, caller: CallContext
    ) -> HttpResponse:
        parameters = Parameters(request.query, SET_PARAMETERS)
        body = msgspec.structs.asdict(decode_body(request.body, _PolicyBody))
        given = {name: body[name] for name in t.POLICY_RULES if body[name] is not UNSET}
        if schema := bytes(given.pop("schema")).decode():
            given["schema"] = "" if schema == "null" else schema
        query = t.PolicyChangeRequest(
            action=action,
            policy=t.Policy(prefix=decode_key(request.path), **given),
            rules=list(given),
            force=parameters.flag("force"),
            dry_run=parameters.flag("dry_run"),
        )
        response: t.PolicySetResponse = await response_to(
            self._service.policy_change, query, caller
        )
        fields = {"policy_revision": response.policy_revision, **_violations(response)}
        return json_response(fields | (_losses(response) if response.losses else {}))

    async def delete(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """Delete the policy of the prefix in the path."""
        query = t.PolicyChangeRequest(
            action=t.PolicyAction.DELETE,
            policy=t.Policy(prefix=decode_key(request.path)),
            dry_run=Parameters(request.query, DELETE_POLICY_PARAMETERS).flag("dry_run"),
        )
        response: t.PolicySetResponse = await response_to(
            self._service.policy_change, query, caller
        )
        if query.dry_run:
            return json_response(_losses(response))
        # Clients expect 204, which has no body.
        rules = ", ".join(loss.rule for loss in response.losses)
        return HttpResponse(b"", None, 204, CORS + (_LOST_RULES % rules.encode() if rules else b""))

    async def validate(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """Check writes against the schemas without applying them."""
        Parameters(request.query, {})
        body = decode_body(request.body, _ValidateBody)
        query = t.PolicyValidateRequest(
            [t.PutRequest(put.key.encode(), put.value.encode()) for put in body.puts],
            [t.DeleteRangeRequest(key.encode()) for key in body.deletes],
            body.whole,
        )
        response = await response_to(self._service.policy_validate, query, caller)
        return json_response(_violations(response))


def _policy(policy: t.Policy, used_bytes: int) -> dict[str, Any]:
    fields = msgspec.structs.asdict(policy)
    # The schema was checked to be JSON when it was set.
    fields["schema"] = msgspec.Raw(policy.schema or "null")
    return text_field("prefix", fields.pop("prefix")) | fields | {"used_bytes": used_bytes}


def _violations(response: t.PolicySetResponse | t.PolicyValidateResponse) -> dict[str, Any]:
    return {"violations": list(map(violation_fields, response.violations)), "more": response.more}


def _losses(response: t.PolicySetResponse) -> dict[str, Any]:
    return {"losses": list(map(msgspec.structs.asdict, response.losses))}
