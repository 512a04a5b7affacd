"""Members and gateways free connections and sessions without the garbage collector's help.

They collect old objects only rarely (``gc_tuning.py``), so a reference cycle is a leak. The
connections are made old while they are open, and the processes then report their garbage.
"""

import json
import re
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path

import dns.message
import dns.query
import pytest

from kvstore.client import Client, Tls
from kvstore.client.config import from_file
from kvstore.errors import KvError
from tests.e2e.aging import visitors
from tests.e2e.aging.heap import Heaps
from tests.e2e.aging.visitors import Ending, Request, Target, Visit, visiting
from tests.e2e.cluster import HOST, free_ports
from tests.e2e.commands import KVSTORE, kvstore
from tests.e2e.processes import READY_LINE, READY_SECONDS, Program, read_url, wait_for
from tests.support.length import only_search

pytestmark = [pytest.mark.e2e, pytest.mark.long]

LEASE = 7
OWN_WATCHERS_MAX = 12
"""The watchers of the gateway, and those that a member shares between clients."""
RUNS = 3
"""A cycle fails a test in CI if this many runs in a row leave it.

The order of two socket events is up to the kernel, and a library may leave a cycle in a rare one.
The hourly collection frees those. The searches fail on them too.
"""


class Deployment:
    """Three members and a gateway. Each has a plain port and a TLS port.

    The gateway forwards the services ``http``, ``https`` and ``h2c`` to the first member.
    """

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        self.heaps = Heaps(directory / "heaps")
        self._directory, self._stack = directory, stack
        self._cycles: set[str] = set()
        self._ca_file = str(directory / "prod/ca.pem")
        self._ports = {name: free_ports(3) for name in ("n1", "n2", "n3", "gateway")}
        founders = list(self._ports.items())[:3]
        addresses = [f"{name}={HOST}:{tls}:{peer}" for name, (_, tls, peer) in founders]
        assert kvstore("init", str(directory / "prod"), *addresses).returncode == 0
        self.members = [
            self._start(
                name,
                f"serve --config-file={directory}/prod/{name}/kvstore.yaml"
                f" --listen-client-urls=http://{HOST}:{plain},https://{HOST}:{tls}"
                " --snapshot-count=50 --snapshot-catchup-entries=5",
            )
            for name, (plain, tls, _) in founders
        ]
        for member in self.members:
            member.wait_output(READY_LINE.decode())
        admin_file = directory / "prod/admin.yaml"
        self.password = from_file(admin_file)["password"]
        urls = [f"https://{HOST}:{tls}" for _, (_, tls, _) in founders]
        tls_settings = Tls(ca_file=self._ca_file)
        self.admin = stack.enter_context(
            Client(urls, READY_SECONDS, tls=tls_settings, user="root", password=self.password)
        )
        self.token = self.admin.token_create("visitor", ["root"]).token
        self.admin.token_create("revoked", ["root"])
        self.admin.lease_grant(3600, LEASE)
        self.admin.put(visitors.KEY, visitors.VALUE)
        self.admin.put(f"{visitors.PREFIX}key", visitors.VALUE)
        # The visitors wait behind this holder.
        self.admin.put("lock/0", "")
        plain, tls, _ = self._ports["n1"]
        for protocol, port in {"http": plain, "https": tls, "h2c": plain}.items():
            record = {"address": f"{HOST}:{port}", "protocol": protocol, "health": "/livez"}
            self.admin.put(f"services/{protocol}/n1", json.dumps(record))
        plain, tls, self.dns_port = self._ports["gateway"]
        pem = f"{directory}/prod/n1/server.pem"
        self.gateway = self._start(
            "gateway",
            f"gateway --config={admin_file} --workers=1 --listen={HOST}:{plain}"
            f" --listen=https://{HOST}:{tls} --cert-file={pem} --key-file={pem}"
            f" --instance-ca-file={self._ca_file} --listen-dns={HOST}:{self.dns_port}",
        )
        self.wait_forwarding()
        for program in (*self.members, self.gateway):
            self.heaps.run(program.pid, "keep_garbage")

    def _start(self, name: str, arguments: str) -> Program:
        variables = [f"{key}={value}" for key, value in self.heaps.variables.items()]
        command = ["env", *variables, *KVSTORE, *arguments.split()]
        program = Program(name, command, self._directory / f"{name}.log")
        program.start()
        self._stack.callback(program.discard)
        return program

    def wait_forwarding(self) -> None:
        """Wait until the gateway reaches the first member."""

        def forwards() -> bool:
            try:
                url = f"http://{HOST}:{self._ports['gateway'][0]}"
                return all(read_url(f"{url}/{name}/livez") for name in ("http", "https", "h2c"))
            except OSError:
                return False

        wait_for("the gateway forwards", forwards, READY_SECONDS, interval=0.2)

    def restart(self, member: Program) -> None:
        """Start a member that was stopped."""
        member.start()
        member.wait_output(READY_LINE.decode())
        self.heaps.run(member.pid, "keep_garbage")

    def target(self, name: str, *, is_tls: bool = False, authority: str = HOST) -> Target:
        """Return a port of a member or of the gateway."""
        port = self._ports[name][is_tls]
        return Target(HOST, port, authority, self.token, self._ca_file if is_tls else "")

    def visit(self, target: Target, ending: Ending = Ending.CLOSE) -> ExitStack:
        """Open one connection of every kind, until the result is closed."""
        stack = ExitStack()
        stack.enter_context(visiting(target, LEASE, self.put_revision(), ending))
        self.promote()
        return stack

    def promote(self) -> None:
        """Make the objects of the open connections old."""
        for program in (*self.members, self.gateway):
            self.heaps.run(program.pid, "promote")

    def put_revision(self) -> int:
        """Write a key, also while a member fails, and return the revision."""

        def put() -> int:
            try:
                header = self.admin.put("revision", "").header
            except KvError:
                return 0
            return header.revision if header else 0

        return wait_for("a write succeeds", put, READY_SECONDS)

    def gather_cycles(self) -> None:
        """Wait until the members have no watchers left but the gateway's, and record all cycles."""
        wait_for(
            "the visitors' watchers are gone",
            lambda: self._watchers() <= OWN_WATCHERS_MAX,
            READY_SECONDS,
            interval=0.2,
        )
        for program in (*self.members, self.gateway):
            kind = "gateway" if program is self.gateway else "member"
            self._cycles |= {f"{kind}: {shape}" for shape in self.heaps.run(program.pid, "cycles")}

    def cycles(self) -> set[str]:
        """Return the shapes of the cycles since the last call."""
        self.gather_cycles()
        cycles, self._cycles = self._cycles, set()
        return cycles

    def _watchers(self) -> int:
        # Writes make members remove the watchers of closed streams.
        self.put_revision()
        urls = [f"http://{HOST}:{self._ports[member.name][0]}/metrics" for member in self.members]
        pattern = rb"\netcd_debugging_mvcc_watcher_total (\d+)"
        return sum(int(re.findall(pattern, read_url(url))[0]) for url in urls)


