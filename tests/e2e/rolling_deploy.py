"""The servers, clients and load of a rolling deploy that follows the guide."""

import json
import re
import shlex
from base64 import b64decode
from collections import Counter
from collections.abc import Callable
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any, Final

from tests.e2e.init_site import Site
from tests.e2e.processes import READY_SECONDS, wait_for
from tests.support.chart import DEPLOY

GUIDE: Final = (DEPLOY.parent / "docs/operations/deployment.md").read_text("utf-8")
GATEWAY_PORT: Final = 8080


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
    commands = rf"(?m)^\$ kvstore (init client \./prod {name}\b[^#\n]*)"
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
