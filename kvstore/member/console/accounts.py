"""``POST /ui/accounts``: the users' roles and the roles' permissions for one page of the console.

etcd's API has one call for each name. They are made here, with the caller's permissions, and all at
once, so that they share the leader's confirmation of a linearizable read.
"""

from typing import Annotated, Final

import msgspec

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.api.await_reply import Waiter
from kvstore.member.api.json.encode import encode
from kvstore.member.api.response import HttpResponse
from kvstore.member.api.rest.request import bad_request
from kvstore.member.console.queries import JSON_HEAD
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.service import Service
from kvstore.util.cycles import copy_of

NAMES_MAX: Final = 100
"""The most users, and roles, in a request. ``static/screens/users.js`` has the same limit."""

_DELETED: Final = (ErrorKind.USER_NOT_FOUND.error().kind, ErrorKind.ROLE_NOT_FOUND.error().kind)

type _Names = Annotated[tuple[str, ...], msgspec.Meta(max_length=NAMES_MAX)]


class _Request(msgspec.Struct, forbid_unknown_fields=True):
    users: _Names = ()
    roles: _Names = ()


async def read_accounts(body: bytes, service: Service, caller: CallContext) -> HttpResponse:
    """Return the responses for the requested ``users`` and ``roles``, in their order.

    A name may have been deleted since it was listed, and then its response is empty.

    Raises:
        KvError: The request is invalid, or a read failed.
    """
    try:
        request = msgspec.json.decode(body, type=_Request)
    except ValueError as error:
        raise bad_request(str(error)) from None
    users, roles = [Waiter() for _ in request.users], [Waiter() for _ in request.roles]
    for name, waiter in zip(request.users, users, strict=True):
        service.user_get(t.AuthUserGetRequest(name), caller, waiter)
    for name, waiter in zip(request.roles, roles, strict=True):
        service.role_get(t.AuthRoleGetRequest(name), caller, waiter)
    responses = {
        "users": [await _response(waiter) for waiter in users],
        "roles": [await _response(waiter) for waiter in roles],
    }
    return HttpResponse(msgspec.json.encode(responses), None, 200, JSON_HEAD)


async def _response(waiter: Waiter) -> msgspec.Raw:
    outcome = await waiter.wait()
    if not isinstance(outcome, KvError):
        return msgspec.Raw(encode(outcome))
    if outcome.kind in _DELETED:
        return msgspec.Raw(b"{}")
    raise copy_of(outcome)
