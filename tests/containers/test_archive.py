"""The release archive is installed, maintained and restored as documented, under real systemd."""

import json
import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from kvstore.version import KVSTORE_VERSION
from tests.containers import podman
from tests.containers.machines import (
    BARE,
    MEMBERS,
    WITH_CLONE,
    Machines,
    build_bare_image,
    build_image_with_clone,
    current_archive,
)
from tests.containers.project import WAIT_SECONDS
from tests.e2e.busy_host import is_healthy
from tests.e2e.drills.operator import blocks
from tests.e2e.drills.scenarios import RECOVERY, TLS, for_member
from tests.e2e.processes import wait_for
from tests.e2e.versions import PREVIOUS_RELEASE
from tests.support.tools import needs

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.release,
    pytest.mark.timeout(2400),
    needs("syft", *podman.PROGRAMS),
]

DEPLOYMENT: Final = "operations/deployment.md"
PYTHON: Final = "/opt/kvstore/releases/*/bin/python"
USE_ADMIN: Final = "echo export KVSTORE_CONFIG=prod/admin.yaml >variables"
WRITER: Final = """
import signal, kvstore
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
with kvstore.connect(timeout=120) as db:
    count = 0
    while not signal.sigtimedwait([signal.SIGTERM], 0.2):
        db.put(f"written/{count}", "value")
        count += 1
print(count)
"""


@pytest.fixture(scope="module")
def engine() -> Iterator[podman.Podman]:
    if podman.problem():
        pytest.skip("needs root for Podman")
    installation = podman.Podman()
    with installation.running():
        build_bare_image(installation)
        yield installation


@pytest.fixture(scope="module")
def archive(engine: podman.Podman, tmp_path_factory: pytest.TempPathFactory) -> Path:
    return current_archive(engine, tmp_path_factory)


@pytest.fixture
def machines(engine: podman.Podman, archive: Path) -> Iterator[Machines]:
    site = Machines(engine, archive)
    yield site
    site.remove()


def schedule_encrypted_backups(machines: Machines) -> None:
    key = machines.run("cat .ssh/id_ed25519.pub").strip()
    machines.follow(*blocks("operations/users.md", "Backups and monitoring"))
    (commands,) = blocks("operations/backups.md", "Under systemd")
    machines.follow(line.replace("PUBLIC_KEY", key) for line in commands)


def check_encrypted_backup(machines: Machines, directory: str) -> None:
    machines.wait(f"ls {directory}/*.backup.age", on="n1")
    machines.run(f"scp 'root@10.0.0.1:{directory}/*.backup.age' latest")
    machines.run("kvstore snapshot status latest --identity .ssh/id_ed25519")


def wait_healthy(machines: Machines, doctor: str) -> None:
    def poll() -> bool:
        done = machines.attempt(doctor)
        return is_healthy(done.returncode, done.stdout)

    wait_for(doctor, poll, WAIT_SECONDS, interval=1.0)


def running_release(machines: Machines, member: str) -> str:
    command = "xargs -0 </proc/$(systemctl show --value --property=MainPID kvstore)/cmdline"
    return machines.run(command, on=member).split("/")[4]


def test_sbom_lists_the_bundled_libraries(archive: Path) -> None:
    (sbom,) = archive.parent.glob("*.spdx.json")
    packages = {each["name"]: each for each in json.loads(sbom.read_bytes())["packages"]}
    assert {"kvstore", "aiohttp", "s3fs", "opentelemetry-sdk"} <= packages.keys()
    for name in ("libc6", "libssl3t64"):
        assert "distro=debian-13" in str(packages[name]["externalRefs"])
    assert packages["python"]["versionInfo"].startswith("3.15.")


def install_cluster(machines: Machines) -> None:
    """Follow the guide on bare machines."""
    machines.boot(BARE)
    assert machines.attempt("command -v python python3 git pip", on="n1").stdout == ""
    commands, *_ = blocks(DEPLOYMENT, "systemd")
    assert sum(1 + line.count("&&") for line in commands) <= 16
    *installation, doctor = commands
    printed = machines.follow(installation[:3])
    for line in commands[3:]:
        assert f"  {machines.fill_in(line)}\n" in printed
    machines.follow(installation[3:-3])
    state = "systemctl show --value --property=ActiveState,UnitFileState kvstore"
    assert machines.run(state, on="n1").split() == ["inactive", "disabled"]
    machines.follow(installation[-3:])
    wait_healthy(machines, doctor)
    machines.run(USE_ADMIN)


