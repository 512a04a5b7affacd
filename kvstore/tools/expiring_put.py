"""``put --ttl``, which behaves like REST's ``PUT …?ttl=`` and shares its leases."""

from collections.abc import Callable
from contextlib import suppress

from msgspec.structs import replace

import kvstore.types as t
from kvstore.client import Client
from kvstore.errors import Code, KvError, UnknownOutcomeError
from kvstore.shared.ttl import is_lease_of, new_lease
from kvstore.types import calls

Write = Callable[[t.PutRequest], t.PutResponse]


def put_with_ttl(
    client: Client, request: t.PutRequest, seconds: int, write: Write
) -> t.PutResponse:
    """Write a key that expires. The same value and TTL only renew it, without a new revision."""
    try:
        if (response := _renew(client, request, seconds, write)) is not None:
            return response
    except KvError as error:
        # The caller may have only write permission, or the lease may have just expired.
        if error.code not in (Code.PERMISSION_DENIED, Code.NOT_FOUND):
            raise
    lease = client.lease_grant(seconds, new_lease(request.key, seconds)).ID
    try:
        return write(replace(request, lease=lease))
    except UnknownOutcomeError:
        raise  # The key may have been written, so it needs its lease.
    except KvError:
        with suppress(KvError):  # The unused lease expires anyway.
            client.lease_revoke(lease)
        raise


def _renew(
    client: Client, request: t.PutRequest, seconds: int, write: Write
) -> t.PutResponse | None:
    """Reuse the key's lease, or return None if it has no lease of its own with this TTL."""
    current = client.call(calls.RANGE, t.RangeRequest(request.key))
    if not current.kvs or not is_lease_of(current.kvs[0].lease, request.key, seconds):
        return None
    stored = current.kvs[0]
    client.lease_keep_alive(stored.lease)
    if request.ignore_value or request.value == stored.value:
        return t.PutResponse(current.header, stored if request.prev_kv else None)
    return write(replace(request, lease=stored.lease))
