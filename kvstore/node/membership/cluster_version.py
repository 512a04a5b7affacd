"""Negotiates the cluster version and the state format.

The leader determines both and commits them to the log. A member cannot install a snapshot in a
format that it does not support, so a new format is enabled only after every member has confirmed
support. This allows rolling upgrades.
"""

from typing import Final

import msgspec

from kvstore.apply.snapshot_format import FORMAT
from kvstore.commands import ClusterVersion, Kind
from kvstore.errors import KvError
from kvstore.node.internal_proposals import InternalProposals
from kvstore.node.status import NodeStatus
from kvstore.node.transport.peers import PeerResponses, Peers
from kvstore.version import CLUSTER_VERSION
from raft.effects import RoleChange
from raft.types import Role

POLL_SECONDS: Final = 0.005
"""How often a new leader checks whether it has applied the entries from earlier terms."""
QUERY_SECONDS: Final = 1.0
"""How often the leader polls the members until all of them support the newest format."""

_READS: Final = "state.reads"
"""The peer call that returns the newest format a member supports."""

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(int).decode


class VersionNegotiator:
    """Proposes the cluster version and state format while this member is the leader."""

    def __init__(self, view: NodeStatus, peers: Peers, proposals: InternalProposals) -> None:
        self._view = view
        self._peers = peers
        self._proposals = proposals
        self._proposed = False
        self._next_query = 0.0
        peers.serve(_READS, lambda _, reply: reply(_encode(FORMAT)))
        view.on_tick(self._tick)
        view.on_role(self._on_role)

    def _tick(self, now: float) -> None:
        if self._view.leads:
            self._settle(now)

    def _on_role(self, change: RoleChange) -> None:
        if change.role == Role.LEADER:
            self._settle_first()

    def _settle_first(self) -> None:
        """Propose the version early, so that a downgrade right after startup does not fail."""
        view = self._view
        if not view.leads or view.failed.done():
            return
        if view.machine.applied_term == view.raft.term:
            self._settle(view.now())
        else:
            # Entries from earlier terms may set the version.
            view.loop.call_later(POLL_SECONDS, self._settle_first)

    def _settle(self, now: float) -> None:
        """Propose the version or format if it is out of date.

        While a downgrade is enabled, the cluster version is its target.
        """
        machine = self._view.machine
        version = machine.downgrade.target_version or CLUSTER_VERSION
        if self._proposed:
            return
        if machine.cluster_version != version:
            self._propose(version, machine.state_format if self._view.others else FORMAT)
        elif machine.state_format < FORMAT and now >= self._next_query:
            self._next_query = now + QUERY_SECONDS
            self._query_peers(version)

    def _query_peers(self, version: str) -> None:
        """Propose the newest format that every member supports, if it is not in use yet."""

        def on_responses(responses: PeerResponses) -> None:
            # The oldest version does not support this call and returns an error.
            formats = [
                0 if isinstance(each, KvError) else _decode(each) for each in responses.values()
            ]
            common = min([FORMAT, *formats])
            if common > self._view.machine.state_format:
                self._propose(version, common)

        self._peers.call_each(self._view.others, _READS, b"", QUERY_SECONDS, on_responses)

    def _propose(self, version: str, state_format: int) -> None:
        self._proposed = True

        def done(_: object) -> None:
            self._proposed = False
            # Upgrade the format immediately, so that the first revisions have timestamps.
            self._view.loop.call_soon(self._settle_first)

        self._proposals.submit(Kind.CLUSTER_VERSION, ClusterVersion(version, state_format), done)