@pytest.fixture(scope="class")
def cluster(engine: podman.Podman, archive: Path) -> Iterator[Machines]:
    site = Machines(engine, archive)
    try:
        install_cluster(site)
        yield site
    finally:
        site.remove()


def wait_http_ok(machines: Machines, port: int, path: str, on: str) -> None:
    request = rf"GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n"
    send = f"exec 3<>/dev/tcp/127.0.0.1/{port}; printf '{request}' >&3"
    machines.wait(f"{send}; head -1 <&3 | grep ' 200 '", on=on)


class TestInstalledCluster:
    """These tests share one installation from the guide, and each leaves it healthy."""

    def test_second_installation_changes_nothing(self, cluster: Machines) -> None:
        state = "systemctl show -p MainPID kvstore; sha256sum /etc/kvstore/* /etc/default/kvstore"
        before = cluster.run(state, on="n1")
        cluster.run("scp -r prod/n1 root@10.0.0.1:")
        assert "warning" not in cluster.run("kvstore-*/install.sh --member n1", on="n1")
        assert cluster.run(state, on="n1") == before

    def test_release_has_extras_licenses_and_monitoring_files(self, cluster: Machines) -> None:
        cluster.run(f"{PYTHON} -c 'import s3fs, uvloop, opentelemetry.exporter.otlp.proto.http'")
        cluster.run("test -s /opt/kvstore/releases/*/python/licenses/common-licenses/LGPL-2.1")
        cluster.run("grep -q 'Python Software' /opt/kvstore/releases/*/python/licenses/python")
        page = (podman.ROOT / "docs/runbooks/README.md").read_text()
        table = page.partition("| File in `deploy/`")[2].partition("\n\n")[0]
        names = set(re.findall(r"`(\S+)`", table))
        assert "kvstore-alerts.yaml" in names
        for folder in ("kvstore-*", "/opt/kvstore/releases/*/share/doc/kvstore"):
            assert names <= set(cluster.run(f"ls {folder}/deploy/").split())

    def test_member_reports_its_release_as_its_build(self, cluster: Machines) -> None:
        first, *_ = json.loads(cluster.run("kvstore upgrade status -w json"))["members"]
        assert first["build"].startswith(f"{running_release(cluster, 'n1')} (")

    def test_full_disk_is_one_error(self, cluster: Machines) -> None:
        cluster.run("mkdir small; mount -t tmpfs -o size=1m small small")
        done = cluster.attempt("DESTDIR=$PWD/small kvstore-*/install.sh")
        assert done.returncode == 1
        (error,) = done.stdout.splitlines()
        assert "No space left on device" in error
        assert cluster.run("find small ! -type d") == ""

    def test_dry_run_has_the_drop_ins_and_the_sandbox(self, cluster: Machines) -> None:
        [[dry_run]] = blocks("reference/configuration.md", "Check before a restart")
        (verdict,) = cluster.run(dry_run, on="n2").splitlines()
        assert verdict.endswith("of n2 in /var/lib/kvstore are valid")
        folder = "/etc/systemd/system/kvstore.service.d"
        drop_in = (
            "[Service]\nEnvironment=KVSTORE_AUDIT_LOG=/srv/audit/log "
            "KVSTORE_LISTEN_METRICS_URLS=http://127.0.0.1:81"
        )
        cluster.run(f"mkdir {folder}; echo '{drop_in}' >{folder}/override.conf", on="n2")
        done = cluster.attempt(f"install -d -o kvstore /srv/audit; {dry_run}", on="n2")
        cluster.run(f"rm -r {folder}; systemctl daemon-reload", on="n2")
        assert done.returncode == 1
        assert "cannot write to /srv/audit" in done.stdout
        assert "cannot listen on http://127.0.0.1:81" in done.stdout

    def test_new_ca_reaches_a_gateway_a_backup_host_and_an_agent(self, cluster: Machines) -> None:
        for block in blocks(DEPLOYMENT, "Run a gateway"):
            cluster.follow(block)
        cluster.follow(*blocks("reference/agent.md", "Deployment"))
        schedule_encrypted_backups(cluster)
        settings = "/etc/kvstore/kvstore.yaml /etc/kvstore-*/client.yaml"
        edited = cluster.run(f"sed -i '1i # edited' {settings}; cat {settings}", on="n3")

        (commands,) = blocks(TLS, "Replace the CA")
        for step in ("trust", "issue", "finish"):
            cluster.follow(line.replace("trust", step) for line in commands)
        assert cluster.run(f"cat {settings}", on="n3") == edited

        # Open connections would hide a client that trusts only the old CA.
        cluster.run("systemctl stop kvstore-gateway kvstore-agent", on="n3")
        cluster.run("systemctl stop kvstore-backup; rm -f /var/lib/kvstore-backup/*", on="n1")
        cluster.run("kvstore del --prefix gateway/members/")
        cluster.run("systemctl start kvstore-gateway kvstore-agent", on="n3")
        cluster.run("systemctl start kvstore-backup", on="n1")
        cluster.wait("kvstore get --prefix --keys-only gateway/members/ | grep .")
        check_encrypted_backup(cluster, "/var/lib/kvstore-backup")
        token = cluster.run("cat prod/clients/gateway/token").strip()
        wait_http_ok(cluster, 8500, f"/v1/kv/gateway/members/?keys&token={token}", on="n3")

    def test_reinstalled_machines_restore_a_backup(self, cluster: Machines) -> None:
        cluster.run("kvstore put kept value; kvstore snapshot save backup.db")
        (installation,) = blocks(RECOVERY, "Reinstalling a machine")
        # n1 loads the backup, and n2 joins it.
        for member in ("n1", "n2"):
            cluster.reinstall(member)
            cluster.follow(for_member(member, installation))
        cluster.follow(*blocks(RECOVERY, "Restoring"))
        wait_healthy(cluster, "kvstore doctor")
        assert cluster.run("kvstore get kept").split() == ["kept", "value"]


