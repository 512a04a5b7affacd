"""The guide's nginx, HAProxy and Traefik configurations keep weights, headers and WebSockets."""

import json
import shlex
import shutil
import ssl
import sys
import threading
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from kvstore import connect
from kvstore.tools.programs.template import Template
from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.discovery.proxy_site import blocks
from tests.e2e.processes import READY_SECONDS, Program, wait_for
from tests.support.certificates import Authority

pytestmark = pytest.mark.e2e


class Handler(BaseHTTPRequestHandler):
    """Responds with its port and the request's headers. After an upgrade, it echoes a line."""

    protocol_version = "HTTP/1.1"

    def handle(self) -> None:
        # HAProxy resets idle connections.
        with suppress(ConnectionError):
            super().handle()

    def do_GET(self) -> None:
        if self.headers["Upgrade"] and self.headers["Connection"].lower() == "upgrade":
            self.wfile.write(
                b"HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
                b"Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n"  # RFC 6455 §1.3
            )
            self.wfile.write(self.rfile.readline())
            self.close_connection = True
            return
        headers = {name.lower(): value for name, value in self.headers.items()}
        body = json.dumps(headers | {"port": self.connection.getsockname()[1]}).encode()
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))


class Site:
    """Instances, and one proxy on a free port."""

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        self._directory, self._stack = directory, stack
        self.port, self._other_port = free_ports(2)
        self._programs: list[Program] = []

    def serve(self, tls: ssl.SSLContext | None = None) -> int:
        server = self._stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        if tls is not None:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        self._stack.callback(server.shutdown)
        return server.server_port

    def start(self, *command: str) -> Program:
        if shutil.which(command[0]) is None:
            pytest.skip(f"needs {command[0]}")
        name = Path(command[0]).name
        program = Program(name, command, self._directory / f"{name}.log")
        self._stack.callback(program.discard)
        program.start()
        self._programs.append(program)
        return program

    def start_rendered(
        self, proxy: str, instances: list[Mapping[str, object]], ca_file: str = ""
    ) -> None:
        directory = self._directory
        # Before rendering, because an instance's random port may contain the same digits.
        template = blocks(proxy)[0].replace(":8099", f":{self._other_port}")
        (path := directory / "config").write_text(template)
        values = {
            b"services/web/%d" % n: json.dumps(each).encode() for n, each in enumerate(instances)
        }
        keys = {b"port": b"127.0.0.1:%d" % self.port}
        if ca_file:
            keys[b"tls/ca-file"] = ca_file.encode()
        text = Template(path).render(keys, values).decode()
        if proxy == "HAProxy":
            path.write_text(text.replace("bind :", "bind "))
            self.start("haproxy", "-db", "-f", str(path))
            return
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        paths = "".join(f"{kind}_temp_path {directory};" for kind in kinds)
        own = f"daemon off; master_process off; pid {path}.pid;"
        path.write_text(own + text.replace("http {", f"http {{ access_log off; {paths}"))
        self.start("nginx", "-e", "stderr", "-c", str(path))

    def start_traefik(self, cluster: Cluster) -> None:
        retry, command = blocks("Traefik")
        (path := self._directory / "retry.yaml").write_text(retry)
        agent = f"127.0.0.1:{self._other_port}"
        command = command.replace("\\\n", "").replace("retry.yaml", str(path))
        command = command.replace("=:80", f"=127.0.0.1:{self.port}").replace("$TOKEN", "")
        offline = "--global.checkNewVersion=false --global.sendAnonymousUsage=false"
        self.start(*shlex.split(f"{command.replace('localhost:8500', agent)} {offline}"))
        self.start(
            *(sys.executable, "-m", "kvstore", f"--endpoints={cluster.urls[0]}", "agent"),
            f"--listen={agent}",
        )

    def wait_serving(self) -> None:
        def poll() -> dict[str, Any]:
            for each in self._programs:
                assert each.is_running, f"{each.name} exited:\n{each.log()}"
            return self.get()

        wait_for("the proxy serves requests", poll, READY_SECONDS)

    def connect(self) -> closing[HTTPConnection]:
        return closing(HTTPConnection("127.0.0.1", self.port, timeout=READY_SECONDS))

    def get(self) -> dict[str, Any]:
        """Return what an instance received, or nothing if none responded."""
        with self.connect() as connection, suppress(OSError, HTTPException, ValueError):
            connection.request("GET", "/", headers={"Host": "web:8000"})
            return dict(json.loads(connection.getresponse().read()))
        return {}


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(tmp_path, stack)


