"""The ``/v1/password``, ``/v1/tokens`` and ``/v1/issuers`` endpoints."""

from typing import Annotated, ClassVar

import msgspec
from msgspec import UNSET

from kvstore import types as t
from kvstore.errors import ErrorKind
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.response import NO_CACHE, HttpResponse
from kvstore.member.api.rest.bodies import Body, decode_body
from kvstore.member.api.rest.errors import CORS, JSON_HEAD
from kvstore.member.api.rest.fields import Base64, Count, Maybe, Skipped, Timestamp, text_field
from kvstore.member.api.rest.query import Query
from kvstore.member.api.rest.request import RestRequest, bad_request, decode_key
from kvstore.member.api.rest.route import Handlers, Response, Returns, route
from kvstore.member.api.rest.serialize import format_time, json_response
from kvstore.member.rpc.context import CallContext
from kvstore.types import calls
lazy from kvstore.changes.grants import prefix_permissions

_LIST_ISSUERS, _GET_ISSUER = calls.ISSUER_LIST.rest

_Prefix = Annotated[str, msgspec.Meta(min_length=1)]


class NewToken(Body):
    """A service token to create. `ttl` is in seconds, or 0 for no expiry.

    It has either `roles`, which only root can give, or a private role for the prefixes that it may
    `read`, and read and `write`.
    """

    name: str
    roles: tuple[str, ...] = ()
    ttl: Count = 0
    read: tuple[_Prefix, ...] = ()
    write: tuple[_Prefix, ...] = ()

    example: ClassVar = {"name": "shop", "roles": ["shop"], "ttl": 86400}


class CreatedToken(msgspec.Struct):
    """A new token, with the only copy of its secret."""

    name: str
    token: str
    expires: Timestamp | None


class Rotation(Body):
    """A rotation. Earlier secrets work for `overlap` seconds. A `ttl` of 0 keeps the lifetime."""

    overlap: Count = t.TOKEN_OVERLAP_SECONDS
    ttl: Count = 0

    example: ClassVar = {"overlap": 3600}


class RotatedToken(CreatedToken):
    """A token with the only copy of its new secret, and when the earlier ones stop working."""

    overlap_ends: Timestamp | None


class PasswordChange(Body):
    """The caller's current and new password."""

    current_password: str
    new_password: str

    example: ClassVar = {"current_password": "OLD", "new_password": "NEW"}


class _TokenPermission(msgspec.Struct, kw_only=True):
    type: Annotated[str, msgspec.Meta(extra_json_schema={"enum": ["read", "write", "readwrite"]})]
    key: Maybe[str] = UNSET
    key_base64: Maybe[Base64] = UNSET
    range_end: Maybe[str] = UNSET
    range_end_base64: Maybe[Base64] = UNSET


class _Token(msgspec.Struct):
    name: str
    roles: list[str]
    created: Timestamp | None
    expires: Timestamp | None
    last_used: Timestamp | None
    overlap_ends: Timestamp | None
    old_last_used: Timestamp | None
    permissions: Maybe[list[_TokenPermission]]
    team: Maybe[str]


class Tokens(msgspec.Struct):
    """The tokens, without their secrets."""

    tokens: list[_Token]
    skipped: Skipped = UNSET


class _Mapping(msgspec.Struct, forbid_unknown_fields=True):
    roles: list[str]
    subject: str = ""
    claims: dict[str, str] = {}


class _SignIn(msgspec.Struct, forbid_unknown_fields=True):
    client_id: str = ""
    client_secret: str = ""
    scopes: list[str] = []


class Issuer(Body, kw_only=True):
    """A trusted issuer. A PUT ignores `name`, so that a response can be edited and sent back."""

    name: str = ""
    issuer: str
    audiences: list[str]
    keys_url: str = ""
    keys: str = ""
    ca: str = ""
    subject_claim: str = ""
    mappings: list[_Mapping] = msgspec.field(default_factory=list)
    revision: Count = 0
    sign_in: Maybe[_SignIn] = UNSET

    example: ClassVar = {
        "issuer": "https://ci.example.com",
        "audiences": ["kvstore"],
        "mappings": [{"subject": "deploy-shop", "roles": ["shop"]}],
    }


class Issuers(msgspec.Struct):
    """The trusted issuers."""

    issuers: list[Issuer]


class IssuerStored(msgspec.Struct):
    """The result of storing an issuer."""

    warning: Maybe[str] = UNSET


