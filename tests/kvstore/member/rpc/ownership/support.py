"""Two teams on a cluster in virtual time."""

from kvstore import types as t
from kvstore.member.rpc.context import CallContext
from kvstore.tools.teams import team_permissions, team_policies
from tests.kvstore.member.rpc.keyring import add_user, enable, log_in
from tests.support.host import Host


async def add_teams(host: Host) -> tuple[CallContext, CallContext, CallContext]:
    """Onboard the teams shop and blog. Return root and the two leads."""
    for team in ("shop", "blog"):
        await add_user(host, team)
        for permission in team_permissions(team):
            request = t.AuthRoleGrantPermissionRequest(team, permission)
            await host.call("role_grant_permission", request)
        for policy in team_policies(team):
            await host.call("policy_set", t.PolicySetRequest(policy))
    return await enable(host), await log_in(host, "shop"), await log_in(host, "blog")
