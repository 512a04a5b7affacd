"""Reads for the lists that show what the caller may read, instead of failing."""

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.member.api.await_reply import response_to
from kvstore.member.api.rest.request import below
from kvstore.member.api.rest.serialize import revision_of
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.service import Service
from kvstore.store.auth.authorize import readable_below


async def read_permitted(
    service: Service,
    prefix: bytes,
    caller: CallContext,
    *,
    limit: int = 0,
    revision: int = 0,
    keys_only: bool = False,
) -> tuple[t.RangeResponse, bool]:
    """Read the permitted keys under a prefix at one revision, and return whether that is all.

    Raises:
        KvError: A read failed, or the caller may read nothing under the prefix.
    """

    async def read(key: bytes, end: bytes, at: int) -> t.RangeResponse:
        request = t.RangeRequest(key, end, limit, at, keys_only=keys_only)
        response: t.RangeResponse = await response_to(service.range, request, caller)
        return response

    try:
        return await read(*below(prefix), revision), True
    except KvError as error:
        if not ErrorKind.PERMISSION_DENIED.matches(error):
            raise
    identity = await service.handlers.lookups.admit(t.ChildrenRequest(prefix), caller)
    result = t.RangeResponse()
    for key, end in readable_below(service.machine.auth, identity, prefix):
        part = await read(key, end or t.OPEN_END, revision)
        revision = revision or revision_of(part)
        result.header = result.header or part.header
        result.kvs += part.kvs
        result.count += part.count
        if 0 < limit <= len(result.kvs):
            break
    return result, False
