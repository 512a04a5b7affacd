"""One of each long-running program, and the traffic through the gateway and the agent."""

import json
import re
import subprocess
import sys
import threading
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Final

from kvstore.client import Store, connect
from tests.e2e.agent import ConsulApi
from tests.e2e.aging.years import AGENT_PORT, GATEWAY_PORT
from tests.e2e.commands import KVSTORE
from tests.e2e.drills.site import Site
from tests.e2e.maintenance import service
from tests.e2e.processes import READY_SECONDS, Program, wait_for

PREFIX: Final = "config/fleet/"
BACKEND: Final = "127.0.0.1:8000"
IDLE_AGENT_PORT: Final = 8501
"""This agent has no callers, but must also find each new member."""
SERVICES: Final = ("web", "worker", "legacy")
"""Registered by the Python client, by ``service register``, and through the agent."""


class _Backend(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Log nothing."""


class Fleet:
    """Programs that share a copy of the folder ``prod/clients/fleet``, as on another machine."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._directory = site.directory / "fleet"
        self._directory.mkdir()
        self.programs: list[Program] = []
        self._agent = ConsulApi(AGENT_PORT)
        self._registrations: dict[str, int] = {}
        """The revision at which each instance's key was created."""
        self._steps = 0

    def start(self) -> None:
        """Start every program, for the only time."""
        self._site.operator.run(
            f"kvstore init client ./prod {name} --role=root" for name in ("fleet", "legacy")
        )
        self.copy_folder()
        server = ThreadingHTTPServer(("127.0.0.1", 8000), _Backend)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        (self._directory / "backups").mkdir()
        self._write_source("start")
        with self._admin() as admin:
            admin.put(f"{PREFIX}step", "start")
        commands = {
            "gateway": f"gateway --workers=1 --listen=127.0.0.1:{GATEWAY_PORT}",
            "agent": f"agent --listen=127.0.0.1:{AGENT_PORT} --advertise=127.0.0.1 --data-dir=a",
            "idle-agent": f"agent --listen=127.0.0.1:{IDLE_AGENT_PORT} --node=idle --data-dir=i "
            "--advertise=127.0.0.1",
            "run": f"run --prefix={PREFIX} --min-uptime=1s -- sh program.sh",
            "render": f"render --prefix={PREFIX} --format=json rendered.json",
            "register": f"service register --name=worker --address={BACKEND}",
            "backup": "backup --to=backups --every=4s --keep=1",
            "apply": f"apply --watch --uncommitted --every=1s --prefix={PREFIX} source.json",
        }
        (self._directory / "program.sh").write_text('echo "$STEP" > variable; exec sleep 1d')
        for name, command in commands.items():
            self._launch(name, *KVSTORE, *command.split())
        self._launch("python", sys.executable, "-u", service.__file__, PREFIX, BACKEND)
        self._program("gateway").wait_output("serving on")
        self._program("agent").wait_output("is listening on")
        token = (self._site.directory / "prod/clients/legacy/token").read_text().strip()
        self._agent = ConsulApi(AGENT_PORT, token)
        self._agent.register(Name="legacy", Address="127.0.0.1", Port=8000)
        self.check("the start", keeps_registrations=False)

    def copy_folder(self) -> None:
        """Copy the operator's folder over the programs' own."""
        source = self._site.directory / "prod/clients/fleet"
        target = self._directory / "client"
        subprocess.run(["rsync", "--checksum", "-r", f"{source}/", target], check=True)

    def call_gateway(self) -> None:
        """Send one request to each service, and fail unless it succeeds."""
        for name in ("web", "legacy"):
            assert (status := _gateway_status(name)) == 200, f"the gateway responds with {status}"

    def call_agent(self) -> None:
        """Send each kind of read once, and fail unless it succeeds."""
        assert self._agent.get(f"kv/{PREFIX}step").json()
        assert self._agent.get(f"config?prefix={PREFIX}&format=json").json()
        assert self._agent.get("health/service/web?passing").json()

    def wait_logged(self, text: str) -> None:
        """Wait until every program has logged a string."""
        for program in self.programs:
            program.wait_output(text)

    def check(self, after: str, *, keeps_registrations: bool = True) -> None:
        """Check that no registration has expired, and that every program sees a change."""
        sys.stdout.write(f"=== checking after {after}\n")
        self._steps += 1
        step = f"step-{self._steps}"
        with self._admin() as admin:
            if keeps_registrations:
                assert _registrations(admin) == self._registrations, "an instance has expired"
            self._wait("all are registered", lambda: len(_registrations(admin)) == len(SERVICES))
            revision = admin.put(f"services/{step}/1", json.dumps({"address": BACKEND}))
            [worker] = (key for key in _registrations(admin) if key.startswith("services/worker/"))
            admin.delete(worker)
            self._write_source(step)
            config_url = f"config?prefix={PREFIX}&format=json"
            conditions: dict[str, Callable[[], bool]] = {
                "apply": lambda: (it := admin.get(f"{PREFIX}step")) is not None and it.text == step,
                "register": lambda: worker in _registrations(admin),
                "gateway": lambda: _gateway_status(step) == 200,
                "agent": lambda: self._agent.get(f"kv/{PREFIX}step?raw").body == step.encode(),
                "agent's URL": lambda: step.encode() in self._agent.get(config_url).body,
                "run": lambda: step in self._read("variable"),
                "render": lambda: step in self._read("rendered.json"),
                "python": lambda: step in self._program("python").output(),
                "backup": lambda: self._backup_revision() >= revision,
            }
            for name, condition in conditions.items():
                self._wait(f"{name} sees {step}", condition)
            self._registrations = _registrations(admin)

    def _wait(self, what: str, condition: Callable[[], bool]) -> None:
        def poll() -> bool:
            assert not (ended := [it.name for it in self.programs if not it.is_running]), ended
            return condition()

        wait_for(what, poll, READY_SECONDS, interval=0.1)

    def _launch(self, name: str, *command: str) -> None:
        prefix = ("env", f"--chdir={self._directory}", "KVSTORE_CONFIG=client/client.yaml")
        self.programs.append(Program(name, (*prefix, *command), self._directory / f"{name}.log"))
        self.programs[-1].start()

    def _program(self, name: str) -> Program:
        return next(each for each in self.programs if each.name == name)

    def _admin(self) -> Store:
        return connect(config=self._site.admin_file, timeout=READY_SECONDS)

    def _write_source(self, step: str) -> None:
        (draft := self._directory / "draft").write_text(json.dumps({"step": step}))
        draft.replace(self._directory / "source.json")

    def _read(self, name: str) -> str:
        path = self._directory / name
        return path.read_text() if path.exists() else ""

    def _backup_revision(self) -> int:
        names = " ".join(path.name for path in self._directory.glob("backups/*.backup"))
        return max(map(int, re.findall(r"-r(\d+)\.backup", names)), default=0)


def _registrations(admin: Store) -> dict[str, int]:
    items = (item for name in SERVICES for item in admin.items(f"services/{name}/"))
    return {item.key: item.created for item in items}


def _gateway_status(name: str) -> int:
    with closing(HTTPConnection("127.0.0.1", GATEWAY_PORT, READY_SECONDS)) as connection:
        connection.request("GET", f"/{name}/")
        return connection.getresponse().status
