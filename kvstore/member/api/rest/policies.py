"""The ``/v1/policies`` and ``/v1/validate`` endpoints."""

from collections.abc import Iterator
from itertools import islice
from typing import Annotated, ClassVar, Final

import msgspec
from msgspec import UNSET, Meta

from kvstore import types as t
from kvstore.errors import ErrorKind
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.response import HttpResponse
from kvstore.member.api.rest.bodies import Body, decode_body
from kvstore.member.api.rest.errors import CORS, RestViolation, rest_violations
from kvstore.member.api.rest.fields import Base64, Count, Maybe, Skipped, text_field
from kvstore.member.api.rest.preconditions import reject_conditions
from kvstore.member.api.rest.query import Bytes, Flag, Override, Query, Serializable
from kvstore.member.api.rest.request import RestRequest, decode_key
from kvstore.member.api.rest.route import REVISION, Handlers, Response, Returns, route
from kvstore.member.api.rest.serialize import json_as_of, json_response, revision_of, sliced
from kvstore.member.rpc.context import CallContext
from kvstore.schemas.checker import key_text
from kvstore.types import calls

WRITES_MAX: Final = 10_000
"""The maximum number of puts, and of deletes, in a request to validate."""

_LIST, _GET = calls.POLICY_LIST.rest
_PUT, _PATCH, _DELETE = calls.POLICY_CHANGE.rest

_LOST_RULES: Final = (
    b"X-Kvstore-Lost-Rules: %s\r\nAccess-Control-Expose-Headers: x-kvstore-lost-rules\r\n"
)

_Key = Annotated[str, Meta(min_length=1)]
_Format = Annotated[str, Meta(extra_json_schema={"enum": ["", "gateway"]})]
_ANY_SCHEMA: Final = {"type": ["object", "boolean", "null"], "additionalProperties": True}
_JsonSchema = Annotated[msgspec.Raw, Meta(extra_json_schema=_ANY_SCHEMA)]


class _ListQuery(Query, frozen=True):
    under: Annotated[Bytes, "return only the policies that apply to keys under this prefix"] = b""
    serializable: Serializable = False


class _SetQuery(Query, frozen=True):
    force: Annotated[Override, "accept existing invalid values, and unmask stored secrets"] = False
    dry_run: Annotated[Flag, "only report violations and the rules that keys lose"] = False


class _DeleteQuery(Query, frozen=True):
    force: Annotated[Override, "unmask stored secrets, and destroy retained history"] = False
    dry_run: Annotated[Flag, "only report the rules that keys lose"] = False


class PolicyRules(Body):
    """The rules to change. The other fields are ignored, so that a response can be sent back."""

    schema: _JsonSchema = msgspec.Raw()
    keep_versions: Maybe[Count] = UNSET
    keep_seconds: Maybe[Count] = UNSET
    require_message: Maybe[bool] = UNSET
    secret: Maybe[bool] = UNSET
    quota_bytes: Maybe[Count] = UNSET
    format: Maybe[_Format] = UNSET
    require_rollout: Maybe[bool] = UNSET
    require_approval: Maybe[bool] = UNSET
    check_formats: Maybe[bool] = UNSET
    min_bake_seconds: Maybe[Count] = UNSET
    prefix: str = ""
    prefix_base64: str = ""
    delegated: bool = False
    used_bytes: int = 0
    inherited: tuple[str, ...] = ()

    example: ClassVar = {
        "schema": {"properties": {"port": {"type": "integer"}}},
        "keep_versions": 20,
    }


class RestPolicy(msgspec.Struct, kw_only=True):
    """A policy, the bytes that its prefix uses, and the rules that enclosing policies add.

    `delegated` means that an admin set it, and may change it.
    """

    prefix: Maybe[str] = UNSET
    prefix_base64: Maybe[Base64] = UNSET
    schema: _JsonSchema
    keep_versions: int
    keep_seconds: int
    require_message: bool
    secret: bool
    quota_bytes: int
    format: _Format
    require_rollout: bool
    require_approval: bool
    check_formats: bool
    min_bake_seconds: int
    delegated: Maybe[bool] = UNSET
    used_bytes: int
    inherited: Maybe[list[str]] = UNSET


class Policies(msgspec.Struct, kw_only=True):
    """A list of policies."""

    policy_revision: int
    skipped: Skipped = UNSET
    policies: list[RestPolicy]


class LostRule(msgspec.Struct):
    """A rule that keys lose, and why that needs force, if it does."""

    rule: str
    message: str
    needs_force: Maybe[str] = UNSET


class PolicyChange(msgspec.Struct):
    """The existing values that violate a policy, and the rules that keys lose."""

    policy_revision: int
    violations: list[RestViolation]
    more: bool
    losses: Maybe[list[LostRule]]
    warnings: Maybe[list[str]]


class PolicyLosses(msgspec.Struct):
    """The result of a dry run."""

    losses: list[LostRule]


class _Put(msgspec.Struct, forbid_unknown_fields=True):
    key: _Key
    value: str


class Writes(Body):
    """The writes to check."""

    puts: Annotated[tuple[_Put, ...], Meta(max_length=WRITES_MAX)] = ()
    deletes: Annotated[tuple[_Key, ...], Meta(max_length=WRITES_MAX)] = ()
    whole: bool = False

    example: ClassVar = {
        "puts": [{"key": "config/shop/port", "value": "8080"}],
        "deletes": ["config/shop/old"],
    }


class Violations(msgspec.Struct):
    """The rules that the writes would violate."""

    violations: list[RestViolation]
    more: bool
    warnings: Maybe[list[str]] = UNSET


