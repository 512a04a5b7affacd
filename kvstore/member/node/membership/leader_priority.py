"""Moves leadership to the ready voter with the highest ``--leader-priority``.

Elections ignore priorities, and nothing about them is replicated. Instead, a follower with a
priority above 0 sends the leader an *offer* once per election timeout, while it passes the checks
of ``/readyz``. The leader transfers leadership when a higher priority than its own has been offered
without interruption for ten election timeouts::

    seconds   0  1  2  3  4  5  6  7  8  9  ...  17  18
    offers    x  x  x  (not ready)    x  x  ...  x   x
                                      ^ new wait     ^ transfer

The wait doubles with each transfer to the same member, so that one that cannot keep leadership does
not flap. An operator's ``move-leader`` suspends transfers for the rest of the term.
"""

import logging
from collections.abc import Callable
from typing import Final

import msgspec

from kvstore.member.config.server import ServerConfig
from kvstore.member.node.membership.planned_transfers import PlannedTransfers
from kvstore.member.node.replication.driver import Driver
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import CallReply, Peers
from raft.effects import RoleChange
from raft.events import TransferLeader
from raft.types import NO_NODE, NodeId

log = logging.getLogger("kvstore.server")

STABLE_ELECTIONS: Final = 10
"""How long a member must be ready before its first transfer, in election timeouts."""
GAP_ELECTIONS_MAX: Final = 2.5
"""A longer gap between two offers is an interruption."""
DOUBLINGS_MAX: Final = 8
FORGET_ELECTIONS: Final = 4 * STABLE_ELECTIONS * 2**DOUBLINGS_MAX
"""A transfer this long ago no longer extends the wait: about three hours by default."""

_OFFER: Final = "leader.offer"


class Offer(msgspec.Struct, frozen=True):
    """A follower's statement that it is ready to lead.

    Attributes:
        linked: The members that it is connected to.
    """

    member: int
    priority: int
    linked: tuple[int, ...]


class _Candidate(msgspec.Struct, frozen=True):
    """A member's uninterrupted series of offers.

    Attributes:
        due_at: When the series will have lasted long enough.
        offered_at: When the latest offer arrived.
        commit_index: The commit index then, which the member must have synced by its next offer.
    """

    priority: int
    due_at: float
    offered_at: float
    commit_index: int


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Offer).decode


