"""A rolling deploy of nginx under load, with the units, roles and HAProxy settings of the guides.

The test has its own network, so it can use their ports. It stands in for systemd: it runs each
unit's ``ExecStart``, and signals only the main process, as ``KillMode=mixed`` does.
"""

from __future__ import annotations

import json
import re
import shlex
import shutil
from base64 import b64decode
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from functools import partial
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any, Final

import pytest

from tests.e2e.commands import Foreground
from tests.e2e.pods import in_namespaces
from tests.e2e.processes import READY_SECONDS, Program, read_url, wait_for
from tests.e2e.test_dns_resolvers import block_with
from tests.e2e.test_init import NAMES, Site, repeating
from tests.support.chart import DEPLOY

GUIDE: Final = (DEPLOY.parent / "docs/operations/deployment.md").read_text("utf-8")
GATEWAY_PORT: Final = 8080
HAPROXY_PORT: Final = 8000
HAPROXY: Final = f"""
global
  maxconn 64
defaults
  mode http
  retries 0
  timeout connect 30s
  timeout client 60s
  timeout server 60s
frontend web
  bind 127.0.0.1:{HAPROXY_PORT}
  default_backend web
"""


def nginx(directory: Path, port: int, name: str, rules: str = "") -> list[str]:
    """Return the command of a server that responds with its name, and exits on SIGTERM."""
    temporary = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    (config := directory / f"nginx-{name}.conf").write_text(
        f"daemon off; master_process off; user root; pid {config}.pid; events {{}}"
        f"http {{ access_log off; {''.join(f'{it}_temp_path {directory};' for it in temporary)}"
        f"server {{ listen {port}; {rules} return 200 {name}; }} }}"
    )
    return ["nginx", "-e", "stderr", "-c", str(config)]


def arguments_of(unit: str, replacements: dict[str, str]) -> list[str]:
    """Return the arguments that a unit passes to kvstore."""
    text = (DEPLOY / unit).read_text().replace("\\\n", "")
    assert "\nKillMode=mixed\n" in text
    (line,) = re.findall(r"(?m)^ExecStart=/opt/kvstore/bin/kvstore (.*)", text)
    for old, new in replacements.items():
        line = line.replace(old, new)
    return shlex.split(line)


def create_client(site: Site, name: str) -> Path:
    """Run the guide's commands that create a role and its client configuration."""
    commands = rf"(?m)^\$ kvstore ((?:role \S+|init client \./prod) {name}\b[^#\n]*)"
    (block,) = (
        each
        for each in GUIDE.split("```")
        if f"init client ./prod {name} " in each and "services/" in each
    )
    for line in re.findall(commands, block):
        site.run(*line.replace("./prod", str(site.directory)).split())
    return site.directory / "clients" / name / "client.yaml"


class Load:
    """Requests through one proxy, counted by response body. POST, so that none is retried."""

    def __init__(self, port: int, host: str = "127.0.0.1") -> None:
        self.bodies: Counter[str] = Counter()
        self._host = host
        self._port = port

    def send(self) -> None:
        with closing(HTTPConnection(self._host, self._port, timeout=READY_SECONDS)) as connection:
            for _ in range(3):
                connection.request("POST", "/web/", b"order")
                response = connection.getresponse()
                body = response.read().decode()
                assert response.status == 200, f"port {self._port}: {body}"
                self.bodies[body] += 1

    def reaches(self, name: str) -> bool:
        with suppress(OSError, HTTPException, AssertionError):
            self.send()
        return self.has_reached(name)

    def has_reached(self, name: str) -> bool:
        return name in self.bodies


def wait_for_all_workers(run: Callable[..., str]) -> None:
    """Wait until every gateway worker knows the instances. A response shows that only for one.

    Args:
        run: Runs ``kvstore`` with the given arguments, and returns its output.
    """

    def read(prefix: str) -> list[dict[str, Any]]:
        return json.loads(run("get", "--prefix", prefix, "--write-out=json")).get("kvs", [])

    def have_applied() -> bool:
        workers = [json.loads(b64decode(each["value"])) for each in read("gateway/members/")]
        return bool(workers) and all(each["revisions"]["services/"] >= revision for each in workers)

    revision = max(int(each["mod_revision"]) for each in read("services/"))
    wait_for("all workers know the instances", have_applied, READY_SECONDS)


def is_gateway_ready() -> bool:
    with suppress(OSError):
        read_url("http://127.0.0.1:9100/readyz")
        return True
    return False


@pytest.mark.long
@pytest.mark.skipif(
    not all(map(shutil.which, ("nginx", "haproxy"))), reason="needs nginx and haproxy"
)
@in_namespaces
def test_rolling_deploy_fails_no_request(tmp_path: Path) -> None:
    with ExitStack() as stack:
        site = Site(tmp_path / "prod", stack)
        site.start(*NAMES)
        (options,) = re.findall(r"(?m)^GATEWAY_OPTIONS=(.*)", GUIDE)
        values = {"%S": str(tmp_path), "$GATEWAY_OPTIONS": f"{options} --workers=2"}
        arguments = arguments_of("systemd/kvstore-gateway.service", values)
        gateway = site.spawn("gateway", create_client(site, "gateway"), *arguments)
        client = create_client(site, "web")
        wait_for("the gateway is ready", is_gateway_ready, READY_SECONDS)

        def start(port: str) -> Foreground:
            program = shlex.join(nginx(tmp_path, int(port), port))
            values = {"/opt/web/bin/server %i": program, "%i": port}
            return site.spawn(f"web-{port}", client, *arguments_of("services/web@.service", values))

        instances = {port: start(port) for port in ("9001", "9002")}
        (config := tmp_path / "haproxy.cfg").write_text(HAPROXY + block_with("resolvers"))
        haproxy = Program(
            "haproxy", ["haproxy", "-db", "-f", str(config)], tmp_path / "haproxy.log"
        )
        stack.callback(haproxy.discard)
        haproxy.start()
        loads = Load(GATEWAY_PORT), Load(HAPROXY_PORT)
        for load in loads:
            for port in instances:
                wait_for(f"{port} gets requests", partial(load.reaches, port), READY_SECONDS)
        wait_for_all_workers(site.run)

        with repeating(loads[0].send), repeating(loads[1].send):
            for old, new in (("9001", "9003"), ("9002", "9004")):
                instances[new] = start(new)
                # The old instance leaves whether or not HAProxy knows the new one yet.
                wait_for(f"{new} gets requests", partial(loads[0].has_reached, new), READY_SECONDS)
                instances[old].stop()
            for load in loads:
                load.bodies.clear()
            wait_for("more requests", lambda: all(it.bodies.total() > 60 for it in loads), 60)
        assert [set(load.bodies) for load in loads] == [{"9003", "9004"}] * 2
        assert "permission" not in gateway.log()
