"""Helpers that reconfigure, stall and wait for the members of an in-process cluster."""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec

from kvstore import types as t
from kvstore.member.rpc.context import CallContext
from kvstore.util.time_slicing import Sliced
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.operator import Operator

SMALL = {"snapshot_count": 60, "snapshot_catchup_entries": 20}

LOG_HELD_SECONDS = 6.0
"""The leader keeps the log for an absent follower for two election timeouts. After five seconds the
connection closes, and data in flight is lost.
"""


async def add_replica(cluster: Cluster, **settings: Any) -> Host:
    host = cluster.new_host()
    host.config = msgspec.structs.replace(host.config, **settings)
    await Operator(cluster).add(host, replica=True)
    return host


def with_config(host: Host, **changes: Any) -> None:
    host.config = msgspec.structs.replace(host.config, **changes)


async def wait_log_gone(cluster: Cluster, index: int) -> None:
    """Wait until no linked member still has this index in its log."""

    def gone() -> bool:
        leader = cluster.leader()
        return leader is not None and leader.node.driver.raft.first_index > index + 1

    await cluster.wait(gone)


async def wait_caught_up(cluster: Cluster, host: Host) -> None:
    leader = await cluster.wait_leader()
    goal = leader.node.driver.raft.commit_index
    await cluster.wait(lambda: host.machine.applied_index >= goal)


async def stall(cluster: Cluster, hosts: list[Host], caller: CallContext) -> Callable[[], None]:
    """Start a delete that these members keep applying until the returned function is called."""
    ended: list[bool] = []

    def slow_apply(applier: Any, entry: Any) -> Sliced[Any]:
        while not ended:
            yield
        return applier.machine.apply(entry, 0.0)

    def run_once(applier: Any) -> None:
        del applier.run
        applier._loop = SlowLoop(applier._loop)
        applier._start_huge(slow_apply(applier, applier._queue.popleft()))

    for host in hosts:
        vars(host.node.applier)["run"] = partial(run_once, host.node.applier)
    leader = await cluster.wait_leader()
    delete = leader.begin("delete_range", t.DeleteRangeRequest(b"a/large"), caller)
    # It may time out.
    delete.add_done_callback(lambda done: done.cancelled() or done.exception())
    await cluster.wait(lambda: all(host.node.applier.busy for host in hosts))
    return lambda: ended.append(True)


class SlowLoop:
    """An event loop on which each slice takes 50 ms."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self.time = loop.time

    def call_soon(self, callback: Callable[[], None]) -> None:
        self._loop.call_later(0.05, callback)
