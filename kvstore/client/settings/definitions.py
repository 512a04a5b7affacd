"""Reads a service's definition as a plain key, which every member and etcd can serve."""

import logging
import os
import socket
from functools import partial
from typing import Any, NamedTuple

import kvstore.types as t
from kvstore.client.recipes.cache_thread import CacheThread
from kvstore.client.settings.brief_read import read_briefly
from kvstore.client.settings.config_cache import ConfigCache, DefaultCachePath, delete_if_revoked
from kvstore.client.transport.base import Failover
from kvstore.client.transport.retry import is_access_denied, is_transient
from kvstore.errors import ErrorKind, KvError
from kvstore.types import calls
from kvstore.types.definitions import (
    Definition,
    checked_host,
    checked_key,
    denied_hint,
    stored_definition,
)

log = logging.getLogger("kvstore.client")


class DefinedService(NamedTuple):
    """The layers with which an instance of a service starts. They stay until it exits.

    Attributes:
        optional: The prefixes that may have no keys.
        outage: Why the cluster could not be read, if the definition is therefore a cached one.
    """

    name: str
    definition: Definition
    prefixes: list[bytes]
    optional: list[bytes]
    outage: KvError | None


async def resolve_service(
    transport: Failover[Any],
    name: str,
    host: str | None = None,
    cache: str | os.PathLike[str] | None = None,
) -> DefinedService:
    """Return a service's layers.

    Args:
        transport: The client's transport.
        name: The service.
        host: Replaces ``{host}`` in the layers. It defaults to the name of this machine.
        cache: A cache file. Its definition is used if the cluster is down or has lost its own.

    Raises:
        KvError: A name is invalid, access is denied, or there is no definition.
    """
    checked_key(name)
    checked_host(host or "")
    cached, outage = None if cache is None else _cached_definition(cache, name), None
    if cached is None:
        definition = await fetch_definition(transport, name)
    else:
        result = await read_briefly(transport, partial(fetch_definition, transport, name))
        if isinstance(result, Definition):
            definition = result
        elif is_access_denied(result) or (
            isinstance(cache, DefaultCachePath) and not is_transient(result)
        ):
            delete_if_revoked(cache, result)
            raise result
        elif ErrorKind.UNDEFINED_SERVICE.matches(result):
            log.warning("using the definition in %s; %s", cache, result.message)
            definition = cached
        else:
            definition, outage = cached, result
    if host is None:
        host = checked_host(socket.gethostname()) if definition.has_host_layers else ""
    layers, optional = definition.layers_on(host), definition.optional_on(host)
    return DefinedService(name, definition, layers, optional, outage)


def _cached_definition(path: str | os.PathLike[str], name: str) -> Definition | None:
    """Return the cached definition, unless there is none or its disk hangs."""
    cache, thread = ConfigCache(path, (), name), CacheThread(path)
    loaded: list[Definition | None] = [None]
    thread.submit(lambda: loaded.append(cache.load_definition()))
    thread.wait(is_read=True)
    return loaded[-1]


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