class LeaderPriority:
    """Sends this member's offers, and on the leader, acts on those of the others.

    Args:
        check_readiness: Replies with the failing checks of ``/readyz``.
    """

    def __init__(
        self,
        config: ServerConfig,
        view: NodeStatus,
        driver: Driver,
        peers: Peers,
        check_readiness: Callable[[Callable[[tuple[str, ...]], None]], None],
        *,
        planned: PlannedTransfers,
    ) -> None:
        self._priority = config.leader_priority
        self._election_seconds = config.election_timeout_ms / 1000
        self._gap_seconds = GAP_ELECTIONS_MAX * self._election_seconds
        self._view = view
        self._driver = driver
        self._peers = peers
        self._planned = planned
        self._check_readiness = check_readiness
        self._next_offer = 0.0
        self._is_checking = False
        self._candidates: dict[int, _Candidate] = {}
        self._transfers: dict[int, tuple[int, float]] = {}
        """The number of recent transfers to each member, and the time of the last one."""
        self._held_term = 0
        """The term in which an operator chose this member as the leader."""
        peers.serve(_OFFER, self._on_offer)
        view.on_role(self._on_role)
        if self._priority:
            view.on_tick(self._tick)

    def on_link(self, member: int, *, up: bool) -> None:
        """Start a member's wait again when its link breaks."""
        if not up:
            self._candidates.pop(member, None)

    # --- a follower -------------------------------------------------------------------------------

    @property
    def _may_offer(self) -> bool:
        view = self._view
        is_follower = view.leader not in (NO_NODE, view.member_id)
        is_voter = view.member_id in view.raft.configuration.voters
        return is_follower and is_voter and not view.is_stopping

    def _tick(self, now: float) -> None:
        if now < self._next_offer or self._is_checking:
            return
        self._next_offer = now + self._election_seconds
        if self._may_offer:
            self._is_checking = True
            self._check_readiness(self._offer)

    def _offer(self, failed_checks: tuple[str, ...]) -> None:
        self._is_checking = False
        if failed_checks or not self._may_offer:
            return
        view = self._view
        offer = Offer(view.member_id, self._priority, tuple(filter(view.is_linked, view.others)))
        self._peers.call(view.leader, _OFFER, _encode(offer), self._gap_seconds, lambda _: None)

    # --- the leader -------------------------------------------------------------------------------

    def priority_of(self, member: int) -> int:
        """Return a member's priority while it is ready and caught up, and otherwise 0."""
        candidate = self._current(member)
        return 0 if candidate is None else candidate.priority

    def hold(self, term: int) -> None:
        """Keep leadership for a term, because an operator chose this member."""
        if self._view.leads and term == self._view.raft.term:
            self._held_term = term
            log.info("leadership was moved here on request; priorities do not apply in this term")

    def forget(self, member: int) -> None:
        """Forget a member that stops gracefully, which is no reason to wait longer for it."""
        self._candidates.pop(member, None)
        self._transfers.pop(member, None)

    def _on_role(self, _: RoleChange) -> None:
        self._candidates.clear()

    def _current(self, member: int) -> _Candidate | None:
        """Return a member's series of offers, unless it has been interrupted."""
        view, candidate = self._view, self._candidates.get(member)
        progress = view.raft.progress().get(NodeId(member))
        if candidate is None or progress is None:
            return None
        is_recent = view.now() - candidate.offered_at <= self._gap_seconds
        return candidate if is_recent and int(progress["match"]) >= candidate.commit_index else None

    def _on_offer(self, body: bytes, reply: CallReply) -> None:
        offer = _decode(body)
        reply(b"")
        view, member = self._view, offer.member
        if not view.leads or not self._is_eligible(offer):
            self._candidates.pop(member, None)
            return
        now, previous = view.now(), self._current(member)
        due_at = now + self._wait_seconds(member) if previous is None else previous.due_at
        self._candidates[member] = _Candidate(offer.priority, due_at, now, view.raft.commit_index)
        if now >= due_at and offer.priority > self._priority and self._may_transfer_to(member):
            self._transfer_to(member)

    def _is_eligible(self, offer: Offer) -> bool:
        """Return whether the member is a voter that reaches every member that this one does."""
        view = self._view
        reached = {offer.member, *offer.linked}
        is_voter = offer.member in view.raft.configuration.voters and offer.member in view.others
        return is_voter and all(each in reached for each in view.others if view.is_linked(each))

    def _may_transfer_to(self, member: int) -> bool:
        raft = self._view.raft
        if raft.term == self._held_term or not raft.may_change_membership:
            return False
        # A better candidate that is almost due would cause a second transfer.
        now, gap = self._view.now(), self._gap_seconds
        return self._candidates[member].priority == max(
            each.priority
            for each in self._candidates.values()
            if each.offered_at >= now - gap and each.due_at <= now + gap
        )

    def _recent_transfers(self, member: int) -> int:
        count, last_at = self._transfers.get(member, (0, 0.0))
        is_recent = self._view.now() - last_at < FORGET_ELECTIONS * self._election_seconds
        return count if is_recent else 0

    def _wait_seconds(self, member: int) -> float:
        doublings = min(self._recent_transfers(member), DOUBLINGS_MAX)
        return self._election_seconds * (STABLE_ELECTIONS << doublings)

    def _transfer_to(self, member: int) -> None:
        view = self._view
        self._transfers = {each: it for each, it in self._transfers.items() if each in view.others}
        self._transfers[member] = self._recent_transfers(member) + 1, view.now()
        log.info(
            "transferring leadership to %s, whose --leader-priority is higher (%d, not %d)",
            view.named(member),
            self._candidates.pop(member).priority,
            self._priority,
        )
        self._planned.announce()
        self._driver.step(TransferLeader(NodeId(member)))
