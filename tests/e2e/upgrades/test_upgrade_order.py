"""Members, gateways, agents and ``run`` upgrade from the last release and back, in any order."""

import json
import signal
import sys
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from random import Random
from threading import Event, Lock, Thread
from typing import Any, Final
from urllib.request import Request, urlopen

import pytest

from kvstore import connect
from tests.e2e.cluster import free_ports
from tests.e2e.processes import Member, Program, read_url, wait_for
from tests.e2e.recorder import check_everywhere
from tests.e2e.versions import START_SECONDS, Versions

pytestmark = [pytest.mark.e2e, pytest.mark.long]

PAUSE_SECONDS: Final = 0.05
SERVICE: Final = "/v1/health/service/web?passing"
DATABASE: Final = {"hosts": ["a", "b"]}
FRONTENDS: Final = {
    "agent": "agent",
    "gw1": "gateway",
    "gw2": "gateway",
    "shop": "run",
    "site": "run",
}
SITE_KEY: Final = "config/site/site.json"
"""The file that ``site`` gets with ``--dir``. ``shop`` gets the same document with ``--file``."""


def file_server(directory: Path, port: int) -> list[str]:
    options = ["--bind=127.0.0.1", f"--directory={directory}", str(port)]
    return [sys.executable, "-m", "http.server", *options]


class Frontend:
    """A gateway, an agent or ``run`` under load. As with a load balancer, a restart pauses that.

    Attributes:
        failures: The requests that failed while the program was supposed to serve.
    """

    def __init__(self, kind: str, name: str, endpoints: str, directory: Path) -> None:
        self.url = f"http://127.0.0.1:{free_ports(1)[0]}"
        self.failures: list[str] = []
        self._kind = kind
        self._file = directory / f"{name}.files" / f"{name}.json"
        self._file.parent.mkdir()
        self._link = directory / name
        self._former = directory / "former"
        self._link.symlink_to(self._former)
        self.program = self._program(endpoints)
        self._in_service = Lock()
        self._stopped = Event()
        self._load = Thread(target=self._send_requests)

    def _program(self, endpoints: str) -> Program:
        # Once the link is removed, Python finds the current version.
        version = ["env", "PYTHONSAFEPATH=1", f"PYTHONPATH={self._link}"]
        command = [*version, sys.executable, "-m", "kvstore", f"--endpoints={endpoints}"]
        arguments = [*command, self._kind, *self._options()]
        return Program(self._link.name, arguments, self._link.with_suffix(".log"))

    def _options(self) -> list[str]:
        if self._kind == "run":
            name = self._link.name
            delivery = f"--dir={self._file.parent}" if name == "site" else f"--file={self._file}"
            files = [delivery, f"--cache={self._link}.cache", "--no-restart"]
            timing = ["--splay=0s", "--min-uptime=0s", f"--ready={self.url}"]
            server = file_server(self._file.parent, int(self.url.rpartition(":")[2]))
            return [f"--prefix=config/{name}/", *files, *timing, "--", *server]
        options = [f"--listen={self.url.removeprefix('http://')}", f"--data-dir={self._link}.data"]
        if self._kind == "agent":
            return [*options, "--advertise=127.0.0.1"]
        return [*options, "--workers=1", "--shutdown-delay=0s"]

    def document(self) -> Any:
        """Return the configuration that the program under ``run`` has."""
        return json.loads(read_url(f"{self.url}/{self._file.name}"))

    def wait_document(self, expected: object) -> None:
        wait_for("run delivers the change", lambda: self.document() == expected, START_SECONDS)

    def _serve_from_cache(self) -> None:
        """Start without a cluster, on the cache that the other version wrote."""
        self._file.unlink(missing_ok=True)
        offline = self._program(f"127.0.0.1:{free_ports(1)[0]}")
        try:
            offline.start()
            wait_for("run starts from its cache", self.serves, START_SECONDS)
            offline.stop()
        finally:
            offline.discard()

    def serves(self) -> bool:
        with suppress(OSError):
            return self._request()
        return False

    def start_load(self) -> None:
        wait_for(f"{self._link.name} serves", self.serves, START_SECONDS)
        self._load.start()

    def switch_version(self) -> None:
        with self._in_service:
            # ``run`` exits with its program's code.
            code = 128 + signal.SIGTERM if self._kind == "run" else 0
            assert self.program.stop() == code, self.program.log()
            if self._link.is_symlink():
                self._link.unlink()
            else:
                self._link.symlink_to(self._former)
            if self._kind == "run":
                self._serve_from_cache()
            self.program.start()
            wait_for(f"{self._link.name} serves", self.serves, START_SECONDS)

    def close(self) -> None:
        self._stopped.set()
        if self._load.is_alive():
            self._load.join()
        if self._kind == "run" and self.program.is_running:
            self.program.stop()  # A kill would leave its server running.
        self.program.discard()

    def _request(self) -> bool:
        if self._kind == "run":
            return bool(self.document()["db"] == DATABASE)
        if self._kind == "agent":
            return len(json.loads(read_url(self.url + SERVICE))) == 1
        return read_url(f"{self.url}/web/up") == b"up"

    def _send_requests(self) -> None:
        while not self._stopped.wait(PAUSE_SECONDS):
            with self._in_service:
                try:
                    if not self._request():
                        self.failures.append("wrong response")
                except OSError as error:
                    self.failures.append(repr(error))


