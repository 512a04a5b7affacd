"""Commands that add and restore the members of a real cluster."""

from collections.abc import Sequence
from pathlib import Path

from kvstore.cli.serve.cluster_nodes import plan
from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.commands import kvstore
from tests.e2e.processes import Member, start_all


def add_replica(cluster: Cluster, directory: Path, tracer: Sequence[str] = ()) -> Member:
    """Add and start a replica, which the cluster then stops with its other members."""
    client_port, peer_port = free_ports(2)
    [node] = plan(directory / "replica", [client_port], [peer_port])
    endpoints = f"--endpoints={','.join(cluster.urls)}"
    added = kvstore("member", "add", "r1", f"--peer-urls={node.peer_url}", "--replica", endpoints)
    printed = [
        word for word in added.stdout.decode().split() if word.startswith(("--name", "--initial"))
    ]
    replica = Member(node, [node], printed, tracer)
    cluster.members.append(replica)
    start_all([replica])
    return replica


def restore(file: Path, cluster: Cluster, number: int, *more: str) -> tuple[int, str]:
    """Restore a member's data, by default with its revision. Return the exit code and output."""
    member = cluster.members[number]
    founders = ",".join(f"{one.name}={one.node.peer_url}" for one in cluster.members)
    done = kvstore(
        "snapshot", "restore", str(file), f"--data-dir={member.data_dir}", f"--name={member.name}",
        f"--initial-cluster={founders}", "--initial-cluster-token=second-life",
        f"--initial-advertise-peer-urls={member.node.peer_url}", "--bump-revision=0", *more,
    )  # fmt: skip
    return done.returncode, (done.stdout + done.stderr).decode()
