"""A report about a program's files is limited, private, and warns before a file becomes secret."""

from kvstore import types as t
from kvstore.member.rpc.records.rollouts import REPORTS, report_in
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.types.file_access import WORKER_USERS_MAX
from tests.kvstore.member.rpc.keyring import READ, add_user, enable, log_in
from tests.kvstore.member.rpc.rollouts.support import report, status, upgraded
from tests.support.cluster import Cluster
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
