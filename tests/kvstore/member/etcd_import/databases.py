"""Generates the etcd database fixtures.

Run ``python -m tests.kvstore.member.etcd_import.databases ETCD…`` with one etcd binary per version.
Each snapshot is saved next to this file as ``etcd-VERSION.db.gz``.
"""

import gzip
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from kvstore.client import Client
from kvstore.tools.common.retry import with_retries
from kvstore.types import DeleteRangeRequest, PermissionType, PutRequest, RequestOp
from tests.e2e.cluster import free_ports

DIRECTORY = Path(__file__).parent
START_SECONDS = 20.0


def populate(client: Client) -> None:
    """Write a sample of every kind of data."""
    for number in range(3):
        client.put(b"config/db", b"%d" % number)
    client.put(b"config/gone", b"soon")
    client.compact(3, physical=True)
    client.lease_grant(600, 77)
    client.put(b"service/web", b"10.0.0.7", lease=77)
    client.txn(
        [],
        [
            RequestOp(request_delete_range=DeleteRangeRequest(b"config/gone")),
            RequestOp(request_put=PutRequest(b"large", bytes(10_000))),
        ],
    )
    for name in ("root", "ann"):
        client.user_add(name, "top")
    client.role_add("root")
    client.user_grant_role("root", "root")
    client.role_add("reader")
    client.role_grant_permission("reader", PermissionType.READ, b"config/", b"config0")
    client.user_grant_role("ann", "reader")
    client.auth_enable()


def write(etcd: str) -> Path:
    """Run one etcd binary, and save its snapshot."""
    printed = subprocess.run([etcd, "--version"], capture_output=True, text=True, check=True).stdout
    version = re.search(r"\d+\.\d+", printed)
    assert version is not None, printed
    urls = [f"http://127.0.0.1:{port}" for port in free_ports(2)]
    with tempfile.TemporaryDirectory() as directory:
        running = subprocess.Popen(
            [
                etcd, f"--data-dir={directory}/data", "--bcrypt-cost=4",
                f"--listen-client-urls={urls[0]}", f"--advertise-client-urls={urls[0]}",
                f"--listen-peer-urls={urls[1]}", f"--initial-advertise-peer-urls={urls[1]}",
                f"--initial-cluster=default={urls[1]}",
            ],
            stderr=subprocess.DEVNULL,
        )  # fmt: skip
        try:
            with Client([urls[0]]) as client:
                with_retries(client.lease_list, seconds=START_SECONDS)
                populate(client)
            file = Path(directory) / "db"
            login = ["--user=root:top", f"--endpoints={urls[0]}"]
            subprocess.run(
                ["etcdctl", *login, "snapshot", "save", str(file)],
                env={"ETCDCTL_API": "3", "PATH": "/usr/bin"},
                check=True,
            )
            target = DIRECTORY / f"etcd-{version[0]}.db.gz"
            target.write_bytes(gzip.compress(file.read_bytes(), mtime=0))
            return target
        finally:
            running.terminate()
            running.wait()


if __name__ == "__main__":
    for program in sys.argv[1:]:
        sys.stdout.write(f"{write(program)}\n")
