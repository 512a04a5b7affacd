"""Starts aiohttp for the first console or WebSocket request.

A member that serves only gRPC and REST thus saves a fifth of its memory.
"""

import asyncio
import logging
from collections.abc import Callable
lazy import mimetypes

lazy from aiohttp import web

from kvstore.shared.runtime.slow_imports import import_on_thread
lazy from kvstore.member.server.aiohttp_protocol import AiohttpServer

log = logging.getLogger("kvstore.api")


class AiohttpLoader:
    """The aiohttp server, which starts with the first request that needs it.

    Attributes:
        new_application: Creates the application. Its owner sets this before any request.
        server: The server, or None until ``load`` has succeeded.
    """

    new_application: Callable[[], web.Application]

    def __init__(self) -> None:
        self.server: AiohttpServer | None = None
        self._loading: asyncio.Task[None] | None = None

    def load(self) -> asyncio.Task[None]:
        """Return the task that starts the server. If it fails, the next call tries again."""
        if self._loading is None:
            self._loading = asyncio.ensure_future(self._load())
        return self._loading

    async def _load(self) -> None:
        try:
            # aiohttp would open these files on import, for static routes that we do not use.
            mimetypes.knownfiles.clear()
            await import_on_thread("kvstore.member.server.aiohttp_app")
            server = AiohttpServer()
            await server.start(self.new_application())
            self.server = server
        except Exception:
            log.exception("cannot load the console and WebSocket support")
        finally:
            self._loading = None

    async def close(self) -> None:
        """Cancel the start, or the remaining handlers."""
        if self._loading is not None:
            self._loading.cancel()
        if self.server is not None:
            await self.server.close()