@pytest.mark.long
@pytest.mark.parametrize("proxy", ["nginx", "HAProxy", "Traefik"])
def test_proxy_keeps_weights_headers_and_websockets(
    site: Site, proxy: str, request: pytest.FixtureRequest
) -> None:
    light, heavy = site.serve(), site.serve()
    instances: list[Mapping[str, object]] = [
        {
            "address": address,
            "weight": weight,
            "tags": [f"traefik.http.services.web.loadbalancer.server.weight={weight}"],
        }
        for address, weight in ((f"127.0.0.1:{light}", 500), (f"http://127.0.0.1:{heavy}/", 2000))
    ]
    if proxy == "Traefik":
        cluster = request.getfixturevalue("new_cluster")(size=1)
        with connect(cluster.urls) as db:
            for number, each in enumerate(instances):
                db.put(f"services/web/{number}", json.dumps(each))
        site.start_traefik(cluster)
    else:
        site.start_rendered(proxy, instances)
    site.wait_serving()

    received = [site.get() for _ in range(100)]
    assert Counter(each["port"] for each in received)[heavy] == pytest.approx(80, abs=3)
    assert (received[0]["host"], received[0]["x-forwarded-for"]) == ("web:8000", "127.0.0.1")
    with site.connect() as connection:
        upgrade = {"Host": "web", "Connection": "Upgrade", "Upgrade": "websocket"}
        key = {"Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==", "Sec-WebSocket-Version": "13"}
        connection.request("GET", "/", headers=upgrade | key)
        with connection.sock.makefile("rwb") as stream:
            assert b" 101 " in stream.readline()
            while stream.readline().strip():
                pass
            stream.write(b"hello\n")
            stream.flush()
            assert stream.readline() == b"hello\n"


def tls_as(authority: Authority, host: str) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.pair(host, hosts=[host]))
    return context


@pytest.mark.parametrize(("host", "is_trusted"), [("web", False), ("other", True)])
@pytest.mark.parametrize("proxy", ["nginx", "HAProxy"])
def test_wrong_certificate_gets_no_request(
    site: Site, tmp_path: Path, proxy: str, host: str, is_trusted: bool
) -> None:
    authority = Authority(tmp_path)
    address = f"https://127.0.0.1:{site.serve(tls_as(authority, host))}"
    site.start_rendered(proxy, [{"address": address}], authority.file if is_trusted else "")

    def status() -> int:
        with site.connect() as connection, suppress(OSError):
            connection.request("GET", "/")
            return connection.getresponse().status
        return 0

    assert wait_for("the proxy responds", status, READY_SECONDS) in (502, 503)


@pytest.mark.parametrize("is_mixed", [False, True])
@pytest.mark.parametrize("proxy", ["nginx", "HAProxy"])
def test_instances_with_tls_fail_no_request(
    site: Site, tmp_path: Path, proxy: str, is_mixed: bool
) -> None:
    authority = Authority(tmp_path)
    ports = {"https": site.serve(tls_as(authority, "web"))} | (
        {"http": site.serve()} if is_mixed else {}
    )
    instances: list[Mapping[str, object]] = [
        {"address": f"{k}://127.0.0.1:{v}"} for k, v in ports.items()
    ]
    site.start_rendered(proxy, instances, authority.file)
    site.wait_serving()
    expected = {ports["http"]} if is_mixed and proxy == "nginx" else set(ports.values())
    assert {site.get()["port"] for _ in range(10)} == expected
