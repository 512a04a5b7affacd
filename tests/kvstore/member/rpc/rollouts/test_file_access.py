"""A report about a program's files is limited, private, and warns before a file becomes secret."""

from kvstore import types as t
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.records.rollouts import REPORTS, report_in
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.types.file_access import WORKER_USERS_MAX
from kvstore.types.unreadable_files import HIDDEN_WORKERS_WARNING
from tests.kvstore.member.rpc.keyring import READ, READWRITE, WRITE, add_user, enable, log_in
from tests.kvstore.member.rpc.rollouts.support import report, status, upgraded
from tests.support.cluster import Cluster
from tests.support.findings import texts
from tests.support.host import Host
from tests.support.scenario import scenario


@scenario(size=1)
async def test_paths_are_limited_and_need_permission_on_all_layers(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await add_user(host, "bob", (READ, b"shop/", b"shop0"))
    root = await enable(host)
    paths = [t.UnreadablePath("x" * 1001, 0o640)] * (t.ACCESS_PATHS_MAX + 1)
    access = t.FileAccess("bind", "bind", "/etc/bind", unreadable=paths)
    await report(host, t.Reporter([b"base/", b"shop/"], "a"), root, revision=1, file_access=access)
    (listed,) = (await status(host, caller=root)).instances
    assert listed.file_access is not None
    assert [len(each.path) for each in listed.file_access.unreadable] == [1000] * t.ACCESS_PATHS_MAX
    assert "and possibly more files" in listed.file_access.warning()
    (listed,) = (await status(host, caller=await log_in(host, "bob"))).instances
    assert listed.file_access is None


@scenario(size=1)
async def test_workers_are_limited_and_not_listed(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    workers = [t.FileAccess("x" * 1001, "www", "/etc/nginx")] * (WORKER_USERS_MAX + 1)
    await report(host, t.Reporter([b"web/"], "a"), revision=1, worker_access=workers)
    (record,) = (await host.call("range", t.RangeRequest(REPORTS, prefix_end(REPORTS)))).kvs
    stored = report_in(record)
    assert stored is not None
    assert [len(each.user) for each in stored.worker_access] == [1000] * WORKER_USERS_MAX
    (listed,) = (await status(host)).instances
    assert listed.worker_access == []


NGINX = t.Reporter([b"config/web/", b"secrets/web/"], "web1", format=t.FILES_FORMAT)
WORKERS = t.FileAccess("www", "www", "/etc/nginx")
PASSWORDS = t.PutRequest(b"secrets/web/htpasswd", b"first")


async def with_layer_users(cluster: Cluster) -> tuple[Host, CallContext]:
    """Add users who have permissions only on the secret layer, and log in as root."""
    host = await upgraded(cluster)
    await host.call("policy_set", t.PolicySetRequest(t.Policy(b"secrets/", secret=True)))
    for name, kind in [("editor", READWRITE), ("writer", WRITE), ("reader", READ)]:
        await add_user(host, name, (kind, b"secrets/", b"secrets0"))
    return host, await enable(host)


async def warnings_for(host: Host, user: str, put: t.PutRequest = PASSWORDS) -> list[str]:
    request = t.CheckRequest([put], is_planned=True)
    response = await host.call("check", request, await log_in(host, user))
    return [each for each in texts(response) if "secret file" in each]


@scenario(size=1)
async def test_writer_of_one_layer_is_warned_about_workers_without_details(
    cluster: Cluster,
) -> None:
    host, root = await with_layer_users(cluster)
    await report(host, NGINX, root, revision=1, worker_access=[WORKERS])
    assert await warnings_for(host, "editor") == [HIDDEN_WORKERS_WARNING]
    assert await warnings_for(host, "writer") == [HIDDEN_WORKERS_WARNING]
    assert await warnings_for(host, "reader") == []
    (detailed,) = await warnings_for(host, "root")
    assert "chgrp www /etc/nginx/htpasswd" in detailed


@scenario(size=1)
async def test_warning_does_not_confirm_a_guess_of_an_unreadable_secret(cluster: Cluster) -> None:
    host, root = await with_layer_users(cluster)
    await report(host, NGINX, root, revision=1, worker_access=[WORKERS])
    await host.call("put", PASSWORDS, root)
    guess = t.PutRequest(PASSWORDS.key, b"wrong")
    assert await warnings_for(host, "writer", guess) == await warnings_for(host, "writer")


@scenario(size=1)
async def test_harmless_writes_to_one_layer_get_no_warning(cluster: Cluster) -> None:
    host, root = await with_layer_users(cluster)
    await report(host, NGINX, root, revision=1)
    assert await warnings_for(host, "editor") == [], "no workers"
    await report(host, NGINX, root, revision=2, file_access=WORKERS)
    assert await warnings_for(host, "editor") == [], "a main process needs all layers"
    await report(host, NGINX, root, revision=3, worker_access=[WORKERS])
    assert await warnings_for(host, "editor", t.PutRequest(b"secrets/db/key", b"1")) == []
    await host.call("put", PASSWORDS, root)
    rotation = t.PutRequest(PASSWORDS.key, b"second")
    assert await warnings_for(host, "editor", rotation) == []
    await host.call("put", rotation, root)
    assert await warnings_for(host, "editor", rotation) == []
    assert await warnings_for(host, "writer", rotation) == []
