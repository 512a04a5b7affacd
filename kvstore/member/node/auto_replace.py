"""Opens the data directory, and replaces the member automatically if its data is lost.

A member with lost or diverged data must not rejoin under its ID, because it can no longer honor its
votes and acknowledgments. With ``--replace-damaged-member``, it performs the steps of ``kvstore
member replace`` automatically:

1. It asks its peers for its member ID.
2. It durably archives what remains of its directory (``storage/archive.py``).
3. It listens at its peer URLs and asks every peer that connects for replacement
   (``startup/replacement_listener.py``). The leader replaces it with a new member that has the same
   URLs (``membership/replacements.py``).
4. It adopts the identity of that unstarted member, joins as a learner, catches up and is promoted.

The procedure keeps no state: after an interruption, the directory and the peers' responses
determine the next step.
"""

import asyncio
import contextlib
import logging
from collections.abc import Iterable
from typing import Final

from kvstore.errors import ConfigError, DivergedError, LostStateError, RemovedError
from kvstore.member.config.server import ServerConfig
from kvstore.member.node.formatting import AS_ROOT, lost_data_advice
from kvstore.member.node.identity import MemberIdentity, founding_identity
from kvstore.member.node.membership.reconfig_check import REPLACING_VOTERS_MIN
from kvstore.member.node.node import Environment, Node
from kvstore.member.node.startup import join
from kvstore.member.node.startup.join import ClusterView, MemberQuery
from kvstore.member.node.startup.known_cluster import KnownCluster
from kvstore.member.node.startup.replacement_listener import ReplacementListener
from kvstore.member.node.storage import archive
from kvstore.member.node.storage.bootstrap import check_no_partial_restore
from kvstore.member.node.storage.data_dir import has_log
from kvstore.types import Member
from kvstore.util.quoting import command
from wal.errors import REPLACE_HINT, CorruptError, LockedError

log = logging.getLogger("kvstore.server")

RETRY_SECONDS_MIN: Final = 0.2
RETRY_SECONDS_MAX: Final = 3.0
SUCCESSOR_QUERIES_MAX: Final = 5
SUCCESSOR_QUERY_SECONDS: Final = 0.5
"""The number of times a removed member checks for its replacement, and the interval."""
BLANK_QUERY_SECONDS: Final = 1.0
LOCK_TRIES: Final = 50
LOCK_SECONDS: Final = 0.1


def _is_founder(node: Node) -> bool:
    return any(node.member_id == member.ID for member in node.identity.members)