@pytest.fixture(scope="module")
def deployment(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    with ExitStack() as stack:
        yield Deployment(tmp_path_factory.mktemp("cycles"), stack)


type CyclesOf = Callable[[Callable[[], None]], set[str]]


@pytest.fixture(params=[RUNS, *only_search([1])], ids=lambda runs: f"{runs}-runs")
def cycles_of(deployment: Deployment, request: pytest.FixtureRequest) -> CyclesOf:
    """Return a function that runs a scenario, and returns the cycles that every run leaves."""

    def run(scenario: Callable[[], None]) -> set[str]:
        deployment.cycles()
        scenario()
        cycles = deployment.cycles()
        for _ in range(request.param - 1):
            if cycles:
                scenario()
                cycles &= deployment.cycles()
        return cycles

    return run


@pytest.mark.parametrize("is_tls", [False, True], ids=["plain", "tls"])
def test_clients_that_leave_a_member(
    deployment: Deployment, cycles_of: CyclesOf, is_tls: bool
) -> None:
    def scenario() -> None:
        for name, ending in zip(("n1", "n2", "n3", "n1"), Ending, strict=True):
            deployment.visit(deployment.target(name, is_tls=is_tls), ending).close()

    assert cycles_of(scenario) == set()


@pytest.mark.parametrize("service", ["http", "https", "h2c"])
def test_clients_that_leave_a_gateway(
    deployment: Deployment, cycles_of: CyclesOf, service: str
) -> None:
    def scenario() -> None:
        target = deployment.target("gateway", is_tls=service == "https", authority=service)
        for ending in Ending:
            deployment.visit(target, ending).close()

    assert cycles_of(scenario) == set()


def test_streams_that_the_member_ends(deployment: Deployment, cycles_of: CyclesOf) -> None:
    def scenario() -> None:
        admin = deployment.admin
        token = admin.token_rotate("revoked", overlap=0).token
        for target in (deployment.target("n2"), deployment.target("gateway", authority="h2c")):
            with deployment.visit(target._replace(token=token)):
                admin.put(visitors.KEY, visitors.VALUE)
                token = admin.token_rotate("revoked", overlap=0).token
        with deployment.visit(deployment.target("n2")):
            admin.lease_revoke(LEASE)
            admin.compact(deployment.put_revision(), physical=True)
            # A linearizable read makes this member apply the compaction before the watch starts.
            current = Request("GET", f"/v1/kv/{visitors.KEY}", visitors.VALUE)
            Visit(deployment.target("n2")).send(current).end(Ending.CLOSE)
            compacted = Request("GET", f"/v1/kv/{visitors.KEY}?watch&revision=1", b"compacted")
            Visit(deployment.target("n2")).send(compacted).end(Ending.CLOSE)
        admin.lease_grant(3600, LEASE)
        wait_for("a lease expires", lambda: not admin.get("expiring").kvs, READY_SECONDS)

    assert cycles_of(scenario) == set()


def test_sessions(deployment: Deployment, cycles_of: CyclesOf) -> None:
    def scenario() -> None:
        target = deployment.target("n2")

        def call(method: str, path: str, body: object = None, cookie: str = "") -> tuple[int, str]:
            headers = {"Content-Type": "application/json", "Cookie": cookie, **same_origin}
            with closing(HTTPConnection(HOST, target.port, timeout=READY_SECONDS)) as connection:
                connection.request(method, path, json.dumps(body) if body else None, headers)
                response = connection.getresponse()
                return response.status, response.getheader("Set-Cookie", "").partition(";")[0]

        same_origin = {"Origin": f"http://{HOST}:{target.port}", "Sec-Fetch-Site": "same-origin"}
        login = {"name": "root", "password": deployment.password}
        assert call("POST", "/v3/auth/authenticate", login)[0] == 200
        assert call("POST", "/v3/auth/authenticate", login | {"password": "wrong"})[0] == 400
        assert call("POST", "/ui/session", login | {"password": "wrong"})[0] == 401
        _, cookie = call("POST", "/ui/session", login)
        headers = {"cookie": cookie, "sec-fetch-site": "same-origin"}
        watch = Request("GET", f"/v1/kv/{visitors.KEY}?watch", b"changes follow", headers=headers)
        visit = Visit(target._replace(authority=f"{HOST}:{target.port}", token="")).send(watch)
        assert call("DELETE", "/ui/session", cookie=cookie)[0] < 300
        visit.end(Ending.CLOSE)

    assert cycles_of(scenario) == set()


def test_dns_clients(deployment: Deployment, cycles_of: CyclesOf) -> None:
    def scenario() -> None:
        for send in (dns.query.udp, dns.query.tcp):
            for name, exists in (("http.internal", True), ("missing.internal", False)):
                query = dns.message.make_query(name, "A")
                response = send(query, HOST, READY_SECONDS, deployment.dns_port)
                assert (HOST in response.to_text()) == exists
        with socket.create_connection((HOST, deployment.dns_port), READY_SECONDS) as connection:
            dns.query.send_tcp(connection, dns.message.make_query("http.internal", "A"))
            assert connection.recv(1)
            deployment.promote()
            # The unread response turns the close into a reset.

    assert cycles_of(scenario) == set()


def test_peers_and_instances_that_fail(deployment: Deployment, cycles_of: CyclesOf) -> None:
    """Each member is killed with clients connected, and returns in need of a snapshot."""

    def scenario() -> None:
        for member in deployment.members:
            with (
                deployment.visit(deployment.target("gateway", authority="h2c")),
                deployment.visit(deployment.target("gateway", authority="https")),
            ):
                member.kill()
                for _ in range(70):
                    deployment.put_revision()
            deployment.restart(member)
            deployment.wait_forwarding()
            # The next member's cycles would be lost with it.
            deployment.gather_cycles()

    assert cycles_of(scenario) == set()
