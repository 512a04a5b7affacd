"""Scenarios on an in-process cluster that was created by an earlier version."""

from __future__ import annotations

from typing import Any
from unittest import mock

import msgspec

from kvstore.node.membership import cluster_version
from tests.support.cluster import Cluster, Scenario
from tests.support.host import Host
from tests.support.scenario import run_scenario


def run_upgraded(scenario: Scenario, state_format: int, **settings: Any) -> None:
    """Create a cluster at an earlier format, upgrade all members, and run a scenario."""
    earlier = mock.patch.object(cluster_version, "FORMAT", state_format)

    async def upgrade(cluster: Cluster) -> None:
        await cluster.wait(lambda: formats(cluster) == {state_format})
        earlier.stop()
        await scenario(cluster)

    earlier.start()
    try:
        run_scenario(upgrade, seed=1, **settings)
    finally:
        earlier.stop()


def formats(cluster: Cluster) -> set[int]:
    """Return the state formats of the running members."""
    return {host.machine.agreed_format for host in cluster.up}


def claim_support(host: Host, state_format: int) -> None:
    """Make a member tell its peers that this is the newest format it supports."""
    response = msgspec.msgpack.encode(state_format)
    host.node.peers.serve("state.reads", lambda _, reply: reply(response))
