"""Leadership transfer: at shutdown, removal, a stalled disk or a long pause, or on request."""

import asyncio
import logging
from collections.abc import Callable

import msgspec

from kvstore.errors import ErrorKind, KvError
from kvstore.member.node.membership.leader_priority import LeaderPriority
from kvstore.member.node.membership.peer_links import CALL_SECONDS_MAX, PeerLinks
from kvstore.member.node.membership.planned_transfers import PlannedTransfers
from kvstore.member.node.replication.driver import Driver
from kvstore.member.node.sliced_task import deliver
from kvstore.member.node.status import NodeStatus
from kvstore.member.node.transport.peers import CallReply, Peers
from raft.events import TransferLeader
from raft.types import NO_NODE, NodeId, VoteResult

log = logging.getLogger("kvstore.server")

TRANSFER_SECONDS_MAX = 1.0
RETRY_SECONDS = 10.0
"""Limits leader changes while several members lack file descriptors."""
POLL_SECONDS = 0.01
LINKS_SECONDS_MAX = 3.0
"""How long a requested transfer waits for its target's links. Peers redial within 2 s."""
LINKS_POLL_SECONDS = 0.1
PAUSE_SLOT_SECONDS = 60.0
"""The time between the long pauses of two voters, which covers the skew of their clocks."""

_STOPPING = "leader.stopping"
_HOLD = "leader.hold"

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(int).decode


