"""Bugs in leader priorities."""

from typing import Any

from kvstore.member.node.membership.leader_priority import LeaderPriority
from kvstore.member.node.membership.leader_transfer import LeadershipTransfer
from tests.sim.mutants.planting import Original, mutant


@mutant("priority", LeaderPriority.hold, "priorities")
def priority_undoes_move_leader(*_: Any) -> None:
    """The member that an operator chose hands leadership back."""


@mutant("priority", LeadershipTransfer.hand_over, "priorities")
async def stopping_member_offers_to_lead(original: Original, self: LeadershipTransfer) -> None:
    """A member counts as ready while it sends its clients away."""
    await original(self)
    self._view.is_stopping = False


@mutant("priority", LeaderPriority._wait_seconds, "priorities")
def first_offer_is_accepted(*_: Any) -> float:
    """A member in a crash loop gets leadership after every start."""
    return 0.0
