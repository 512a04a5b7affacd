"""Passwords, token rotation, backups and monitoring through the command line, without root."""

import json
from pathlib import Path

import pytest

from kvstore.client import Client
from kvstore.types import PermissionType
from tests.e2e.busy_host import check_healthy
from tests.e2e.commands import kvstore
from tests.e2e.conftest import ClusterMaker
from tests.e2e.processes import wait_for

pytestmark = pytest.mark.e2e

ROOT = {"KVSTORE_USER": "root", "KVSTORE_PASSWORD": "top"}


def test_credentials_without_the_root_role(new_cluster: ClusterMaker, tmp_path: Path) -> None:
    audit = tmp_path / "audit.log"
    flags = ["--bcrypt-cost=4", f"--audit-log={audit}", "--audit-log-writes=false"]
    cluster = new_cluster(size=1, flags=flags)
    member = cluster.members[0]

    def run(login: dict[str, str], command: str, code: int = 0, stdin: bytes = b"") -> str:
        environ = login | {"KVSTORE_ENDPOINTS": cluster.urls[0]}
        done = kvstore(*command.split(), environ=environ, stdin=stdin)
        if (command, code) == ("doctor", 0):
            return check_healthy(done.returncode, (done.stdout + done.stderr).decode())
        assert done.returncode == code, done.stdout + done.stderr
        return (done.stderr if code and not done.stdout else done.stdout).decode().strip()

    for command in (
        "user add root:top",
        "user add ann:first",
        "user grant-role root root",
        "role add monitoring",
        "role add backup",
        "auth enable",
    ):
        run({}, command)
    with Client(cluster.urls, 10, user="root", password="top") as root:
        root.role_grant_permission("backup", PermissionType.READ, b"\0", b"\0")
    monitoring = {"KVSTORE_TOKEN": run(ROOT, "token create monitoring --role monitoring")}
    for command in ("doctor", "endpoint status", "endpoint health", "alarm list", "member list"):
        run(monitoring, command)
    assert "kvstore_token_seconds_left" not in member.metrics()

    backup = {"KVSTORE_TOKEN": run(ROOT, "token create backup --role backup --expires 2d")}
    commands = [f"backup --to {tmp_path} --dry-run", f"backup --to {tmp_path}"]
    commands.append(f"snapshot save {tmp_path}/copy")
    for command in commands:
        assert "__kvstore/backup" in run(backup, command, 1)
    run(ROOT, "role grant-permission backup read __kvstore/backup")
    for command in commands:
        run(backup, command)

    assert "Token backup was used recently, and expires in" in run(monitoring, "doctor", 1)
    assert 0 < member.metrics()["kvstore_token_seconds_left"] <= 2 * 86_400 + 1
    rotated = {"KVSTORE_TOKEN": run(ROOT, "token rotate backup --expires 90d")}
    for login in (backup, rotated):
        run(login, "get k")
    assert ", last used 2" in run(ROOT, "token list")
    assert "--overlap" in run(ROOT, "token rotate backup --overlap soon", 2)
    run(ROOT, "token rotate backup --overlap 0")
    assert "invalid auth token" in run(backup, "get k", 1)
    run(monitoring, "doctor")

    ann = {"KVSTORE_USER": "ann", "KVSTORE_PASSWORD": "first"}
    assert "a token has none" in run(monitoring, "user passwd --password-stdin", 2, b"x")
    assert "permission denied" in run(ann, "user passwd root --password-stdin", 1, b"x")
    run(ann, "user passwd --password-stdin", stdin=b"second\n")
    assert "authentication failed" in run(ann, "user get ann", 1)
    run(ann | {"KVSTORE_PASSWORD": "second"}, "user passwd ann --password-stdin", stdin=b"third")
    with Client(cluster.urls, 10, user="ann", password="third") as client:
        client.change_own_password("third", "fourth")
        assert client.user_get("ann").roles == []
    assert member.metrics()["kvstore_logins_failed_total"] == 1
    assert "failed login as 'ann' from 127.0.0.1" in "".join(log for _, log in cluster.logs())

    run(ROOT, "put ordinary v")
    run(ROOT, "put urgent v --emergency --message outage")
    wait_for("the last audit line", lambda: "urgent" in audit.read_text(), 60)
    text = audit.read_text()
    calls = {(line["user"], line["call"]) for line in map(json.loads, text.splitlines())}
    assert calls >= {
        ("ann", "Account/ChangePassword"),
        ("backup", "Maintenance/Snapshot"),
        ("root", "Tokens/Rotate"),
    }
    assert not any(word in text for word in ("ordinary", "fourth", "kvs_"))
