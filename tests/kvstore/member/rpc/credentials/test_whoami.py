"""REST describes the caller, and who may read a key."""

from kvstore import types as t
from kvstore.member.rpc.context import CallContext
from kvstore.types.teams import admin_permission
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.credentials.support import jwt, set_up, trust
from tests.support.cluster import Cluster
from tests.support.scenario import scenario


@scenario(1)
async def test_admin_from_single_sign_on_lists_access(cluster: Cluster) -> None:
    root, host = await set_up(cluster), cluster[0]
    await trust(host, root)
    rest = RestClient(host, jwt(host))
    assert (await rest("GET", "/v1/access/app/k")).status == 403
    grant = t.AuthRoleGrantPermissionRequest("app", admin_permission(b"app/"))
    await host.call("role_grant_permission", grant, root)

    caller = (await rest("GET", "/v1/whoami")).json
    assert (caller["name"], caller["kind"], caller["roles"]) == ("ci:ada", "subject", ["app"])
    assert caller["grants"] == [{"access": "admin", "key": "app/", "range_end": "app0"}]
    holders = (await rest("GET", "/v1/access/app/k")).json["holders"]
    assert [(each["name"], each["access"]) for each in holders] == [
        ("app", "admin"),
        ("root", "root"),
        ("admin", "root"),
        ("ci", "admin"),
    ]
    assert (await rest("GET", "/v1/access/app")).status == 403
    assert (await RestClient(host, root)("GET", "/v1/access/")).status == 400
    assert (await RestClient(host, CallContext())("GET", "/v1/whoami")).status == 401