class RestCredentials(Handlers):
    """REST handlers for service tokens and trusted issuers."""

    @route(calls.TOKEN_LIST, Returns(Tokens))
    async def get_tokens(self, _: RestRequest, __: Query, caller: CallContext) -> Response:
        """List the service tokens: all for root, and otherwise those of the caller's teams."""
        response = await response_to(self._service.token_list, t.TokenListRequest(), caller)
        return json_response(Tokens(list(map(_token, response.tokens)), response.skipped or UNSET))

    @route(calls.TOKEN_CREATE, Returns(CreatedToken, status=201), body=NewToken)
    async def create_token(self, request: RestRequest, _: Query, caller: CallContext) -> Response:
        """Create a service token."""
        body = decode_body(request.body, NewToken)
        permissions = prefix_permissions(map(str.encode, body.read), map(str.encode, body.write))
        create = t.TokenCreateRequest(body.name, list(body.roles), body.ttl, permissions)
        response = await response_to(self._service.token_create, create, caller)
        created = CreatedToken(body.name, response.token, format_time(response.expires_at * 1000))
        return _uncached(created, 201)

    @route(calls.TOKEN_ROTATE, Returns(RotatedToken), body=Rotation)
    async def rotate_token(self, request: RestRequest, _: Query, caller: CallContext) -> Response:
        """Give a service token a new secret."""
        body = decode_body(request.body, Rotation)
        rotate = t.TokenRotateRequest(_name(request), body.overlap, body.ttl)
        response = await response_to(self._service.token_rotate, rotate, caller)
        expires = format_time(response.expires_at * 1000)
        overlap_ends = format_time(response.overlap_ends_at * 1000)
        return _uncached(RotatedToken(rotate.name, response.token, expires, overlap_ends), 200)

    @route(
        calls.CHANGE_OWN_PASSWORD,
        Returns(status=204, description="The password was changed."),
        body=PasswordChange,
    )
    async def set_password(self, request: RestRequest, _: Query, caller: CallContext) -> Response:
        """Change the caller's own password."""
        body = decode_body(request.body, PasswordChange)
        change = t.OwnPasswordRequest(body.current_password, body.new_password)
        await response_to(self._service.change_own_password, change, caller)
        return HttpResponse(b"", None, 204, CORS)

    @route(calls.TOKEN_REVOKE, Returns(status=204, description="The token was revoked."))
    async def revoke_token(self, request: RestRequest, _: Query, caller: CallContext) -> Response:
        """Revoke a service token, and end its streams."""
        await response_to(self._service.token_revoke, t.TokenRevokeRequest(_name(request)), caller)
        return HttpResponse(b"", None, 204, CORS)

    @route(_LIST_ISSUERS, Returns(Issuers))
    async def get_issuers(self, _: RestRequest, __: Query, caller: CallContext) -> Response:
        """List the trusted issuers of JWTs."""
        response = await response_to(self._service.issuer_list, t.IssuerListRequest(), caller)
        return json_response(Issuers(list(map(_issuer, response.issuers))))

    @route(_GET_ISSUER, Returns(Issuer))
    async def get_issuer(self, request: RestRequest, _: Query, caller: CallContext) -> Response:
        """Read a trusted issuer."""
        name = _name(request)
        response = await response_to(self._service.issuer_list, t.IssuerListRequest(), caller)
        for issuer in response.issuers:
            if issuer.name == name:
                return json_response(_issuer(issuer))
        raise ErrorKind.ISSUER_NOT_FOUND.error()

    @route(calls.ISSUER_SET, Returns(IssuerStored), body=Issuer)
    async def put_issuer(self, request: RestRequest, _: Query, caller: CallContext) -> Response:
        """Create or replace a trusted issuer, with its role mappings."""
        body = decode_body(request.body, Issuer)
        mappings = [
            t.RoleMapping(
                each.subject, [t.ClaimMatch(*pair) for pair in each.claims.items()], each.roles
            )
            for each in body.mappings
        ]
        fields = msgspec.structs.asdict(body)
        fields.update(name=_name(request), mappings=mappings)
        client = body.sign_in
        fields["sign_in"] = None if client is UNSET else t.SignIn(*msgspec.structs.astuple(client))
        change = t.IssuerSetRequest(t.TrustedIssuer(**fields))
        response = await response_to(self._service.issuer_set, change, caller)
        return json_response(IssuerStored(response.warning or UNSET))

    @route(calls.ISSUER_DELETE, Returns(status=204, description="The issuer was deleted."))
    async def delete_issuer(self, request: RestRequest, _: Query, caller: CallContext) -> Response:
        """Delete a trusted issuer, and end the streams of its JWTs."""
        delete = t.IssuerDeleteRequest(_name(request))
        await response_to(self._service.issuer_delete, delete, caller)
        return HttpResponse(b"", None, 204, CORS)


def _uncached(token: CreatedToken, status: int) -> HttpResponse:
    head = JSON_HEAD.replace(NO_CACHE, b"Cache-Control: no-store\r\n")
    return HttpResponse(msgspec.json.encode(token) + b"\n", None, status, head)


def _name(request: RestRequest) -> str:
    try:
        return decode_key(request.path).decode()
    except UnicodeDecodeError:
        raise bad_request("the name must be UTF-8") from None


def _token(token: t.TokenInfo) -> _Token:
    times = (
        token.created_at,
        token.expires_at,
        token.last_used_at,
        token.overlap_ends_at,
        token.old_last_used_at,
    )
    created, expires, used, overlap_ends, old_used = (format_time(each * 1000) for each in times)
    permissions = [
        _TokenPermission(
            type=t.PermissionType(each.permType).name.lower(),
            **text_field("key", each.key),
            **text_field("range_end", each.range_end),
        )
        for each in token.permissions
    ]
    return _Token(
        token.name,
        token.roles,
        created,
        expires,
        used,
        overlap_ends,
        old_used,
        permissions or UNSET,
        token.team or UNSET,
    )


def _issuer(issuer: t.TrustedIssuer) -> Issuer:
    mappings = [
        _Mapping(each.roles, each.subject, {claim.name: claim.pattern for claim in each.claims})
        for each in issuer.mappings
    ]
    client = _SignIn(*msgspec.structs.astuple(issuer.sign_in)) if issuer.sign_in else UNSET
    fields = msgspec.structs.asdict(issuer)
    fields.update(mappings=mappings, sign_in=client)
    return Issuer(**fields)
