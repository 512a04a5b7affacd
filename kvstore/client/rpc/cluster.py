"""The Cluster service: listing and changing members."""

from collections.abc import Sequence

import kvstore.types as t
from kvstore.client.base import ClientMethods
from kvstore.errors import ErrorKind
from kvstore.types import calls


class ClusterMethods(ClientMethods):
    """Membership methods."""

    def member_list(self, *, linearizable: bool = False) -> t.MemberListResponse:
        """List all members."""
        return self.call(calls.MEMBER_LIST, t.MemberListRequest(linearizable=linearizable))

    def member_add(
        self, peer_urls: Sequence[str], *, learner: bool = False, replica: bool = False
    ) -> t.MemberAddResponse:
        """Add a member with these peer URLs. Start the new member afterward.

        A ``learner`` does not vote until it is promoted. A ``replica`` serves clients, and never
        votes.

        Raises:
            KvError: UPGRADE_REQUIRED if some member does not support replicas.
        """
        # etcd ignores isReplica, and must not add a voter instead.
        request = t.MemberAddRequest(list(peer_urls), learner or replica, replica)
        response = self.call(calls.MEMBER_ADD, request)
        if replica and response.member is not None and not response.member.isReplica:
            self.member_remove(response.member.ID)
            raise ErrorKind.UPGRADE_REQUIRED.error()
        return response

    def member_remove(self, member_id: int) -> t.MemberRemoveResponse:
        """Remove a member permanently. The member then shuts down."""
        return self.call(calls.MEMBER_REMOVE, t.MemberRemoveRequest(member_id))

    def member_update(self, member_id: int, peer_urls: Sequence[str]) -> t.MemberUpdateResponse:
        """Change a member's peer URLs."""
        request = t.MemberUpdateRequest(member_id, list(peer_urls))
        return self.call(calls.MEMBER_UPDATE, request)

    def member_promote(self, member_id: int) -> t.MemberPromoteResponse:
        """Promote a learner that has caught up to a voting member."""
        return self.call(calls.MEMBER_PROMOTE, t.MemberPromoteRequest(member_id))
