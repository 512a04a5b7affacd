"""Learns which peers run this release, for rules that all members must apply alike."""

from functools import partial
from typing import Final

from kvstore.errors import Code, KvError
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import Peers
from kvstore.version import KVSTORE_VERSION

CALL_SECONDS: Final = 2.0

_RELEASE: Final = "peer.release"


class PeerReleases:
    """Keeps ``NodeStatus.peer_releases`` up to date, by asking over each new link."""

    def __init__(self, view: NodeStatus, peers: Peers) -> None:
        self._view = view
        self._peers = peers
        self._unasked: set[int] = set()
        """The peers to ask at the next tick, if they are linked."""
        peers.serve(_RELEASE, lambda _, reply: reply(KVSTORE_VERSION.encode()))
        view.on_tick(self._tick)

    def on_link(self, member: int, *, up: bool) -> None:
        """Ask a member that has connected, because it may have restarted with another release."""
        if up:
            self._unasked.add(member)

    def _tick(self, _: float) -> None:
        unasked, self._unasked = self._unasked, set()
        for member in filter(self._view.is_linked, sorted(unasked)):
            on_response = partial(self._on_response, member)
            self._peers.call(member, _RELEASE, b"", CALL_SECONDS, on_response)

    def _on_response(self, member: int, response: bytes | KvError) -> None:
        if not isinstance(response, KvError):
            self._view.peer_releases[member] = response.decode(errors="replace")
            return
        self._view.peer_releases.pop(member, None)
        # 0.14.0 does not know the call.
        if response.code is not Code.UNIMPLEMENTED:
            self._unasked.add(member)
