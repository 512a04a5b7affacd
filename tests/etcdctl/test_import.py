"""Tests of importing keys with their history, leases, users and roles from etcd."""

import random
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from kvstore.client import Client
from kvstore.errors import KvError
from kvstore.member.etcd_import.etcd import EtcdReader
from kvstore.types import DeleteRangeRequest, PermissionType, PutRequest, RequestOp
from tests.e2e.cluster import Cluster
from tests.e2e.commands import Foreground, kvstore
from tests.e2e.processes import ETCD, wait_for
from tests.etcdctl.tool import ETCDCTL, Tool
from tests.support.length import only_search
from wal.disk import OsDisk

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.skipif(ETCD is None or ETCDCTL is None, reason="etcd is not installed"),
]

LEASES = range(71, 91)
TTL_SECONDS = 3600
WAIT_SECONDS = 40.0
TXN_OPERATIONS = 100


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path / "etcd", size=1, etcd=True)
    yield cluster
    cluster.close()


@pytest.fixture
def ours(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path / "ours", size=request.param)
    yield cluster
    cluster.close()


def root(cluster: Cluster) -> Client:
    return Client(cluster.urls, 20.0, user="root", password="top")


def populate(client: Client, keys: int) -> int:
    """Create keys with history, leases and users, and return the compacted revision."""
    rng = random.Random(keys)
    for lease in LEASES:
        client.lease_grant(TTL_SECONDS, lease)
    compacted = 0
    for turn in range(3):
        for start in range(0, keys, TXN_OPERATIONS):
            operations = []
            for number in range(start, min(start + TXN_OPERATIONS, keys)):
                key = b"k/%06d" % number
                if rng.random() < turn / 10:
                    operations.append(RequestOp(request_delete_range=DeleteRangeRequest(key)))
                    continue
                lease = rng.choice(LEASES) if rng.random() < 0.1 else 0
                value = rng.randbytes(rng.randrange(200))
                operations.append(RequestOp(request_put=PutRequest(key, value, lease)))
            response = client.txn([], operations)
            if turn == 1 and not start:
                assert response.header is not None
                compacted = response.header.revision
    client.put(b"large\xff\0", bytes(300_000))
    client.compact(compacted, physical=True)
    for name in ("root", "ann"):
        client.user_add(name, "top")
    client.role_add("root")
    client.user_grant_role("root", "root")
    client.role_add("writer")
    client.role_grant_permission("writer", PermissionType.READWRITE, b"k/", b"k0")
    client.role_grant_permission("writer", PermissionType.READ, b"large", b"")
    client.user_grant_role("ann", "writer")
    client.auth_enable()
    return compacted


def content(client: Client, compacted: int) -> dict[str, Any]:
    """Return all client-visible state except the root role's implicit permissions."""
    now = client.get(b"\0", b"\0")
    assert now.header is not None
    last = now.header.revision
    events: list[tuple[str, Any]] = []
    with client.watch(b"\0", b"\0", start_revision=compacted + 1) as stream:
        for response in stream:
            events += [(event.type.name, event.kv) for event in response.events]
            if events and events[-1][1].mod_revision == last:
                break
    leases = [client.lease_time_to_live(lease, keys=True) for lease in LEASES]
    return {
        "now": now.kvs,
        "revision": last,
        "at the compaction": client.get(b"\0", b"\0", revision=compacted).kvs,
        "since then": events,
        "leases": [(lease.ID, lease.grantedTTL, sorted(lease.keys)) for lease in leases],
        "lease ids": sorted(lease.ID for lease in client.lease_list().leases),
        "users": {name: client.user_get(name).roles for name in client.user_list().users},
        "roles": client.role_list().roles,
        "writer": client.role_get("writer").perm,
    }


def start_import(etcd: Cluster, ours: Cluster, output: Path, *options: str) -> Foreground:
    """Start ``import --from`` as root on both clusters."""
    urls = f"--endpoints={','.join(ours.urls)}", f"--from={etcd.urls[0]}"
    users = "--user=root:top", "--from-user=root:top"
    return Foreground(["import", *urls, *users, *options], output)


@pytest.mark.parametrize(
    ("keys", "ours"), [(300, 1), (1_500, 3), *only_search([(10_000, 3)])], indirect=["ours"]
)
@pytest.mark.long
def test_import_from_etcd_snapshot_matches_the_source(
    keys: int, etcd: Cluster, ours: Cluster, tmp_path: Path
) -> None:
    etcd.start()
    with etcd.client() as client:
        compacted = populate(client, keys)
    with root(etcd) as client:
        expected = content(client, compacted)
    file = tmp_path / "etcd.db"
    assert Tool(etcd, "root:top").run("snapshot", "save", str(file)).returncode == 0
    database = etcd.members[0].data_dir / "member" / "snap" / "db"
    in_use = kvstore("import", str(database), f"--data-dir={tmp_path / 'none'}")
    assert in_use.returncode == 1
    assert b"etcd is running on" in in_use.stderr
    etcd.members[0].stop()

    disk = OsDisk(lambda *_: None)
    digests = {EtcdReader()(disk, str(path), check_hash=True).digest for path in (file, database)}
    assert len(digests) == 1

    missing = f"--rev={expected['revision'] + 1}"
    founders = ",".join(f"{member.name}={member.node.peer_url}" for member in ours.members)
    for member in ours.members:
        done = kvstore(
            "import", str(file), f"--data-dir={member.data_dir}", f"--name={member.name}",
            f"--initial-cluster={founders}",
            f"--initial-advertise-peer-urls={member.node.peer_url}",
        )  # fmt: skip
        assert done.returncode == 0, done.stderr
        assert b"revision %d with" % expected["revision"] in done.stdout
        assert missing.encode() in done.stderr
    ours.start()
    with root(ours) as client:
        assert content(client, compacted) == expected
        with pytest.raises(KvError, match="compacted"):
            client.get(b"k/000001", revision=compacted - 1)
        # Writes made to etcd after the snapshot are imported too.
        etcd.start()
        with root(etcd) as source:
            source.put(b"k/000001", b"later")
            source.delete(b"large\xff\0")
        running = start_import(etcd, ours, tmp_path / "import", missing)
        try:
            wait_for(
                "the import catches up", lambda: not client.get(b"large\xff\0").kvs, WAIT_SECONDS
            )
            assert running.end(signal.SIGTERM) == 0, running.output()
        finally:
            running.discard()
        assert client.get(b"k/000001").kvs[0].value == b"later"
    with Client(ours.urls, 10.0, user="ann", password="top") as client:
        client.put(b"k/000001", b"by ann")
        with pytest.raises(KvError, match="permission denied"):
            client.put(b"large", b"by ann")
