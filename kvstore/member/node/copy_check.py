"""Stops a copy of a running member, such as a cloned virtual machine.

Peers reject a copy only while the original responds (``transport/http.py``), so one that kept
dialing would take over at the original's next pause. The original is the process that listens at
the member's registered peer URLs.
"""

import asyncio
from typing import Final

from kvstore.errors import ConfigError
from kvstore.member.config.urls import have_common_url
from kvstore.member.node.node import Node
from kvstore.types import MemberId

CHECK_SECONDS: Final = 2.0


async def fail_if_copy(node: Node) -> bool:
    """Fail a node without links if another process responds as this member at its peer URLs.

    Returns:
        Whether the node is a copy.
    """
    view = node.view
    own = view.roster.members.get(MemberId(node.member_id))
    if own is None or not view.others or any(map(view.is_linked, view.others)):
        return False
    if have_common_url(own.peerURLs, node.config.listen_peer_urls):
        # No other process can listen there.
        return False
    is_copy = await node.network.has_other_process(tuple(own.peerURLs))
    if is_copy:
        node.fail(
            ConfigError(
                f"{view.named(node.member_id)} is already running at {','.join(own.peerURLs)}, so "
                "this process is a copy of it. Disable this service and delete the copied data "
                "directory. To use this machine, add it as a new member"
            )
        )
    return is_copy


async def watch_for_original(node: Node) -> None:
    """Repeat the check, because a copy may start before its network is connected."""
    while not node.failed.done():
        await asyncio.sleep(CHECK_SECONDS)
        await fail_if_copy(node)
