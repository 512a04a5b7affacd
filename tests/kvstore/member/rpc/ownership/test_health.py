"""What the cluster's health report shows a team."""

from kvstore import types as t
from kvstore.health.formatting import DAY
from kvstore.member.rpc.context import CallContext
from tests.kvstore.member.rpc.keyring import add_user, log_in
from tests.kvstore.member.rpc.ownership.support import add_teams
from tests.support.cluster import Cluster
from tests.support.scenario import scenario


@scenario(1, size=1)
async def test_token_warnings_are_only_for_its_team(cluster: Cluster) -> None:
    host = cluster[0]
    await add_user(host, "monitor")
    root, shop, blog = await add_teams(host)

    async def used_token(name: str, creator: CallContext) -> CallContext:
        key = f"config/{name}/a".encode()
        request = t.TokenCreateRequest(
            name, [], int(DAY), [t.Permission(t.PermissionType.WRITE, key)]
        )
        token = CallContext((await host.call("token_create", request, creator)).token)
        await host.put(key, b"1", caller=token)
        return token

    async def warned(caller: CallContext) -> set[str]:
        health = await host.call("cluster_health", t.StatusRequest(), caller)
        names = {each.name for member in health.members for each in member.tokens}
        assert {it.title.split()[1] for it in health.problems if it.id == "token-expires"} == names
        return names

    token = await used_token("shop.ci", shop)
    await used_token("deploy", root)
    assert await warned(root) == {"shop.ci", "deploy"}
    assert await warned(shop) == {"shop.ci"}
    assert await warned(blog) == set()
    assert await warned(await log_in(host, "monitor")) == {"deploy"}
    assert "shop.ci" in await warned(token)
