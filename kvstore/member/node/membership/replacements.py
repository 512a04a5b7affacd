"""The leader's side of automatic member replacement, one member at a time.

The leader replaces a member that requests it (``data_loss.py``) with a learner that has the same
URLs. One command removes the old member and adds the new one, so a crash cannot leave the change
half done. The learner is promoted once it has caught up. The next step always follows from the
member list and the pending requests.

Raft is safe regardless of the order of these steps. The checks (``reconfig_check.py``) protect
availability: a member that is linked with any peer is not lost, and only one is replaced at a time.
"""

from typing import Final

from kvstore.errors import KvError
from kvstore.member.node.membership.changes import ChangeResult, MembershipChanges
from kvstore.member.node.membership.data_loss import LostMembers
from kvstore.member.node.membership.peer_links import PeerLinks
from kvstore.member.node.membership.reconfig_check import ChangeRequest
from kvstore.member.node.status import NodeStatus
from kvstore.store.auth.identity import SYSTEM
from kvstore.store.commands import MembershipAction

PAUSE_SECONDS_MIN: Final = 0.5
PAUSE_SECONDS_MAX: Final = 8.0
CALL_SECONDS_MAX: Final = 2.0


class Replacements:
    """Replaces lost members while this member is the leader."""

    def __init__(
        self, view: NodeStatus, links: PeerLinks, lost: LostMembers, changes: MembershipChanges
    ) -> None:
        self._view = view
        self._links = links
        self._lost = lost
        self._changes = changes
        self._next_step = 0.0
        self._pause = PAUSE_SECONDS_MIN
        self._busy = False
        self.replaced_total = 0
        view.on_tick(self._tick)

    def _tick(self, now: float) -> None:
        if not self._view.leads or self._busy or now < self._next_step:
            return
        self._next_step = now + self._pause
        request = self._next_request()
        if request is None:
            self._pause = PAUSE_SECONDS_MIN
            return
        self._busy = True
        if request.action == MembershipAction.REPLACE:
            self._confirm_lost(request)
        else:
            self._begin(request)

    def _next_request(self) -> ChangeRequest | None:
        """Return the next change: continue the replacement in progress, or start one."""
        roster = self._view.roster
        for learner in roster.successors:
            if self._lost.has_requested(learner):
                return ChangeRequest(MembershipAction.REPLACE, learner, [])
            if learner in roster.log_ids and self._view.is_linked(learner):
                return ChangeRequest(MembershipAction.PROMOTE, learner, [])
            return None
        lost = self._lost.first()
        return None if lost is None else ChangeRequest(MembershipAction.REPLACE, lost, [])

    def _confirm_lost(self, request: ChangeRequest) -> None:
        """Start the replacement unless a peer is linked with the member."""
        lost = request.member_id

        def on_responses(links: dict[int, bool]) -> None:
            linked = [member for member, is_linked in links.items() if is_linked]
            if linked:
                # The member is healthy, but the leader's connection reaches a different process.
                peer = self._view.named(linked[0])
                self._end(f"cannot replace {self._view.named(lost)}: {peer} is connected to it")
            else:
                self._begin(request)

        others = [member for member in self._view.others if member != lost]
        self._links.ask(others, lost, CALL_SECONDS_MAX, on_responses)

    def _begin(self, request: ChangeRequest) -> None:
        if not self._view.leads:
            self._end("")
            return

        def changed(result: ChangeResult | KvError) -> None:
            name = self._view.named(request.member_id)
            if isinstance(result, KvError):
                self._end(
                    f"cannot promote {name} yet: {result.message}" if promote else str(result)
                )
                return
            if promote:
                self._end(f"{name} has caught up and was promoted; the replacement is complete")
            else:
                self.replaced_total += 1
                self._lost.forget(request.member_id)
                self._end(f"{name} lost its data and was replaced by a new member")
            self._pause = PAUSE_SECONDS_MIN

        promote = request.action == MembershipAction.PROMOTE
        self._changes.change(
            request, changed, self._view.now() + self._view.timeout_seconds, SYSTEM
        )

    def _end(self, message: str) -> None:
        self._busy = False
        self._pause = min(2 * self._pause, PAUSE_SECONDS_MAX)
        self._next_step = self._view.now() + self._pause
        self._lost.log_once(message)
