"""``kvstore run``, ``kvstore render`` and forked settings with real processes."""

import contextlib
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from http.client import HTTPException
from pathlib import Path

import pytest

import kvstore.types as t
from bench.proxies import NGINX
from kvstore.client import KvError, Store, connect
from kvstore.client.transport import json_codec
from tests.e2e.cluster import HOST, Cluster, free_ports
from tests.e2e.commands import KVSTORE, Foreground, kvstore
from tests.e2e.nginx import NEEDS_NGINX
from tests.e2e.processes import Program, read_url, start_all, wait_for
from tests.support.tools import needs

pytestmark = [pytest.mark.e2e, pytest.mark.long]

WAIT_SECONDS = 60.0
Start = Callable[..., Foreground]

FORKING = """
import os, sys, threading, kvstore
changed = threading.Event()
db = kvstore.connect(sys.argv[1])
db.put("app/", "")
with db.settings(dict[str, int], "app/", instance="a", on_change=lambda _: changed.set()):
    if child := os.fork():
        os.waitpid(child, 0)
        sys.exit()
    print("forked", flush=True)
    changed.wait(60) and print("changed in the child", flush=True)
"""

SERVER = """
import http.server, os, signal, sys, kvstore
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200); self.end_headers(); self.wfile.write(os.environ["MODE"].encode())
def stop(*_):
    print("stopping with", len(kvstore.connect().instances("web")), "registered", flush=True)
    os._exit(0)
signal.signal(signal.SIGTERM, stop)
http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""
SIGNAL_AT_FIRST_REPORT = """
import os, signal, sys, threading
from kvstore.cli.main import main
from kvstore.client.settings.config_reporter import ReportSender
begin, send, sent = ReportSender.__init__, ReportSender._send, threading.Event()
async def send_and_tell(self):
    seconds = await send(self)
    sent.set()
    return seconds
def begin_and_signal(*arguments):
    begin(*arguments)
    sent.wait()
    print("reported", flush=True)
    os.kill(os.getpid(), signal.SIGTERM)
