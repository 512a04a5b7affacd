"""Build an archive of everything that a release stores, by running that release.

From the repository root::

    unshare --map-root-user --net --uts sh -c 'hostname example && ip link set lo up &&
        python -m tests.e2e.upgrades.former_formats.make COMMIT STATE_FORMAT NAME'

The namespaces keep the machine's name out of ``NAME.tar.xz``. It contains ``record.json``, and
those of the following that the release can write:

=========================== ========================================================================
``node1``                   The leader. Its last entry is not committed.
``node2``                   A follower with every committed entry.
``node3``                   A follower that was killed halfway. All three have different snapshots.
``backup``, ``restored``    A backup, and a directory that was restored from it and never started.
``exports``                 ``plain/`` as a YAML file, a folder and an exact folder, and ``shop/``.
``gateway``, ``agent``      Their data directories.
``run``                     A cache, delivered files and their records.
=========================== ========================================================================

The archives in ``one_member`` cover the other releases. They hold keys, a lease and users: in the
directory of one cleanly stopped member, a backup, and a restored directory.
"""

import contextlib
import json
import os
import re
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from kvstore import types as t
from kvstore.changes.grants import prefix_permissions
from kvstore.cli.serve.cluster_nodes import plan
from kvstore.client import Client
from kvstore.errors import KvError
from kvstore.member.backup.file import read_backup
from tests.e2e.cluster import HOST, free_ports
from tests.e2e.commands import KVSTORE
from tests.e2e.processes import READY_SECONDS, Member, Program, environment, start_all, wait_for
from tests.e2e.upgrades.former_formats import contents
from tests.e2e.upgrades.former_formats.contents import ARCHIVES, PEER_PORTS, Record, request
from tests.e2e.versions import source_of
from wal.disk import OsDisk

LEASE_SECONDS: Final = 3_000_000_000
CENTURY: Final = "36500d"
SNAPSHOT_COUNTS: Final = (100_000, 17, 11)
SCHEMA: Final = {"properties": {"port": {"type": "integer", "maximum": 65535}}}
READS: Final = {
    2: [
        "/v3/auth/user/list {}",
        '/v3/auth/user/get {"name": "reader"}',
        '/v3/auth/role/get {"role": "r"}',
        "/v3/lease/leases {}",
    ],
    3: ["/v1/kv/counter?history", "/v1/services/web"],
    4: [
        *("/v1/policies", "/v1/tokens", "/v1/issuers", "/v1/rollouts/flags/"),
        *("/v1/kv/kept/a?history", "/v1/kv/kept/gone?history", "/v1/kv/flags/color?history"),
    ],
    5: ["/v1/history/kept/", "/v1/rollouts/gated/", "/v1/config?prefix=shop/&format=json"],
    9: ['/v3/auth/role/get {"role": "team"}'],
}
"""The reads to record, by the first state format whose releases serve them."""


def write_keys(db: Client) -> None:
    db.put(b"text", "Grüße".encode())
    db.put(b"bytes", b"a\0b")
    db.put(b"deleted", b"")
    db.delete(b"deleted")
    db.put(b"leased", b"yes", lease=db.lease_grant(LEASE_SECONDS).ID)
    for start in range(0, 160, 40):
        keys = [b"many/%03d" % number for number in range(start, start + 40)]
        db.txn([], [t.RequestOp(request_put=t.PutRequest(key, b"v" * 10)) for key in keys])
    db.put(b"counter", b"1")


def write_users(db: Client) -> None:
    db.role_add("r")
    db.role_grant_permission("r", t.PermissionType.READ, b"text")
    db.role_grant_permission("r", t.PermissionType.READ, b"shop/", b"shop0")
    db.user_add("reader", "secret")
    db.user_grant_role("reader", "r")
    db.user_add("root", "secret")
    db.role_add("root")
    db.user_grant_role("root", "root")
    db.auth_enable()


