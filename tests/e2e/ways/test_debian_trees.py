"""Copies of Debian's configuration folders follow the guide to an existing folder."""

import os
import re
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

import pytest

from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.processes import Program, environment, wait_for
from tests.e2e.ways import page
from tests.e2e.ways.instance import PATH, SECONDS
from tests.support.tools import needs

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.long,
    pytest.mark.timeout(600),
    pytest.mark.skipif(os.geteuid() != 0, reason="the guide's commands need root"),
]


class Package(NamedTuple):
    """A program with its shipped folder.

    Attributes:
        anchor: Its section of the guide.
        name: The last part of its prefix.
        isolate: A script that confines the copy to ``$PORT`` on loopback and to ``$STATE``.
        drop_in: A file that the machine has before the adoption.
        setting: That file's content, with a place for a word.
        probe: A command that prints the word that the running program uses.
        bad_change: A script that breaks the stored folder.
        startup_files: The files that no rollout can try, because only start scripts read them.
    """

    anchor: str
    name: str
    folder: str
    isolate: str
    drop_in: str
    setting: str
    probe: str
    bad_change: str
    startup_files: tuple[str, ...] = ()


SSHD: Final = Package(
    "sshd",
    "ssh",
    "/etc/ssh",
    isolate="""
        rm -f ssh_host_* sshd_config.d/*
        cp /usr/share/openssh/sshd_config .
        ssh-keygen -q -t ed25519 -N '' -f ssh_host_ed25519_key
        printf '%s\n' "ListenAddress 127.0.0.1:$PORT" "HostKey $PWD/ssh_host_ed25519_key" \
            'PidFile none' 'DenyUsers *' > sshd_config.d/test.conf
    """,
    drop_in="sshd_config.d/local.conf",
    setting="VersionAddendum {}\n",
    probe="head -1 < /dev/tcp/127.0.0.1/$PORT",
    bad_change="rm sshd_config.d/local.conf; echo typo >> sshd_config",
)
POSTGRESQL: Final = Package(
    "postgresql",
    "postgresql",
    "/etc/postgresql/15/main",
    isolate="""
        chown postgres "$STATE"
        runuser -u postgres -- /usr/lib/postgresql/15/bin/initdb --no-sync "$STATE/data"
        printf '%s\n' "data_directory = '$STATE/data'" "external_pid_file = '$STATE/pid'" \
            "unix_socket_directories = '$STATE'" "port = $PORT" "listen_addresses = '127.0.0.1'" \
            'fsync = off' >> postgresql.conf
        chown root:postgres pg_hba.conf
    """,
    drop_in="conf.d/local.conf",
    setting="cluster_name = '{}'\n",
    probe="runuser -u postgres -- psql -h $STATE -p $PORT -c 'show cluster_name'",
    bad_change="mv pg_hba.conf renamed.conf",
    startup_files=("environment", "pg_ctl.conf", "start.conf"),
)
APACHE: Final = Package(
    "apache",
    "apache",
    "/etc/apache2",
    isolate="""
        echo "Listen 127.0.0.1:$PORT" > ports.conf
        sed -i -E "s,/var/(run|lock|log)/apache2,$STATE," envvars
        printf '%s\n' 'ServerName localhost' 'DocumentRoot /var/www/html' >> apache2.conf
    """,
    drop_in="conf-enabled/local.conf",
    setting='ErrorDocument 404 "the {} text"\n',
    probe="curl -s 127.0.0.1:$PORT/missing",
    bad_change="rm conf-enabled/local.conf; echo Typo >> mods-available/dir.conf",
    startup_files=("envvars",),
)
CERTIFICATE: Final = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
SECRET_FILES: Final = {
    "certs/site.pem": f"{CERTIFICATE}-----BEGIN PRIVATE KEY-----\nAAAA\n",
    "private/old site": "-----BEGIN RSA PRIVATE KEY-----\r\nAAAA\r\n",
    "htpasswd": "ann:rqXexS6ZhobKA\n",
    "basic-users": "# staff\nann@example.com:$apr1$salt$hash\n",
    "sha-users": "ann:{SHA}AAAA\n",
    "digest-users": f"ann:the realm:{'0a' * 16}\n",
}
PUBLIC_FILES: Final = {
    "certs/chain.pem": CERTIFICATE,
    "no-passwd.txt": "# A key starts with -----BEGIN PRIVATE KEY-----\n",
}