def register(agent: Frontend, port: int) -> bool:
    body = json.dumps({"Name": "web", "Address": "127.0.0.1", "Port": port}).encode()
    request = Request(f"{agent.url}/v1/agent/service/register", body, method="PUT")
    with suppress(OSError), urlopen(request, timeout=START_SECONDS):
        return True
    return False


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "seed", [1, *(pytest.param(seed, marks=pytest.mark.search) for seed in range(2, 8))]
)
def test_no_request_fails_while_programs_switch_versions(seed: int, tmp_path: Path) -> None:
    versions = Versions(tmp_path)
    cluster, (port,) = versions.cluster, free_ports(1)
    (tmp_path / "up").write_text("up")
    backend = Program("backend", file_server(tmp_path, port), tmp_path / "backend.log")
    with ExitStack() as stack:
        stack.callback(cluster.close)
        stack.callback(backend.discard)
        versions.cluster.start()
        backend.start()
        db = stack.enter_context(connect(cluster.urls))
        db.apply("config/shop/", {"db": DATABASE})
        db.put(SITE_KEY, json.dumps({"db": DATABASE}))
        frontends = [
            stack.enter_context(closing(Frontend(kind, name, ",".join(cluster.urls), tmp_path)))
            for name, kind in FRONTENDS.items()
        ]
        for frontend in frontends:
            frontend.program.start()
        wait_for("a registration", lambda: register(frontends[0], port), START_SECONDS)
        for frontend in frontends:
            frontend.start_load()
        for name in ("shop", "site"):
            wait_for("a cache", (tmp_path / f"{name}.cache").exists, START_SECONDS)
        programs: list[Member | Frontend] = [*cluster.members, *frontends]
        rng = Random(seed)
        with versions.under_load(writers=2) as writes:
            for switch_member in (versions.upgrade, versions.roll_back):
                for step, program in enumerate(rng.sample(programs, len(programs))):
                    if isinstance(program, Frontend):
                        program.switch_version()
                    else:
                        switch_member(program)
                    writes.wait_progress()
                    expected = {"step": step, "db": DATABASE}
                    db.apply("config/shop/", expected)
                    db.put(SITE_KEY, json.dumps(expected))
                    for url in cluster.urls:
                        document = read_url(f"{url}/v1/config?prefix=config/shop/&format=json")
                        assert json.loads(document) == expected
                    for supervised in frontends[-2:]:
                        supervised.wait_document(expected)
        check_everywhere(cluster, writes)
        assert writes.rejected == {}
        assert [frontend.failures for frontend in frontends] == [[]] * len(FRONTENDS)
        with cluster.client() as client:
            assert client.alarm_list().alarms == []
