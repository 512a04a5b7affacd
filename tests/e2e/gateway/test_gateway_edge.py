"""A gateway with two workers at the edge, used by Chromium and from behind HAProxy."""

import json
import shutil
import socket
import ssl
from collections.abc import Callable, Iterator
from contextlib import suppress
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Final

import pytest
from playwright.sync_api import sync_playwright

from kvstore import connect
from tests.e2e.chromium import start_chromium
from tests.e2e.cluster import HOST, Cluster, free_ports
from tests.e2e.commands import KVSTORE
from tests.e2e.console.conftest import CHROMIUM
from tests.e2e.processes import Program, wait_for
from tests.support.certificates import Authority

pytestmark = pytest.mark.long

WAIT_SECONDS: Final = 60.0
CLIENT: Final = "127.0.0.7"
FETCH: Final = """async ([url, token]) => {
    const headers = token ? {Authorization: `Bearer ${token}`} : {};
    try {
        const response = await fetch(url, {method: "PUT", headers, credentials: "omit"});
        return [response.status, await response.text()];
    } catch (error) {
        return [0, error.name];
    }
}"""
HAPROXY: Final = """
defaults
  mode tcp
  timeout connect 30s
  timeout client 30s
  timeout server 30s
listen edge
  bind {host}:{front}
  server gateway {host}:{back} {version}
"""

Start = Callable[..., Program]


class EchoHeaders(BaseHTTPRequestHandler):
    """Responds with the request headers."""

    def do_GET(self) -> None:
        body = str(self.headers).encode()
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_PUT(self) -> None:
        self.do_GET()


@pytest.fixture
def site(shared_cluster: Cluster) -> Iterator[str]:
    """Register an instance of ``web`` with a protected and an open route, and return its URL."""
    with ThreadingHTTPServer((HOST, 0), EchoHeaders) as server, connect(shared_cluster.urls) as db:
        Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://{HOST}:{server.server_port}"
        api = {"path": "/api/*", "service": "web", "allow": {"consumers": ["ada"]}}
        documents = {
            "services/web/1": url,
            "gateway/consumers/ada": f"keys: [{{sha256: '{sha256(b'secret').hexdigest()}'}}]",
            "gateway/routes/api": json.dumps(api | {"cors": {"origins": [url]}}),
            "gateway/routes/app": "path: /app/*\nservice: web\nrewrite: {path: /*}",
        }
        for key, value in documents.items():
            db.put(key, value)
        yield url
        for key in documents:
            db.delete(key, force=True)
        server.shutdown()


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    programs: list[Program] = []

    def start(*command: str) -> Program:
        programs.append(Program(command[0], command, tmp_path / f"{len(programs)}.log"))
        programs[-1].start()
        return programs[-1]

    yield start
    for program in programs:
        program.stop()


def gateway_command(cluster: Cluster) -> tuple[str, ...]:
    return (*KVSTORE, "gateway", "--workers=2", f"--endpoints={','.join(cluster.urls)}")


def get(port: int, host: str, tls: ssl.SSLContext | None = None) -> str:
    """Return the response to a request from ``CLIENT``, or an empty string unless it is 200."""
    with suppress(OSError), socket.create_connection((HOST, port), 30, (CLIENT, 0)) as plain:
        with tls.wrap_socket(plain, server_hostname=host) if tls else plain as connection:
            connection.sendall(f"GET /app/ HTTP/1.0\r\nHost: {host}\r\n\r\n".encode())
            response = b"".join(iter(lambda: connection.recv(65536), b"")).decode()
        if response.startswith("HTTP/1.1 200"):
            return response
    return ""


def test_page_on_another_origin_reads_200_and_401(
    shared_cluster: Cluster, site: str, start: Start
) -> None:
    if CHROMIUM is None:
        pytest.skip("needs Debian's package chromium")
    (port,) = free_ports(1)
    start(*gateway_command(shared_cluster), f"--listen-public={HOST}:{port}")
    wait_for("the gateway routes", lambda: get(port, "a.test"), WAIT_SECONDS)
    gateway = f"http://{HOST}:{port}"
    arguments = [f"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE {HOST}, EXCLUDE localhost"]
    with sync_playwright() as playwright:
        browser = start_chromium(playwright, CHROMIUM, arguments)
        page = browser.new_page()
        page.goto(site)
        status, body = page.evaluate(FETCH, [f"{gateway}/api/items", "secret"])
        assert (status, "x-consumer: ada" in body) == (200, True)
        for token in ("wrong", ""):
            status, body = page.evaluate(FETCH, [f"{gateway}/api/items", token])
            assert (status, json.loads(body)["status"]) == (401, 401)
        page.goto(site.replace(HOST, "localhost"))
        assert page.evaluate(FETCH, [f"{gateway}/api/items", "secret"]) == [0, "TypeError"]
        page.goto(f"{gateway}/app?a=1")
        assert page.url == f"{gateway}/app/?a=1"
        browser.close()


@pytest.mark.usefixtures("site")
@pytest.mark.parametrize("version", ["send-proxy", "send-proxy-v2"])
def test_client_address_and_server_name_survive_haproxy(
    shared_cluster: Cluster, start: Start, authority: Authority, tmp_path: Path, version: str
) -> None:
    haproxy = shutil.which("haproxy")
    if haproxy is None:
        pytest.skip("needs Debian's package haproxy")
    front, back = free_ports(2)
    log, config = tmp_path / "access.log", tmp_path / "haproxy.cfg"
    options = [f"--listen-public=https://{HOST}:{back},proxy-protocol", f"--access-log={log}"]
    for host in ("a.test", "b.test"):
        cert, key = authority.pair(host, hosts=[host])
        options += [f"--cert-file={cert}", f"--key-file={key}"]
    start(*gateway_command(shared_cluster), *options, f"--trusted-proxies={HOST}")
    config.write_text(HAPROXY.format(host=HOST, front=front, back=back, version=version))
    start(haproxy, "-db", "-f", str(config))
    tls = ssl.create_default_context(cafile=authority.file)
    wait_for("the first certificate", lambda: get(front, "a.test", tls), WAIT_SECONDS)
    response = wait_for("the second certificate", lambda: get(front, "b.test", tls), WAIT_SECONDS)
    assert f"X-Forwarded-For: {CLIENT}\n" in response
    assert "X-Forwarded-Proto: https\n" in response
    assert not get(back, "a.test", tls)
    fields = f'"client":"{CLIENT}","host":"b.test"'
    wait_for("the access log line", lambda: fields in log.read_text(), WAIT_SECONDS)
