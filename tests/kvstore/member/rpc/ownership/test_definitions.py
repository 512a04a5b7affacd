"""A member checks who writes a service's definition, however it is written."""

import pytest

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.types.definitions import Definition, encode_definition
from kvstore.types.prefixes import prefix_end
from tests.kvstore.member.rpc.ownership.support import add_teams, new_token, requests
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

KEY = b"service-definitions/shop.a"
OWN = "config/shop.a/"
FOLDER = b"service-definitions/shop."


def defined(*layers: str) -> bytes:
    return encode_definition(Definition(layers))


def deletions() -> list[tuple[str, t.Record]]:
    delete = t.RequestOp(request_delete_range=t.DeleteRangeRequest(KEY))
    return [
        ("delete_range", t.DeleteRangeRequest(KEY)),
        ("delete_range", t.DeleteRangeRequest(FOLDER, prefix_end(FOLDER))),
        ("txn", t.TxnRequest([], [delete])),
        ("change", t.ChangeRequest(batch=t.BatchRequest([], [delete]), force=True)),
    ]


@scenario(1, size=1)
async def test_writer_must_read_the_layers_of_a_valid_definition(cluster: Cluster) -> None:
    host = cluster[0]
    _, shop, blog = await add_teams(host)
    revision = host.machine.store.revision
    for value, problem in (
        (defined(OWN, "secrets/blog.a/"), "names secrets/blog.a/, which you may not read"),
        (defined(OWN, "config/{host}/"), "names config/, which you may not read"),
        (b'{"layers": []}', "invalid service definition"),
    ):
        for method, request in requests(KEY, value):
            with pytest.raises(KvError, match=problem):
                await host.call(method, request, shop)
    with pytest.raises(KvError, match="permission denied"):
        await host.put(KEY, defined("config/blog.a/"), caller=blog)
    lease = (await host.call("lease_grant", t.LeaseGrantRequest(60), shop)).ID
    with pytest.raises(KvError, match="must not expire"):
        await host.call("put", t.PutRequest(KEY, defined(OWN), lease), shop)
    assert host.machine.store.revision == revision

    harmless = defined("config/base/", OWN, "config/shop.a-hosts/{host}/")
    for method, request in (*requests(KEY, harmless), *deletions()):
        await host.call(method, request, shop)


@scenario(1, size=1)
async def test_definition_does_not_bypass_a_required_rollout(cluster: Cluster) -> None:
    host = cluster[0]
    root, shop, _ = await add_teams(host)
    first, bypass = defined(OWN), defined(OWN, "config/shop.bypass/")
    changes = [*requests(KEY, bypass), *requests(KEY, defined("config/shop.b/")), *deletions()]
    # The policy may be above the layer, on it or inside it.
    for prefix in (b"config/", OWN.encode(), OWN.encode() + b"db/"):
        policy = t.PolicySetRequest(t.Policy(prefix, require_rollout=True), force=True)
        await host.call("policy_set", policy, root)
        await host.put(KEY, first, caller=shop)
        for method, request in changes:
            with pytest.raises(KvError, match=r"requires a rollout.*only root may change"):
                await host.call(method, request, shop)
        await host.put(KEY, first, caller=shop)
        await host.put(KEY, bypass, caller=root)
        await host.call("delete_range", t.DeleteRangeRequest(KEY), root)
        await host.call("policy_delete", t.PolicyDeleteRequest(prefix), root)

    # The team could lift its own rule anyway.
    policy = t.PolicySetRequest(t.Policy(OWN.encode(), require_rollout=True), force=True)
    await host.call("policy_set", policy, shop)
    await host.put(KEY, first, caller=shop)
    for method, request in changes:
        await host.call(method, request, shop)


@scenario(1, size=1)
async def test_new_layer_names_a_teams_token_that_cannot_read_it(cluster: Cluster) -> None:
    host = cluster[0]
    _, shop, _ = await add_teams(host)
    await host.put(KEY, defined(OWN), caller=shop)
    await new_token(host, shop, "shop.web", KEY, OWN.encode())
    await new_token(host, shop, "shop.other", OWN.encode())
    put = t.RequestOp(request_put=t.PutRequest(KEY, defined("config/base/", OWN)))
    response = await host.call("change", t.ChangeRequest(batch=t.BatchRequest([], [put])), shop)
    (warning,) = response.warnings
    assert warning.startswith("token shop.web may not read config/base/")
    assert warning.endswith("kvstore token create NAME --service shop.a")
