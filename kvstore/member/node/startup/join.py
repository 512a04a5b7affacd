"""Determines the identity of a member that starts with an empty data directory.

An initial member checks whether its peers already know it, which would mean that it lost its data.
A member that joins a running cluster (``--initial-cluster-state existing``) fetches its ID and the
cluster's initial members.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

import msgspec

from kvstore.errors import ConfigError
from kvstore.member.config.server import ServerConfig
from kvstore.member.config.urls import have_common_url
from kvstore.member.node.formatting import (
    AS_ROOT,
    add_command,
    lost_data_advice,
    replacement_advice,
)
from kvstore.member.node.identity import LOCKED_ROOT, MemberIdentity
from kvstore.shared.http.addresses import host_and_port, socket_path
from kvstore.shared.http.tls.hostnames import is_for_host
from kvstore.store.apply.members import MemberList
from kvstore.types import Member, Uint64

log = logging.getLogger("kvstore.server")

QUERY_SECONDS_MAX = 2.0
"""How long a new member waits for its peers to respond."""
JOIN_SECONDS_MAX = 10.0
"""How long a joining member retries, because its peers may not have applied its addition yet."""
RETRY_SECONDS = 0.5
WITHHELD = "withheld"
"""Replaces the root hash in a view for a caller that is not about to join."""


class ClusterView(msgspec.Struct, frozen=True):
    """One member's view of the cluster: the body of GET /kvstore/cluster on the peer port.

    Attributes:
        version: The version of the member list; higher is newer.
        started: The IDs of the members that have published their attributes.
        removed: The IDs of the removed members.
        successors: Pairs of a learner's ID and the ID of the lost voter that it replaces.
        root_hash: See ``MemberIdentity`` and ``view_for``.
    """

    cluster_id: Uint64
    version: Uint64
    founders: tuple[Member, ...]
    members: tuple[Member, ...]
    started: tuple[Uint64, ...]
    removed: tuple[Uint64, ...]
    successors: tuple[tuple[Uint64, Uint64], ...] = ()
    root_hash: str = ""


encode_view = msgspec.json.Encoder().encode
decode_view = msgspec.json.Decoder(ClusterView).decode


def view_of(
    cluster_id: int,
    founders: tuple[Member, ...],
    roster: MemberList,
    published: Sequence[int] = (),
    root_hash: str = "",
) -> ClusterView:
    """Build a view. ``published`` lists members with an unapplied ``PublishMember`` entry."""
    started = [
        int(member_id)
        for member_id, member in sorted(roster.members.items())
        if member.clientURLs or member_id in roster.log_ids or member_id in published
    ]
    return ClusterView(
        cluster_id=cluster_id,
        version=roster.version,
        founders=founders,
        members=tuple(roster.listed()),
        started=tuple(started),
        removed=tuple([int(member_id) for member_id in sorted(roster.removed)]),
        successors=tuple([(int(new), int(old)) for new, old in sorted(roster.successors.items())]),
        root_hash=root_hash,
    )


def may_be_for(certificate: Mapping[str, Any] | None, urls: Sequence[str]) -> bool:
    """Return whether a caller may have one of these peer URLs. Only a certificate's names tell."""
    if not certificate or not certificate.get("subjectAltName"):
        return bool(urls)
    hosts = ("localhost" if socket_path(url) else host_and_port(url)[0] for url in urls)
    return any(is_for_host(certificate, host) for host in hosts)


def view_for(view: ClusterView, certificate: Mapping[str, Any] | None) -> ClusterView:
    """Withhold the root password's hash, unless the caller may be a member that has yet to start.

    Such a member needs it to build the cluster's initial state. A certificate with names must cover
    its peer URL, so a removed member's certificate does not qualify.
    """
    urls = [*each.peerURLs for each in view.members if each.ID not in view.started]
    if may_be_for(certificate, urls) or view.root_hash in ("", LOCKED_ROOT):
        return view
    return msgspec.structs.replace(view, root_hash=WITHHELD)


class NotListedError(ConfigError):
    """None of the queried members lists this member."""


class LostMemberError(ConfigError):
    """The member is registered in the cluster, but has no matching data.

    Attributes:
        member_id: The member's current or former ID, or 0 if it is unknown.
    """

    def __init__(self, message: str, member_id: int = 0) -> None:
        super().__init__(message)
        self.member_id = member_id


MemberQuery = Callable[[Sequence[str]], Awaitable[list[ClusterView]]]
"""Queries the members at the given URLs, and returns the views of those that respond."""


def find_own(config: ServerConfig, views: list[ClusterView]) -> MemberIdentity:
    """Find this member's identity in its peers' views by its peer URLs.

    Raises:
        ConfigError: The views are from different clusters, or the URLs are unknown or belong to a
            member that has already started.
    """
    clusters = sorted({view.cluster_id for view in views})
    if len(clusters) > 1:
        raise ConfigError(
            "--initial-cluster names members of different clusters: "
            f"{', '.join(f'{cluster:x}' for cluster in clusters)}"
        )
    urls = config.own_peer_urls
    newest = max(views, key=lambda view: view.version)
    own = [member for member in newest.members if have_common_url(urls, member.peerURLs)]
    if not own:
        advertised = ",".join(sorted(config.initial_advertise_peer_urls))
        raise NotListedError(
            f"--initial-cluster-state is existing, but no member of cluster {clusters[0]:x} has "
            f"the peer URLs {advertised}; add it first with "
            f"'{add_command(config.name, sorted(config.initial_advertise_peer_urls))}' {AS_ROOT}"
        )
    member = own[0]
    if any(member.ID in view.started for view in views):
        raise _lost_member_error(config, member.ID, member.name)
    root_hash = next((view.root_hash for view in views if view.root_hash != WITHHELD), None)
    if root_hash is None:
        raise NotListedError(
            "the members share the cluster's initial state only with a new member whose peer "
            f"certificate covers its peer URL; issue one for {','.join(member.peerURLs)}"
        )
    others = tuple([other for other in newest.members if other.ID != member.ID])
    return MemberIdentity(newest.cluster_id, member.ID, newest.founders, others, root_hash)


