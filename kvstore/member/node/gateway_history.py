"""Gives a new cluster from ``kvstore init`` a policy that retains the gateway's history.

Otherwise, the daily compaction erases who changed a route, a consumer or an issuer. The policy is
an ordinary one, set through the log. It has no quota, which would block a revocation. It covers all
of ``gateway/``, where operators add their own rules; the gateways' status keys are never retained.
"""

from typing import Final

from kvstore.member.node.internal_proposals import InternalProposals
from kvstore.member.node.status import NodeStatus
from kvstore.store.commands import Kind
from kvstore.types import Policy, PolicySetRequest
from kvstore.types.prefixes import GATEWAY

POLICY: Final = Policy(GATEWAY, keep_versions=100, keep_seconds=90 * 86_400)


class GatewayHistory:
    """Proposes the policy on the leader, as long as no key and no policy has ever been written."""

    def __init__(self, view: NodeStatus, proposals: InternalProposals) -> None:
        self._view = view
        self._proposals = proposals
        self._is_proposing = False
        # A leader may fail after it has settled the version.
        view.on_tick(lambda _: self.propose())

    def propose(self) -> None:
        """Propose the policy if it is due. Call this once the version is settled."""
        view, machine = self._view, self._view.machine
        is_unused = machine.store.revision == 1 and not machine.policies.revision
        # Entries from earlier terms may show that the cluster is not new.
        is_current = view.leads and machine.applied_term == view.raft.term
        if is_unused and is_current and machine.agreed_format and not self._is_proposing:
            self._is_proposing = True
            self._proposals.submit(Kind.POLICY_SET, PolicySetRequest(POLICY), self._done)

    def _done(self, _: object) -> None:
        self._is_proposing = False
