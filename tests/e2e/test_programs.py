"""``kvstore run``, ``kvstore render`` and forked settings with real processes."""

from __future__ import annotations

import contextlib
import os
import signal
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import kvstore.types as t
from bench.proxies import NGINX
from kvstore.client import KvError, Store, connect
from kvstore.client.transport import json_codec
from tests.e2e.cluster import HOST, Cluster, free_ports
from tests.e2e.commands import Foreground, kvstore
from tests.e2e.nginx import NEEDS_NGINX
from tests.e2e.processes import Program, read_url, wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.long]

WAIT_SECONDS = 60.0
Start = Callable[..., Foreground]

FORKING = """
import os, sys, threading, kvstore
changed = threading.Event()
db = kvstore.connect(sys.argv[1])
with db.settings(dict[str, int], "app/", instance="a", on_change=lambda _: changed.set()):
    if child := os.fork():
        os.waitpid(child, 0)
        sys.exit()
    print("forked", flush=True)
    changed.wait(60) and print("changed in the child", flush=True)
"""


@pytest.fixture
def db(cluster: Cluster) -> Iterator[Store]:
    with connect(cluster.urls) as store:

        def supports_reports() -> bool:
            with contextlib.suppress(KvError):
                return bool(store.transport.call("/v3/rollout/status", b"{}", safe=True))
            return False

        wait_for("the new cluster enables reports", supports_reports, WAIT_SECONDS)
        yield store


@pytest.fixture
def start(cluster: Cluster, tmp_path: Path) -> Iterator[Start]:
    with contextlib.ExitStack() as stack:

        def start(*arguments: str) -> Foreground:
            environ = {"KVSTORE_ENDPOINTS": ",".join(cluster.urls)}
            program = Foreground(arguments, tmp_path / "output", cwd=tmp_path, environ=environ)
            stack.callback(program.discard)
            return program

        yield start


def verdict(db: Store, revision: int) -> str:
    """Wait until the only instance has reported on a revision, and return its error."""

    def poll() -> list[t.InstanceReport]:
        body = db.transport.call("/v3/rollout/status", b"{}", safe=True)
        reports = json_codec.decode(t.RolloutStatusResponse, body).instances
        return [report for report in reports if report.revision >= revision]

    (report,) = wait_for(f"a report on revision {revision}", poll, WAIT_SECONDS)
    return report.error


def is_running(pid: str) -> bool:
    with contextlib.suppress(OSError):
        return ") Z " not in Path(f"/proc/{pid}/stat").read_text()
    return False


def test_run_restarts_and_recovers_across_a_leader_change(
    cluster: Cluster, db: Store, start: Start, tmp_path: Path
) -> None:
    def started() -> list[list[str]]:
        return [line.split() for line in (tmp_path / "started").read_text().splitlines()]

    # Without exec, the sleep outlives its shell unless it is stopped too.
    script = '[ "$MODE" = bad ] && exit 3; sleep 300 & echo "$MODE $!" >> started; wait'
    first = db.put("app/mode", "one")
    run = start("run", "--prefix=app/", "--splay=0", "--min-uptime=2s", "sh", "-c", script)
    assert verdict(db, first) == ""
    assert "exited with code 3" in verdict(db, db.put("app/mode", "bad"))
    cluster.leader().kill()
    cluster.leader()
    assert verdict(db, db.put("app/mode", "two")) == ""
    states = [(mode, is_running(pid)) for mode, pid in started()]
    assert states == [("one", False), ("one", False), ("two", True)]
    assert run.end(signal.SIGTERM) == 128 + signal.SIGTERM
    assert not is_running(started()[-1][1])


def test_run_signals_a_command_that_rereads_its_variables(db: Store, start: Start) -> None:
    script = """
        trap '. "$KVSTORE_ENV_FILE"; echo "now $MODE"' HUP
        trap 'exit 7' TERM
        echo "first $MODE"; while :; do sleep 0.05; done
    """
    db.put("app/mode", "one")
    run = start("run", "--prefix=app/", "--splay=0", "--signal=HUP", "sh", "-c", script)
    run.wait_output("first one")
    db.put("app/mode", "it's $(two)")
    run.wait_output("now it's $(two)")
    assert run.end(signal.SIGTERM) == 7


@NEEDS_NGINX
def test_render_reloads_nginx(cluster: Cluster, db: Store, start: Start, tmp_path: Path) -> None:
    def serves(text: bytes) -> bool:
        with contextlib.suppress(OSError):
            return read_url(f"http://{address}") == text
        return False

    address, file = f"{HOST}:{free_ports(1)[0]}", tmp_path / "nginx.conf"
    body = '{{ key("text") }}{% for each in service("web") %} {{ each.address }}{% endfor %}'
    server = f'server {{ listen {address}; return {{{{ key("status") }}}} "{body}"; }}'
    (tmp_path / "t.j2").write_text(NGINX.format(directory=tmp_path, servers=server))
    db.put("app/status", "200")
    first = db.put("app/text", "one")
    arguments = ("render", str(tmp_path / "t.j2"), str(file), "--prefix=app/")
    assert kvstore(*arguments, "--once", f"--endpoints={cluster.urls[0]}").returncode == 0
    nginx = Program("nginx", ["nginx", "-e", "stderr", "-c", str(file)], tmp_path / "nginx.log")
    nginx.start()
    try:
        wait_for("nginx serves", lambda: serves(b"one"), WAIT_SECONDS)
        reload = f"--reload=echo >> reloads; nginx -e stderr -c {file} -s reload"
        render = start(*arguments, "--check=nginx -e stderr -t -c {}", reload)
        assert verdict(db, first) == ""
        assert "invalid return code" in verdict(db, db.put("app/status", "fine"))
        assert verdict(db, db.put("app/status", "200")) == ""
        assert verdict(db, db.put("app/text", "two")) == ""
        assert verdict(db, db.put("services/web/1", "w:1")) == ""
        wait_for("nginx has reloaded", lambda: serves(b"two w:1"), WAIT_SECONDS)
        assert (tmp_path / "reloads").read_text() == "\n\n"
        assert render.stop() == 0
    finally:
        nginx.stop()


@pytest.mark.skipif(not hasattr(os, "fork"), reason="requires fork")
def test_settings_follow_the_cluster_in_a_forked_child(
    cluster: Cluster, db: Store, tmp_path: Path
) -> None:
    program = Program("forking", [sys.executable, "-c", FORKING, cluster.urls[0]], tmp_path / "log")
    program.start()
    try:
        program.wait_output("forked")
        db.put("app/rps", "1")
        program.wait_output("changed in the child")
        assert program.wait_end() == 0
    finally:
        program.discard()
