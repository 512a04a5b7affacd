"""A backup that was restored with only ``--data-dir`` starts under a member's own flags."""

import random

import pytest

from kvstore import types as t
from kvstore.errors import ConfigError
from kvstore.member.backup.restore import restore
from kvstore.member.config.server import ServerConfig
from tests.kvstore.member.backup.support import BACKUP, lose_all, put
from tests.kvstore.member.node.support import with_config
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.operator import Operator
from tests.support.readiness import failed_checks
from tests.support.scenario import scenario


async def restore_first(cluster: Cluster, name: str = "default") -> Host:
    host = cluster[0]
    await host.put(b"k", b"restored")
    backup = await lose_all(cluster)
    put(host.disk, backup)
    restore(host.disk, BACKUP, ServerConfig(name=name, data_dir="/data"), random.Random(1))
    return host


@scenario(1, size=1)
async def test_restored_member_takes_its_name_from_the_flags(cluster: Cluster) -> None:
    host = await restore_first(cluster)
    await cluster.start()
    assert await host.get(b"k") == b"restored"
    assert await failed_checks(host) == {}
    assert [member.name for member in host.machine.roster.listed()] == ["m0"]
    # The step that the log recommends, then growth, then a restart with the new member list.
    urls = list(host.config.initial_advertise_peer_urls)
    await host.call("member_update", t.MemberUpdateRequest(host.member_id, urls))
    second = cluster.new_host()
    await Operator(cluster).add(second)
    await host.stop()
    with_config(host, initial_cluster=second.config.initial_cluster)
    await cluster.start()
    await cluster.wait_equal()


@scenario(1)
async def test_unnamed_restore_is_rejected_for_several_members(cluster: Cluster) -> None:
    host = await restore_first(cluster)
    with pytest.raises(ConfigError, match="single-member cluster, but --initial-cluster lists 3"):
        await host.start()


@scenario(1, size=1)
async def test_restore_for_another_name_is_rejected(cluster: Cluster) -> None:
    host = await restore_first(cluster, "other")
    with pytest.raises(ConfigError, match="but --name is m0"):
        await host.start()
