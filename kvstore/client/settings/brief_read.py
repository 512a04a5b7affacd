"""The first read of a program that has a fallback, and so must not wait long for the cluster."""

from collections.abc import Awaitable, Callable
from typing import Any, Final

from kvstore.client.transport.base import Failover, Rest
from kvstore.client.transport.retry import UnreachableError
from kvstore.errors import Code, KvError

START_SECONDS: Final = 2.5
"""How long a program that has a fallback waits for the cluster, so that it starts within 5 s."""
START_SLACK_SECONDS: Final = 0.25


async def read_briefly[T](
    transport: Failover[Any], read: Callable[[float], Awaitable[T]]
) -> T | KvError:
    """Read in the background, because no timeout covers a blocking DNS lookup.

    Args:
        transport: The client's transport.
        read: Reads within a number of seconds.
    """
    seconds = min(START_SECONDS, transport.timeout_seconds)
    result: T | KvError
    result = UnreachableError(Code.UNAVAILABLE, f"no member responded within {seconds:g}s")
    finished = transport.signal()

    async def attempt(_: Rest) -> None:
        nonlocal result
        try:
            result = await read(seconds)
        except KvError as error:
            result = error
        finished.set()

    stop = transport.start(attempt)
    try:
        await finished.wait(seconds + START_SLACK_SECONDS)
    finally:
        stop()
    return result
