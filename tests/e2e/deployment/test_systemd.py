"""The shipped units under the real service manager."""

import os
import re
import shutil
import signal
import sys
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import pytest

from kvstore import connect
from tests.e2e.deployment.systemd import (
    SYSTEMD,
    UNITS,
    install,
    run_script,
    show,
    systemctl,
    user_manager,
)
from tests.e2e.pods import in_namespaces
from tests.e2e.processes import READY_SECONDS, read_url, wait_for
from tests.support.chart import DEPLOY

pytestmark = [pytest.mark.long, pytest.mark.skipif(not SYSTEMD.exists(), reason="needs systemd")]

STORE: Final = "http://127.0.0.1:2379"
START_SECONDS: Final = 20
"""The start timeout, in place of systemd's 90 seconds."""


def install_units(directory: Path) -> None:
    """Install all units, and as ``run@`` the container guide's variant of the recipe."""
    for unit in (DEPLOY / "systemd").glob("*.service"):
        install(unit.name, unit.read_text())
    Path("/etc/default/kvstore-agent").write_text(f"KVSTORE_ENDPOINTS={STORE}\n")
    Path("/etc/default/kvstore-gateway").write_text("GATEWAY_OPTIONS=--workers=2\n")
    Path("/etc/web/kvstore").mkdir(parents=True)
    Path("/etc/web/kvstore/client.yaml").write_text(f"endpoints: [{STORE}]\n")
    (directory / "healthz").touch()
    # This server leaves SIGTERM at its default action.
    server = f"{sys.executable} -m http.server --directory {directory}"
    recipe = (DEPLOY / "services/web@.service").read_text().replace("/opt/web/bin/server", server)
    install("web@.service", recipe)
    guide = (DEPLOY.parent / "docs/guides/containers.md").read_text()
    run = guide.partition("```ini\n")[2].partition("```")[0]
    run = run.replace("-- /opt/web/bin/server", f"--min-uptime=0s -- {server}")
    recipe = re.sub(r"ExecStart=.*\\\n.*\n", lambda _: run, recipe)
    install("run@.service", f"{recipe}[Service]\nTimeoutStartSec={START_SECONDS}\n")


def config_url() -> str:
    return (DEPLOY / "services/web@.service").read_text().partition("CONFIG_URL=")[2].split()[0]


def responds(port: int, path: str) -> bool:
    with suppress(OSError):
        read_url(f"http://127.0.0.1:{port}{path}")
        return True
    return False


def stop_cleanly(*units: str) -> None:
    systemctl("stop", *units)
    states = {unit: show(unit, "ActiveState", "Result") for unit in units}
    assert states == {unit: ["inactive", "success"] for unit in units}


def wait_active(unit: str, restarts: int) -> None:
    expected = ["active", str(restarts)]
    wait_for(
        f"{unit} is active after {restarts} restarts",
        lambda: show(unit, "ActiveState", "NRestarts") == expected,
        READY_SECONDS,
        interval=0.2,
    )


@in_namespaces
def test_units_start_stop_cleanly_and_outlast_an_outage(tmp_path: Path) -> None:
    others = "kvstore-gateway", "kvstore-agent", "kvstore-backup"
    instances = "run@8001", "web@8002"
    with user_manager(), connect(STORE) as db:
        install_units(tmp_path)
        systemctl("start", "kvstore")
        db.put("config/web/mode", "a")
        db.put("service-definitions/web", '{"layers": ["config/web/"]}')
        systemctl("start", *instances)
        assert len(db.instances("web")) == 2
        # The recipe has started the agent.
        assert read_url(config_url()) == b'{"mode":"a"}\n'
        systemctl("start", *others)
        for port, path in ((8080, "/web/healthz"), (8500, "/v1/agent/self"), (9379, "/metrics")):
            wait_for(f"port {port} responds", partial(responds, port, path), READY_SECONDS)
        (config,) = Path("/var/lib/home").rglob("web/8001/config.json")
        assert config.read_bytes() == b'{"mode":"a"}\n'
        wait_for("the values are cached", config.with_name("cache").exists, READY_SECONDS)
        shutil.copytree(config.parent, config.parent.with_name("8003"))

        (main,) = show("web@8002", "MainPID")
        os.kill(int(Path(f"/proc/{main}/task/{main}/children").read_text()), signal.SIGTERM)
        wait_active("web@8002", restarts=1)
        stop_cleanly(*instances, *others)
        assert db.instances("web") == []
        stop_cleanly("kvstore")

        systemctl("start", "--no-block", "run@8001", "run@8003")
        time.sleep(START_SECONDS + 2)
        assert responds(8001, "/healthz")
        state, status = show("run@8001", "SubState", "StatusText")
        assert (state, status) == ("start", "not registered yet: the store is unavailable")
        assert read_url(config_url()) == b'{"mode":"a"}\n'
        stop_cleanly("run@8003")
        systemctl("start", "kvstore")
        wait_active("run@8001", restarts=0)
        assert show("run@8001", "StatusText") == [""]
        assert len(db.instances("web")) == 1
        stop_cleanly("run@8001", "kvstore", "kvstore-agent")


