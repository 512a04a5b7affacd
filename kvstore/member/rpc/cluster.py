"""The Cluster service: listing and changing members."""

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from kvstore import types as t
from kvstore.errors import ConfigError, ErrorKind
from kvstore.health.models import ClusterHealth, PrefixQuota, TokenExpiry
from kvstore.member.config.urls import checked_url
from kvstore.member.node.maintenance.cluster_health import ClusterHealthCollector, with_findings
from kvstore.member.node.membership.changes import ChangeResult, MembershipChanges
from kvstore.member.node.membership.reconfig_check import ChangeRequest
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext, Reply, forward_errors
from kvstore.member.rpc.policy.handlers import may_list_policy, restricted_access
from kvstore.store.auth.identity import Identity
from kvstore.store.auth.service_accounts import token_principal
from kvstore.store.commands import MembershipAction

URLS_MAX = 64
"""Maximum peer URLs per member."""


class ClusterHandlers:
    """Handlers for the Cluster service. Any member accepts a change; the leader validates it."""

    def __init__(
        self,
        backend: Backend,
        membership_changes: MembershipChanges,
        health_collector: ClusterHealthCollector,
    ) -> None:
        self._backend = backend
        self._membership_changes = membership_changes
        self._health_collector = health_collector

    def member_list(
        self, request: t.MemberListRequest, caller: CallContext, reply: Reply[t.MemberListResponse]
    ) -> None:
        """List the members, sorted by ID."""

        def here() -> None:
            reply(
                t.MemberListResponse(self._backend.header(0), self._backend.machine.roster.listed())
            )

        def admitted(_: Identity) -> None:
            if request.linearizable:
                self._backend.read(caller, reply, here)
            else:
                here()

        self._backend.admit(request, caller, reply, admitted)

    def cluster_health(
        self, request: t.StatusRequest, caller: CallContext, reply: Reply[ClusterHealth]
    ) -> None:
        """Report the health of all members. Like Status, it works on learners and without a leader,
        and requires the same permission.
        """

        def admitted(identity: Identity) -> None:
            self._health_collector.ask(lambda health: reply(self._visible(health, identity)))

        self._backend.admit(request, caller, reply, admitted)

    def _visible(self, health: ClusterHealth, identity: Identity) -> ClusterHealth:
        """Omit others' tokens, and the names of the prefixes whose policies a user may not list."""
        auth = self._backend.machine.auth
        access = restricted_access(auth, identity)
        if access is None or not any(it.prefix_quotas or it.tokens for it in health.members):
            return health

        def is_concerned(expiry: TokenExpiry) -> bool:
            # Root's tokens concern the users outside any team, such as a monitor.
            token = auth.services.tokens.get(expiry.name)
            is_caller = identity.user == token_principal(expiry.name)
            return is_caller or (token.team if token else "") in (access.teams or ("",))

        def visible(quota: PrefixQuota) -> PrefixQuota:
            may_list = may_list_policy(access, (quota.prefix or "").encode())
            return quota if may_list else replace(quota, prefix=None)

        members = [
            replace(
                each,
                prefix_quotas=each.prefix_quotas and tuple(map(visible, each.prefix_quotas)),
                tokens=tuple(filter(is_concerned, each.tokens)),
            )
            if each.prefix_quotas or each.tokens
            else each
            for each in health.members
        ]
        return with_findings(replace(health, members=tuple(members)))

    def member_add(
        self, request: t.MemberAddRequest, caller: CallContext, reply: Reply[t.MemberAddResponse]
    ) -> None:
        """Add a voter, a learner or a replica. The operator then starts it."""
        action = MembershipAction.ADD_REPLICA if request.isReplica else MembershipAction.ADD
        change = ChangeRequest(action, 0, _valid_urls(request.peerURLs), request.isLearner)
        if change.peer_urls:
            self._change(request, change, caller, reply, t.MemberAddResponse)
        else:
            reply(ErrorKind.MEMBER_BAD_URLS.error())

    def member_remove(
        self,
        request: t.MemberRemoveRequest,
        caller: CallContext,
        reply: Reply[t.MemberRemoveResponse],
    ) -> None:
        """Remove a member permanently. If it is running, it shuts down."""
        change = ChangeRequest(MembershipAction.REMOVE, request.ID, [])
        self._change(request, change, caller, reply, t.MemberRemoveResponse)

    def member_update(
        self,
        request: t.MemberUpdateRequest,
        caller: CallContext,
        reply: Reply[t.MemberUpdateResponse],
    ) -> None:
        """Change a member's peer URLs. This does not change where it listens."""
        change = ChangeRequest(MembershipAction.UPDATE, request.ID, _valid_urls(request.peerURLs))
        if change.peer_urls:
            self._change(request, change, caller, reply, t.MemberUpdateResponse)
        else:
            reply(ErrorKind.MEMBER_BAD_URLS.error())

    def member_promote(
        self,
        request: t.MemberPromoteRequest,
        caller: CallContext,
        reply: Reply[t.MemberPromoteResponse],
    ) -> None:
        """Promote a learner that has caught up."""
        change = ChangeRequest(MembershipAction.PROMOTE, request.ID, [])
        self._change(request, change, caller, reply, t.MemberPromoteResponse)

    def _change(
        self,
        request: t.Record,
        change: ChangeRequest,
        caller: CallContext,
        reply: Reply[Any],
        response_type: Callable[..., t.Record],
    ) -> None:
        def changed(result: ChangeResult) -> None:
            response = response_type(header=self._backend.header(0), members=result.members)
            if isinstance(response, t.MemberAddResponse):
                response.member = next(
                    (row for row in result.members if result.member_id == row.ID), None
                )
            reply(response)

        def admitted(identity: Identity) -> None:
            if not self._backend.reject_if_unavailable(caller, reply):
                self._membership_changes.change(
                    change, forward_errors(changed, reply), self._backend.deadline(caller), identity
                )

        self._backend.admit(request, caller, reply, admitted)


def _valid_urls(urls: list[str]) -> list[str]:
    """Return the distinct peer URLs in order, or none if one is invalid or there are too many."""
    try:
        checked = sorted({checked_url(url, "peerURLs") for url in urls})
    except ConfigError:
        return []
    return checked if len(checked) <= URLS_MAX else []
