"""Cluster fixtures. A failed test shows the log tails of its nodes."""

import asyncio
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import uvloop

from kvstore.client import Client, prefix_end
from kvstore.types import PermissionType
from tests.e2e.cluster import Cluster
from tests.support.certificates import Authority

ClusterMaker = Callable[..., Cluster]
LoopFactory = Callable[[], asyncio.AbstractEventLoop]
Record = Callable[[str, object], None]


def pytest_asyncio_loop_factories(item: pytest.Item) -> dict[str, LoopFactory]:
    """Select a test's event loops. The supported loops differ in how connections close."""
    loops: dict[str, LoopFactory] = {"asyncio": asyncio.new_event_loop}
    if item.get_closest_marker("both_loops"):
        loops["uvloop"] = uvloop.new_event_loop
    return loops


def pytest_itemcollected(item: pytest.Item) -> None:
    """Mark the asyncio loop variants ``search``, because uvloop is the default."""
    if item.get_closest_marker("both_loops") and "asyncio" in item.name:
        item.add_marker("search")


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print the figures that tests recorded, to show how much they exercised."""
    for report in terminalreporter.getreports("passed"):
        for name, figures in report.user_properties:
            terminalreporter.write_line(f"{name}: {figures}")


def print_logs(cluster: Cluster) -> None:
    """Print the nodes' log tails, which pytest shows if the test fails."""
    for name, log in cluster.logs():
        sys.stdout.write(f"--- log of {name}\n{log}\n")


def _clusters(directory: Path) -> Iterator[ClusterMaker]:
    clusters: list[Cluster] = []

    def make(**arguments: Any) -> Cluster:
        cluster = Cluster(directory / f"cluster{len(clusters) + 1}", **arguments)
        clusters.append(cluster)
        try:
            cluster.start()
        except AssertionError:
            print_logs(cluster)
            raise
        return cluster

    yield make
    for cluster in clusters:
        cluster.close()
        print_logs(cluster)


@pytest.fixture
def new_cluster(tmp_path: Path) -> Iterator[ClusterMaker]:
    """Provide a factory for running, test-scoped clusters. It takes ``Cluster`` arguments."""
    yield from _clusters(tmp_path)


@pytest.fixture(scope="module")
def new_cluster_of_module(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterMaker]:
    """Provide a module-scoped ``new_cluster``."""
    yield from _clusters(tmp_path_factory.mktemp("module"))


def add_users(client: Client, *permissions: tuple[str, PermissionType, bytes]) -> None:
    """Add root and users with prefix permissions. By default, ann can read and write a/."""
    permissions = permissions or (("ann", PermissionType.READWRITE, b"a/"),)
    for name in {"root", *(user for user, _, _ in permissions)}:
        client.user_add(name, f"{name}-secret")
        client.role_add(name)
        client.user_grant_role(name, name)
    for user, kind, prefix in permissions:
        client.role_grant_permission(user, kind, prefix, prefix_end(prefix))
    client.auth_enable()


@pytest.fixture(scope="module")
def auth_cluster(new_cluster_of_module: ClusterMaker) -> Cluster:
    """Start three nodes with authentication enabled; ann can read and write a/."""
    cluster = new_cluster_of_module(flags=["--bcrypt-cost=4"])
    with cluster.client() as client:
        add_users(client)
    return cluster


@pytest.fixture
def cluster(new_cluster: ClusterMaker) -> Cluster:
    """Start three members with default settings for one test."""
    return new_cluster()


@pytest.fixture(scope="module")
def shared_cluster_of_module(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Start the three members behind ``shared_cluster``.

    An idle cluster in every worker would cost more CPU than starting one for each file.
    """
    flags = ["--bcrypt-cost=4"]
    with closing(Cluster(tmp_path_factory.mktemp("shared"), flags=flags)) as cluster:
        cluster.start()
        yield cluster


@pytest.fixture
def shared_cluster(shared_cluster_of_module: Cluster) -> Iterator[Cluster]:
    """Provide the shared cluster. Tests must not disrupt it and must use their own keys."""
    yield shared_cluster_of_module
    print_logs(shared_cluster_of_module)


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    """Create a certificate authority for one test."""
    return Authority(tmp_path)
