"""Administrative commands: alarms, members, versions, users and tokens."""

from typing import TYPE_CHECKING

from kvstore.errors import CommandError
from kvstore.store.apply.snapshot_format import FORMAT, FORMAT_WITH_TEAM_SHARES
from kvstore.store.auth.store import AuthBody, token_error
from kvstore.store.commands import (
    AuthToken,
    ClusterVersion,
    Downgrade,
    MembershipAction,
    MembershipChange,
    PublishMember,
)
from kvstore.types import (
    AlarmAction,
    AlarmMember,
    AlarmRequest,
    AlarmResponse,
    AlarmType,
    AuthDisableRequest,
    AuthenticateResponse,
    AuthUserChangePasswordRequest,
    AuthUserDeleteRequest,
    MemberListResponse,
    Record,
)

if TYPE_CHECKING:
    from kvstore.store.apply.state import ReplicatedState

type AdminBody = (
    AlarmRequest
    | PublishMember
    | ClusterVersion
    | MembershipChange
    | Downgrade
    | AuthToken
    | AuthBody
)


def administer(state: ReplicatedState, body: AdminBody, index: int) -> Record | None:
    """Apply an administrative command from the entry at ``index``.

    Returns:
        The response without a header, or None if no client is waiting for one.

    Raises:
        KvError: The command was rejected and the state is unchanged.
    """
    match body:
        case AlarmRequest():
            return _alarm(state, body)
        case PublishMember():
            state.roster.publish(body)
            return None
        case ClusterVersion():
            _set_cluster_version(state, body)
            return None
        case MembershipChange():
            return _change_membership(state, body, index)
        case Downgrade():
            state.downgrade = body
            return None
        case AuthToken():
            return _issue_token(state, body, index)
        case _:
            return _apply_auth(state, body)


def _alarm(state: ReplicatedState, request: AlarmRequest) -> AlarmResponse:
    alarms = state.alarms
    alarm_type = request.alarm
    alarm = AlarmMember(request.memberID, alarm_type)
    active = alarm in alarms
    match request.action:
        case AlarmAction.GET:
            match_all = alarm_type == AlarmType.NONE
            return AlarmResponse(None, [at for at in alarms if match_all or at.alarm == alarm_type])
        case AlarmAction.ACTIVATE if alarm_type != AlarmType.NONE:
            if not active:
                state.set_alarms((*alarms, alarm))
            return AlarmResponse(None, [alarm])
        case AlarmAction.DEACTIVATE if active:
            state.set_alarms(tuple(other for other in alarms if other != alarm))
            return AlarmResponse(None, [alarm])
        case _:
            return AlarmResponse()


def _set_cluster_version(state: ReplicatedState, command: ClusterVersion) -> None:
    if command.state_format > FORMAT:
        raise CommandError(
            f"the cluster now uses state format {command.state_format}, but this version supports "
            f"formats up to {FORMAT}; upgrade this member"
        )
    state.cluster_version = command.version
    state.state_format = max(state.state_format, command.state_format)


def _change_membership(
    state: ReplicatedState, change: MembershipChange, index: int
) -> MemberListResponse:
    state.roster.change(change, index)
    if change.action in (MembershipAction.REMOVE, MembershipAction.REPLACE):
        # Nothing else would clear the alarms of a removed member.
        removed_id = change.replaces or change.member_id
        state.set_alarms(tuple(alarm for alarm in state.alarms if alarm.memberID != removed_id))
    return MemberListResponse(None, state.roster.listed())


def _issue_token(state: ReplicatedState, body: AuthToken, index: int) -> AuthenticateResponse:
    rejection = token_error(state.auth, body.name, body.auth_revision)
    if rejection is not None:
        raise rejection
    # The index makes the token unique even if the random part repeats.
    token = f"{body.token}.{index}"
    state.tokens.assign(body.name, token)
    return AuthenticateResponse(None, token)


def _apply_auth(state: ReplicatedState, body: AuthBody) -> Record:
    """Apply an auth command and revoke the tokens that it invalidates."""
    has_teams = state.state_format >= FORMAT_WITH_TEAM_SHARES
    response = state.auth.apply_by_team(body) if has_teams else state.auth.apply(body)
    if isinstance(body, AuthUserDeleteRequest | AuthUserChangePasswordRequest):
        state.tokens.forget_user(body.name)
    elif isinstance(body, AuthDisableRequest):
        state.tokens.clear()
    return response
