"""Tests that etcd's unmodified systemd units and sample configuration start a node."""

import shlex
import signal
import socket
import subprocess
from pathlib import Path

import pytest

from tests.e2e.commands import KVSTORE, START_SECONDS, STOP_SECONDS
from tests.e2e.namespaces import isolate_network
from tests.e2e.processes import environment
from tests.support.etcd_config import SAMPLE
from tests.support.length import only_long

# The relevant parts of Debian's unit and of the upstream etcd unit.
DEBIAN_UNIT = """
Environment=DAEMON_ARGS=
Environment=ETCD_NAME=%H
Environment=ETCD_DATA_DIR=/var/lib/etcd/default
EnvironmentFile=-/etc/default/%p
ExecStart=/usr/bin/etcd $DAEMON_ARGS
"""
ETCDS_UNIT = """
Environment=ETCD_DATA_DIR=/var/lib/etcd
Environment=ETCD_NAME=%m
ExecStart=/usr/bin/etcd
"""
DEBIAN_DEFAULTS = """
## etcd(1) daemon options
# ETCD_UNUSED=1
ETCD_LOG_LEVEL="info"
DAEMON_ARGS="-config-file etcd.conf.yml -snapshot-count 10000"
"""


def started_by(unit: str, data: Path) -> tuple[list[str], dict[str, str]]:
    """Return the arguments and variables that systemd would use to start a unit."""
    unit = unit.replace("%H", socket.gethostname()).replace("%m", "0123456789abcdef" * 2)
    unit = unit.replace("/var/lib/etcd", str(data))
    environ: dict[str, str] = {}
    for line in unit.strip().splitlines():
        directive, _, value = line.partition("=")
        if directive == "ExecStart":
            # A variable without braces is split into words.
            strings = [environ.get(word.removeprefix("$"), word) for word in value.split()]
            return " ".join(strings[1:]).split(), environ
        lines = [value] if directive == "Environment" else DEBIAN_DEFAULTS.splitlines()
        for assignment in shlex.split("\n".join(lines), comments=True):
            name, _, text = assignment.partition("=")
            environ[name] = text
    raise AssertionError("no ExecStart")


@pytest.mark.parametrize("unit", [DEBIAN_UNIT, *only_long([ETCDS_UNIT])])
def test_node_starts_from_etcd_unit_and_notifies_systemd(unit, tmp_path):
    (tmp_path / "etcd.conf.yml").write_text(SAMPLE)
    arguments, environ = started_by(unit, tmp_path / "lib")
    before, ports = isolate_network()
    manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    with manager, (tmp_path / "log").open("wb") as log:
        manager.bind(str(tmp_path / "notify"))
        manager.settimeout(START_SECONDS)
        environ |= {"NOTIFY_SOCKET": str(tmp_path / "notify")}
        node = subprocess.Popen(
            [*before, *KVSTORE, "serve", *arguments],
            stdout=log,
            stderr=log,
            cwd=tmp_path,
            env=environment() | environ | ports,
        )
        try:
            assert manager.recv(100) == b"READY=1", (tmp_path / "log").read_text()
        finally:
            node.send_signal(signal.SIGTERM)
            assert node.wait(STOP_SECONDS) == 0, (tmp_path / "log").read_text()
    assert (tmp_path / "lib").exists()
