"""The life of a cluster that ``kvstore init`` created, following the deployment guide."""

import contextlib
import re
import shutil
import ssl
import subprocess
from http.client import HTTPSConnection
from pathlib import Path

import pytest

from kvstore import connect
from kvstore.errors import KvError
from tests.e2e.busy_host import reports_nothing
from tests.e2e.cluster import free_ports
from tests.e2e.commands import kvstore
from tests.e2e.init_site import NAMES, Site, repeating
from tests.e2e.processes import READY_SECONDS, read_url, wait_for

pytestmark = pytest.mark.long


def renew_under_load(site: Site) -> None:
    client = site.directory / "clients/load/client.yaml"
    site.run("init", "client", str(site.directory), "load", "--role=root", "--expires=1d")
    revisions: list[int] = []

    def write() -> None:
        # One endpoint and a new connection each, so that failover cannot hide an error.
        port = site.ports[NAMES[len(revisions) % 3]]
        with connect(f"127.0.0.1:{port}", config=client, tls=site.context) as db:
            revisions.append(db.put("load", "x"))

    with repeating(write):
        for _ in range(3):
            before = site.certificates()
            site.run("init", "renew", str(site.directory))
            revisions.clear()
            wait_for("writes to every member", lambda: len(revisions) >= 6, READY_SECONDS)
            assert site.certificates().isdisjoint(before)


def rotate_ca_under_load(site: Site) -> None:
    """Remove n4, and check what its certificate opens before and after the rotation."""
    directory = site.directory
    removed = ssl.create_default_context(cafile=directory / "ca.pem")
    removed.load_cert_chain(directory / "n4/peer.pem")
    [row] = [line.split(", ") for line in site.run("member", "list").splitlines() if "n1" in line]
    [member_id] = re.findall(r"(\w+), started, n4", site.run("member", "list"))
    done = kvstore("member", "remove", member_id, environ={"KVSTORE_CONFIG": str(site.admin)})
    assert (done.returncode, b"stays valid" in done.stderr) == (0, True)

    def cluster_view() -> bytes:
        removed.load_verify_locations(directory / "ca.pem")
        connection = HTTPSConnection(row[3].removeprefix("https://"), context=removed)
        with contextlib.closing(connection):
            connection.request("GET", "/kvstore/cluster")
            return connection.getresponse().read()

    def write() -> None:
        port = site.ports[NAMES[len(revisions) % 3]]
        with connect(f"127.0.0.1:{port}", config=directory / "clients/load/client.yaml") as db:
            revisions.append(db.put("load", "x"))

    def as_certificate_user() -> int:
        pem, ca = directory / "clients/api/client.pem", directory / "clients/api/ca.pem"
        command = ["etcdctl", f"--cacert={ca}", f"--cert={pem}", f"--key={pem}", "put", "b", "1"]
        options = f"--endpoints=https://127.0.0.1:{site.ports['n1']}", "--dial-timeout=20s"
        return subprocess.run([*command, *options], check=False, capture_output=True).returncode

    assert b'"root_hash":"withheld"' in cluster_view()
    site.run("init", "client", str(directory), "api", "--cert", "--role=root")
    revisions: list[int] = []
    with repeating(write):
        for step in ("trust", "issue", "finish"):
            site.run("init", "rotate-ca", str(directory), step)
            revisions.clear()
            wait_for("writes to every member", lambda: len(revisions) >= 6, READY_SECONDS)
            assert not shutil.which("etcdctl") or as_certificate_user() == 0
    with pytest.raises((ssl.SSLError, ConnectionError)):
        cluster_view()
    site.context.load_verify_locations(directory / "ca.pem")
    shutil.rmtree(directory / "n4")
    del site.members["n4"]


def serve_gateway(site: Site) -> None:
    port, metrics = free_ports(2)
    options = f"--listen=127.0.0.1:{port}", f"--listen-metrics=127.0.0.1:{metrics}"
    gateway = site.spawn("gateway", site.admin, "gateway", "--workers=1", *options)

    def is_ready() -> bool:
        assert gateway.is_running, gateway.log()
        with contextlib.suppress(OSError):
            read_url(f"http://127.0.0.1:{metrics}/readyz")
            return True
        return False

    wait_for("the gateway has read the store", is_ready, READY_SECONDS)
    gateway.kill()


def add_member(site: Site) -> None:
    printed = site.run("init", "member", str(site.directory), *site.addresses(["n4"]))
    site.start("n4")
    (member_id,) = re.findall(r"member promote (\w+)", printed)
    site.run("member", "promote", member_id)
    assert site.run("get", "a", f"--endpoints=127.0.0.1:{site.ports['n4']}") == "a\n1\n"


def reset_password(site: Site) -> None:
    data = site.directory / "n2/data"
    site.run("init", "reset-password", str(data), "--password-stdin", stdin=b"new")
    site.members["n2"].stop()
    site.start("n2")
    site.members["n2"].wait_output("reset the root password")
    assert not list(data.glob("member/reset*"))
    with connect(config=site.admin) as db, pytest.raises(KvError, match="authentication failed"):
        db.get("a")
    site.admin.write_text(re.sub("password: .*", "password: new", site.admin.read_text()))
    assert site.run("get", "a") == "a\n1\n"
    site.members["n2"].wait_output('"call":"Auth/ResetRootPassword"')
    logs = "".join(member.log() for member in site.members.values())
    assert '"call":"Auth/Authenticate"' in logs
    assert '"call":"KV/Put"' not in logs


def test_first_member_rejects_anonymous_clients_and_can_be_diagnosed(tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        site = Site(tmp_path / "prod", stack)
        site.spawn("n1", site.admin, "serve", f"--config-file={site.directory}/n1/kvstore.yaml")
        endpoint = f"--endpoints=https://127.0.0.1:{site.ports['n1']}"

        def anonymously(*arguments: str) -> bytes:
            done = kvstore(*arguments, endpoint, f"--cacert={site.directory}/ca.pem")
            assert done.returncode != 0
            return done.stdout + done.stderr

        wait_for("a rejection", lambda: b"reach a leader" in anonymously("doctor"), READY_SECONDS)
        assert b"user name is empty" in anonymously("member", "list", "--consistency=s")
        assert "n3" in site.run("member", "list", "--consistency=s")
        assert "no leader" in site.run("endpoint", "status", endpoint)
        done = kvstore("doctor", environ={"KVSTORE_CONFIG": str(site.admin)})
        assert b"critical: n1 has no data, and waits for n2 and n3" in done.stdout


def test_secure_cluster_from_creation_to_new_addresses(tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        site = Site(tmp_path / "prod", stack, "--client-certs")
        site.start(*NAMES)
        assert reports_nothing(site.doctor("--cluster"))
        site.run("put", "a", "1")
        renew_under_load(site)
        serve_gateway(site)
        add_member(site)
        rotate_ca_under_load(site)
        reset_password(site)
        history = site.run("history", "a")
        for member in site.members.values():
            member.kill()

        moved = Site(tmp_path / "moved", stack, f"--from={site.directory}")
        old = [str(site.directory / name / "data") for name in site.members]
        for name in NAMES:
            option = f"--config-file={moved.directory / name / 'kvstore.yaml'}"
            moved.run("recover", *old, "--bump-revision=0", "--yes", option)
        moved.start(*NAMES)
        assert moved.run("history", "a") == history
        assert reports_nothing(moved.doctor("--cluster"))
        add_member(moved)