def dry_run(drop_in: str, *arguments: str) -> tuple[int, str]:
    """Replace the member's drop-in, and return the exit code and output of the dry run."""
    (UNITS / "kvstore.service.d").mkdir(exist_ok=True)
    (UNITS / "kvstore.service.d/override.conf").write_text(f"[Service]\n{drop_in}")
    done = run_script(DEPLOY / "systemd/dry-run.sh", *arguments)
    assert os.listdir("/run/systemd/system") == []
    return done.returncode, done.stdout + done.stderr


@in_namespaces
def test_dry_run_uses_the_installed_unit_and_leaves_the_member_alone(tmp_path: Path) -> None:
    with user_manager():
        unit = (DEPLOY / "systemd/kvstore.service").read_text()
        install("kvstore.service", f"{unit}[Service]\nRuntimeDirectory=%N\n")
        audit_log = "Environment=KVSTORE_AUDIT_LOG=/var/lib/audit.log"
        code, output = dry_run(audit_log)
        assert code == 1, output
        assert "--audit-log: cannot write" in output
        without_header = UNITS / "kvstore.service.d/paths.conf"
        without_header.write_text("ReadWritePaths=/var/lib\n")
        assert dry_run(audit_log)[0] == 1
        without_header.unlink()
        code, output = dry_run("Environment=KVSTORE_DATA_DIR=/var/lib/missing")
        assert code == 0, output
        assert "cannot create /var/lib/missing" in output
        assert dry_run(f"{audit_log}\nReadWritePaths=/var/lib")[0] == 0

        systemctl("start", "kvstore")
        running = show("kvstore", "MainPID")
        code, output = dry_run(
            "ExecStartPre=false\nStandardOutput=truncate:/run/member.out\n"
            "[Unit]\nRequires=missing.service\nConditionPathExists=/var/lib"
        )
        assert code == 0, output
        assert not Path("/run/member.out").exists()
        assert "cannot listen" not in output
        program = Path(sys.executable).with_name("kvstore")
        command = f"-{program} \\\n# comment\n  serve --snapshot-count=%N-%%n"
        code, output = dry_run(f"ExecStart=\nExecStart={command}")
        assert code == 2, output
        assert "kvstore-%n" in output
        code, output = dry_run("ExecStart=\nExecStart=/opt/kvstore/bin/kvstore serve", str(program))
        assert code == 0, output
        for drop_in, error in (
            (f"ExecStart=\nExecStart={tmp_path}/wrapper", "does not run 'kvstore serve'"),
            ("User=nobody", "User= has changed"),
            ("EnvironmentFile=/missing", "systemd could not run"),
            ("StandardOutput=append:/missing/%N.log", "cannot open /missing/kvstore.log"),
            ("[Unit]\nAssertPathIsMountPoint=/missing", "Assertion failed"),
            ("[Unit]\nConditionPathIsMountPoint=/missing", "would skip the member's start"),
        ):
            code, output = dry_run(drop_in)
            assert code == 1, output
            assert error in output
        assert show("kvstore", "MainPID") == running
        assert Path("/run/user/0/kvstore").is_dir()
        assert "dry_run" not in systemctl("list-units", "--all")
        # Otherwise, `systemctl reload-or-restart` would not restart the member.
        assert show("kvstore", "CanReload") == ["no"]