class Machine:
    """A copy of a package's folder. Only paths, the port and waits differ from the guide."""

    def __init__(self, package: Package, directory: Path, endpoint: str) -> None:
        self._package, self._directory = package, directory
        self.live, self.source = directory / "etc", directory / package.name
        (self._port,) = free_ports(1)
        self._variables = {
            "KVSTORE_ENDPOINTS": endpoint,
            "PATH": f"{PATH}:/usr/sbin",
            "PORT": str(self._port),
            "STATE": str(directory / "state"),
            "no_proxy": "*",
        }
        self.check(f"mkdir state; cp -a {package.folder} etc; cd etc; {package.isolate}")
        relocation = rf"s,{package.folder}\b,{self.live},"
        self.check(f"grep -rl {package.folder} etc | xargs sed -i '{relocation}'")
        script = page.code(package.anchor, "sh").replace(package.folder, str(self.live))
        script = re.sub(r"(:|-p )(22|80|5432)\b", rf"\g<1>{self._port}", script)
        script = script.replace("kvstore run", "exec kvstore run --splay 0s --min-uptime 1s")
        variables = [f"{name}={value}" for name, value in self._variables.items()]
        command = ["env", f"--chdir={directory}", *variables, "bash", "-c", script]
        self.run = Program(package.name, command, directory / "log")

    def _shell(self, script: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["bash", "-ec", script],
            cwd=self._directory,
            env=environment() | self._variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=2 * SECONDS,
            check=False,
        )

    def check(self, script: str) -> str:
        """Run a script that must succeed, and return its output."""
        done = self._shell(script)
        assert done.returncode == 0, done.stdout
        return done.stdout

    def store(self) -> None:
        script = page.code("store-the-folder", "sh").replace("/etc/ssh", "etc")
        assert "empty folders" not in self.check(script.replace("ssh", self._package.name))

    def roll_out(self) -> str:
        (command,) = page.commands("change-the-files")
        return self._shell(f"{command.replace('ssh', self._package.name)} --bake 0s").stdout

    def status(self) -> str:
        """Return the instance's row."""
        return self.check(f"kvstore rollout status config/{self._package.name}/").splitlines()[-1]

    def wait_for_word(self, *words: str) -> None:
        """Wait until the program runs the stored files, with this word or with none."""

        def is_settled() -> bool:
            assert self.run.is_running, self.run.log()
            done = self._shell(self._package.probe)
            if done.returncode or tuple(re.findall(r"first|second", done.stdout)) != words:
                return False
            return bool(re.search(r"applied revision \d+( \(keeps.*)?$", self.status()))

        wait_for(f"the program uses {words}", is_settled, SECONDS, interval=0.5)

    def files(self) -> dict[Path, tuple[bytes, int, int, int]]:
        paths = {each: each.lstat() for each in self.live.rglob("[!.]*") if each.is_file()}
        return {
            path: (path.read_bytes(), it.st_mode, it.st_uid, it.st_gid)
            for path, it in paths.items()
        }


@pytest.fixture
def machine(package: Package, shared_cluster: Cluster) -> Iterator[Machine]:
    # Other users cannot enter pytest's own folders.
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        machine = Machine(package, Path(name), shared_cluster.members[0].client_url)
        yield machine
        if machine.run.is_running:
            machine.run.stop()


@pytest.mark.parametrize(
    "package",
    [
        pytest.param(SSHD, marks=needs("/usr/sbin/sshd")),
        pytest.param(
            POSTGRESQL, marks=[needs("/usr/lib/postgresql/15/bin/postgres"), pytest.mark.release]
        ),
        pytest.param(APACHE, marks=[needs("/usr/sbin/apache2", "curl"), pytest.mark.release]),
    ],
    ids=lambda package: package.anchor,
)
def test_shipped_folder_follows_the_store(package: Package, machine: Machine) -> None:
    live, stored = machine.live / package.drop_in, machine.source / package.drop_in
    live.write_text(package.setting.format("first"))
    live.chmod(0o604)
    (machine.live / "notes").write_text("shipped\n")
    for name, content in (SECRET_FILES | PUBLIC_FILES).items():
        (machine.live / name).parent.mkdir(exist_ok=True)
        (machine.live / name).write_text(content)
    shipped = machine.files()
    machine.store()
    prefix = f"config/{package.name}/"
    keys = machine.check(f"kvstore get --prefix {prefix} --keys-only").splitlines()
    names = {key.removeprefix(prefix) for key in keys}
    assert names >= PUBLIC_FILES.keys()
    assert not names & {*SECRET_FILES, *package.startup_files}
    machine.run.start()
    machine.wait_for_word("first")
    assert machine.files() == shipped

    stored.write_text(package.setting.format("second"))
    assert "was committed" in machine.roll_out()
    machine.wait_for_word("second")

    good = machine.files()
    machine.check(f"cp -a {package.name} good; cd {package.name}; {package.bad_change}")
    assert "was rolled back" in machine.roll_out()
    machine.wait_for_word("second")
    assert machine.files() == good

    machine.check(f"rm -r {package.name}; mv good {package.name}")
    (machine.live / "notes").write_text("edited\n")
    (machine.source / "notes").unlink()
    stored.unlink()
    output = machine.roll_out()
    assert "was committed" in output
    assert "the deletion did not remove notes on" in output
    machine.wait_for_word()

    machine.run.stop()
    machine.run.start()
    machine.wait_for_word()
    assert machine.files().keys() == shipped.keys() - {live}
    assert "keeps files of deleted keys: notes" in machine.status()
