"""Listens for peers while a member that lost its data waits to be replaced.

It listens at the member's URLs under the member's ID, and rejects every link with a replacement
request. The leader learns of the loss only by dialing, so only a process that listens at a member's
URLs can have that member replaced.
"""

import json
from collections.abc import Mapping
from typing import Any

from kvstore.member.node.startup.join import ClusterView, encode_view, view_for
from kvstore.member.node.transport.interfaces import (
    Introduction,
    Network,
    SnapshotOffer,
    SnapshotSink,
)
from kvstore.version import VERSION

_REJECTION = "this member lost its data and is waiting to be replaced"


class ReplacementListener:
    """A ``NetworkReceiver`` that only requests replacement.

    Args:
        member_id: The member that lost its data.
        log_id: The ID of the lost log, or 0 if it is unknown.
        view: The peers' view of the cluster, which is served to other joining members.
        network: A transport for the exclusive use of this listener.
    """

    def __init__(self, member_id: int, log_id: int, view: ClusterView, network: Network) -> None:
        self.member_id = member_id
        self.view = view
        self._log_id = log_id
        self._network = network

    async def start(self) -> None:
        """Start listening.

        Raises:
            NetworkError: The URLs are in use, so the member may still be running.
        """
        await self._network.start(self)

    async def stop(self) -> None:
        """Release the URLs for the new member."""
        await self._network.stop()

    def introduction(self) -> Introduction:
        """Return an introduction that requests replacement."""
        return Introduction(log_id=self._log_id, replace_me=True)

    def name_of(self, member: int) -> str:
        """Format a member for logs. Names are not known here."""
        return f"member {member:x}"

    def check_certificate(self, certificate: Mapping[str, Any] | None) -> str:  # noqa: ARG002
        """Accept every certificate, so that its holder learns of the request for replacement."""
        return ""

    def check_link(self, member: int, introduction: Introduction) -> str:  # noqa: ARG002
        """Reject every link."""
        return _REJECTION

    async def on_snapshot(self, offer: SnapshotOffer) -> SnapshotSink | str:  # noqa: ARG002
        """Reject every snapshot."""
        return _REJECTION

    def was_removed(self, member: int) -> bool:  # noqa: ARG002
        """Return False: only a member with a log knows whether a removal is committed."""
        return False

    def on_frame(self, member: int, frame: bytes) -> None:
        """Do nothing; there are no links."""

    def on_link(self, member: int, *, up: bool) -> None:
        """Do nothing; there are no links."""

    def on_removed(self, reporter: int) -> None:
        """Do nothing; the removal is expected, and the next view shows it."""

    def on_lost(self, member: int, introduction: Introduction) -> None:
        """Do nothing; this listener never dials."""

    def members_json(self) -> bytes:
        """Return an abridged body for GET /members."""
        return json.dumps([{"id": one.ID, "name": one.name} for one in self.view.members]).encode()

    def cluster_json(self, certificate: Mapping[str, Any] | None = None) -> bytes:
        """Return the body of GET /kvstore/cluster."""
        return encode_view(view_for(self.view, certificate))

    def version_json(self) -> bytes:
        """Return the body of GET /version."""
        unknown = {"etcdcluster": "not_decided", "storage": "unknown"}
        return json.dumps({"etcdserver": VERSION, **unknown}).encode()