class LeadershipTransfer:
    """Transfers this member's leadership to another voter."""

    def __init__(
        self,
        view: NodeStatus,
        driver: Driver,
        peers: Peers,
        priority: LeaderPriority,
        planned: PlannedTransfers,
        *,
        links: PeerLinks,
    ) -> None:
        self._view = view
        self._driver = driver
        self._peers = peers
        self._priority = priority
        self._planned = planned
        self._links = links
        self._retry_at = 0.0
        self._target = NO_NODE
        """The member that ``begin`` chose last."""
        self._stopping: set[int] = set()
        """The connected members that have announced their shutdown."""
        peers.serve(_STOPPING, self._on_stopping)
        peers.serve(_HOLD, self._on_hold)

    @property
    def _leads(self) -> bool:
        return not self._view.failed.done() and self._view.leads

    def is_available(self, member: int) -> bool:
        """Return whether another member is connected, and has not announced its shutdown."""
        return self._view.is_linked(member) and member not in self._stopping

    def begin(self) -> bool:
        """Start a transfer to a linked voter that is not stopping; return False if there is none.

        The highest priority wins, and then the most up-to-date log. A voter that is being removed
        is chosen only as a last resort.
        """
        raft = self._view.raft
        staying = {int(member_id) for member_id in self._view.roster.members}
        others = [voter for voter in raft.configuration.voters if voter != self._view.member_id]
        linked = [voter for voter in others if self.is_available(voter)]
        if not linked:
            return False
        progress = raft.progress()

        def rank(voter: NodeId) -> tuple[int, ...]:
            priority = self._priority.priority_of(voter)
            return voter in staying, priority, int(progress[voter]["match"]), voter

        self._target = max(linked, key=rank)
        self._driver.step(TransferLeader(self._target))
        return True

    def begin_planned(self) -> bool:
        """Call ``begin`` for routine maintenance, which ``doctor`` does not report."""
        has_begun = self.begin()
        if has_begun:
            self._planned.announce()
        return has_begun

    def on_no_descriptors(self) -> None:
        """Transfer leadership if a voter has no link, because this member cannot open one."""
        view = self._view
        missing = [
            v for v in view.raft.configuration.voters if v in view.others and not view.is_linked(v)
        ]
        if self._leads and missing and view.now() >= self._retry_at and self.begin():
            self._retry_at = view.now() + RETRY_SECONDS
            log.warning("too many open files to connect to all voters: transferring leadership")

    async def prepare_pause(self, wall_clock: Callable[[], float]) -> bool:
        """Wait until this member can pause without an election, and return whether it can.

        Two followers that pause together would cost the leader its quorum, so each voter has its
        own minute: of three, the second pauses at 12:01, 12:04 and so on. A leader transfers first.
        """
        view = self._view
        voters = sorted(view.raft.configuration.voters)
        if view.member_id not in voters or len(voters) == 1:
            return True
        slot_start = voters.index(NodeId(view.member_id)) * PAUSE_SLOT_SECONDS
        await asyncio.sleep((slot_start - wall_clock()) % (len(voters) * PAUSE_SLOT_SECONDS))
        if self._leads and self._is_spare() and self.begin_planned():
            log.info("transferring leadership before a long garbage collection")
            await asyncio.sleep(TRANSFER_SECONDS_MAX)
        return view.leader not in (NO_NODE, view.member_id) and self._is_spare()

    def _is_spare(self) -> bool:
        """Return whether the other connected voters are a majority."""
        view, voters = self._view, self._view.raft.configuration.voters
        others = set(voters) - self._stopping - {view.member_id}
        return sum(map(view.is_linked, others)) > len(voters) // 2

    # --- shutdown ---------------------------------------------------------------------------------

    async def hand_over(self) -> None:
        """Give up leadership for a shutdown, and wait a bounded time for the new leader.

        No transfer chooses this member from now on.
        """
        self._view.is_stopping = True
        self._driver.decline_transfers()
        self._driver.elections.on_announcement(self._view.member_id)
        for member in filter(self._view.is_linked, self._view.others):
            self._announce_stop(member)
        if not self._leads or not self.begin():
            return
        deadline = self._view.now() + TRANSFER_SECONDS_MAX
        no_other = (self._view.member_id, NO_NODE)
        while self._view.leader in no_other and self._view.now() < deadline:
            # The target may have begun to stop at the same time.
            if not self.is_available(self._target) and self._view.leads and not self.begin():
                return
            await asyncio.sleep(POLL_SECONDS)

    def on_link(self, member: int, *, up: bool) -> None:
        """Repeat the announcement of a shutdown, which lasts only as long as its link."""
        self._stopping.discard(member)
        if up and self._view.is_stopping:
            self._announce_stop(member)

    def _announce_stop(self, member: int) -> None:
        own_id = _encode(self._view.member_id)
        self._peers.call(member, _STOPPING, own_id, TRANSFER_SECONDS_MAX, lambda _: None)

    def _on_stopping(self, body: bytes, reply: CallReply) -> None:
        member = _decode(body)
        reply(b"")
        self._driver.elections.on_announcement(member)
        if self._view.is_linked(member):
            self._stopping.add(member)
            self._priority.forget(member)

    # --- on request -------------------------------------------------------------------------------

    def move(
        self,
        target: int,
        reply: Callable[[KvError | None], None],
        timeout_seconds: float | None = None,
    ) -> None:
        """Transfer leadership to ``target``, and reply once it is the leader and will stay so.

        Args:
            target: A voter's member ID.
            reply: Receives None, NOT_LEADER, BAD_LEADER_TRANSFEREE (the target is stopping, or
                is not a voter) or TIMEOUT_LEADER_TRANSFER.
            timeout_seconds: The caller's timeout, if it is shorter than the server's.
        """
        view = self._view
        limit = view.timeout_seconds
        seconds = limit if timeout_seconds is None else min(limit, timeout_seconds)
        deadline = view.now() + seconds
        links_deadline = view.now() + min(seconds, LINKS_SECONDS_MAX)

        def attempt(links: dict[int, bool]) -> None:
            if not self._leads:
                deliver(reply, ErrorKind.NOT_LEADER.error())
            elif target == view.member_id:
                self._priority.hold(view.raft.term)
                deliver(reply, None)
            elif target not in view.raft.configuration.voters or target in self._stopping:
                deliver(reply, ErrorKind.BAD_LEADER_TRANSFEREE.error())
            elif self._can_win(target, links):
                self._planned.announce()
                self._driver.step(TransferLeader(NodeId(target)))
                # This runs after Raft has the event. On a busy loop, a timer could fire before.
                view.loop.call_soon(self._await_move, target, deadline, reply)
            elif view.now() >= links_deadline:
                log.warning(
                    "not transferring leadership to %s, which is not connected to a majority of "
                    "the voters: check that they are running, and the network between them",
                    view.named(target),
                )
                deliver(reply, ErrorKind.TIMEOUT_LEADER_TRANSFER.error())
            else:
                view.loop.call_later(LINKS_POLL_SECONDS, ask_voters)

        def ask_voters() -> None:
            voters = map(int, view.raft.configuration.voters)
            witnesses = [each for each in voters if each != target and self.is_available(each)]
            self._links.ask(witnesses, target, CALL_SECONDS_MAX, attempt)

        attempt({})

    def _can_win(self, target: int, links: dict[int, bool]) -> bool:
        """Return whether the target, this leader and the voters linked with it are a majority.

        A member that has just started may be linked only with the leader. Its campaign would depose
        the leader and then fail, which stops all writes until the next election.
        """
        votes = links | {target: True, self._view.member_id: True}
        by_node = {NodeId(member): vote for member, vote in votes.items()}
        return self._view.raft.configuration.vote_result(by_node) is VoteResult.WON

    def _await_move(
        self, target: int, deadline: float, reply: Callable[[KvError | None], None]
    ) -> None:
        """Wait until the target leads, and tell it that priorities must not undo the move."""
        view = self._view

        def on_response(response: bytes | KvError) -> None:
            if isinstance(response, KvError):
                view.loop.call_later(POLL_SECONDS, self._await_move, target, deadline, reply)
            else:
                deliver(reply, None)

        # Raft aborts a transfer if the target does not take over in time, or another member does.
        is_aborted = view.leader not in (NO_NODE, target) and view.raft.transfer_target == NO_NODE
        if is_aborted or view.failed.done() or view.now() >= deadline:
            deliver(reply, ErrorKind.TIMEOUT_LEADER_TRANSFER.error())
        elif view.leader == target:
            seconds = min(TRANSFER_SECONDS_MAX, deadline - view.now())
            self._peers.call(target, _HOLD, _encode(view.raft.term), seconds, on_response)
        else:
            view.loop.call_later(POLL_SECONDS, self._await_move, target, deadline, reply)

    def _on_hold(self, body: bytes, reply: CallReply) -> None:
        self._priority.hold(_decode(body))
        reply(b"")
