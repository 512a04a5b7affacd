"""Machines with real systemd and sshd, as containers on a network without a route.

They run Debian 12, whose glibc is older than the archive's.
"""

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import pytest

from tests.containers.base_image import CREATE_PYTHON, Debian, call
from tests.containers.podman import BUILD_OPTIONS, BUILD_SECONDS, ROOT, Podman
from tests.containers.project import WAIT_SECONDS, Project
from tests.e2e.processes import wait_for
from tests.e2e.versions import PREVIOUS_RELEASE

BARE: Final = "localhost/kvstore-machine"
WITH_CLONE: Final = f"{BARE}-{PREVIOUS_RELEASE}"
WITH_ANSIBLE: Final = f"{BARE}-ansible"
WITH_OLDEST_ANSIBLE: Final = f"{BARE}-oldest-ansible"
MEMBERS: Final = ("n1", "n2", "n3")
OPERATOR: Final = "n9"

_PACKAGES: Final = "systemd,systemd-sysv,dbus,openssh-server,sudo,ca-certificates,rsync"
_CLONE_INSTALLATION: Final = """
RUN apt-get update && apt-get install -y --no-install-recommends git
COPY python /opt/python
COPY clone /srv/kvstore
WORKDIR /srv/kvstore
RUN useradd --system --user-group --home-dir /var/lib/kvstore --shell /usr/sbin/nologin kvstore \\
    && SYSTEMD_OFFLINE=1 PYTHON=/opt/python/bin/python deploy/systemd/install.sh \\
    && cd /opt/kvstore/releases/*/systemd \\
    && cp kvstore.service kvstore-backup.service /etc/systemd/system \\
    && printf 'KVSTORE_CONFIG_FILE=/etc/kvstore/kvstore.yaml\\nKVSTORE_NAME=\\n' \\
        >/etc/default/kvstore
"""
_ANSIBLE_INSTALLATION: Final = """
RUN apt-get update && apt-get install -y --no-install-recommends python3
COPY python /opt/ansible
RUN /opt/ansible/bin/python -m pip install {packages} \\
    && ln -s /opt/ansible/bin/ansible-playbook /opt/ansible/bin/ansible-vault /usr/local/bin
"""
_ANSIBLE_PACKAGES: Final = (
    *("ansible-core", "cffi", "cryptography", "Jinja2", "MarkupSafe"),
    *("packaging", "pycparser", "PyYAML", "resolvelib"),
)


def build_archive(podman: Podman, directory: Path, source: Path = ROOT) -> Path:
    """Run ``make archive`` in a new copy of the source, and return the archive."""
    options = shlex.join(BUILD_OPTIONS)
    Project(directory, podman.variables, [], source).run(
        shlex.join(["make", "archive", f"DIST={sys.prefix}", f"ARGS={options}"]),
        "cd dist && sha256sum --check SHA256SUMS",
    )
    (path,) = directory.glob("dist/*.tar.gz")
    return path


def current_archive(podman: Podman, temporary: pytest.TempPathFactory) -> Path:
    """Return this tree's archive, which is built once per run. Podman's lock orders the callers."""
    run = temporary.getbasetemp()
    link = (run.parent if "PYTEST_XDIST_WORKER" in os.environ else run) / "archive.tar.gz"
    if not link.exists():
        link.symlink_to(build_archive(podman, temporary.mktemp("archive") / "kvstore"))
    return link.resolve()


def build_bare_image(podman: Podman) -> None:
    """Build a machine without kvstore or Python."""
    podman.add_debian(BARE, Debian("bookworm", _PACKAGES))


def build_image_with_ansible(podman: Podman, context: Path) -> None:
    """Build a machine with Python, and with ansible-core but none of its collections.

    Ansible has its own Python, because it requires a newer one than the machines that it manages.
    """
    prefixes = (f"--prefix={context}/python", "--relocate-prefix=/opt/ansible")
    call(*CREATE_PYTHON.split(), "pip", *prefixes)
    pins = (ROOT / "requirements/ansible.lock").read_text("utf-8").splitlines()
    packages = " ".join(pin for pin in pins if pin.partition("==")[0] in _ANSIBLE_PACKAGES)
    podman.add_derived(WITH_ANSIBLE, BARE, _ANSIBLE_INSTALLATION.format(packages=packages), context)


def build_image_with_oldest_ansible(podman: Podman, context: Path) -> None:
    """Build a machine with Debian 12's ansible-core, which is the oldest supported version."""
    steps = "RUN apt-get update && apt-get install -y --no-install-recommends ansible-core"
    podman.add_derived(WITH_OLDEST_ANSIBLE, BARE, steps, context)


def build_image_with_clone(podman: Podman, context: Path) -> None:
    """Build a machine on which the previous release installed itself from a clone."""
    clone = (
        f'git init -q clone && cd clone && commit=$(git -C "$0" rev-parse {PREVIOUS_RELEASE}) '
        '&& git fetch -q --depth=1 "$0" "$commit" && git checkout -q FETCH_HEAD'
    )
    subprocess.run(["sh", "-c", clone, ROOT], cwd=context, check=True)
    call(*CREATE_PYTHON.split(), f"--prefix={context}/python", "--relocate-prefix=/opt/python")
    podman.add_derived(WITH_CLONE, BARE, _CLONE_INSTALLATION, context)