class NodeOpener:
    """Creates a ``Node`` from a data directory in any state.

    Args:
        query: Queries other members; over HTTP in production.
    """

    def __init__(self, config: ServerConfig, environment: Environment, query: MemberQuery) -> None:
        self._config = config
        self._environment = environment
        self._known = KnownCluster(config, environment.disk, query)
        self._urls = join.peers_of(config)
        self._last_logged = ""
        self._member_id = 0
        self._node: Node | None = None
        self._listener: ReplacementListener | None = None
        self._missed_since: float | None = None

    async def open(self, failure: BaseException | None = None) -> Node:
        """Open the directory and create or join a cluster, replacing the member first if necessary.

        Args:
            failure: The error that stopped the previous node, if ``ends_in_replacement`` accepts
                it.

        Raises:
            RemovedError: The member was removed without a replacement.
            ConfigError: The flags, the directory and the cluster do not match.
            WalError: The directory is corrupt, locked or in an unsupported format.
            StateError: A snapshot is inconsistent.
            NetworkError: The peer port cannot be bound.
        """
        if failure is None:
            try:
                return await self._open()
            except (CorruptError, DivergedError, LostStateError, join.LostMemberError) as error:
                if not self.ends_in_replacement(error):
                    raise
                failure = error
        log.error("this member must be replaced: %s", failure)
        if self._node is not None:
            # The members in the flags may have been replaced, so also query the last known ones.
            self._add_peers(self._node.view.roster.listed())
            self._node = None
        if isinstance(failure, RemovedError):
            identity = await self._find_successor(failure)
        else:
            identity = await self._await_replacement(failure)
        return self._new_node(identity)

    def ends_in_replacement(self, failure: BaseException) -> bool:
        """Return whether the member may continue under a new identity after this failure.

        Replacement is ruled out if there is a simpler fix, such as deleting a stray file.
        """
        if not self._config.replace_damaged_member:
            return False
        if isinstance(failure, CorruptError):
            return REPLACE_HINT in failure.advice
        lost = (LostStateError, DivergedError, RemovedError, join.LostMemberError)
        return isinstance(failure, lost)

    async def watch_blank(self, node: Node) -> None:
        """Query the other initial members for as long as this one has yet to hear of an election.

        If one of them knows this member, it has lost its data, and fails. Those with data reject
        its links, but it could found an empty cluster with another member that lost its data.

        While those with data are down, that looks like a first start. A member from ``kvstore
        init`` therefore campaigns only once every other one has responded that it is blank too. The
        responses are not saved, so they never vouch for a later start. One campaign is enough,
        because a member that still waits votes.
        """
        if not _is_founder(node):
            return
        others = [member for member in node.identity.members if node.member_id != member.ID]
        unconfirmed = {member.name for member in others}
        is_blank = node.coordination.peer_handler.is_blank

        async def ask(member: Member) -> None:
            views = await self._known.query(member.peerURLs)
            if any(view.cluster_id == node.cluster_id and not view.started for view in views):
                unconfirmed.discard(member.name)

        while is_blank():
            await asyncio.gather(*map(ask, others))
            if not is_blank():
                return
            if self._known.has_lost_data:
                advice = lost_data_advice(self._config.name)
                message = f"this member is known to its cluster, but its log is empty: {advice}"
                node.fail(join.LostMemberError(message, node.member_id))
                return
            if not unconfirmed:
                node.driver.may_found = True
            elif not node.driver.may_found and not self._known.exists:
                self._log_once(
                    f"waiting for {', '.join(sorted(unconfirmed))}: a new cluster forms only once "
                    "every initial member has started without data. If this cluster has run "
                    f"before, {self._config.data_dir} has lost its data or is not mounted"
                )
            await asyncio.sleep(BLANK_QUERY_SECONDS)

    def on_stopped(self, node: Node) -> None:
        """Discard a blank log that the cluster has rejected, so that it cannot found another."""
        failure = node.failed.result() if node.failed.done() else None
        is_rejected = isinstance(failure, join.LostMemberError | RemovedError)
        if is_rejected and node.coordination.peer_handler.is_blank():
            self._known.discard_blank_log(node.member_id)

    async def _open(self) -> Node:
        config, disk = self._config, self._environment.disk
        while not has_log(disk, config.data_dir) and (url := self._known.seed_url()):
            self._known.load()
            try:
                identity = join.find_own_at_seed(config, url, await self._known.query([url]))
            except ConfigError as error:
                self._log_once(f"waiting to join {url}: {error}")
                await asyncio.sleep(join.RETRY_SECONDS)
            else:
                return self._new_node(identity)
        if has_log(disk, config.data_dir):
            return self._new_node(None)
        check_no_partial_restore(disk, config.data_dir)
        self._known.load()
        if config.replace_damaged_member and archive.kept(disk, config.data_dir):
            # Even if no peer responds, a former member must not create a new cluster.
            raise join.LostMemberError(
                f"{config.data_dir} has no log, only archived member directories"
            )
        leftovers = (
            archive.remains(disk, config.data_dir)
            or archive.kept(disk, config.data_dir)
            or archive.former_clusters(disk, config.data_dir)
        )
        if leftovers and config.initial_cluster_state != "existing":
            # This holds even if no peer responds. A joining member gets a new ID, so it is exempt.
            raise join.LostMemberError(
                f"{leftovers[0]} is left over from a missing log: {lost_data_advice(config.name)}"
            )
        return self._new_node(await self._discover_identity())

    async def _discover_identity(self) -> MemberIdentity | None:
        """Return the identity for an empty directory, or None to derive it from the flags."""
        config, known = self._config, self._known
        try:
            if config.initial_cluster_state == "existing":
                return await join.join(config, known.query)
            identity = founding_identity(config)
            await join.check_not_known(config, identity, known.query_before_founding)
        except ConfigError:
            known.save()
            raise
        return None

    def _owner(self) -> archive.Owner | None:
        keys = self._environment.keyring(self._config)
        return archive.owner_of(self._environment.disk, self._config.data_dir, keys)

    def _new_node(self, identity: MemberIdentity | None) -> Node:
        node = Node(self._config, self._environment, identity)
        node.driver.may_found = not (self._config.is_from_init and _is_founder(node))
        self._known.clear()
        self._member_id = node.member_id
        self._node = node
        return node

    # --- the new identity -------------------------------------------------------------------------

    async def _find_successor(self, removed: RemovedError) -> MemberIdentity:
        """Return the identity of the member that replaced this one.

        A member that an operator later added with the same URLs does not count.

        Raises:
            RemovedError: The member was removed without a replacement.
        """
        for _ in range(SUCCESSOR_QUERIES_MAX):
            views = await self._known.query(self._urls)
            if views:
                newest = max(views, key=lambda view: view.version)
                successors = [new for new, old in newest.successors if old == self._member_id]
                with contextlib.suppress(ConfigError):
                    identity = join.find_own(self._config, views)
                    if identity.member_id in successors:
                        await self._archive()
                        return identity
            await asyncio.sleep(SUCCESSOR_QUERY_SECONDS)
        raise removed

    async def _await_replacement(self, failure: BaseException) -> MemberIdentity:
        """Wait until the cluster has replaced this member, and return the new identity.

        Raises:
            ConfigError: The member cannot be replaced.
        """
        if not self._urls:
            raise ConfigError(
                f"{failure}. --replace-damaged-member cannot recover a single-member cluster: no "
                "other member has the data"
            ) from failure
        disk, data_dir = self._environment.disk, self._config.data_dir
        former_clusters = archive.former_clusters(disk, data_dir)
        was_empty = not archive.remains(disk, data_dir)
        pause = RETRY_SECONDS_MIN
        try:
            while True:
                views = await self._known.query(self._urls)
                is_empty = not archive.remains(disk, data_dir)
                is_archived = archive.former_clusters(disk, data_dir) > former_clusters
                if is_archived or (was_empty and not is_empty) or self._known.seed_url():
                    # A waiting member holds no lock, so the restore could not stop it.
                    raise ConfigError(f"'kvstore recover' changed {data_dir}; restart this member")
                if is_empty:
                    self._known.save()
                identity = await self._advance(failure, views)
                if identity is not None:
                    self._log_once(f"joining as member {identity.member_id:x}")
                    return identity
                await asyncio.sleep(pause)
                pause = min(2 * pause, RETRY_SECONDS_MAX)
        finally:
            await self._stop_listening()

    async def _advance(
        self, failure: BaseException, views: list[ClusterView]
    ) -> MemberIdentity | None:
        """Take the next step, and return the new identity once it is known."""
        if not views:
            self._log_once(f"waiting to be replaced: no member responds at {','.join(self._urls)}")
            return None
        newest = max(views, key=lambda view: view.version)
        self._add_peers(newest.members)
        try:
            identity = join.find_own(self._config, views)
        except join.NotListedError as error:
            # A manual replacement removes the member before adding the new one.
            now = asyncio.get_running_loop().time()
            self._missed_since = now if self._missed_since is None else self._missed_since
            if now - self._missed_since >= join.JOIN_SECONDS_MAX:
                raise
            self._log_once(f"this member is not in the cluster: {error}")
            return None
        except join.LostMemberError as lost:
            if self._listener is None or self._listener.member_id != lost.member_id:
                await self._stop_listening()
                self._check_cluster_size(failure, newest, lost.member_id)
                self._check_owner(failure, newest, lost.member_id)
                await self._archive()
                self._listener = await self._listen(newest, lost.member_id)
            self._listener.view = newest
            return None
        self._check_owner(failure, newest, identity.member_id)
        await self._archive()
        return identity

    def _add_peers(self, members: Iterable[Member]) -> None:
        """Add these members to the query targets from the flags."""
        own = self._config.own_peer_urls
        for member in members:
            self._urls += [url for url in member.peerURLs if url not in (*own, *self._urls)]

    @staticmethod
    def _check_cluster_size(failure: BaseException, view: ClusterView, member_id: int) -> None:
        voters = [member.ID for member in view.members if not member.isLearner]
        if member_id in voters and len(voters) < REPLACING_VOTERS_MIN:
            raise ConfigError(
                f"{failure}. --replace-damaged-member cannot recover a cluster of {len(voters)}: "
                "the remaining members are not a majority"
            ) from failure

    def _check_owner(self, failure: BaseException, view: ClusterView, member_id: int) -> None:
        """Check that the directory belongs to this member or a predecessor.

        Raises:
            ConfigError: It belongs to another member.
        """
        owner = self._owner()
        if owner is None:
            return
        known = (member_id, *view.removed)
        if owner.cluster_id != view.cluster_id or owner.member_id not in known:
            raise ConfigError(
                f"{failure}. Cannot replace it: {self._config.data_dir} belongs to member "
                f"{owner.member_id:x} of cluster {owner.cluster_id:x}, but the peer URLs "
                f"{','.join(self._config.initial_advertise_peer_urls)} belong to member "
                f"{member_id:x} of cluster {view.cluster_id:x}"
            ) from failure

    # --- steps ------------------------------------------------------------------------------------

    async def _archive(self) -> None:
        """Archive the directory, or raise ``LockedError`` if another process keeps using it."""
        config = self._config
        for tries_left in reversed(range(LOCK_TRIES)):
            try:
                archive.archive_member(self._environment.disk, config.data_dir)
            except LockedError:
                # The log that failed to open may not be closed yet.
                if not tries_left:
                    raise
                await asyncio.sleep(LOCK_SECONDS)
            else:
                return

    async def _listen(self, view: ClusterView, member_id: int) -> ReplacementListener:
        identity = MemberIdentity(view.cluster_id, member_id, view.founders)
        owner = self._owner()
        log_id = owner.log_id if owner is not None and owner.member_id == member_id else 0
        network = self._environment.new_network(identity)
        listener = ReplacementListener(member_id, log_id, view, network)
        await listener.start()
        self._missed_since = None
        name = self._config.name
        self._log_once(
            f"waiting for the leader to replace member {member_id:x} ({name}). If "
            "--replace-damaged-member is not set on all members, run 'kvstore member "
            f"replace {command(name)}' against a running member {AS_ROOT}"
        )
        return listener

    async def _stop_listening(self) -> None:
        listener, self._listener = self._listener, None
        if listener is not None:
            await listener.stop()

    def _log_once(self, message: str) -> None:
        if message != self._last_logged:
            self._last_logged = message
            log.warning("%s", message)
