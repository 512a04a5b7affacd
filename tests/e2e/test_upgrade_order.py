"""Members, gateways and agents upgrade from the previous release and roll back, in any order."""

from __future__ import annotations

import json
import sys
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from random import Random
from threading import Event, Lock, Thread
from typing import Final
from urllib.request import Request, urlopen

import pytest

from kvstore import connect
from tests.e2e.cluster import free_ports
from tests.e2e.processes import Member, Program, read_url, wait_for
from tests.e2e.recorder import check_everywhere
from tests.e2e.versions import START_SECONDS, Versions

pytestmark = [pytest.mark.e2e, pytest.mark.long]

PREVIOUS_RELEASE: Final = "aaf8a96c"
PAUSE_SECONDS: Final = 0.05
SERVICE: Final = "/v1/health/service/web?passing"


class Frontend:
    """A gateway or an agent under load. Like a load balancer, the load pauses while it restarts.

    Attributes:
        failures: The requests that failed while the program was supposed to serve.
    """

    def __init__(self, kind: str, name: str, endpoints: str, directory: Path) -> None:
        self.url = f"http://127.0.0.1:{free_ports(1)[0]}"
        self.failures: list[str] = []
        self._is_agent = kind == "agent"
        self._link = directory / name
        self._former = directory / "former"
        self._link.symlink_to(self._former)
        options = [f"--listen={self.url.removeprefix('http://')}", f"--data-dir={self._link}.data"]
        if self._is_agent:
            options += ["--advertise=127.0.0.1"]
        else:
            options += ["--workers=1", "--shutdown-delay=0s"]
        # Once the link is removed, Python finds the current version.
        version = ["env", "PYTHONSAFEPATH=1", f"PYTHONPATH={self._link}"]
        command = [*version, sys.executable, "-m", "kvstore", f"--endpoints={endpoints}", kind]
        self.program = Program(name, [*command, *options], directory / f"{name}.log")
        self._in_service = Lock()
        self._stopped = Event()
        self._load = Thread(target=self._send_requests)

    def serves(self) -> bool:
        with suppress(OSError):
            return self._request()
        return False

    def start_load(self) -> None:
        wait_for(f"{self._link.name} serves", self.serves, START_SECONDS)
        self._load.start()

    def switch_version(self) -> None:
        with self._in_service:
            assert self.program.stop() == 0, self.program.log()
            if self._link.is_symlink():
                self._link.unlink()
            else:
                self._link.symlink_to(self._former)
            self.program.start()
            wait_for(f"{self._link.name} serves", self.serves, START_SECONDS)

    def close(self) -> None:
        self._stopped.set()
        if self._load.is_alive():
            self._load.join()
        self.program.discard()

    def _request(self) -> bool:
        if self._is_agent:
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
    versions = Versions(PREVIOUS_RELEASE, tmp_path)
    cluster, (port,) = versions.cluster, free_ports(1)
    (tmp_path / "up").write_text("up")
    server = [sys.executable, "-m", "http.server", "--bind=127.0.0.1", f"--directory={tmp_path}"]
    backend = Program("backend", [*server, str(port)], tmp_path / "backend.log")
    with ExitStack() as stack:
        stack.callback(cluster.close)
        stack.callback(backend.discard)
        versions.start()
        backend.start()
        frontends = [
            stack.enter_context(closing(Frontend(kind, name, ",".join(cluster.urls), tmp_path)))
            for kind, name in (("agent", "agent"), ("gateway", "gw1"), ("gateway", "gw2"))
        ]
        for frontend in frontends:
            frontend.program.start()
        wait_for("a registration", lambda: register(frontends[0], port), START_SECONDS)
        for frontend in frontends:
            frontend.start_load()
        programs: list[Member | Frontend] = [*cluster.members, *frontends]
        rng = Random(seed)
        with versions.under_load(writers=2) as writes, connect(cluster.urls) as db:
            for switch_member in (versions.upgrade, versions.roll_back):
                for step, program in enumerate(rng.sample(programs, len(programs))):
                    if isinstance(program, Frontend):
                        program.switch_version()
                    else:
                        switch_member(program)
                    writes.wait_progress()
                    db.apply("config/shop/", {"step": step, "db": {"hosts": ["a", "b"]}})
                    for url in cluster.urls:
                        document = read_url(f"{url}/v1/config?prefix=config/shop/&format=json")
                        assert json.loads(document) == {"step": step, "db": {"hosts": ["a", "b"]}}
        check_everywhere(cluster, writes)
        assert writes.rejected == {}
        assert [frontend.failures for frontend in frontends] == [[], [], []]
        with cluster.client() as client:
            assert client.alarm_list().alarms == []
