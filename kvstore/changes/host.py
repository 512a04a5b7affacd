"""The program in which the engine runs: a member, or a command whose server cannot run it."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from kvstore import types as t
    from kvstore.changes.consequences import KeyChanges
    from kvstore.changes.send import Send
    from kvstore.documents.planning.baseline import Stamp
    from kvstore.errors import KvError
    from kvstore.routes.kept_routes import KeptRoutes


class Host(Protocol):
    """The caller's access to the cluster, and the facts that a member has without a call.

    Attributes:
        has_message: Whether the caller gives a reason for the change.
        is_emergency: Whether the caller asks to bypass the rollout rules.
        may_split: Whether a plan may take several transactions.
        arrival_revision: The store's revision when the request arrived, or 0 if that is now.
        busy_key: A key that the caller may read, and that has caused a conflict, if any is known.
        kept_routes: The routes that earlier changes have parsed.
    """

    has_message: bool
    is_emergency: bool
    may_split: bool
    arrival_revision: int
    busy_key: bytes
    kept_routes: KeptRoutes

    @property
    def send(self) -> Send:
        """Makes a call as the caller.

        A member records what each call reads, and fails a write with STALE_CHECK if that has
        changed since the attempt began.
        """

    def depend_only_on(self, keys: Iterable[bytes], /) -> None:
        """Let the other keys that were read so far change their values, but not their types."""

    def depend_on_names(self, prefix: bytes, keys: Collection[bytes], /) -> bool:
        """Let unrelated names under a prefix change, and return whether the others are guarded."""

    async def is_settled(self) -> bool:
        """Return whether this attempt has sent its write, or what it has read is unchanged."""

    async def restart(self) -> None:
        """Begin another attempt after a conflict."""

    async def forbidden(self, keys: Sequence[bytes]) -> set[bytes]:
        """Return the keys that the caller may not write."""

    def may_read(self, key: bytes, /) -> bool:
        """Return False if the caller is known to lack read permission on a key."""

    async def check_ownership(self, writes: KeyChanges, /) -> None:
        """Raise a ``KvError`` if a route, a consumer or an instance would affect another team."""

    async def hidden_issuers(self) -> Mapping[bytes, bytes] | None:
        """Return the issuers that the caller may not read, if its routes depend on them."""

    async def releases(self) -> tuple[bool, Mapping[bytes, bytes]]:
        """Return whether a member may run the previous release, and the gateways' status keys."""

    async def size_error(self, batch: t.BatchRequest) -> KvError | None:
        """Return the server's error if a batch is too large for one transaction."""

    async def readers(self, prefix: bytes) -> Sequence[t.ConfigReader]:
        """List the services, instances and layouts that the keys under a prefix are checked for.

        A member includes those that the caller may not see, so a notice must not name them.
        """

    async def first_keys(
        self, layer: bytes, count: int, part: tuple[bytes, bytes] | None = None
    ) -> t.RangeResponse:
        """Read the first keys of a layer, or of a range in it. A member uses its own access."""

    async def file_layers(self, prefix: bytes) -> tuple[bytes, ...]:
        """Return the layers that services read as files, if they overlap a prefix."""

    async def instance_layers(self, prefix: bytes) -> Sequence[Sequence[bytes]]:
        """Return the distinct layer lists of the running instances that read a prefix, sorted."""

    async def has_merged_tag(self, prefix: bytes, tags: Sequence[str], /) -> bool:
        """Check whether a prefix's merged document has one of these tags, in any format."""

    async def read_unauthorized(self, prefix: bytes, /) -> Mapping[bytes, bytes] | None:
        """Return keys that the caller may not read and must not see, or None if it cannot."""

    def adopt_stamp(self, stamp: Stamp, prefix: bytes, /) -> bool:
        """Record a stamp's ID as the commit, if it applies here and the caller names none."""

    def check_read(self, keys: Sequence[t.PastKey], /) -> None:
        """Raise a ``KvError`` if a plan reads more keys than the host holds in memory."""

    def has_time(self) -> bool:
        """Return whether the caller still waits, so that planning again is worthwhile."""

    def progress(self, done: int, total: int) -> None:
        """Note that some of several transactions are done. It is first called with none."""
