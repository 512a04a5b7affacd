"""A replacement for ``asyncio.wait`` that leaves no reference cycle (``util/cycles.py``)."""

import asyncio
from collections.abc import Iterable
from typing import Any


async def wait_done[F: asyncio.Future[Any]](
    futures: Iterable[F], *, seconds: float | None = None, return_when: str = asyncio.ALL_COMPLETED
) -> tuple[set[F], set[F]]:
    """Wait as ``asyncio.wait`` does, and return the futures that are done and those pending.

    A frame of ``asyncio.wait`` refers to the current task. A task that is canceled there stores
    the error with that frame, and is thus in a cycle with all that its other frames refer to.
    """
    try:
        return await asyncio.wait(futures, timeout=seconds, return_when=return_when)
    except asyncio.CancelledError as error:
        error.__traceback__ = None
        raise
