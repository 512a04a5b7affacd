"""The start of a member's shutdown, during which it still serves its clients."""

import asyncio
import signal
from typing import Any, Final

from kvstore.member.node.node import Node
from kvstore.member.server.server import ClientServer
from kvstore.shared.runtime.sd_notify import STOPPING, notify
from kvstore.waiting import wait_done

CHECK_SECONDS: Final = 0.25
"""The pause between checks of the other members, which may begin to stop a moment later."""


def stop_on_signals(
    loop: asyncio.AbstractEventLoop, stop: asyncio.Event, hurry: asyncio.Event
) -> None:
    """Set ``stop`` at the first signal, and ``hurry`` at the second."""

    def on_signal() -> None:
        notify(STOPPING)
        (hurry if stop.is_set() else stop).set()

    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, on_signal)


async def leave(node: Node, server: ClientServer, hurry: asyncio.Event) -> None:
    """Fail readiness, hand over leadership, and send clients away while that helps them."""
    # Transfer leadership first, so that other members' clients do not wait for an election.
    await node.coordination.transfer.hand_over()
    if node.failed.done():
        return
    ends = (server.send_clients_away(), _wait_until_alone(node), hurry.wait())
    tasks: list[asyncio.Future[Any]] = [asyncio.ensure_future(each) for each in ends]
    try:
        await wait_done({*tasks, node.failed}, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()


async def _wait_until_alone(node: Node) -> None:
    """Return once every other member is stopping, unreachable or a learner."""
    while _has_destination(node):  # noqa: ASYNC110 - three sources would need callbacks
        await asyncio.sleep(CHECK_SECONDS)


def _has_destination(node: Node) -> bool:
    """Return whether another member accepts clients."""
    return any(
        node.coordination.transfer.is_available(member.ID)
        for member in node.view.roster.members.values()
        if node.member_id != member.ID and (member.isReplica or not member.isLearner)
    )