ReportSender.__init__, ReportSender._send = begin_and_signal, send_and_tell
sys.exit(main())
"""
UNSHARE = ["unshare", "--map-root-user", "--pid", "--fork", "--kill-child"]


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

    # The sleep outlives its shell unless it is stopped too, also when the shell fails.
    script = 'sleep 300 & echo "$MODE $!" >> started; [ "$MODE" = bad ] && exit 3; wait'
    first = db.put("app/mode", "one")
    run = start("run", "--prefix=app/", "--splay=0", "--min-uptime=2s", "sh", "-c", script)
    assert verdict(db, first) == ""
    assert "exited with code 3" in verdict(db, db.put("app/mode", "bad"))
    cluster.leader().kill()
    cluster.leader()
    assert verdict(db, db.put("app/mode", "two")) == ""
    states = [(mode, is_running(pid)) for mode, pid in started()]
    assert states == [("one", False), ("bad", False), ("one", False), ("two", True)]
    assert run.end(signal.SIGTERM) == 128 + signal.SIGTERM
    assert not is_running(started()[-1][1])


def test_run_signals_a_command_that_rereads_its_variables(db: Store, start: Start) -> None:
    script = """
        trap '. ./app.env; echo "now $MODE"' HUP
        trap 'exit 7' TERM
        . ./app.env; echo "first $MODE"; while :; do sleep 0.05; done
    """
    db.put("app/mode", "one")
    options = ("--splay=0", "--signal=HUP", "--file=app.env", "--format=env")
    run = start("run", "--prefix=app/", *options, "sh", "-c", script)
    run.wait_output("first one")
    db.put("app/mode", "it's $(two)")
    run.wait_output("now it's $(two)")
    assert run.end(signal.SIGTERM) == 7


def body_at(address: str) -> bytes | None:
    with contextlib.suppress(OSError, HTTPException):
        return read_url(f"http://{address}")
    return None


def test_service_is_registered_only_while_ready_and_starts_without_the_store(
    cluster: Cluster, db: Store, start: Start
) -> None:
    port = free_ports(1)[0]
    address = f"{HOST}:{port}"
    arguments = (
        *("run", "--prefix=app/", "--splay=0", "--min-uptime=0", "--cache=cache", "--service=web"),
        *(f"--address=0.0.0.0:{port}", "--tag=a", "--", sys.executable, "-c", SERVER, str(port)),
    )

    def registered() -> list[tuple[str, list[str]]]:
        with contextlib.suppress(KvError):
            return [(each.address, each.tags) for each in db.instances("web")]
        return []

    first = db.put("app/mode", "one")
    run = start(*arguments)
    assert (verdict(db, first), registered()) == ("", [(address, ["a"])])
    with db.watch("services/web/", after=db.put("unrelated", "")) as changes:
        assert verdict(db, db.put("app/mode", "two")) == ""
        items = [next(changes).item for _ in range(3)]
    assert [item and item.json().get("draining", False) for item in items] == [True, None, False]
    assert (body_at(address), run.stop(), registered()) == (b"two", 0, [])
    assert run.output().count("stopping with 0 registered") == 2

    for member in cluster.members:
        member.kill()
    start(*arguments)
    wait_for("the cached value is served", lambda: body_at(address) == b"two", WAIT_SECONDS)
    start_all(cluster.members)
    assert wait_for("the instance is registered", registered, WAIT_SECONDS) == [(address, ["a"])]


def test_manual_drain_outlasts_a_restart_and_a_rejected_change(
    cluster: Cluster, db: Store, start: Start
) -> None:
    drain = (f"--endpoints={cluster.urls[0]}", "service", "drain", "web", "a")
    script = 'test "$MODE" != bad && exec sleep 600'
    first = db.put("app/mode", "one")
    start(
        *("run", "--prefix=app/", "--min-uptime=0", '--ready=test "$MODE" != bad', "--instance=a"),
        *("--service=web", f"--address={HOST}:1", "sh", "-c", script),
    )
    assert verdict(db, first) == ""

    def statuses() -> list[str]:
        return [each.status for each in db.instances("web")]

    kvstore(*drain)
    assert (verdict(db, db.put("app/mode", "two")), statuses()) == ("", ["draining"])
    assert "exited with code 1" in verdict(db, db.put("app/mode", "bad"))
    assert (verdict(db, db.put("app/mode", "three")), statuses()) == ("", ["draining"])
    kvstore(*drain, "--undo")
    assert verdict(db, db.put("app/mode", "four")) == ""
    assert [each.draining for each in db.instances("web")] == [False]


def children_of(pid: int) -> list[str]:
    command = ["ps", "-o", "pid=", "--ppid", str(pid)]
    return subprocess.run(command, capture_output=True, text=True).stdout.split()


@needs("ps")
@pytest.mark.parametrize("has_store", [True, False])
def test_run_as_the_first_process_reaps_orphans_and_obeys_sigterm(
    shared_cluster: Cluster, tmp_path: Path, has_store: bool
) -> None:
    if subprocess.run(["env", *UNSHARE, "true"], capture_output=True).returncode:
        pytest.skip("cannot create a PID namespace")
    url = shared_cluster.urls[0] if has_store else f"http://{HOST}:{free_ports(1)[0]}"
    options = [f"--endpoints={url}", "--command-timeout=1s", "--prefix=first-process/"]
    options.append("--optional=first-process/")
    server = "trap 'echo stopped; exit' TERM; echo started; while :; do sleep 0.05; done"
    script = f'(true &); (true &); sh -c "{server}" & wait'
    command = [*UNSHARE, *KVSTORE, "run", "--no-report", *options, "sh", "-c", script]
    program = Program("unshare", command, tmp_path / "log")
    program.start()
    try:
        program.wait_output("started" if has_store else "waiting")
        (pid,) = map(int, children_of(program.pid))
        (run,) = map(int, children_of(pid))
        wait_for("no orphan remains", lambda: len(children_of(run)) == has_store, WAIT_SECONDS)
        os.kill(pid, signal.SIGTERM)
        assert program.wait_end() == 128 + signal.SIGTERM
        assert ("stopped" in program.output()) == has_store
    finally:
        program.discard()


@needs("curl")
@NEEDS_NGINX
def test_render_verifies_retries_and_follows_services_with_nginx(
    cluster: Cluster, db: Store, start: Start, tmp_path: Path
) -> None:
    def wait_serves(text: bytes) -> None:
        wait_for(f"nginx serves {text!r}", lambda: body_at(address) == text, WAIT_SECONDS)

    port, other = free_ports(2)
    address, file = f"{HOST}:{port}", tmp_path / "nginx.conf"
    server = (
        f'server {{ listen {address}; listen {HOST}:{{{{ key("port") }}}};'
        ' location /checksum { return 200 "{{ checksum }}"; } location / { return 200'
        ' "{% for each in service("web") %}{{ each.address }}{% endfor %}"; } }'
    )
    (tmp_path / "t.j2").write_text(NGINX.format(directory=tmp_path, servers=server))
    db.put("services/web/1", "w:1")
    first = db.put("app/port", str(other))
    arguments = ("render", str(tmp_path / "t.j2"), str(file), "--prefix=app/")
    assert kvstore(*arguments, "--once", f"--endpoints={cluster.urls[0]}").returncode == 0
    verify = f'test "$(curl -s --noproxy "*" {address}/checksum)" = "$KVSTORE_CHECKSUM"'
    start(*arguments, f"--reload=nginx -e stderr -c {file} -s reload", f"--verify={verify}")
    assert verdict(db, first) == ""
    assert "nginx.pid" in verdict(db, db.put("services/web/1", "w:2"))
    nginx = Program("nginx", ["nginx", "-e", "stderr", "-c", str(file)], tmp_path / "nginx.log")
    nginx.start()
    try:
        wait_serves(b"w:2")
        with socket.create_server((HOST, 0)) as taken:
            revision = db.put("app/port", str(taken.getsockname()[1]))
            assert "the verify command exited with code 1" in verdict(db, revision)
            db.put("services/web/1", "w:3")
            wait_serves(b"w:3")
    finally:
        nginx.stop()


def test_render_follows_services_after_a_restart_with_a_missing_key(
    cluster: Cluster, db: Store, start: Start, tmp_path: Path
) -> None:
    file, record = tmp_path / "out", tmp_path / ".out.kvstore-accepted"
    template = '{{ key("mode") }}{% for each in service("web") %} {{ each.address }}{% endfor %}'
    (tmp_path / "t.j2").write_text(template)
    arguments = ("render", str(tmp_path / "t.j2"), str(file), "--prefix=app/")
    once = (*arguments, "--once", f"--endpoints={cluster.urls[0]}")
    db.put("services/web/1", "w:1")
    revision = db.put("app/mode", "one")
    assert (kvstore(*once).returncode, record.exists()) == (0, False)
    first = start(*arguments)
    assert verdict(db, revision) == ""
    first.stop()
    assert record.stat().st_mode & 0o777 == 0o600
    db.put("app/mode", "two")
    assert kvstore(*once).returncode == 0

    db.delete("app/mode")
    second = start(*arguments)
    assert "key 'mode' does not exist" in verdict(db, db.put("services/web/1", "w:2"))
    wait_for("the service is updated", lambda: file.read_text() == "two w:2", WAIT_SECONDS)
    second.stop()

    (tmp_path / "t.j2").write_text("no services")
    assert (kvstore(*once).returncode, record.exists()) == (0, False)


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


@pytest.mark.parametrize(
    ("command", "code"), [("run -- sleep 600", 143), ("render --format=json out.json", 0)]
)
def test_sigterm_right_after_the_first_report_removes_it(
    cluster: Cluster, db: Store, tmp_path: Path, command: str, code: int
) -> None:
    db.put("app/mode", "a")
    name, *arguments = command.split()
    options = [f"--endpoints={cluster.urls[0]}", name, "--prefix=app/", *arguments]
    result = subprocess.run(
        [sys.executable, "-c", SIGNAL_AT_FIRST_REPORT, *options],
        cwd=tmp_path,
        capture_output=True,
        timeout=WAIT_SECONDS,
    )
    assert (result.returncode, result.stdout) == (code, b"reported\n"), result.stderr
    with cluster.client() as client:
        assert client.call(t.calls.ROLLOUT_STATUS, t.RolloutStatusRequest(b"app/")).instances == []


def test_new_run_replaces_the_program_of_a_killed_one(db: Store, start: Start) -> None:
    (port,) = free_ports(1)
    arguments = ("run", "--prefix=app/", "--", sys.executable, "-c", SERVER, str(port))

    def serves(mode: bytes) -> bool:
        with contextlib.suppress(OSError, HTTPException):
            return read_url(f"http://{HOST}:{port}/", 5) == mode
        return False

    db.put("app/mode", "old")
    first = start(*arguments)
    wait_for("the program serves", lambda: serves(b"old"), WAIT_SECONDS)
    first.process.kill()
    first.process.wait()
    assert serves(b"old")
    db.put("app/mode", "new")
    second = start(*arguments)
    wait_for("the new program serves", lambda: serves(b"new"), WAIT_SECONDS)
    assert "the program of a 'kvstore run' that was killed" in second.output()
