"""A read replica from its addition to its promotion after the voters are lost."""

from pathlib import Path

import pytest

from kvstore.client import Client
from kvstore.errors import ErrorKind, KvError
from tests.e2e.commands import kvstore
from tests.e2e.conftest import ClusterMaker
from tests.e2e.members import add_replica
from tests.e2e.processes import start_all, wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.long]


def is_stale(client: Client) -> bool:
    try:
        client.get(b"k", serializable=True)
    except KvError as error:
        return error == ErrorKind.NOT_CAUGHT_UP.error()
    return False


def test_replica_serves_clients_and_is_recovered(new_cluster: ClusterMaker, tmp_path: Path) -> None:
    cluster = new_cluster(size=1)
    [voter] = cluster.members
    replica = add_replica(cluster, tmp_path)
    at_replica = f"--endpoints={replica.client_url}"
    assert kvstore("put", "k", "v", at_replica).returncode == 0
    rows = sorted(kvstore("member", "list", at_replica).stdout.decode().splitlines(), key=len)
    assert [row.split(", ")[5:] for row in rows] == [["false"], ["true", "replica"]]
    promoted = kvstore("member", "promote", f"{replica.member_id():x}", at_replica)
    assert b"a replica cannot be promoted" in promoted.stderr

    voter.kill()
    with replica.client(1.0) as client:
        wait_for("the replica is stale", lambda: is_stale(client), 30.0)
    replica.stop()
    recovered = kvstore("recover", str(replica.data_dir), "--yes")
    assert b"the latest acknowledged writes may be missing" in recovered.stderr
    start_all([replica])
    with replica.client() as client:
        previous = client.put(b"k", b"new", prev_kv=True).prev_kv
        assert previous is not None
        assert previous.value == b"v"
        assert [(row.name, row.isLearner) for row in client.member_list().members] == [
            ("r1", False)
        ]
