"""Reads a service's definition as a plain key, which every member and etcd can serve."""

from typing import Any

import kvstore.types as t
from kvstore.client.transport.base import Failover
from kvstore.errors import ErrorKind, KvError
from kvstore.types import calls
from kvstore.types.definitions import Definition, checked_key, denied_hint, stored_definition


async def fetch_definition(
    transport: Failover[Any], name: str, seconds: float | None = None
) -> Definition:
    """Return a service's current definition.

    Raises:
        KvError: The name is invalid, the service has no valid definition, or the read failed.
    """
    request = t.RangeRequest(checked_key(name))
    try:
        response = await transport.invoke(calls.RANGE, request, seconds=seconds)
    except KvError as error:
        if ErrorKind.PERMISSION_DENIED.matches(error):
            error.hint = denied_hint(name)
        raise
    return stored_definition(name, response.kvs[0].value if response.kvs else None)