def test_cluster_from_a_clone_upgrades_and_rolls_back_under_a_writer(
    engine: podman.Podman, machines: Machines, tmp_path: Path
) -> None:
    build_image_with_clone(engine, tmp_path)
    machines.boot(WITH_CLONE)
    unpack, install, init, *_ = blocks(DEPLOYMENT, "systemd")[0]
    machines.follow([unpack, install, f"/opt/kvstore/bin/{init} --encrypt # on n1"])
    machines.run(f"scp -r root@10.0.0.1:prod .; {USE_ADMIN}")
    for member in MEMBERS:
        machines.run(f"scp -r *.tar.gz prod/{member} root@10.0.0.{member[1:]}:")
        machines.run(f"mv {member} /etc/kvstore; chown -R kvstore: /etc/kvstore", on=member)
        machines.run("systemctl enable --now --no-block kvstore", on=member)
    machines.wait("kvstore endpoint health")
    machines.run(f"{PYTHON} -c {shlex.quote(WRITER)} >count 2>errors & echo $! >writer")
    machines.wait("kvstore get written/0 | grep value")

    _, steps = blocks("operations/upgrades.md", "Rolling upgrade")
    rollbacks = []
    for member in MEMBERS:
        install, check_quorum, restart = (line.replace("n2", member) for line in steps)
        output = machines.follow([install])
        assert "warning" not in output
        assert running_release(machines, member).startswith(PREVIOUS_RELEASE)
        machines.wait(check_quorum)
        machines.follow([restart])
        assert running_release(machines, member).startswith(f"{KVSTORE_VERSION}-")
        rollbacks.append((member, output.partition("To roll back: ")[2], check_quorum, restart))

    schedule_encrypted_backups(machines)
    check_encrypted_backup(machines, "/var/lib/kvstore-backup")
    machines.run("install -d -o kvstore /srv/backups", on="n1")
    machines.run("echo BACKUP_TO=/srv/backups >>/etc/default/kvstore-backup", on="n1")

    for member, roll_back, check_quorum, restart in rollbacks:
        assert "warning" not in machines.run(f"rm -r kvstore-*; {roll_back}", on=member)
        machines.wait(check_quorum)
        machines.follow([restart.partition(" && ")[2]])
        assert running_release(machines, member).startswith(PREVIOUS_RELEASE)
    check_encrypted_backup(machines, "/srv/backups")

    machines.run("cat errors; kill $(cat writer)")
    machines.wait("cat errors; test -s count")
    stored = machines.run("kvstore get --prefix --keys-only written/").split()
    assert set(stored) == {f"written/{number}" for number in range(int(machines.run("cat count")))}
