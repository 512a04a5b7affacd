"""Member and cluster IDs, derived deterministically from the initial configuration.

A member ID is the first eight bytes of the SHA-1 of its sorted peer URLs and the cluster token. The
cluster ID is the same hash of the sorted member IDs. Members therefore agree on the IDs without
communicating.
"""

import hashlib
from collections.abc import Mapping, Sequence

import msgspec

from kvstore.errors import ConfigError, StateError
from kvstore.member.config.server import ServerConfig
from kvstore.types import Member

BEGINNING_FORMAT = 3
RESTORED_FORMAT = 4
AUTHENTICATED_FORMAT = 5
BEGINNING_FORMATS = (2, BEGINNING_FORMAT, RESTORED_FORMAT, AUTHENTICATED_FORMAT)

LOCKED_ROOT = "*"
"""The ``root_hash`` of a cluster restored with authentication enabled. It matches no password, and
makes a member reject clients until it has received a snapshot.
"""

PENDING_ROOT = "$2b$04$" + "." * 53
"""The ``root_hash`` of a cluster created with ``--initial-root-password-file``. It matches no
password, and the first member that is ready replaces it.
"""


class MemberIdentity(msgspec.Struct, frozen=True):
    """The IDs of a member and its cluster, and the initial members sorted by ID.

    ``contacts`` are the members that existed when this one joined. They are needed because all
    initial members may have left. ``root_hash`` is the root password's hash in the cluster's
    initial state, or empty if the cluster started without authentication.
    """

    cluster_id: int
    member_id: int
    members: tuple[Member, ...]
    contacts: tuple[Member, ...] = ()
    root_hash: str = ""


class BootstrapInfo(msgspec.Struct, frozen=True, array_like=True):
    """The record of a member's first start, stored in the log metadata's ``bootstrap`` field.

    ``founders`` are the cluster's initial members. They are the same on every member, including
    those that joined later, so all logs and states start alike. ``contacts`` are the peers that a
    joining member uses until it has applied the log. Format 3 is a MessagePack array::

        [ 3, log id u64, name, [peer URL, ...], [founder, ...], [contact, ...] ]

    Format 4, used by restored members, appends ``restored``: the index and term of the snapshot
    that the log starts after. Format 5 also appends ``root_hash``. ``LOCKED_ROOT`` is appended in
    format 4, because version 0.1.0 can safely ignore it. Format 2 lacked contacts, and format 1
    was only the array of founders.
    """

    log_id: int
    name: str
    peer_urls: tuple[str, ...]
    founders: tuple[Member, ...]
    contacts: tuple[Member, ...] = ()
    restored: tuple[int, int] = (0, 0)
    root_hash: str = ""

    @property
    def is_restored(self) -> bool:
        """Whether a restore or a recovery created the log."""
        return self.restored != (0, 0)

    def encode(self) -> bytes:
        """Encode the record."""
        members = member_rows(self.founders), member_rows(self.contacts)
        rows = (self.log_id, self.name, self.peer_urls, *members)
        if self.root_hash:
            number = RESTORED_FORMAT if self.root_hash == LOCKED_ROOT else AUTHENTICATED_FORMAT
            return msgspec.msgpack.encode((number, *rows, self.restored, self.root_hash))
        if not self.is_restored:
            return msgspec.msgpack.encode((BEGINNING_FORMAT, *rows))
        return msgspec.msgpack.encode((RESTORED_FORMAT, *rows, self.restored))

    @classmethod
    def read(cls, data: bytes, own_id: int) -> BootstrapInfo:
        """Decode a record in any format. Format 1 has no log ID, so it yields 0.

        Raises:
            StateError: The format is unknown, or the data is malformed.
        """
        try:
            rows = msgspec.msgpack.decode(data)
            if rows and rows[0] in BEGINNING_FORMATS:
                return msgspec.convert(rows[1:], cls)
            if rows and isinstance(rows[0], int):
                raise StateError(
                    f"the log metadata is in unsupported format {rows[0]}; use the version that "
                    "wrote it, or a newer one"
                )
            founders = msgspec.convert(rows, tuple[Member, ...])
        except (msgspec.DecodeError, msgspec.ValidationError, TypeError, LookupError) as error:
            raise StateError(f"cannot read the log's owner: {error}") from error
        own = [member for member in founders if own_id == member.ID]
        name, urls = (own[0].name, own[0].peerURLs) if own else ("", ())
        return cls(0, name, urls, founders)


def member_rows(members: Sequence[Member]) -> list[tuple[object, ...]]:
    """Return the stored form of founders or contacts, which is the same in all versions."""
    return [(row.ID, row.name, row.peerURLs, row.clientURLs, row.isLearner) for row in members]


def _first_eight_bytes(data: bytes) -> int:
    digest = hashlib.sha1(data, usedforsecurity=False).digest()
    # Zero means "no member" in Raft; SHA-1 yields it once in 2**64 clusters.
    return int.from_bytes(digest[:8], "big") or 1


def member_id(peer_urls: Sequence[str], token: str) -> int:
    """Derive an initial member's ID from its peer URLs and the cluster token."""
    return _first_eight_bytes(("".join(sorted(peer_urls)) + token).encode())


def added_member_id(peer_urls: Sequence[str], unix_seconds: int) -> int:
    """Derive the ID of an added member. The time keeps a removed member's ID from being reused."""
    return _first_eight_bytes(f"{''.join(sorted(peer_urls))}{unix_seconds}".encode())


def cluster_id(member_ids: Sequence[int]) -> int:
    """Derive the cluster ID from the initial member IDs."""
    return _first_eight_bytes(b"".join(member.to_bytes(8, "big") for member in sorted(member_ids)))


def derive(name: str, initial_cluster: Mapping[str, Sequence[str]], token: str) -> MemberIdentity:
    """Derive the member and cluster IDs.

    Args:
        name: This member's name, which must be in ``initial_cluster``.
        initial_cluster: Peer URLs by member name.
        token: Distinguishes clusters with the same URLs.

    Raises:
        ConfigError: The name is not in the list, or two members share their URLs.
    """
    if name not in initial_cluster:
        known = ", ".join(sorted(initial_cluster))
        raise ConfigError(
            f"--name {name!r} is not in --initial-cluster (which has {known}): "
            "give this member one of those names, or add it to the list on every member"
        )
    ids = {each: member_id(urls, token) for each, urls in initial_cluster.items()}
    if len(set(ids.values())) != len(ids):
        raise ConfigError(
            "--initial-cluster gives two members the same peer URLs; they must be unique"
        )
    members = sorted(
        (
            Member(ID=ids[each], name=each, peerURLs=tuple(sorted(urls)))
            for each, urls in initial_cluster.items()
        ),
        key=lambda member: member.ID,
    )
    return MemberIdentity(cluster_id(list(ids.values())), ids[name], tuple(members))


def founding_identity(config: ServerConfig) -> MemberIdentity:
    """Derive an initial member's identity from the flags.

    Raises:
        ConfigError: The flags conflict, or ``--initial-cluster-state`` is ``existing``.
    """
    if config.initial_cluster_state == "existing":
        raise ConfigError(
            f"--initial-cluster-state is existing, but {config.data_dir} is empty and this "
            "member's ID was not obtained from a cluster"
        )
    config.check_initial_cluster()
    # Members with different hashes would start from different states, so their IDs must differ.
    is_pending = bool(config.initial_root_password_file)
    root_hash = PENDING_ROOT if is_pending else config.initial_root_password_hash
    identity = derive(config.name, config.initial_cluster, config.initial_cluster_token + root_hash)
    return msgspec.structs.replace(identity, root_hash=root_hash)