class Maker:
    """Runs one release in the current directory, so that its files hold no absolute paths."""

    def __init__(self, source: Path, state_format: int) -> None:
        self.record = Record(state_format)
        self._release = ["env", "PYTHONSAFEPATH=1", f"PYTHONPATH={source}"]
        nodes = plan(Path(), free_ports(3), PEER_PORTS)
        flags = ["--wal-segment-bytes=65536", "--bcrypt-cost=4"]
        self.members = [
            Member(node, nodes, [*flags, f"--snapshot-count={count}"], self._release)
            for node, count in zip(nodes, SNAPSHOT_COUNTS, strict=True)
        ]
        self._url = self.members[0].client_url
        login = [f"KVSTORE_ENDPOINTS={self._url}", "KVSTORE_USER=root:secret"]
        self._command = [*self._release, *login, *KVSTORE]

    def make(self, db: Client) -> None:
        """Write everything through ``db``, which logs in as root, and kill the members."""
        state_format = self.record.state_format
        self._start_cluster()
        if state_format >= 4:
            self._write_policies()
            self._write_credentials()
        if state_format >= 9:
            self._write_team()
        self.members[2].kill()
        if state_format >= 4:
            self._write_documents()
            self._write_rollouts()
        second = db.put(b"counter", b"2").header
        assert second is not None
        db.compact(second.revision)
        db.put(b"counter", b"3")
        if state_format >= 3:
            self._write_exports(db)
            self._run_gateway(db)
        if state_format >= 5:
            self._run_agent()
            self._run_programs(db)
        # No lease may expire after the archive is opened.
        for lease in db.lease_list().leases:
            if db.lease_time_to_live(lease.ID).grantedTTL < LEASE_SECONDS:
                db.lease_revoke(lease.ID)
        self._save_backup_and_record(db)
        self.members[1].kill()
        with contextlib.suppress(KvError):
            db.put(b"unacknowledged", b"yes")
        self.members[0].kill()

    def _run(self, line: str, *more: str, code: int = 0) -> str:
        command = [*self._command, *line.split(), *more]
        done = subprocess.run(
            command, env=environment(), stdin=subprocess.DEVNULL, capture_output=True, check=False
        )
        assert done.returncode == code, (line, done.stdout, done.stderr)
        return done.stdout.decode()

    def _has_option(self, command: str, option: str) -> bool:
        return f"  {option} " in self._run(command, "--help")

    @contextlib.contextmanager
    def _running(self, line: str, *more: str) -> Iterator[Program]:
        program = Program(line, [*self._command, *line.split(), *more], Path("log"), is_cold=True)
        program.start()
        try:
            yield program
        finally:
            program.stop()

    def _start_cluster(self) -> None:
        first = self.members[0]
        start_all(self.members)
        for member in self.members[1:]:
            if member.status().leader == member.member_id():
                with member.client() as db:
                    db.move_leader(first.member_id())
        wait_for("the leader", lambda: first.status().leader == first.member_id(), READY_SECONDS)
        with first.client() as db:
            write_keys(db)
            write_users(db)

        def has_format() -> bool:
            self._run("snapshot save probe")
            saved = read_backup(OsDisk(lambda *_: None), "probe").machine.agreed_format
            Path("probe").unlink()
            return saved == self.record.state_format

        wait_for("the state format", has_format, READY_SECONDS)

    def _write_policies(self) -> None:
        Path("schema.json").write_text(json.dumps(SCHEMA))
        self._run("policy set shop/ --schema schema.json --quota 1MB")
        self._run("policy set secrets/ --secret")
        self._run("policy set flags/ --keep-history", CENTURY)
        self._run("policy set kept/ --keep-history 2 --require-message")
        self._run("put secrets/password hidden")
        self._run("put kept/gone 1 -m added")
        self._run("del kept/gone -m deleted")
        for number in range(5):
            self._run(f"put kept/a {number} -m", f"change {number}")

    def _write_credentials(self) -> None:
        record = self.record
        record.tokens.append(self._run("token create app --role r --expires", CENTURY).strip())
        record.revoked_token = self._run("token create old --role r").strip()
        self._run("token revoke old")
        if record.state_format >= 5:
            record.tokens.append(self._run("token rotate app --overlap 36000d").strip())
        key = ec.generate_private_key(ec.SECP256R1()).public_key()
        pem = serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
        Path("key.pem").write_bytes(key.public_bytes(*pem))
        self._run("issuer set ci --issuer https://id.test --audience kvstore --keys-file key.pem")
        self._run("issuer map ci --subject job-* --claim branch=main --role r")

    def _write_team(self) -> None:
        """Leave an admin, its policy, and its rotated token, which has lost a permission."""
        self._run("role add team")
        self._run("role grant-permission team admin team/ --prefix")
        self._run("role grant-permission team admin services/team. --prefix")
        self._run("role grant-permission team read shop/ --prefix")
        self._run("role grant-permission team read kept/ --prefix")
        self._run("user add lead:secret")
        self._run("user grant-role lead team")
        self._run("policy set team/ --quota 1MB")
        with Client(self._url, user="lead", password="secret") as lead:
            lead.policy_set(t.Policy(b"team/cart/", json.dumps(SCHEMA)))
            permissions = prefix_permissions([b"shop/", b"kept/"], [b"team/cart/"])
            lead.token_create("team.ci", permissions=permissions)
            self.record.team_token = lead.token_rotate("team.ci").token
        self._run("role revoke-permission team kept/ --prefix")

    def _write_documents(self) -> None:
        Path("shop.json").write_text(json.dumps(contents.SHOP))
        self._run("apply shop.json --prefix shop/ --yes")

    def _write_rollouts(self) -> None:
        """Leave a completed rollout, a rolled-back one, and one that awaits approval."""
        self._run("put flags/color red")
        self._run("put gated/size 1")
        change = Path("change.json")
        start = f"rollout start {change} --bake 1s --steps 1,100%"
        instance = "run --prefix flags/ --prefix gated/ --instance one --min-uptime 1s"

        def has_reported() -> bool:
            return bool(contents.read(self._url, "/v1/rollouts/flags/")["instances"])

        with self._running(instance, "--", "sleep", "600"):
            wait_for("the instance's report", has_reported, READY_SECONDS, interval=0.2)
            change.write_text('{"color": "green"}')
            self._run(f"{start} --prefix flags/ -m completed")
            change.write_text('{"color": "blue"}')
            self._run(f"{start} --prefix flags/ -m failed --check false", code=1)
            if self.record.state_format >= 5:
                bake = "--min-bake 1s" if self.record.state_format >= 6 else ""
                self._run(f"policy set gated/ --require-rollout --require-approval {bake}")
                change.write_text('{"size": "2"}')
                self._run(f"{start} --prefix gated/ -m pending --detach")

    def _write_exports(self, db: Client) -> None:
        for name, value in contents.PLAIN.items():
            db.put(f"plain/{name}".encode(), value.encode())
        Path("exports").mkdir()
        self._run("export plain/ exports/plain.yaml")
        self._run("export plain/ exports/plain")
        self._run("export plain/ exports/exact --exact")
        if self.record.state_format >= 4:
            self._run("export shop/ exports/shop.yaml")
            self._run("export shop/ exports/shop")

    def _run_gateway(self, db: Client) -> None:
        db.put(b"services/web/1", f"{HOST}:{contents.BACKEND_PORT}".encode())
        for name, route in contents.ROUTES.items():
            db.put(f"gateway/routes/{name}".encode(), route.encode())
        api_key = self.record.api_key = self._run("gateway consumer add ci --group staff").strip()
        address = f"{HOST}:{free_ports(1)[0]}"
        line = f"gateway run --listen={address} --workers=1 --shutdown-delay=0s --data-dir=gateway"

        def is_serving() -> bool:
            responses = contents.gateway_responses(f"http://{address}", api_key)
            return responses == contents.GATEWAY_RESPONSES and Path("gateway/gateway.copy").exists()

        with contents.backend(), self._running(line):
            wait_for("the gateway's responses", is_serving, READY_SECONDS, interval=0.2)

    def _run_agent(self) -> None:
        address = f"{HOST}:{free_ports(1)[0]}"
        url = f"http://{address}"
        token = self.record.agent_token = self._run("token create agent --role root").strip()
        service = json.dumps({"Name": "legacy", "ID": "legacy-1", "Port": 8000, "Tags": ["a"]})
        line = f"agent --listen={address} --data-dir=agent --advertise={HOST} --node=example"
        with self._running(line):
            wait_for("the agent", lambda: request(url, "/v1/agent/self", {})[0], READY_SECONDS)
            owner = {"X-Consul-Token": token}
            registered = request(url, "/v1/agent/service/register", owner, "PUT", service)
            assert registered[0] == 200, registered
            if self.record.state_format >= 8:
                reader = {"Authorization": f"Bearer {self.record.tokens[-1]}"}
                assert request(url, "/v1/config?prefix=shop/&format=json", reader)[0] == 200
                wait_for("the copy", lambda: [*Path("agent/copies").glob("*-*-*")], READY_SECONDS)

    def _run_programs(self, db: Client) -> None:
        Path("run").mkdir()
        program = ["--min-uptime=1s", "--", "sh", "-c", "sleep 3"]
        self._run("run --prefix shop/ --cache run/shop.cache", *program)
        if self._has_option("run", "--dir"):
            db.put(b"files/kept.conf", b"1")
            db.put(b"files/old/removed.conf", b"1")
            Path("run/files").mkdir()
            Path("run/files/own.conf").write_text("the user's")
            self._run("run --prefix files/ --dir run/files --cache run/files.cache", *program)
            db.put(b"files/kept.conf", b"2")
            db.delete(b"files/old/removed.conf")

    def _save_backup_and_record(self, db: Client) -> None:
        record = self.record
        self._run("snapshot save backup")
        self._run("snapshot restore backup --data-dir=restored --bump-revision=0")
        record.backup_revision = db.hash_kv().hash_revision
        for since, queries in READS.items():
            if since <= record.state_format:
                record.responses |= {query: contents.read(self._url, query) for query in queries}
        db.put(b"late", b"yes")
        now = db.hash_kv()
        record.revisions = contents.keys_at(db, range(now.compact_revision, now.hash_revision + 1))
        Path("record.json").write_bytes(msgspec.json.encode(record))


def main(commit: str, state_format: str, name: str) -> None:
    assert socket.gethostname() == "example", "run this in namespaces, as the docstring shows"
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        maker = Maker(source_of(commit, Path(directory, "source")), int(state_format))
        try:
            with Client(maker.members[0].client_url, user="root", password="secret") as db:
                maker.make(db)
        finally:
            for member in maker.members:
                member.discard()
        kept = "node[123]|backup|restored|exports|gateway|agent|run|record.json"
        files = sorted(each for each in os.listdir() if re.fullmatch(kept, each))
        # The logs are padded with zeros. A lock file is recreated at startup.
        packed = ["tar", "--create", "--xz", f"--file={ARCHIVES / name}.tar.xz", "--sort=name"]
        anonymous = ["--owner=root:0", "--group=root:0", "--mtime=@0", "--exclude=lock"]
        subprocess.run([*packed, *anonymous, *files], check=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