class RestPolicies(Handlers):
    """REST handlers for prefix policies."""

    @route(_LIST, Returns(Policies, REVISION))
    async def get_policies(
        self, _: RestRequest, query: _ListQuery, caller: CallContext
    ) -> Response:
        """List the policies of the keys that the user may read or write."""
        read = t.PolicyListRequest(query.under, serializable=query.serializable)
        response: t.PolicyListResponse = await response_to(self._service.policy_list, read, caller)
        items = _policies(response)
        head = Policies(policy_revision=response.policy_revision, policies=[])
        head.skipped = response.skipped or UNSET
        body = sliced(head, items)
        return json_as_of(revision_of(response), body)

    @route(_GET, Returns(RestPolicy))
    async def get_policy(self, request: RestRequest, _: Query, caller: CallContext) -> Response:
        """Read the policy of exactly this prefix."""
        read = t.PolicyListRequest(decode_key(request.path))
        response: t.PolicyListResponse = await response_to(self._service.policy_list, read, caller)
        prefixes = [policy.prefix for policy in response.policies]
        if read.prefix not in prefixes:
            error = ErrorKind.POLICY_NOT_FOUND.detailed(f'"{key_text(read.prefix)}"')
            error.hint = f"{_LIST.path} lists all policies"
            raise error
        return json_response(next(islice(_policies(response), prefixes.index(read.prefix), None)))

    @route(_PUT, Returns(PolicyChange), body=PolicyRules)
    async def put_policy(
        self, request: RestRequest, query: _SetQuery, caller: CallContext
    ) -> Response:
        """Create the policy of a prefix, or change the given rules and keep the others."""
        return await self._change(t.PolicyAction.SET, request, query, caller)

    @route(_PATCH, Returns(PolicyChange), body=PolicyRules)
    async def patch_policy(
        self, request: RestRequest, query: _SetQuery, caller: CallContext
    ) -> Response:
        """Create or change the policy of a prefix, as PUT does."""
        return await self._change(t.PolicyAction.UPDATE, request, query, caller)

    async def _change(
        self, action: t.PolicyAction, request: RestRequest, query: _SetQuery, caller: CallContext
    ) -> HttpResponse:
        reject_conditions(request, "a policy change")
        body = msgspec.structs.asdict(decode_body(request.body, PolicyRules))
        given = {name: body[name] for name in t.POLICY_RULES if body[name] is not UNSET}
        if schema := bytes(given.pop("schema")).decode():
            given["schema"] = "" if schema == "null" else schema
        change = t.PolicyChangeRequest(
            action=action,
            policy=t.Policy(prefix=decode_key(request.path), **given),
            rules=list(given),
            force=query.force,
            dry_run=query.dry_run,
        )
        result: t.PolicySetResponse = await response_to(self._service.policy_change, change, caller)
        violations, losses = rest_violations(result.violations), _losses(result) or UNSET
        warnings = result.warnings or UNSET
        return json_response(
            PolicyChange(result.policy_revision, violations, result.more, losses, warnings)
        )

    @route(
        _DELETE,
        Returns(PolicyLosses),
        Returns(None, ("X-Kvstore-Lost-Rules",), 204, "The policy was deleted."),
    )
    async def delete_policy(
        self, request: RestRequest, query: _DeleteQuery, caller: CallContext
    ) -> Response:
        """Delete the policy of a prefix."""
        reject_conditions(request, "a policy change")
        change = t.PolicyChangeRequest(
            action=t.PolicyAction.DELETE,
            policy=t.Policy(prefix=decode_key(request.path)),
            force=query.force,
            dry_run=query.dry_run,
        )
        result: t.PolicySetResponse = await response_to(self._service.policy_change, change, caller)
        if query.dry_run:
            return json_response(PolicyLosses(_losses(result)))
        # Clients expect 204, which has no body.
        rules = ", ".join(loss.rule for loss in result.losses)
        return HttpResponse(b"", None, 204, CORS + (_LOST_RULES % rules.encode() if rules else b""))

    @route(calls.POLICY_VALIDATE, Returns(Violations), body=Writes)
    async def validate_writes(
        self, request: RestRequest, _: Query, caller: CallContext
    ) -> Response:
        """Check writes against the schemas without applying them."""
        body = decode_body(request.body, Writes)
        validate = t.PolicyValidateRequest(
            [t.PutRequest(put.key.encode(), put.value.encode()) for put in body.puts],
            [t.DeleteRangeRequest(key.encode()) for key in body.deletes],
            whole=body.whole,
        )
        response = await response_to(self._service.policy_validate, validate, caller)
        violations = rest_violations(response.violations)
        return json_response(Violations(violations, response.more, response.warnings or UNSET))


def _losses(result: t.PolicySetResponse) -> list[LostRule]:
    return [LostRule(it.rule, it.message, it.needs_force or UNSET) for it in result.losses]


def _policies(response: t.PolicyListResponse) -> Iterator[RestPolicy]:
    rules = t.rules_by_prefix(response.policies)
    for policy, used_bytes in zip(response.policies, response.used_bytes, strict=True):
        fields = msgspec.structs.asdict(policy)
        # The schema was checked to be JSON when it was set.
        fields["schema"] = msgspec.Raw(policy.schema or "null")
        fields["inherited"] = t.inherited_rules(policy, rules[policy.prefix]) or UNSET
        fields["delegated"] = policy.delegated or UNSET
        prefix = text_field("prefix", fields.pop("prefix"))
        yield RestPolicy(**prefix, **fields, used_bytes=used_bytes)
