"""Kept instances with real processes: expiring and revoked tokens, and a restore over a name."""

import json
import shutil
import sys
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from kvstore import connect
from kvstore.client import Client
from kvstore.types import LeaseGrantRequest, PermissionType, PutRequest, TokenRotateRequest, calls
from tests.e2e.cluster import Cluster, free_ports
from tests.e2e.conftest import ClusterMaker, add_users
from tests.e2e.members import restore
from tests.e2e.processes import Program, read_url, wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.long]

WAIT_SECONDS = 50.0
ROOT = "--user=root:root-secret"


class Site:
    """A store with authentication, a gateway, an agent and one program."""

    def __init__(self, store: Cluster, directory: Path, stack: ExitStack) -> None:
        self.store, self._directory, self._stack = store, directory, stack
        self._count = 0
        with store.client() as client:
            add_users(client, ("web", PermissionType.READWRITE, b"services/web/"))
        self._db = stack.enter_context(connect(store.urls, user="root", password="root-secret"))
        self.root = Client.of(self._db.transport)
        self._token = self.root.token_create("reader", ["web"]).token
        self.address, self._proxy, self._agent = (f"127.0.0.1:{port}" for port in free_ports(3))
        port = self.address.partition(":")[2]
        self._start("http.server", "--bind=127.0.0.1", f"--directory={directory}", port)
        stack.callback(self.run(f"{ROOT} gateway --listen={self._proxy} --workers=2").stop)
        self.run(f"agent --listen={self._agent} --data-dir={directory}/a --advertise=127.0.0.1")

    def _start(self, *arguments: str) -> Program:
        self._count += 1
        command = [sys.executable, "-m", *arguments]
        program = Program(arguments[0], command, self._directory / f"{self._count}.log")
        program.start()
        self._stack.callback(program.discard)
        return program

    def run(self, command: str) -> Program:
        return self._start("kvstore", f"--endpoints={self.store.urls[0]}", *command.split())

    def expect(self, statuses: dict[str, str]) -> None:
        """Wait until all readers use these instances."""

        def agree() -> bool:
            url = f"http://{self._agent}/v1/health/service/web?passing&token={self._token}"
            names, is_served = None, False
            with suppress(OSError):
                names = [each["Service"]["ID"] for each in json.loads(read_url(url))]
                is_served = bool(read_url(f"http://{self._proxy}/web/"))
            passing = {each.name: each.status for each in self._db.instances("web", passing=True)}
            return (passing, names, is_served) == (statuses, list(statuses), bool(statuses))

        wait_for(f"the instances {statuses}", agree, WAIT_SECONDS)


@pytest.fixture
def site(new_cluster: ClusterMaker, tmp_path: Path) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(new_cluster(size=1, flags=["--bcrypt-cost=4"]), tmp_path, stack)


def test_instance_outlasts_its_secret_but_not_a_revocation(site: Site) -> None:
    token = site.root.token_create("app", ["web"]).token
    options = f"--name=web --instance=a --address={site.address} --ttl=2 --health=/ --when-ready"
    site.run(f"--token={token} service register {options}")
    watch = site.run(f"{ROOT} service watch web --passing")
    site.expect({"a": "passing"})
    watch.wait_output("up web/a")
    site.root.call(calls.TOKEN_ROTATE, TokenRotateRequest("app", overlap=1))
    site.expect({"a": "kept"})
    watch.wait_output("status=kept")
    site.run(f"{ROOT} doctor").wait_output("Gateways keep web/a in use")
    site.root.token_revoke("app")
    site.expect({})
    watch.wait_output("down web/a")


def test_restore_does_not_replace_an_instance_with_its_namesake(site: Site, tmp_path: Path) -> None:
    def register(address: str) -> None:
        lease = site.root.call(calls.LEASE_GRANT, LeaseGrantRequest(600)).ID
        value = json.dumps({"address": address, "health": "/"}).encode()
        site.root.call(calls.PUT, PutRequest(b"services/web/a", value, lease))

    register(site.address)
    site.expect({"a": "passing"})
    register(f"127.0.0.1:{free_ports(1)[0]}")
    assert site.run(f"{ROOT} snapshot save {tmp_path}/backup").wait_end() == 0
    site.expect({})
    register(site.address)
    site.expect({"a": "passing"})
    (member := site.store.members[0]).kill()
    shutil.rmtree(member.data_dir)
    assert restore(tmp_path / "backup", site.store, 0)[0] == 0
    site.store.start()
    site.expect({f"a@{site.address}": "kept"})
    register(site.address)
    site.expect({"a": "passing"})
