"""Queries peers for their view of the cluster over HTTP."""

import asyncio
import logging
from collections.abc import Sequence

lazy import aiohttp

from kvstore.errors import ConfigError
from kvstore.member.node.startup.join import (
    QUERY_SECONDS_MAX,
    ClusterView,
    MemberQuery,
    decode_view,
)
from kvstore.shared.http.addresses import is_https, socket_path
from kvstore.shared.http.tls.node_tls import Port
from kvstore.shared.runtime.slow_imports import import_on_thread
lazy from kvstore.shared.http.aiohttp_connector import tcp_connector

log = logging.getLogger("kvstore.server")

RESPONSE_BYTES_MAX = 1024 * 1024


def over_http(tls: Port) -> MemberQuery:
    """Return a query function that uses HTTP or HTTPS and omits peers that do not respond."""
    tls_errors: dict[str, str] = {}

    async def query(urls: Sequence[str]) -> list[ClusterView]:
        responses = await asyncio.gather(*(_view_at(url, tls, tls_errors) for url in urls))
        return [view for view in responses if view is not None]

    return query


async def _view_at(url: str, tls: Port, tls_errors: dict[str, str]) -> ClusterView | None:
    await import_on_thread("kvstore.shared.http.aiohttp_connector")
    path = socket_path(url)
    address = url
    if path is not None:
        address = "https://localhost" if is_https(url) else "http://localhost"
    try:
        context = tls.dial_context() if is_https(url) else True
        async with (
            aiohttp.ClientSession(
                connector=tcp_connector() if path is None else aiohttp.UnixConnector(path),
                timeout=aiohttp.ClientTimeout(total=QUERY_SECONDS_MAX),
            ) as session,
            session.get(f"{address}/kvstore/cluster", ssl=context) as response,
        ):
            if response.status == 200 and (response.content_length or 0) <= RESPONSE_BYTES_MAX:
                return decode_view(await response.read())
    except aiohttp.ClientSSLError as error:
        # Retrying does not fix a TLS error.
        if tls_errors.get(url) != str(error):
            tls_errors[url] = str(error)
            log.warning("cannot get the member list from %s: %s", url, error)
    except (aiohttp.ClientError, TimeoutError, ValueError, ConfigError) as error:
        log.debug("cannot get the member list from %s: %s", url, error)
    return None
