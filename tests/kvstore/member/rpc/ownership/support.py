"""Two teams on a cluster in virtual time."""

from kvstore import types as t
from kvstore.member.rpc.context import CallContext
from kvstore.tools.teams import team_permissions, team_policies
from kvstore.types.prefixes import prefix_end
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


def requests(key: bytes, value: bytes) -> list[tuple[str, t.Record]]:
    """Return each call that can write a key."""
    put = t.RequestOp(request_put=t.PutRequest(key, value))
    fails = t.Compare(t.CompareResult.LESS, t.CompareTarget.VERSION, key, version=0)
    nested = t.RequestOp(request_txn=t.TxnRequest([fails], [], [put]))
    keys = t.KeysSource([t.SourceKey(key.rpartition(b"/")[2], value)])
    return [
        ("put", t.PutRequest(key, value)),
        ("txn", t.TxnRequest([], [put])),
        ("txn", t.TxnRequest([], [nested])),
        ("batch", t.BatchRequest([fails], [], [put])),
        ("change", t.ChangeRequest(batch=t.BatchRequest([], [put]), force=True)),
        ("change", t.ChangeRequest(batch=t.BatchRequest([], [put]), dry_run=True)),
        *(
            [("change", t.ChangeRequest(b"services/shop.a/", keys=keys))]
            * (key.startswith(b"services/shop.a/"))
        ),
    ]


async def new_token(host: Host, lead: CallContext, name: str, *prefixes: bytes) -> CallContext:
    """Create a team's token that reads some prefixes."""
    reads = [t.Permission(t.PermissionType.READ, each, prefix_end(each)) for each in prefixes]
    created = await host.call("token_create", t.TokenCreateRequest(name, permissions=reads), lead)
    return CallContext(created.token)
