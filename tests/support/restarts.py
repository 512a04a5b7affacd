"""Restarts of in-process members after which their logs no longer show what has happened."""

from kvstore.member.start_notice import wait_started
from tests.support.cluster import Cluster
from tests.support.host import Host


async def snapshot_everywhere(cluster: Cluster) -> None:
    """Take a snapshot on each running member, once it has applied all writes."""
    index = (await cluster.wait_leader()).machine.applied_index
    await cluster.wait(lambda: all(host.machine.applied_index >= index for host in cluster.up))
    for host in cluster.up:
        await host.run(host.node.storage.snapshots.take)
        await cluster.wait(host.node.storage.snapshots.has_durable)


async def restart(cluster: Cluster, host: Host, *, is_graceful: bool = True) -> None:
    """Restart a member, and return as soon as a script could stop the next one."""
    if is_graceful:
        await host.stop()
    else:
        host.kill()
    await host.start()
    await host.running.finish(wait_started(host.node))
    await cluster.wait_leader()
