"""Finds out whether the clients of a stopping member have another member to go to."""

import asyncio
from typing import Final

from kvstore.errors import Code, KvError
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import CallReply, PeerResponses, Peers

CHECK_SECONDS: Final = 0.25
"""The pause between checks. The other members may be told to stop a moment after this one."""
CALL_SECONDS: Final = 2.0
_ACCEPTS_CLIENTS: Final = "member.accepts_clients"
_YES: Final = b"\x01"


class Departure:
    """Asks the other members whether they accept clients, and responds to the same question."""

    def __init__(self, view: NodeStatus, peers: Peers) -> None:
        self._view = view
        self._peers = peers
        peers.serve(_ACCEPTS_CLIENTS, self._on_call)

    async def wait_until_alone(self) -> None:
        """Return once every other member is stopping, unreachable or a learner."""
        while await self._has_destination():  # noqa: ASYNC110
            await asyncio.sleep(CHECK_SECONDS)

    async def _has_destination(self) -> bool:
        view = self._view
        responses: asyncio.Future[PeerResponses] = view.loop.create_future()

        def on_responses(result: PeerResponses) -> None:
            if not responses.done():
                responses.set_result(result)

        self._peers.call_each(view.others, _ACCEPTS_CLIENTS, b"", CALL_SECONDS, on_responses)
        return any(map(_accepts_clients, (await responses).values()))

    def _on_call(self, _body: bytes, reply: CallReply) -> None:
        view = self._view
        reply(b"" if view.is_stopping or view.is_learner else _YES)


def _accepts_clients(response: bytes | KvError) -> bool:
    if isinstance(response, KvError):
        # 0.6.0 does not know the call. It stops quickly, so a response means that it is running.
        return response.code == Code.UNIMPLEMENTED
    return response == _YES
