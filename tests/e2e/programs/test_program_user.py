"""``run`` as root, with a program that changes to another user."""

import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.cluster import Cluster
from tests.e2e.commands import KVSTORE, kvstore
from tests.e2e.processes import Program, wait_for

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.long,
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can change its user"),
]

WAIT_SECONDS = 90.0
PROGRAM = """
import os, signal, sys
saved = int(sys.argv[1])
if sys.argv[3] == "workers" and os.fork():
    signal.pause()
os.setgroups([]); os.setgid(54321); os.setresuid(54321, 54321, saved)
open(sys.argv[2], "w").close()
signal.pause()
"""


@pytest.fixture
def folder() -> Iterator[Path]:
    # Other users cannot enter pytest's own folders.
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o777)
        yield Path(name).resolve()


def test_author_is_warned_until_the_named_commands_are_run(cluster: Cluster, folder: Path) -> None:
    def cli(*arguments: str) -> str:
        done = kvstore(*arguments, f"--endpoints={','.join(cluster.urls)}")
        assert done.returncode == 0, done.stderr
        return (done.stdout + done.stderr).decode()

    def status() -> str:
        return cli("rollout", "status", "dns/")

    cli("put", "dns/main", "1")
    programs = []
    # The second program can become root again, as Squid does. The third stays root, as nginx does.
    for name, saved_uid in (("dropped", "54321"), ("regains", "0"), ("workers", "54321")):
        ready = folder / f"{name}.ready"
        command = [
            *(*KVSTORE, "run", f"--endpoints={','.join(cluster.urls)}", "--prefix=dns/"),
            *(f"--dir={folder / name}", f"--instance={name}", "--no-restart", "--splay=0s"),
            *("--min-uptime=0s", f"--ready=test -e {ready}"),
            *("--", sys.executable, "-c", PROGRAM, saved_uid, str(ready), name),
        ]
        programs.append(Program(name, command, folder / f"{name}.log"))
        programs[-1].start()
    try:
        wait_for("all have started", lambda: status().count("applied") == 3, WAIT_SECONDS)
        assert "warning" not in status()
        assert "dropped: only its owner" in cli(
            "policy", "set", "dns/main", "--secret", "--dry-run"
        )

        cli("policy", "set", "dns/keys", "--secret")
        (source := folder / "source").mkdir()
        (source / "keys").write_text("hunter2")
        output = cli("rollout", str(source), "--prefix=dns/", "--steps=100%", "--bake=0s")
        path = folder / "dropped/keys"
        assert "dropped: only its owner can read a secret file, but the program" in output
        assert f"dropped: the program runs as user 54321, and cannot read {path}" in output
        assert "regains: " not in output
        assert "workers: only its owner can read a secret file, but the program's workers" in output
        assert str(folder / "workers") not in status()
        assert path.stat().st_mode & 0o777 == 0o600
        assert f"cannot read {path}" in programs[0].output()

        assert "info: Some programs have no permission" in cli("doctor")

        fix = status().partition("run: ")[2].partition(")")[0]
        assert fix == f"chgrp 54321 {path} && chmod 640 {path}"
        subprocess.run(["sh", "-c", fix], check=True)
        wait_for("the warning has ended", lambda: "cannot read" not in status(), WAIT_SECONDS)
        (source / "keys").write_text("hunter3")
        assert "chgrp" not in cli("apply", str(source), "--prefix=dns/", "--yes", "--wait")
        assert (path.stat().st_mode & 0o777, path.stat().st_gid) == (0o640, 54321)
    finally:
        for program in programs:
            program.send_signal(signal.SIGTERM)
            program.process.wait(WAIT_SECONDS)
