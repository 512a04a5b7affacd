"""A Python worker that reports and registers until its input ends, on any release's source."""

import asyncio
import importlib
import sys

import kvstore

try:
    from kvstore.client.settings.config_feed import ConfigFeed
except ModuleNotFoundError:  # The module has another path in 0.14.0.
    ConfigFeed = importlib.import_module("kvstore.client.recipes.config_feed").ConfigFeed  # type: ignore[misc]

TTL_SECONDS = 300
"""So long that no heartbeat can hide a late reaction."""


async def main(url: str, service: str, name: str) -> None:
    async with (
        kvstore.aconnect(url) as db,
        ConfigFeed(db.transport, [f"{service}/"], instance=name, ttl=TTL_SECONDS),
        db.register(service, "127.0.0.1:1", instance="a", ttl=TTL_SECONDS),
    ):
        await asyncio.to_thread(sys.stdin.read)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
