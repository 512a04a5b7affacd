"""An aiohttp connector that uses this process's resolver."""

import socket

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult

from kvstore.resolver import RESOLVER


class _Resolver(AbstractResolver):
    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        del family
        return [
            ResolveResult(
                hostname=host,
                host=address,
                port=port,
                family=socket.AF_INET6 if ":" in address else socket.AF_INET,
                proto=0,
                flags=socket.AI_NUMERICHOST,
            )
            for address in await RESOLVER.resolve_async(host, port)
        ]

    async def close(self) -> None:
        """Do nothing, because the resolver is shared."""


def tcp_connector(connections_max: int = 100) -> aiohttp.TCPConnector:
    """Create a connector for one session. A limit of 0 means none."""
    return aiohttp.TCPConnector(resolver=_Resolver(), use_dns_cache=False, limit=connections_max)
