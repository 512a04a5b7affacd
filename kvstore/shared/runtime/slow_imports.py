"""Loads a large feature without stalling a server's event loop."""

import asyncio
from importlib import import_module

_loaded: set[str] = set()
"""Unlike ``sys.modules``, this has no module that a thread is still running."""


async def import_on_thread(name: str) -> None:
    """Import a module on a thread, so that its ``lazy import`` then takes no time."""
    if name not in _loaded:
        await asyncio.to_thread(import_module, name)
        _loaded.add(name)
