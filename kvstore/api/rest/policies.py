"""The ``/v1/policies`` and ``/v1/validate`` endpoints."""

from typing import Annotated, Any, Final

import msgspec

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
    "dry_run": "only report the existing values that violate it",
}
WRITES_MAX: Final = 10_000
"""The maximum number of puts, and of deletes, in a request to validate."""

_Count = Annotated[int, msgspec.Meta(ge=0, le=INT64_MAX)]
_Key = Annotated[str, msgspec.Meta(min_length=1)]


class _PolicyBody(msgspec.Struct, forbid_unknown_fields=True):
    schema: msgspec.Raw = msgspec.Raw(b"null")
    keep_versions: _Count = 0
    keep_seconds: _Count = 0
    require_message: bool = False
    secret: bool = False
    quota_bytes: _Count = 0
    format: str = ""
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
        parameters = Parameters(request.query, SET_PARAMETERS)
        body = decode_body(request.body, _PolicyBody)
        schema = bytes(body.schema).decode()
        policy = t.Policy(
            decode_key(request.path),
            "" if schema == "null" else schema,
            body.keep_versions,
            body.keep_seconds,
            body.require_message,
            body.secret,
            body.quota_bytes,
            body.format,
        )
        query = t.PolicySetRequest(policy, parameters.flag("force"), parameters.flag("dry_run"))
        response: t.PolicySetResponse = await response_to(self._service.policy_set, query, caller)
        return json_response({"policy_revision": response.policy_revision, **_violations(response)})

    async def delete(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """Delete the policy of the prefix in the path."""
        Parameters(request.query, {})
        query = t.PolicyDeleteRequest(decode_key(request.path))
        await response_to(self._service.policy_delete, query, caller)
        return HttpResponse(b"", None, 204, CORS)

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
