"""The files that a report names are limited, and as private as their keys."""

from kvstore import types as t
from kvstore.types.reports import KEPT_FILE_LENGTH_MAX, KEPT_FILES_MAX
from tests.kvstore.member.rpc.keyring import READ, add_user, enable, log_in
from tests.kvstore.member.rpc.rollouts.support import report, status, upgraded
from tests.support.cluster import Cluster
from tests.support.scenario import scenario


@scenario(size=1)
async def test_names_are_truncated_and_need_permission_on_all_layers(cluster: Cluster) -> None:
    host = await upgraded(cluster)
    await add_user(host, "bob", (READ, b"shop/", b"shop0"))
    root = await enable(host)
    name = "x" * KEPT_FILE_LENGTH_MAX
    names = [f"{name}x"] * (KEPT_FILES_MAX + 1)
    await report(host, t.Reporter([b"base/", b"shop/"], "a"), root, revision=1, kept_files=names)
    (listed,) = (await status(host, caller=root)).instances
    assert listed.kept_files == [name] * KEPT_FILES_MAX
    (listed,) = (await status(host, caller=await log_in(host, "bob"))).instances
    assert listed.kept_files == []
