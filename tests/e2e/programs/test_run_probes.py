"""The probes of ``kvstore run``, and its starts after a kill, with real processes."""

import contextlib
import os
import signal
import socket
import sys
from collections.abc import Iterator
from http.client import HTTPConnection
from pathlib import Path

import pytest

from kvstore.client import Store, connect
from kvstore.tools.programs.probes import CONNECTIONS_MAX, serve_probes
from tests.e2e.cluster import HOST, Cluster, free_ports
from tests.e2e.commands import Foreground
from tests.e2e.processes import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.long]

WAIT_SECONDS = 60.0
RECIPE = Path(__file__).parents[3] / "deploy/services/kubernetes-run.yaml"
SERVER = """
import http.server, os, signal, socket, sys, time
if os.environ["MODE"] == "huge":
    os.kill(os.getppid(), signal.SIGKILL)
    sys.exit()
while os.path.exists("slow"):
    time.sleep(0.05)
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if not os.path.exists("mute"):
            self.send_response_only(503 if os.path.exists("sick") else 200)
            self.end_headers()
open("pid", "w").write(str(os.getpid()))
host = os.environ.get("LISTEN", "127.0.0.1")
http.server.HTTPServer.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
http.server.HTTPServer((host, int(sys.argv[1])), Handler).serve_forever()
"""


def status_of(port: int, path: str) -> int:
    with contextlib.closing(HTTPConnection(HOST, port, timeout=WAIT_SECONDS)) as connection:
        try:
            connection.request("GET", path)
            with connection.getresponse() as response:
                return response.status
        except ConnectionError:
            return 0


class Pod:
    """The ports and the volume of a container that can be restarted."""

    def __init__(self, urls: list[str], folder: Path) -> None:
        self.urls, self.folder = urls, folder
        self.port, self.probe_port = free_ports(2)

    @contextlib.contextmanager
    def running(self, *options: str) -> Iterator[Foreground]:
        arguments = (
            *("run", "--prefix=web/", "--cache=cache", "--min-uptime=0s"),
            *(f"--ready=http://{HOST}:{self.port}/", f"--listen-probes={HOST}:{self.probe_port}"),
            *options,
            *("--", sys.executable, "-c", SERVER, str(self.port)),
        )
        environ = {"KVSTORE_ENDPOINTS": ",".join(self.urls)}
        program = Foreground(arguments, self.folder / "output", cwd=self.folder, environ=environ)
        try:
            yield program
        finally:
            if program.is_running:
                os.kill(program.pid, signal.SIGKILL)
            program.wait_end()
            with contextlib.suppress(OSError):
                pid = int((self.folder / "pid").read_text())
                (self.folder / "pid").unlink()
                os.kill(pid, signal.SIGKILL)

    def await_probes(self, ready: int, live: int) -> None:
        def match() -> bool:
            return [status_of(self.probe_port, path) for path in ("/readyz", "/livez")] == [
                ready,
                live,
            ]

        wait_for(f"the probes return {ready} and {live}", match, WAIT_SECONDS)


@pytest.fixture
def db(cluster: Cluster) -> Iterator[Store]:
    with connect(cluster.urls) as store:
        store.put("web/mode", "good")
        yield store


def test_probes_follow_the_program(cluster: Cluster, db: Store, tmp_path: Path) -> None:
    pod = Pod(list(cluster.urls), tmp_path)
    (tmp_path / "slow").touch()
    with pod.running("--min-drain=1h"):
        for fault, live in (("slow", 200), ("sick", 200), ("mute", 503)):
            (tmp_path / fault).touch()
            pod.await_probes(503, live)
            (tmp_path / fault).unlink()
            pod.await_probes(200, 200)
        wait_for("the values are cached", (tmp_path / "cache").exists, WAIT_SECONDS)
        # The program still serves while its pod is taken out of the Service.
        db.put("web/mode", "better")
        pod.await_probes(503, 200)
        assert status_of(pod.port, "/") == 200


def test_pod_is_ready_from_its_cache_after_kills_and_in_an_outage(
    cluster: Cluster, db: Store, tmp_path: Path
) -> None:
    pod = Pod(list(cluster.urls), tmp_path)
    service = ("--service=web", f"--address={HOST}:{pod.port}")
    with pod.running(*service):
        wait_for("the values are cached", (tmp_path / "cache").exists, WAIT_SECONDS)
    db.put("web/mode", "huge")
    for _ in range(2):
        with pod.running(*service) as program:
            assert program.wait_end() == -signal.SIGKILL
    with pod.running(*service):
        pod.await_probes(200, 200)
        assert "was killed during 2 starts" in (tmp_path / "output").read_text()
    pod.urls = [f"http://{HOST}:{free_ports(1)[0]}"]
    with pod.running(*service):
        pod.await_probes(200, 200)


@pytest.mark.parametrize("pod_ip", ["127.0.0.2", "::1"])
def test_recipe_notices_a_program_that_listens_only_on_localhost(
    cluster: Cluster, db: Store, tmp_path: Path, pod_ip: str
) -> None:
    family = socket.AF_INET6 if ":" in pod_ip else socket.AF_INET
    try:
        socket.create_server((pod_ip, 0), family=family).close()
    except OSError:
        pytest.skip(f"this machine lacks the address {pod_ip}")
    pod = Pod(list(cluster.urls), tmp_path)
    (ready,) = (word for word in RECIPE.read_text().split() if word.startswith("--ready="))
    ready = ready.replace("$(POD_IP)", pod_ip).replace("8080", str(pod.port))
    layer = f"hosts/{pod_ip}/"
    with pod.running(ready, f"--prefix={layer}", f"--optional={layer}", "--ready-timeout=0.1s"):
        wait_for("the program listens", lambda: status_of(pod.port, "/") == 200, WAIT_SECONDS)
        pod.await_probes(503, 503)
    db.put(f"{layer}listen", pod_ip)
    with pod.running(ready, f"--prefix={layer}"):
        pod.await_probes(200, 200)


def test_idle_connections_do_not_fail_a_probe() -> None:
    (port,) = free_ports(1)
    with serve_probes(f"{HOST}:{port}"), contextlib.ExitStack() as stack:
        for _ in range(CONNECTIONS_MAX):
            stack.enter_context(socket.create_connection((HOST, port)))
        assert status_of(port, "/livez") == 200
        assert status_of(port, "/healthz") == 404
