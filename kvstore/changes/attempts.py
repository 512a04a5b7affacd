"""Repeats a change that a concurrent one has invalidated, so that both have a serial order."""

from collections.abc import Awaitable, Callable
from typing import Final

from kvstore import types as t
from kvstore.changes.errors import contended, is_rejection
from kvstore.changes.host import Host
from kvstore.errors import ErrorKind, KvError

ATTEMPTS_MAX: Final = 64
"""How often to start again after a concurrent write."""
DOUBTED_MAX: Final = 3
"""An outcome that writes nothing may rest on reads of different revisions, so it is repeated if
they have changed. After this many attempts it stands, or a busy key would hide every rejection.
"""


async def repeat(
    host: Host,
    request: t.ChangeRequest,
    response: t.ChangeResponse,
    attempt: Callable[[], Awaitable[bool]],
) -> None:
    """Run ``attempt``, which returns False after a conflict, until it has an outcome.

    Raises:
        KvError: The change was rejected, a call failed, or the conflicts did not end.
    """
    for number in range(1, ATTEMPTS_MAX + 1):
        stands = request.dry_run or number >= DOUBTED_MAX
        try:
            if await attempt() and (stands or await host.is_settled()):
                return
        except KvError as error:
            is_stale = ErrorKind.STALE_CHECK.matches(error)
            if not is_stale and (stands or not is_rejection(error) or await host.is_settled()):
                raise
        await host.restart()
        if not host.has_time():
            break
        response.rejection, response.notices = None, []
    raise contended(host.busy_key)
