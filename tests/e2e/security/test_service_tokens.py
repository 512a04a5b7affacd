"""Service tokens and JWTs on real processes, over every protocol."""

import json
import math
import os
import shutil
import subprocess
import time
import urllib.error
import urllib.request
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import pytest

from kvstore import connect
from kvstore.client import Client
from kvstore.errors import ErrorKind, KvError
from tests.e2e.cluster import Cluster
from tests.e2e.commands import kvstore
from tests.e2e.conftest import ClusterMaker, add_users
from tests.e2e.members import restore
from tests.kvstore.routes.callers.support import public_jwk, token

ETCDCTL: Final = shutil.which("etcdctl")

pytestmark = pytest.mark.e2e


def as_root(cluster: Cluster, *arguments: str) -> str:
    done = kvstore(f"--endpoints={cluster.urls[0]}", "--user=root:root-secret", *arguments)
    assert done.returncode == 0, done.stderr
    return done.stdout.decode().strip()


def etcdctl(url: str, credential: str, *arguments: str) -> subprocess.Popen[str]:
    assert ETCDCTL is not None
    return subprocess.Popen(
        [ETCDCTL, f"--endpoints={url}", f"--user={credential}", *arguments],
        env={**os.environ, "ETCDCTL_API": "3"},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )


def statuses(url: str, secret: str) -> set[int]:
    """Return the HTTP statuses of reading a/k over REST and JSON."""
    results = set()
    for path, body in (("/v1/kv/a/k", None), ("/v3/kv/range", b'{"key": "YS9r"}')):
        request = urllib.request.Request(url + path, body, {"Authorization": f"Bearer {secret}"})
        try:
            with urllib.request.urlopen(request, timeout=10) as response:
                results.add(response.status)
        except urllib.error.HTTPError as error:
            with error:
                results.add(error.code)
    return results


@pytest.mark.skipif(ETCDCTL is None, reason="etcdctl is not installed")
def test_token_works_over_every_protocol_until_it_is_revoked(
    new_cluster: ClusterMaker, tmp_path: Path
) -> None:
    key = tmp_path / "signing.key"
    key.write_text("k" * 64)
    cluster = new_cluster(
        flags=["--bcrypt-cost=4", f"--auth-token=jwt,sign-method=HS256,priv-key={key}"],
        own_flags=lambda name: [f"--audit-log={tmp_path}/{name}.audit"],
    )
    with cluster.client() as client:
        add_users(client)
    secret = as_root(cluster, "token", "create", "web", "--role=ann", "--expires=90d")
    first, second, third = cluster.urls
    assert etcdctl(first, f"web:{secret}", "put", "a/k", "v").communicate(timeout=30)[0] == "OK\n"
    assert (
        "permission denied"
        in etcdctl(second, f"web:{secret}", "get", "b").communicate(timeout=30)[0]
    )
    assert (
        kvstore("get", "a/k", f"--endpoints={third}", environ={"KVSTORE_TOKEN": secret}).stdout
        == b"a/k\nv\n"
    )

    events = urllib.request.Request(
        f"{first}/v1/kv/a/k?watch", headers={"Authorization": f"Bearer {secret}"}
    )
    with (
        etcdctl(second, f"web:{secret}", "watch", "a/k", "--rev=1") as grpc,
        connect(third, token=secret) as db,
        db.watch("a/") as changes,
        urllib.request.urlopen(events, timeout=30) as rest,
    ):
        try:
            assert grpc.stdout is not None
            assert grpc.stdout.readline() == "PUT\n"
            as_root(cluster, "user", "add", "unrelated", "--no-password")
            db.put("a/k", "seen")
            assert next(changes).key == "a/k"
            assert [statuses(url, secret) for url in cluster.urls] == [{200}] * 3
            assert "not seen" not in as_root(cluster, "token", "list")

            as_root(cluster, "token", "revoke", "web")
            as_root(cluster, "put", "a/k", "hidden")
            assert [statuses(url, secret) for url in cluster.urls] == [{401}] * 3
            with pytest.raises(KvError, match="invalid auth token"):
                next(changes)
            assert b"hidden" not in rest.read()
            assert "hidden" not in grpc.communicate(timeout=30)[0]
        finally:
            grpc.kill()
    assert (
        "authentication failed"
        in etcdctl(third, f"web:{secret}", "get", "a/k").communicate(timeout=30)[0]
    )
    # The audit log is written in batches, and flushed at shutdown.
    for member in cluster.members:
        assert member.stop() == 0
    audit = "".join(file.read_text() for file in tmp_path.glob("*.audit"))
    assert '"user":"web"' in audit
    assert secret not in audit + "".join(text for _, text in cluster.logs())


def test_watch_outlives_a_projected_jwt_and_backups_keep_credentials(
    new_cluster: ClusterMaker, tmp_path: Path
) -> None:
    cluster = new_cluster(size=1, flags=["--bcrypt-cost=4"])
    with cluster.client() as client:
        add_users(client)
    keys, file = tmp_path / "keys.json", tmp_path / "token"
    keys.write_text(json.dumps({"keys": [public_jwk("ES256")]}))
    settings = (
        "issuer",
        "set",
        "k8s",
        "--issuer=https://id.test/",
        "--audience=shop",
        f"--keys-file={keys}",
    )
    as_root(cluster, *settings)
    as_root(cluster, "issuer", "map", "k8s", "--subject=a*", "--claim=team=shop", "--role=ann")
    as_root(cluster, *settings)
    assert "team=shop" in as_root(cluster, "issuer", "get", "k8s")
    secret = as_root(cluster, "token", "create", "web", "--role=ann")

    expires = math.ceil(datetime.now(UTC).timestamp()) + 3
    file.write_bytes(token(exp=expires, team="shop"))
    with connect(cluster.urls, token_file=file) as db, db.watch("a/") as changes:
        db.put("a/1", "")
        assert next(changes).key == "a/1"
        file.write_bytes(token(exp=expires + 600, team="shop"))
        time.sleep(max(expires + 0.1 - datetime.now(UTC).timestamp(), 0))
        as_root(cluster, "put", "a/2", "")
        assert next(changes).key == "a/2"
        as_root(cluster, "snapshot", "save", str(tmp_path / "backup"))
        as_root(cluster, "issuer", "unmap", "k8s", "--subject=a*", "--claim=team=shop")
        with pytest.raises(KvError) as raised:
            next(changes)
        assert raised.value.message == ErrorKind.PERMISSION_DENIED.message

    cluster.close()
    shutil.rmtree(cluster.members[0].data_dir)
    assert restore(tmp_path / "backup", cluster, 0)[0] == 0
    cluster.start()
    for client in (Client(cluster.urls, token=secret), Client(cluster.urls, token_file=file)):
        with client:
            client.put(b"a/3", b"")