class Machines:
    """The members' machines and the operator's. The machine ``nN`` has the address 10.0.0.N."""

    def __init__(self, podman: Podman, archive: Path) -> None:
        self._podman = podman
        self._archive = archive
        self._ids: dict[str, str] = {}

    def boot(self, image: str, operator_image: str = BARE) -> None:
        """Boot the members from an image. Give the operator the archive, and SSH access."""
        subnet = ("--subnet=10.0.0.0/24", "--gateway=10.0.0.254")
        self._call("network", "create", "--ignore", "--internal", "--disable-dns", *subnet, "site")
        self._start(OPERATOR, operator_image)
        for name in MEMBERS:
            self._start(name, image)
        self.give(self._archive)
        self.run(
            "mkdir -p .ssh; echo StrictHostKeyChecking accept-new >.ssh/config;"
            "ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519"
        )
        for name in MEMBERS:
            self._admit_operator(name)

    def give(self, path: Path, name: str = "") -> None:
        """Copy a file into the operator's home."""
        self._call("cp", str(path), f"{OPERATOR}:root/{name}")

    def reinstall(self, name: str, image: str = BARE) -> None:
        """Put a new machine at a name's address, in place of any that is there."""
        self._call("rm", "--force", "--time=0", name)
        self._start(name, image)
        self._admit_operator(name)

    def _start(self, name: str, image: str) -> None:
        self._ids.pop(name, None)
        self._call(
            *("run", "--detach", f"--name={name}", f"--hostname=host-{name}"),
            *("--network=site", f"--ip=10.0.0.{name[1:]}", "--dns=none", "--http-proxy=false"),
            # The other machines' ARP caches outlast a reinstallation.
            f"--mac-address=02:00:00:00:00:0{name[1:]}",
            # The units' sandboxes mount file systems, and map users through a hidden /proc.
            "--cap-add=SYS_ADMIN,SYS_PTRACE",
            *(image, "/sbin/init"),
        )

    def _admit_operator(self, name: str) -> None:
        key = self.run("cat .ssh/id_ed25519.pub")
        self.run(f"mkdir -p .ssh; echo {shlex.quote(key)} >.ssh/authorized_keys", on=name)
        self.wait("systemctl is-active ssh", on=name)

    def remove(self) -> None:
        """Print the end of each journal, and remove the machines."""
        for name in sorted(self._ids.keys() & MEMBERS):
            self.attempt("journalctl --unit='kvstore*' --lines=20", on=name)
        self._call("rm", "--all", "--force", "--time=0")

    def attempt(self, command: str, on: str = OPERATOR) -> subprocess.CompletedProcess[str]:
        """Run a shell command in root's home, after the lines in its file ``variables``."""
        sys.stdout.write(f"{on}$ {command}\n")
        script = f"cd; [ ! -f variables ] || . ./variables; {command}"
        # `podman exec` costs several times the CPU of its runtime, and of most commands.
        shell = (self._podman.runtime, "exec", self._id(on), "bash", "-euo", "pipefail", "-c")
        result = self._attempt(*shell, script)
        sys.stdout.write(result.stdout[-4000:])
        return result

    def run(self, command: str, on: str = OPERATOR) -> str:
        """Run a shell command that must succeed, and return its output."""
        result = self.attempt(command, on)
        assert result.returncode == 0, f"{command}:\n{result.stdout}"
        return result.stdout

    def wait(self, command: str, on: str = OPERATOR) -> None:
        """Repeat a shell command until it succeeds."""
        wait_for(
            command, lambda: self.attempt(command, on).returncode == 0, WAIT_SECONDS, interval=1.0
        )

    def follow(self, lines: Iterable[str]) -> str:
        """Run commands of the documentation, each on the machines that its comment names."""
        output = ""
        for line in lines:
            command, _, place = self.fill_in(line).partition("# on ")
            if "kvstore recover " in command:
                # It asks for confirmation at a terminal.
                command = f"script -qec {shlex.quote(command)} /dev/null <<<y"
            for name in re.findall(r"n\d", place) or [OPERATOR]:
                output += self.run(command, on=name)
        return output

    def fill_in(self, line: str) -> str:
        """Put the archive's name into a documented command."""
        name = self._archive.name.removesuffix(".tar.gz")
        return line.replace("kvstore-VERSION-linux-x86_64", name)

    def _id(self, name: str) -> str:
        if name not in self._ids:
            output = self._call("container", "inspect", "--format={{.Id}}", name)
            self._ids[name] = output.split()[-1]
        return self._ids[name]

    def _attempt(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*self._podman.on_host, *arguments],
            env=self._podman.variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=BUILD_SECONDS,
            check=False,
        )

    def _call(self, *arguments: str) -> str:
        result = self._attempt("podman", *arguments)
        assert result.returncode == 0, f"{arguments}:\n{result.stdout}"
        return result.stdout
