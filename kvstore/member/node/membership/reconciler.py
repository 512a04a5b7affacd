"""Keeps the Raft configuration and the peer connections in sync with the member list.

The member list (``apply/``) is the source of truth, and changes to it are ordinary commands
(``changes.py``). At every tick, the leader compares it with the Raft configuration and starts a
configuration change if they differ. This needs no extra state, so a new leader continues where the
last one stopped. The peer set follows in the same way (``peer_set.py``).
"""

import logging
from collections.abc import Callable

from kvstore.errors import RemovedError
from kvstore.member.config.server import ServerConfig
from kvstore.member.node.formatting import add_command, named
from kvstore.member.node.membership.changes import MembershipChanges, configuration_of
from kvstore.member.node.membership.leader_transfer import LeadershipTransfer
from kvstore.member.node.membership.peer_set import PeerSet
from kvstore.member.node.replication.driver import Driver
from kvstore.member.node.status import NodeStatus
from kvstore.types import MemberId
from raft.events import ProposeMembership
from raft.types import NodeId

log = logging.getLogger("kvstore.members")

LEAVE_SECONDS = 0.2
"""The time that a removed member has to respond to the callers that requested its removal."""
TRANSFERS_MAX = 2
"""The number of leadership transfers that a departing leader tries before it removes itself."""
_NO_TOKEN = 0
"""Proposal tokens are never 0, so this token matches no pending proposal."""


class MembershipReconciler:
    """Applies the member list to Raft and the transport, and stops this member if it is removed."""

    def __init__(
        self,
        config: ServerConfig,
        view: NodeStatus,
        driver: Driver,
        transfer: LeadershipTransfer,
        links: PeerSet,
        changes: MembershipChanges,
        fail: Callable[[BaseException], None],
    ) -> None:
        self._config = config
        self._view = view
        self._driver = driver
        self._transfer = transfer
        self._links = links
        self._changes = changes
        self._fail = fail
        self._transfers = 0
        self._leaving = False
        view.on_tick(self._tick)

    def _tick(self, now: float) -> None:
        self._links.refresh()
        if self._view.leads:
            self._reconcile()
        elif self._is_removed():
            self._leave("according to the log")
        else:
            self._links.warn_if_isolated(now)
        self._changes.tick(now)

    def _reconcile(self) -> None:
        raft = self._view.raft
        machine = self._view.machine
        target = configuration_of(machine.roster)
        if raft.configuration == target or not raft.may_change_membership or not target.voters:
            return
        if machine.applied_term != raft.term:
            # The member list may be older than the configuration in the log; acting on it could
            # undo an earlier leader's change.
            return
        is_leaving = MemberId(self._view.member_id) not in machine.roster.members
        if is_leaving and self._transfers < TRANSFERS_MAX:
            # A transfer avoids the downtime of an election. The new leader completes the removal.
            self._transfers += 1
            if self._transfer.begin_planned():
                log.info("this member is being removed: transferring leadership first")
                return
        log.info(
            "changing the configuration to voters %s, learners %s",
            ", ".join(named(machine.roster, voter) for voter in target.voters),
            ", ".join(named(machine.roster, learner) for learner in target.learners) or "none",
        )
        self._driver.step(ProposeMembership(_NO_TOKEN, target))

    def _is_removed(self) -> bool:
        own = self._view.member_id
        removed = self._view.roster.removed
        return MemberId(own) in removed and NodeId(own) not in self._view.raft.involved

    def on_removed(self, reporter: int) -> None:
        """Handle a peer's report that this member was removed."""
        self._leave(f"according to {self._view.named(reporter)}")

    def _leave(self, source: str) -> None:
        """Stop permanently; a committed removal is never undone."""
        if self._leaving:
            return
        self._leaving = True
        config, identity = self._config, self._view.identity
        error = RemovedError(
            f"member {identity.member_id:x} ({config.name}) was removed from cluster "
            f"{identity.cluster_id:x} ({source}). To add it again, move its data directory aside, "
            f"run '{add_command(config.name, config.initial_advertise_peer_urls)}' "
            "(with --user=root if authentication is enabled), and start it with "
            "--initial-cluster-state=existing"
        )
        log.warning("this member was removed from its cluster: stopping")
        self._changes.finish_own_removal()
        self._view.loop.call_later(LEAVE_SECONDS, self._fail, error)
