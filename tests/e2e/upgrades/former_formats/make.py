"""Build an archive of data files by running an earlier version of kvstore.

From the repository root::

    git worktree add --detach ../former COMMIT
    python -m tests.e2e.upgrades.former_formats.make ../former NAME
    git worktree remove ../former

``NAME.tar.xz`` contains a data directory, a backup of it, a directory restored from that backup,
and everything a client read from both. ``first`` comes from ccf8c53, ``second`` from de7dd6f,
``third`` from b1a53b3, ``fourth`` from 8d448ae9, ``fifth`` from 55abdc3f, ``sixth`` from
9e9facf2, ``seventh`` from a65fbefd, ``eighth`` from 85b42300, ``ninth`` from 3d5b0532,
``tenth`` from aaf8a96c, ``eleventh`` from 461ea0cd, ``twelfth`` from 9f9a255b,
``thirteenth`` from 33da7cf8, and ``fourteenth`` from eea3f83f. Each release gets an archive and a
row in ``test_former_formats.py``. The log is zero-padded, so it needs compression.
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
from pathlib import Path

import msgspec

from kvstore import types as t
from kvstore.cli.serve.cluster_nodes import LocalNode
from kvstore.client import Client
from tests.e2e.cluster import free_ports
from tests.e2e.commands import KVSTORE
from tests.e2e.processes import Member, environment

LEASE_SECONDS = 1_000_000_000
SEGMENT = "--wal-segment-bytes=65536"


def write(db: Client) -> None:
    """Write the history, lease and users that ``test_former_formats.py`` expects."""
    db.put(b"text", "Grüße".encode())
    db.put(b"bytes", b"a\0b")
    db.put(b"deleted", b"")
    db.delete(b"deleted")
    lease = db.lease_grant(LEASE_SECONDS).ID
    db.put(b"leased", b"yes", lease=lease)
    for start in range(0, 160, 40):
        keys = [b"many/%03d" % number for number in range(start, start + 40)]
        puts = [t.RequestOp(request_put=t.PutRequest(key, b"v" * 10)) for key in keys]
        db.txn([], puts)
    db.put(b"counter", b"1")
    second = db.put(b"counter", b"2").header
    assert second is not None
    db.compact(second.revision)
    db.put(b"counter", b"3")
    db.role_add("r")
    db.role_grant_permission("r", t.PermissionType.READ, b"text")
    db.user_add("reader", "secret")
    db.user_grant_role("reader", "r")
    db.user_add("root", "secret")
    db.role_add("root")
    db.user_grant_role("root", "root")
    db.auth_enable()


def history(db: Client) -> dict[str, list[t.KeyValue]]:
    """Return all keys at each readable revision. Hashes would not work: ``first`` has others."""
    now = db.hash_kv()
    revisions = range(now.compact_revision, now.hash_revision + 1)
    return {str(each): db.get(b"\0", b"\0", revision=each).kvs for each in revisions}


def make(former: Path, archive: Path) -> None:
    """Run the earlier version and archive its files."""
    version = ["env", f"--chdir={former}", f"PYTHONPATH={former}", "PYTHONDONTWRITEBYTECODE=1"]

    def run(*arguments: str) -> None:
        subprocess.run([*version, *KVSTORE, *arguments], env=environment(), check=True)

    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        client, peer = free_ports(2)
        node = LocalNode(
            name="default",
            client_port=client,
            peer_port=peer,
            data_dir=directory / "member",
            log_path=directory / "log",
        )
        member = Member(node, [node], ["--snapshot-count=10", SEGMENT], version)
        backup = str(directory / "backup")
        try:
            member.start()
            member.wait_ready()
            with member.client() as db:
                write(db)
            run("snapshot", "save", backup, f"--endpoints={node.client_url}", "--user=root:secret")
            with Client(node.client_url, user="root", password="secret") as db:
                histories = {"restored": history(db)}
                # This write exists only in the log.
                db.put(b"late", b"yes")
                histories["member"] = history(db)
            (directory / "histories").write_bytes(msgspec.json.encode(histories))
            assert member.stop() == 0, member.log()
        finally:
            member.discard()
        run("snapshot", "restore", backup, f"--data-dir={directory / 'restored'}")
        # Omit machine-specific metadata and the lock file, which is recreated at startup.
        nothing = ["--owner=root:0", "--group=root:0", "--mtime=@0", "--exclude=lock"]
        packed = ["tar", "--create", "--xz", f"--file={archive}", f"--directory={directory}"]
        subprocess.run([*packed, *nothing, "member", "restored", "backup", "histories"], check=True)


if __name__ == "__main__":
    make(Path(sys.argv[1]).resolve(), Path(__file__).with_name(f"{sys.argv[2]}.tar.xz"))
