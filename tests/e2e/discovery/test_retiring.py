"""The guide's procedure for retiring a service never opens it to anonymous callers."""

import re
import shlex
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Final

import pytest

from kvstore import connect
from kvstore.client import Client
from kvstore.types import PermissionType
from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.conftest import ClusterMaker, add_users
from tests.e2e.processes import Program, wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.long]

GUIDE: Final = Path(__file__).parents[3] / "docs/guides/service-discovery.md"
WAIT_SECONDS: Final = 50.0
ROOT: Final = "--user=root:root-secret"
KEYS: Final = {
    "gateway/routes/orders": "{service: orders, host: orders.test, allow: {groups: [staff]}}",
    "gateway/routes/orders-by-name": "{service: orders, by_name: true, allow: {groups: [staff]}}",
    "service-definitions/orders": (
        '{"layers": ["config/orders/", "config/orders-local/", "secrets/orders/"]}'
    ),
    "config/orders/rps": "100",
    "config/orders-local/db/host": "db1",
    "secrets/orders/db/password": "secret",
}


class Site:
    """A gateway, and a protected service whose program responds until the test ends."""

    def __init__(self, store: Cluster, directory: Path, stack: ExitStack) -> None:
        self._store, self._directory, self._stack = store, directory, stack
        self._count = 0
        with store.client() as client:
            add_users(client, ("team", PermissionType.READWRITE, b"services/orders/"))
        self.db = stack.enter_context(connect(store.urls, user="root", password="root-secret"))
        for key, value in KEYS.items():
            self.db.put(key, value, force=True)
        port, self._proxy_port = free_ports(2)
        self.address = f"127.0.0.1:{port}"
        self._start("http.server", "--bind=127.0.0.1", f"--directory={directory}", str(port))
        gateway = self.run(f"{ROOT} gateway --listen=127.0.0.1:{self._proxy_port} --workers=1")
        stack.callback(gateway.stop)
        token = Client.of(self.db.transport).token_create("orders", ["team"]).token
        options = f"--name=orders --address={self.address} --ttl=2 --health=/ --when-ready"
        self.registrar = self.run(f"--token={token} service register {options}")
        self.run(f"{ROOT} service watch orders --passing").wait_output("up orders/", WAIT_SECONDS)
        wait_for("the gateway protects it", lambda: self.status() == 401, WAIT_SECONDS)

    def _start(self, *arguments: str) -> Program:
        self._count += 1
        command = [sys.executable, "-m", *arguments]
        program = Program(arguments[0], command, self._directory / f"{self._count}.log")
        program.start()
        self._stack.callback(program.discard)
        return program

    def run(self, command: str) -> Program:
        return self._start("kvstore", f"--endpoints={self._store.urls[0]}", *shlex.split(command))

    def status(self) -> int:
        """Return the status of an anonymous call by name, or 0 if the gateway is not up."""
        with closing(HTTPConnection("127.0.0.1", self._proxy_port, timeout=10)) as connection:
            try:
                connection.request("GET", "/orders/")
                with connection.getresponse() as response:
                    return response.status
            except OSError:
                return 0


@pytest.fixture
def site(new_cluster: ClusterMaker, tmp_path: Path) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(new_cluster(size=1, flags=["--bcrypt-cost=4"]), tmp_path, stack)


def documented_commands() -> list[str]:
    section = GUIDE.read_text("utf-8").partition("\n## Retire a service\n")[2].partition("\n## ")[0]
    return re.findall(r"^ +\$ kvstore (.*)$", section, re.MULTILINE)


def test_documented_steps_remove_everything_and_never_open_the_service(site: Site) -> None:
    site.db.put("services/orders/orders-1", site.address)
    assert site.run(f"{ROOT} run --service orders -- true").wait_end() == 0
    site.registrar.stop()
    for command in documented_commands():
        program = site.run(f"{ROOT} {command}")
        assert program.wait_end() == 0, program.output()
        assert site.status() >= 400, command
    assert [each.key for each in site.db.items("") if each.key in KEYS] == []
    assert site.db.instances("orders") == []
    assert site.status() in (404, 503)


def test_routes_outlast_an_instance_that_is_registered_or_kept(site: Site) -> None:
    (deletion,) = (each for each in documented_commands() if each.startswith("gateway delete"))

    def check_rejected() -> None:
        program = site.run(f"{ROOT} {deletion}")
        assert (program.wait_end(), site.status()) == (1, 401), program.output()
        assert "exposes service orders" in program.output()

    check_rejected()
    site.registrar.kill()
    wait_for(
        "the instance is kept",
        lambda: [it.status for it in site.db.instances("orders", passing=True)] == ["kept"],
        WAIT_SECONDS,
    )
    check_rejected()
