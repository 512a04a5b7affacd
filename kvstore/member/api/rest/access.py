"""The ``/v1/whoami`` and ``/v1/access`` endpoints."""

from kvstore import types as t
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.rest.fields import plain
from kvstore.member.api.rest.query import Query
from kvstore.member.api.rest.request import RestRequest, required_key
from kvstore.member.api.rest.route import Handlers, Response, Returns, route
from kvstore.member.api.rest.serialize import json_response
from kvstore.member.rpc.context import CallContext
from kvstore.types import calls


class RestAccess(Handlers):
    """The REST handlers that describe access."""

    @route(calls.WHOAMI, Returns(t.WhoamiResponse))
    async def get_whoami(self, _: RestRequest, __: Query, caller: CallContext) -> Response:
        """Describe the caller, and their permissions."""
        response = await response_to(self._service.whoami, t.WhoamiRequest(), caller)
        return json_response(plain(response))

    @route(calls.KEY_ACCESS, Returns(t.KeyAccessResponse))
    async def get_access(self, request: RestRequest, _: Query, caller: CallContext) -> Response:
        """List the users, tokens and issuer mappings that may read a key."""
        query = t.KeyAccessRequest(required_key(request.path))
        return json_response(plain(await response_to(self._service.key_access, query, caller)))
