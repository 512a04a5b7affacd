"""The ``/v1/tokens`` and ``/v1/issuers`` endpoints."""

from typing import Annotated, Any, Final

import msgspec

from kvstore import types as t
from kvstore.api.await_reply import response_to
from kvstore.api.response import HttpResponse
from kvstore.api.rest.errors import CORS, JSON_HEAD
from kvstore.api.rest.request import (
    INT64_MAX,
    Parameters,
    RestRequest,
    bad_request,
    decode_body,
    decode_key,
)
from kvstore.api.rest.serialize import json_response
from kvstore.errors import ErrorKind
from kvstore.rpc.context import CallContext
from kvstore.rpc.service import Service
from kvstore.runtime.json_log import timestamp

TOKENS_PATH: Final = "/v1/tokens"
ISSUERS_PATH: Final = "/v1/issuers"

_Count = Annotated[int, msgspec.Meta(ge=0, le=INT64_MAX)]


class _TokenBody(msgspec.Struct, forbid_unknown_fields=True):
    name: str
    roles: list[str]
    ttl: _Count = 0


class _MappingBody(msgspec.Struct, forbid_unknown_fields=True):
    roles: list[str]
    subject: str = ""
    claims: dict[str, str] = {}


class _IssuerBody(msgspec.Struct, forbid_unknown_fields=True):
    issuer: str
    audiences: list[str]
    keys_url: str = ""
    keys: str = ""
    ca: str = ""
    subject_claim: str = ""
    mappings: list[_MappingBody] = []
    revision: _Count = 0
    # This is ignored, so that the response to a GET can be edited and sent back.
    name: str = ""


class RestCredentials:
    """REST handlers for service tokens and trusted issuers."""

    def __init__(self, service: Service) -> None:
        self._service = service

    async def tokens(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """List the tokens."""
        Parameters(request.query, {})
        response = await response_to(self._service.token_list, t.TokenListRequest(), caller)
        return json_response({"tokens": list(map(_token, response.tokens))})

    async def create_token(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """Create a token, and return its secret."""
        Parameters(request.query, {})
        body = decode_body(request.body, _TokenBody)
        query = t.TokenCreateRequest(body.name, body.roles, body.ttl)
        response = await response_to(self._service.token_create, query, caller)
        fields = {"name": body.name, "token": response.token, "expires": _time(response.expires_at)}
        head = JSON_HEAD + b"Cache-Control: no-store\r\n"
        return HttpResponse(msgspec.json.encode(fields) + b"\n", None, 201, head)

    async def revoke_token(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """Revoke the token that the path names."""
        await response_to(self._service.token_revoke, t.TokenRevokeRequest(_name(request)), caller)
        return HttpResponse(b"", None, 204, CORS)

    async def issuers(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """List the issuers."""
        Parameters(request.query, {})
        response = await response_to(self._service.issuer_list, t.IssuerListRequest(), caller)
        return json_response({"issuers": list(map(_issuer, response.issuers))})

    async def issuer(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """Return the issuer that the path names."""
        name = _name(request)
        response = await response_to(self._service.issuer_list, t.IssuerListRequest(), caller)
        for issuer in response.issuers:
            if issuer.name == name:
                return json_response(_issuer(issuer))
        raise ErrorKind.ISSUER_NOT_FOUND.error()

    async def put_issuer(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """Create or replace the issuer that the path names."""
        body = decode_body(request.body, _IssuerBody)
        mappings = [
            t.RoleMapping(
                each.subject, [t.ClaimMatch(*pair) for pair in each.claims.items()], each.roles
            )
            for each in body.mappings
        ]
        fields = msgspec.structs.asdict(body) | {"name": _name(request), "mappings": mappings}
        query = t.IssuerSetRequest(t.TrustedIssuer(**fields))
        response = await response_to(self._service.issuer_set, query, caller)
        return json_response({"warning": response.warning} if response.warning else {})

    async def delete_issuer(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """Delete the issuer that the path names."""
        query = t.IssuerDeleteRequest(_name(request))
        await response_to(self._service.issuer_delete, query, caller)
        return HttpResponse(b"", None, 204, CORS)


def _name(request: RestRequest) -> str:
    Parameters(request.query, {})
    try:
        return decode_key(request.path).decode()
    except UnicodeDecodeError:
        raise bad_request("the name must be UTF-8") from None


def _time(seconds: int) -> str | None:
    return timestamp(seconds * 1000) if seconds else None


def _token(token: t.TokenInfo) -> dict[str, Any]:
    return {
        "name": token.name,
        "roles": token.roles,
        "created": _time(token.created_at),
        "expires": _time(token.expires_at),
        "last_used": _time(token.last_used_at),
    }


def _issuer(issuer: t.TrustedIssuer) -> dict[str, Any]:
    mappings = [
        _MappingBody(each.roles, each.subject, {claim.name: claim.pattern for claim in each.claims})
        for each in issuer.mappings
    ]
    return msgspec.structs.asdict(issuer) | {"mappings": mappings}
