"""The release archive installs, upgrades and rolls back as documented, under real systemd."""

from __future__ import annotations

import json
import shlex
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from kvstore.version import KVSTORE_VERSION
from tests.containers import podman
from tests.containers.machines import (
    BARE,
    FORMER_COMMIT,
    MEMBERS,
    WITH_CLONE,
    Machines,
    build_bare_image,
    build_image_with_clone,
)
from tests.containers.project import WAIT_SECONDS, Project
from tests.e2e.busy_host import is_healthy
from tests.e2e.drills.operator import blocks
from tests.e2e.processes import wait_for
from tests.support.tools import needs

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.long,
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
    directory = tmp_path_factory.mktemp("archive") / "kvstore"
    options = shlex.join(podman.BUILD_OPTIONS)
    Project(directory, engine.variables, []).run(
        shlex.join(["make", "archive", f"DIST={sys.prefix}", f"ARGS={options}"]),
        "cd dist && sha256sum --check SHA256SUMS",
    )
    (path,) = directory.glob("dist/*.tar.gz")
    return path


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
    for name in ("libc6", "libssl3t64", "python3.13-minimal"):
        assert "distro=debian-13" in str(packages[name]["externalRefs"])


def test_guide_installs_a_secure_cluster_on_bare_machines(machines: Machines) -> None:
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

    fingerprint = "systemctl show -p MainPID kvstore; sha256sum /etc/kvstore/* /etc/default/kvstore"
    before = machines.run(fingerprint, on="n1")
    assert "warning" not in machines.run("kvstore-*/install.sh --member n1", on="n1")
    assert machines.run(fingerprint, on="n1") == before

    machines.run(USE_ADMIN)
    for block in blocks(DEPLOYMENT, "Run a gateway"):
        machines.follow(block)
    machines.wait("kvstore get --prefix --keys-only gateway/members/ | grep .")
    machines.run(f"{PYTHON} -c 'import s3fs, uvloop, opentelemetry.exporter.otlp.proto.http'")
    machines.run("test -s /opt/kvstore/releases/*/python/licenses/common-licenses/LGPL-2.1")


@pytest.mark.release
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
        assert running_release(machines, member).startswith(FORMER_COMMIT)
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
        assert running_release(machines, member).startswith(FORMER_COMMIT)
    check_encrypted_backup(machines, "/srv/backups")

    machines.run("cat errors; kill $(cat writer)")
    machines.wait("cat errors; test -s count")
    stored = machines.run("kvstore get --prefix --keys-only written/").split()
    assert set(stored) == {f"written/{number}" for number in range(int(machines.run("cat count")))}