def find_own_at_seed(config: ServerConfig, url: str, views: list[ClusterView]) -> MemberIdentity:
    """Find this member's identity in the view of a restored member (``backup/seed.py``).

    Raises:
        ConfigError: That member does not respond, or does not expect this one.
    """
    if have_common_url([url], config.own_peer_urls):
        raise ConfigError(
            "that is this member's own peer URL. Run 'kvstore recover --from-backup' here, or "
            "'kvstore recover --join' with the restored member's URL"
        )
    if not views:
        raise ConfigError(
            "no member responds there. Start it, or run 'kvstore recover --join' with the peer URL "
            "of a running member"
        )
    try:
        identity = find_own(config, views)
    except LostMemberError as error:
        raise ConfigError(
            "this member has already run in that cluster. If it is the old cluster, restore that "
            f"member. Otherwise replace this one: {replacement_advice(config.name)}"
        ) from error
    if any(identity.member_id == member.ID for member in identity.members):
        # For example, an empty cluster that two reinstalled machines have founded.
        raise ConfigError("its cluster was not restored; run 'kvstore recover' there")
    return identity


def _lost_member_error(config: ServerConfig, member_id: int, name: str) -> LostMemberError:
    return LostMemberError(
        f"member {member_id:x} ({name}) is known to its cluster, but {config.data_dir} is empty: "
        + lost_data_advice(name),
        member_id,
    )


def peers_of(config: ServerConfig) -> list[str]:
    """Return the peer URLs of the other members in ``--initial-cluster``."""
    others = [urls for name, urls in config.initial_cluster.items() if name != config.name]
    return [*each for each in others]


async def join(config: ServerConfig, query: MemberQuery) -> MemberIdentity:
    """Fetch this member's identity from the members in ``--initial-cluster``.

    Raises:
        ConfigError: The flags conflict, no member responds, or ``find_own`` fails.
    """
    config.check_initial_cluster()
    loop = asyncio.get_running_loop()
    deadline = loop.time() + JOIN_SECONDS_MAX
    urls = peers_of(config)
    while True:
        views = await query(urls)
        problem: ConfigError
        if views:
            try:
                return find_own(config, views)
            except NotListedError as error:
                problem = error
        else:
            problem = ConfigError(
                f"--initial-cluster-state is existing, but {config.data_dir} is empty and none of "
                f"the other members in --initial-cluster responds ({', '.join(urls) or 'none'}): "
                "start them, or list members that are running. Use --initial-cluster-state=new "
                "only to create a new, empty cluster"
            )
        if loop.time() + RETRY_SECONDS >= deadline or not urls:
            raise problem
        log.info("not a member yet, retrying: %s", problem)
        await asyncio.sleep(RETRY_SECONDS)


async def check_not_known(
    config: ServerConfig, identity: MemberIdentity, query: MemberQuery
) -> None:
    """Check with the other initial members before starting on an empty directory.

    A member that lost its directory has lost its votes and acknowledgments. Under its old ID it
    could complete a majority that lacks committed entries. Unreachable peers are skipped, because
    none may be running yet when a cluster is created; ``NodeOpener.watch_blank`` keeps asking them.

    Raises:
        ConfigError: The cluster knows this member as started or removed, or the peers belong to a
            cluster with different initial members.
    """
    others = [member for member in identity.members if identity.member_id != member.ID]
    views = await query([*member.peerURLs for member in others])
    own_id = identity.member_id
    for view in views:
        if view.cluster_id != identity.cluster_id:
            _check_urls_unclaimed(config, view)
            continue
        if own_id in view.removed:
            _check_urls_unclaimed(config, view)
            raise ConfigError(
                f"member {own_id:x} ({config.name}) was removed from its cluster; to add it "
                f"again, run '{add_command(config.name, config.initial_advertise_peer_urls)}' "
                f"{AS_ROOT}, then start it with --initial-cluster-state=existing"
            )
        if own_id in view.started:
            raise _lost_member_error(config, own_id, config.name)
    for view in views:
        if view.cluster_id != identity.cluster_id and view.started:
            raise ConfigError(
                f"--initial-cluster lists a member of the running cluster {view.cluster_id:x}, "
                "which has other initial members or another token; starting would create a second "
                "cluster. To join it, run "
                f"'{add_command(config.name, config.initial_advertise_peer_urls)}' {AS_ROOT} and "
                "start with --initial-cluster-state=existing"
            )


def _check_urls_unclaimed(config: ServerConfig, view: ClusterView) -> None:
    """Raise if a peer's cluster has this member's URLs under another ID.

    Either the member was replaced, or the flags list the current members instead of the initial
    ones. The derived IDs then match no member, so no peer would ever link with this one.
    """
    urls = config.own_peer_urls
    for member in view.members:
        if not have_common_url(urls, member.peerURLs):
            continue
        if member.ID in view.started:
            raise _lost_member_error(config, member.ID, member.name)
        raise LostMemberError(
            f"cluster {view.cluster_id:x} is waiting for member {member.ID:x} at "
            f"{','.join(member.peerURLs)}: to join it, start with "
            "--initial-cluster-state=existing; if this is an initial member, use the same "
            "--initial-cluster and --initial-cluster-token as the others",
            member.ID,
        )
