"""Scenarios on an in-process cluster that was created by an earlier version."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any
from unittest import mock

import msgspec

from kvstore.member.node.membership import cluster_version
from kvstore.member.node.replication import proposals
from kvstore.store.command_formats import BASELINE, Need
from tests.support.cluster import Cluster, Scenario
from tests.support.host import Host
from tests.support.scenario import run_scenario


@contextmanager
def baseline_at(state_format: int) -> Iterator[None]:
    """Make all members accept writes at an earlier format, so that only finalizing raises it."""
    baseline = min(BASELINE, Need(state_format, BASELINE.feature))
    with (
        mock.patch.object(cluster_version, "BASELINE", baseline),
        mock.patch.object(proposals, "BASELINE", baseline),
    ):
        yield


@contextmanager
def created_at(state_format: int) -> Iterator[None]:
    """Make all members support only an earlier format, which a new cluster then starts at."""
    with baseline_at(state_format), mock.patch.object(cluster_version, "FORMAT", state_format):
        yield


def run_upgraded(
    scenario: Scenario, state_format: int, before: Scenario | None = None, **settings: Any
) -> None:
    """Create a cluster at an earlier format, run ``before``, upgrade it, and run a scenario."""

    async def upgrade(cluster: Cluster) -> None:
        await cluster.wait(lambda: formats(cluster) == {state_format})
        if before is not None:
            await before(cluster)
        earlier.close()
        await scenario(cluster)

    with ExitStack() as earlier:
        earlier.enter_context(created_at(state_format))
        run_scenario(upgrade, seed=1, **settings)


def formats(cluster: Cluster) -> set[int]:
    """Return the state formats of the running members."""
    return {host.machine.agreed_format for host in cluster.up}


def claim_support(host: Host, state_format: int) -> None:
    """Make a member tell its peers that this is the newest format it supports."""
    response = msgspec.msgpack.encode(state_format)
    host.node.peers.serve("state.reads", lambda _, reply: reply(response))
