"""A production cluster with a service, and the checks that every drill makes."""

import ssl
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Final

import msgspec
import yaml

from kvstore import connect
from kvstore.health.models import MemberHealth, Problem
from tests.e2e.busy_host import SLOW_DISK_IDS
from tests.e2e.commands import kvstore
from tests.e2e.drills.machine import ROOT, Machine
from tests.e2e.drills.operator import Operator, blocks
from tests.e2e.init_site import repeating
from tests.e2e.processes import READY_SECONDS, wait_for, wait_settled

PREFIX: Final = "config/shop/"
KNOWN_KEY: Final = f"{PREFIX}known"
PAUSE_SECONDS: Final = 0.3
_DEPLOYMENT: Final = "operations/deployment.md"
_FORMER_CLIENT: Final = (
    "kvstore role add shop",
    "kvstore role grant-permission shop read --prefix config/shop/",
    "kvstore init client ./prod shop --role shop --expires 90d",
)
"""The guide's ``init client --read``, for releases before 0.8.0, which lack that option."""
_OF_A_BUSY_HOST: Final = (*SLOW_DISK_IDS, "leader-changes", "member-slow", "own-clock-differs")
"""Findings about the load of the test, rather than about the drill."""


class Report(msgspec.Struct):
    """The output of ``kvstore doctor -w json``."""

    problems: list[Problem]
    members: list[MemberHealth]


class Site:
    """The machines n1 to n3 of the deployment guide, and spare ones from n4.

    With ``is_upgraded``, the release in ``former`` creates the cluster, which is then upgraded.
    """

    def __init__(self, directory: Path, spares: int = 2, *, is_upgraded: bool = False) -> None:
        self._is_upgraded = is_upgraded
        self.directory = directory
        self.admin_file = directory / "prod/admin.yaml"
        numbers = range(1, 4 + spares)
        self.machines = {f"n{number}": Machine(directory, number) for number in numbers}
        self.founders = list(self.machines.values())[:3]
        self.operator = Operator(directory, self.machines)
        self._client_file = directory / "prod/clients/shop/client.yaml"
        # The check for empty stores must also work while the certificates are expired.
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.check_hostname, self._tls.verify_mode = False, ssl.CERT_NONE

    @contextmanager
    def in_production(self, source: Path = ROOT) -> Iterator[None]:
        """Start the cluster and a service, and check both during and after the block."""
        self.deploy(source)
        with (
            connect(config=self._client_file) as service,
            service.mirror(PREFIX) as watched,
            repeating(self._check_not_empty, PAUSE_SECONDS),
        ):
            yield
            report = self.wait_healthy()
            assert [member.votes for member in report.members] == [True] * 3
            for member in report.members:
                assert self._get(self.machines[member.name], f"/v1/kv/{KNOWN_KEY}") == 200
            # The first write may arrive with a reload, but the second needs a working watch.
            self.put(f"{PREFIX}first")
            wait_for("the first write", lambda: len(watched) == 2, READY_SECONDS)
            self.put(f"{PREFIX}second")
            wait_for("the second write", lambda: len(watched) == 3, READY_SECONDS)

    def put(self, key: str) -> None:
        """Write a key as root."""
        with connect(config=self.admin_file, timeout=READY_SECONDS) as admin:
            admin.put(key, "value")

    def first_advice(self, problem_id: str) -> str:
        """Wait until ``doctor`` puts this finding first, and return its advice and command."""

        def poll() -> Problem | None:
            first = self._doctor().problems[:1]
            return next((each for each in first if each.id == problem_id), None)

        first = wait_for(f"doctor begins with {problem_id}", poll, READY_SECONDS, interval=1.0)
        return f"{first.advice} $ {first.command}"

    def wait_healthy(self) -> Report:
        """Wait until ``doctor`` finds no problem."""

        def poll() -> Report | None:
            report = self._doctor()
            return None if report.problems else report

        return wait_for("doctor finds no problem", poll, READY_SECONDS, interval=1.0)

    def run_doctor(self, line: str) -> list[tuple[str, str]]:
        """Run a runbook's ``doctor``, check its exit code, and return the IDs and severities."""
        output = self.operator.run([f"set +e; {line} -w json > doctor.json; echo exit code $?"])
        report = msgspec.json.decode((self.directory / "doctor.json").read_bytes(), type=Report)
        is_healthy = all(each.severity == "info" for each in report.problems)
        assert f"exit code {0 if is_healthy else 1}" in output.splitlines(), output
        return [(it.id, it.severity) for it in report.problems if it.id not in _OF_A_BUSY_HOST]

    def _doctor(self) -> Report:
        done = kvstore("doctor", "-w", "json", environ={"KVSTORE_CONFIG": str(self.admin_file)})
        report = msgspec.json.decode(done.stdout, type=Report)
        report.problems = [each for each in report.problems if each.id not in _OF_A_BUSY_HOST]
        sys.stdout.write(f"doctor: {[each.title for each in report.problems]}\n")
        return report

    def deploy(self, source: Path) -> None:
        """Follow the deployment guide, with the version in a source tree."""
        [init, *_], client, *_ = blocks(_DEPLOYMENT, "Create a cluster")
        if self._is_upgraded:
            source = self.directory / "former"
            commands = (init, *_FORMER_CLIENT, *client[1:])
            init, *client = [f"PYTHONPATH=former {line}" for line in commands]
        self.operator.run([init])
        for machine in self.machines.values():
            machine.install(source)
        for machine in self.founders:
            self._copy_folder(machine)
            machine.boot()
        for machine in self.founders:
            machine.systemctl("start")
        wait_settled([machine.program for machine in self.founders])
        self.put(KNOWN_KEY)
        self.operator.run(client)
        if self._is_upgraded:
            self._upgrade()

    def _upgrade(self) -> None:
        """Upgrade all members together, with the required steps of the changelog."""
        assert "Added peer-crl-file" in self.operator.run(["kvstore init renew ./prod"])
        for machine in self.machines.values():
            machine.install(ROOT)
        for machine in self.founders:
            self._copy_folder(machine)
            machine.systemctl("restart", "--no-block")
        self.operator.run(["until kvstore upgrade finalize --yes; do sleep 1; done"])

    def _copy_folder(self, machine: Machine) -> None:
        source, target = f"prod/{machine.name}/", f"root@{machine.host}:/etc/kvstore/"
        self.operator.run([f"rsync --checksum -r {source} {target}"])

    def _check_not_empty(self) -> None:
        """Check every machine. An empty cluster is ready, but does not know the token."""
        for machine in self.machines.values():
            path = f"/v1/kv/{KNOWN_KEY}?serializable=true"
            status = self._get(machine, path)
            assert status not in (400, 404), f"{machine.name} responds with {status}"
            if status == 401 and self._get(machine, "/readyz") == 200:
                assert self._get(machine, path) != 401, f"{machine.name} serves an empty store"

    def _token(self) -> str:
        """Return the service's current token, which an old folder has in its configuration."""
        inline = yaml.safe_load(self._client_file.read_text()).get("token")
        return inline or self._client_file.with_name("token").read_text().strip()

    def _get(self, machine: Machine, path: str) -> int:
        """Return the status of a request with the service's token, or 0 without a response."""
        connection = HTTPSConnection(machine.host, 2379, timeout=10, context=self._tls)
        with closing(connection):
            try:
                connection.request(
                    "GET", path, headers={"Authorization": f"Bearer {self._token()}"}
                )
                return connection.getresponse().status
            except OSError, HTTPException:
                return 0
