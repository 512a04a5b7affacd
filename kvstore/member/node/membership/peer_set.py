"""Derives the set of peers to connect to from the member list and the Raft configuration."""

import logging

from kvstore.member.config.server import ServerConfig
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.interfaces import Network
from kvstore.types import MemberId
from raft.types import NodeId

log = logging.getLogger("kvstore.members")

ISOLATED_SECONDS = 30.0
"""The interval between warnings while a joining member cannot reach any peer."""


class PeerSet:
    """Keeps the transport's peer set up to date."""

    def __init__(self, config: ServerConfig, view: NodeStatus, network: Network) -> None:
        self._config = config
        self._view = view
        self._network = network
        self._current: tuple[int, tuple[NodeId, ...]] | None = None
        self._isolated_since: float | None = None

    def refresh(self) -> None:
        """Update the peer set if the member list or the configuration has changed."""
        roster = self._view.roster
        involved = self._view.raft.involved
        if self._current == (roster.version, involved):
            return
        self._current = (roster.version, involved)
        own_id = self._view.member_id
        own = roster.members.get(MemberId(own_id))
        # A joining member with no updates yet may already have been removed. Only its contacts can
        # report that, because all initial members may have left.
        contacts = () if roster.version else self._view.identity.contacts
        contact_urls = {MemberId(each.ID): each.peerURLs for each in contacts}
        # A removed member is needed until the configuration without it is committed.
        peers = sorted(
            {*map(MemberId, involved), *roster.members, *contact_urls} - {MemberId(own_id)}
        )
        # A replacement has its predecessor's URLs and may still list that member; do not dial them.
        own_urls = own.peerURLs if own is not None else self._config.initial_advertise_peer_urls
        urls = {each: roster.urls_of(each) or contact_urls.get(each, ()) for each in peers}
        self._network.set_peers(
            {int(each): tuple([url for url in urls[each] if url not in own_urls]) for each in urls}
        )

    def warn_if_isolated(self, now: float) -> None:
        """Warn if none of the members that were known at join time responds."""
        contacts = self._view.identity.contacts
        if self._view.roster.version:
            return
        linked = not contacts or any(self._view.is_linked(each.ID) for each in contacts)
        if linked or self._isolated_since is None:
            self._isolated_since = now
        elif now - self._isolated_since >= ISOLATED_SECONDS:
            self._isolated_since = now
            log.warning(
                "no member known at join time responds (%s); check that they are running and "
                "can reach this member. If it was removed (see 'kvstore member list'), stop it",
                ", ".join(*each.peerURLs for each in contacts),
            )
