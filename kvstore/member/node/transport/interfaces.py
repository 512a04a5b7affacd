"""The interfaces between the node and its peer transport.

``http.py`` is the production implementation, and the simulator has another.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final, Protocol

import msgspec

from raft.types import SnapshotMeta

PROBE_SECONDS_MAX: Final = 3.0
HANDSHAKE_SECONDS_MAX: Final = 5.0
"""A dialer abandons a handshake after this long, which bounds the age of an ``Introduction``."""

OUTDATED_INTRODUCTION: Final = "the handshake may predate the first election, and will be repeated"
"""A reason to reject a link that is no evidence of a fault."""


class SnapshotOffer(msgspec.Struct, frozen=True):
    """The metadata, size and checksum of a snapshot that a leader wants to send."""

    sender: int
    term: int
    meta: SnapshotMeta
    size_bytes: int
    crc: int


class Introduction(msgspec.Struct, frozen=True):
    """The information that each side sends in the link handshake.

    Attributes:
        blank: Whether the member's log is unused.
        log_id: The ID chosen when the log was created; 0 for logs that predate log IDs.
        replace_me: Whether the member lost its data and requests replacement.
    """

    blank: bool = False
    log_id: int = 0
    replace_me: bool = False


class SnapshotSink(Protocol):
    """The destination of an incoming snapshot."""

    offset: int
    """The number of bytes kept from an earlier attempt. The sender resumes there."""

    async def write(self, data: bytes) -> None:
        """Append data, and return once there is room for more.

        Raises:
            NetworkError: The data cannot be stored.
        """

    async def finish(self) -> str:
        """Verify and install the snapshot. Return an error message, or ""."""

    async def abandon(self) -> None:
        """End an interrupted transfer, which may be resumed later."""


class NetworkReceiver(Protocol):
    """The callbacks that a transport invokes."""

    def on_frame(self, member: int, frame: bytes) -> None:
        """Handle a frame from a member.

        Raising ``FrameError`` for a malformed frame closes the connection.
        """

    def on_link(self, member: int, *, up: bool) -> None:
        """Handle a link coming up or going down. Frames in flight may be lost."""

    def introduction(self) -> Introduction:
        """Return this member's handshake information."""

    def name_of(self, member: int) -> str:
        """Format a member for logs: its ID, and its name if known."""

    def check_certificate(self, certificate: Mapping[str, Any] | None) -> str | None:
        """Return the reason to reject a dialer's verified certificate, or "" to accept it.

        None accepts it for now. The transport then asks again for as long as the link lasts.
        """

    def check_link(self, member: int, introduction: Introduction) -> str:
        """Return the reason to reject a link with this member, or "" to accept it.

        A member that lost acknowledged entries would vote as if it had never had them, so a
        majority that includes it could lose committed entries (Raft §5.4 assumes stable storage).
        """

    def was_removed(self, member: int) -> bool:
        """Return whether a member was permanently removed from the cluster."""

    def on_removed(self, reporter: int) -> None:
        """Handle a peer's report that this member was removed."""

    def on_lost(self, member: int, introduction: Introduction) -> None:
        """Handle a replacement request from a member that this one dialed.

        This is never called for incoming connections: any process can dial, but only one listens at
        a member's URLs.
        """

    async def on_snapshot(self, offer: SnapshotOffer) -> SnapshotSink | str:
        """Return a sink for a leader's snapshot, or the reason to reject it."""

    def members_json(self) -> bytes:
        """Return the body of GET /members."""

    def cluster_json(self, certificate: Mapping[str, Any] | None = None) -> bytes:
        """Return the body of GET /kvstore/cluster, which joining members read.

        Args:
            certificate: The caller's verified TLS certificate, if it has one.
        """

    def version_json(self) -> bytes:
        """Return the body of GET /version."""


class Network(Protocol):
    """A transport that maintains links to all peers."""

    async def start(self, receiver: NetworkReceiver) -> None:
        """Start listening, and keep dialing all peers."""

    async def stop(self) -> None:
        """Close all listeners and connections."""

    def set_peers(self, peers: dict[int, tuple[str, ...]]) -> None:
        """Set the peers to link with, as URLs by member ID.

        Other members may also connect, because they may have been added by entries that are not yet
        applied locally. Before ``start``, the peers are only recorded: a member that replays a long
        log ticks for a while before it listens.
        """

    def send(self, member: int, frame: bytes, *, is_batched: bool = False) -> bool:
        """Send a frame. Drop it and return False if the link is down or congested.

        A batched frame may wait until the end of the loop iteration, to share a write with others.
        """

    def is_up(self, member: int) -> bool:
        """Return whether a member is linked."""

    def link_error(self, member: int) -> str:
        """Return the last connection error for a member, or "" if it is linked."""

    def rejected_connection(self) -> str:
        """Return why a connection from an unknown peer was recently rejected; "" if none was."""

    async def probe(self, member: int, urls: tuple[str, ...]) -> None:
        """Check, within ``PROBE_SECONDS_MAX``, that a member responds at one of these URLs.

        An existing link is not affected.

        Raises:
            NetworkError: The member is unreachable at every URL.
        """

    async def has_other_process(self, urls: tuple[str, ...]) -> bool:
        """Return whether another process responds as this member at one of these URLs.

        This also works before ``start``.
        """

    async def send_snapshot(
        self, member: int, offer: SnapshotOffer, read: Callable[[int, int], Awaitable[bytes]]
    ) -> None:
        """Stream a snapshot file, whose bytes come from ``read(offset, length)``.

        Raises:
            NetworkError: The transfer failed or was rejected.
        """


class NetworkError(Exception):
    """A link or transfer failed."""


class UnresolvedError(NetworkError):
    """DNS is unavailable, so it is unknown whether a URL works."""


class UnknownHostError(NetworkError):
    """DNS reports that a URL's host does not exist."""


class FrameError(NetworkError):
    """A peer sent a malformed frame."""
