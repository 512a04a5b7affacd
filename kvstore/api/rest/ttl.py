"""``PUT …?ttl=``: keys that expire unless they are written again."""

import math
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from kvstore.api.await_reply import await_response, response_to
from kvstore.api.response import HttpResponse
from kvstore.api.rest.keys import precondition_failed, put, renewed
from kvstore.api.rest.preconditions import conditions_of
from kvstore.api.rest.request import RestRequest, required_key
from kvstore.api.rest.serialize import revision_of
from kvstore.errors import ErrorKind, KvError, UnknownOutcomeError
from kvstore.rpc.context import CallContext
from kvstore.rpc.interim_renewals import TtlWrite
from kvstore.rpc.service import Service
from kvstore.rpc.ttl import grant, is_lease_of, renew
from kvstore.types import LeaseRevokeRequest, RangeRequest, RangeResponse

_DENIED: Final = ErrorKind.PERMISSION_DENIED.error()
_NO_LEASE: Final = ErrorKind.LEASE_NOT_FOUND.error()


async def put_for(
    service: Service,
    request: RestRequest,
    ttl_seconds: float,
    caller: CallContext,
    merge: Callable[[bytes, bytes], bytes] | None = None,
) -> HttpResponse:
    """Write a key with a TTL.

    Repeating the same value and TTL only renews the lease, with no disk write and no watch event.

    ``merge`` computes the value to write from the stored and submitted values.

    Raises:
        KvError: The write failed.
    """
    seconds = math.ceil(ttl_seconds)
    # Validate the request before granting a lease.
    put(service, request, 0, caller)
    write = TtlWrite(required_key(request.path), seconds, caller, partial(_passes, request))
    service.interim_renewals.add(write)
    try:
        return await _renew_or_write(service, request, seconds, caller, merge)
    finally:
        service.interim_renewals.remove(write)


async def _renew_or_write(
    service: Service,
    request: RestRequest,
    seconds: int,
    caller: CallContext,
    merge: Callable[[bytes, bytes], bytes] | None,
) -> HttpResponse:
    key = required_key(request.path)
    lease = 0
    current = await _read_key(service, key, caller)
    if current is not None:
        item = current.kvs[0] if current.kvs else None
        # A failed precondition must not renew the lease: the key may be another client's lock.
        if not _passes(request, item.mod_revision if item else 0):
            return precondition_failed(revision_of(current), current.kvs)
        if item is not None and merge is not None:
            request = request.with_body(merge(item.value, request.body))
        if item is not None and is_lease_of(item.lease, key, seconds):
            lease = item.lease if await renew(service, item.lease, caller) else 0
            if lease and item.value == request.body:
                return renewed(current)
    if lease:
        try:
            return await await_response(put(service, request, lease, caller))
        except KvError as error:
            # The lease expired because the write took longer than the TTL.
            if error != _NO_LEASE:
                raise
    lease = await grant(service, key, seconds, caller)
    try:
        response = await await_response(put(service, request, lease, caller))
    except UnknownOutcomeError:
        # The write may have been applied, or may still be, so keep the lease.
        raise
    except KvError:
        await _revoke(service, lease, caller)
        raise
    if response.status >= 400:
        await _revoke(service, lease, caller)
    return response


async def _revoke(service: Service, lease: int, caller: CallContext) -> None:
    """Revoke a lease that no other client knows about. On failure, it simply expires."""
    with suppress(KvError):
        await response_to(service.lease_revoke, LeaseRevokeRequest(lease), caller)


async def _read_key(service: Service, key: bytes, caller: CallContext) -> RangeResponse | None:
    """Read the key, or return None if the caller lacks read permission."""
    try:
        current: RangeResponse = await response_to(service.range, RangeRequest(key), caller)
    except KvError as error:
        if error == _DENIED:
            return None
        raise
    return current


def _passes(request: RestRequest, mod_revision: int) -> bool:
    """Return whether the preconditions hold at a revision (0 for a missing key)."""
    if_match, if_none_match = conditions_of(request)
    return (if_match is None or if_match.has_strong(mod_revision)) and not (
        if_none_match is not None and if_none_match.has_weak(mod_revision)
    )
