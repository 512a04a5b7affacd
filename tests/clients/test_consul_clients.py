"""Unmodified Consul clients, through an agent, on a ``kvstore init`` cluster.

The clients start once, with the permissions that docs/guides/consul.md recommends. Each test
then runs three times: after startup, after the leader is killed, and after the agent is killed.
"""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import NamedTuple

import pytest
import yaml

from kvstore import connect
from kvstore.errors import KvError
from tests.clients.spring import spring_jar
from tests.clients.typescript_client import SOURCE
from tests.e2e.agent import ConsulApi
from tests.e2e.cluster import HOST, free_ports
from tests.e2e.commands import KVSTORE
from tests.e2e.init_site import NAMES, Site
from tests.e2e.processes import Program, wait_for
from tests.support.tools import require_go, require_node

pytestmark = [pytest.mark.e2e, pytest.mark.long]

PROGRAMS = Path(__file__).with_name("consul")
PROMETHEUS = os.environ.get("CONSUL_SD_PROMETHEUS", "")
"""A build with Consul discovery, which Debian's lacks."""
SECONDS = 180.0
PERMISSIONS = {
    "shop": ["read config/application", "read config/shop", "readwrite services/shop/"],
    "stock": ["readwrite config/stock/", "readwrite services/stock/"],
    "cart": ["read config/cart/", "readwrite services/cart/"],
    "billing": ["readwrite services/billing/"],
    "prometheus": ["read services/"],
    "traefik": ["read services/"],
    "gateway": ["read services/", "read gateway/", "write gateway/members/"],
}
SERVICES = ("shop", "stock", "cart")
MOTD = "größer = a:b \\n #1"


class System:
    """The cluster, the agent, a gateway and the clients."""

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        self.directory, self.stack = directory, stack
        self.site = Site(directory / "site", stack)
        self.ca = self.site.directory / "ca.pem"
        names = (*PERMISSIONS, "agent", "metrics")
        self.ports = dict(zip(names, free_ports(len(names)), strict=True))
        self.programs: dict[str, Program] = {}
        self.tokens: dict[str, str] = {}

    def start_cluster(self) -> None:
        self.site.start(*NAMES)
        for name, permissions in PERMISSIONS.items():
            self.site.run("role", "add", name)
            extra = ["read services/billing/", "read document/"] if name in SERVICES else []
            for kind, prefix in map(str.split, permissions + extra):
                self.site.run("role", "grant-permission", name, kind, "--prefix", prefix)
            self.tokens[name] = self.site.run("token", "create", name, f"--role={name}").strip()
        with connect(config=self.site.admin) as db:
            db.put("document/base/db/host", "db1")
            db.put("document/base/motd", "overridden")
            db.put("document/own/motd", MOTD)
        self.greet("initial")

    def greet(self, greeting: str) -> None:
        with connect(config=self.site.admin) as db:
            for name in SERVICES:
                db.put(f"config/{name}/greeting", greeting)
            db.put("config/stock/app.json", json.dumps({"greeting": greeting}))

    def leader(self) -> str:
        def find() -> str | None:
            for name, port in self.site.ports.items():
                output = self.site.run(
                    "endpoint", "status", f"--endpoints=https://{HOST}:{port}", "-wjson"
                )
                status = json.loads(output)[0]["Status"]
                if status.get("leader") == status["header"]["member_id"]:
                    return name
            return None

        return wait_for("a leader", find, SECONDS)

    def spawn(self, name: str, *arguments: object, **variables: object) -> Program:
        command = ["env", *(f"{key}={value}" for key, value in variables.items()), *arguments]
        program = Program(name, list(map(str, command)), self.directory / f"{name}.log")
        self.programs[name] = program
        program.start()
        self.stack.callback(program.discard)
        return program

    def start_agent_and_gateway(self) -> None:
        # The leader comes first, so that killing it also breaks their connections.
        leader = self.leader()
        ports = [self.site.ports[name] for name in sorted(NAMES, key=lambda name: name != leader)]
        endpoints = ",".join(f"https://{HOST}:{port}" for port in ports)
        self.options = [f"--endpoints={endpoints}", f"--cacert={self.ca}"]
        self.spawn(
            "gateway",
            *(*KVSTORE, "gateway", *self.options, "--workers=1", "--shutdown-delay=0s"),
            f"--listen={HOST}:{self.ports['gateway']}",
            f"--listen-metrics={HOST}:{self.ports['metrics']}",
            KVSTORE_TOKEN=self.tokens["gateway"],
        )
        self.stack.callback(self.programs["gateway"].stop)
        self.spawn(
            "agent",
            *(*KVSTORE, "agent", *self.options, f"--listen={HOST}:{self.ports['agent']}"),
            *(f"--data-dir={self.directory / 'agent'}", "--node=host1"),
        ).wait_output("is listening on", SECONDS)

    def start_services(self, jar: Path, stock: Path) -> None:
        agent = self.ports["agent"]
        document = f"{HOST}:{self.site.ports['n1']}/v1/config"
        document += "?prefix=document/base/&prefix=document/own/&format="
        trust = self.directory / "trust.p12"
        keytool = ["keytool", "-importcert", "-noprompt", "-storepass", "changeit"]
        subprocess.run([*keytool, "-file", self.ca, "-keystore", trust], check=True)
        self.spawn(
            "shop",
            *("java", "-XX:TieredStopAtLevel=1", "-Xmx256m", f"-Djavax.net.ssl.trustStore={trust}"),
            *("-Djavax.net.ssl.trustStorePassword=changeit", "-jar", jar),
            SERVER_PORT=self.ports["shop"],
            AGENT_PORT=agent,
            CONSUL_HTTP_TOKEN=self.tokens["shop"],
            DOCUMENT_URL=f"https://:{self.tokens['shop']}@{document}properties[.properties]",
        )
        self.spawn(
            "stock",
            *(stock, self.ports["stock"]),
            CONSUL_HTTP_ADDR=f"{HOST}:{agent}",
            CONSUL_HTTP_TOKEN=self.tokens["stock"],
        )
        self.spawn(
            "cart",
            *("node", SOURCE / "consul.js", self.ports["cart"], agent, f"https://{document}json"),
            CONSUL_HTTP_TOKEN=self.tokens["cart"],
            NODE_EXTRA_CA_CERTS=self.ca,
        )

    def start_prometheus_and_traefik(self) -> None:
        agent = f"{HOST}:{self.ports['agent']}"
        discovery = {"server": agent, "token": self.tokens["prometheus"], "refresh_interval": "1s"}
        job = {"job_name": "consul", "consul_sd_configs": [discovery]}
        config = self.directory / "prometheus.yaml"
        config.write_text(yaml.safe_dump({"scrape_configs": [job]}))
        self.spawn(
            "prometheus",
            *(PROMETHEUS, f"--config.file={config}"),
            f"--storage.tsdb.path={self.directory / 'prometheus'}",
            f"--web.listen-address={HOST}:{self.ports['prometheus']}",
        )
        self.spawn(
            "traefik",
            *("traefik", "--global.checkNewVersion=false", "--global.sendAnonymousUsage=false"),
            f"--entryPoints.web.address={HOST}:{self.ports['traefik']}",
            f"--providers.consulCatalog.endpoint.address={agent}",
            f"--providers.consulCatalog.endpoint.token={self.tokens['traefik']}",
            "--providers.consulCatalog.watch=true",
        )

    def get(self, name: str, path: str, host: str = HOST) -> str | None:
        """Return a program's response, or None if it fails or is not listening yet."""
        assert self.programs[name].is_running, self.programs[name].log()
        try:
            with closing(HTTPConnection(HOST, self.ports[name], timeout=SECONDS)) as connection:
                connection.request("GET", path, headers={"Host": host})
                response = connection.getresponse()
                body = response.read().decode().strip()
        except OSError, HTTPException:
            return None
        return body if response.status == 200 else None

    def expect(self, name: str, path: str, expected: str, host: str = HOST) -> None:
        self.wait(name, lambda: self.get(name, path, host), expected)

    def wait(self, name: str, read: Callable[[], object], expected: object) -> None:
        seen: list[object] = [None]

        def matches() -> bool:
            seen[0] = read()
            return seen[0] == expected

        try:
            # Frequent requests would slow down the clients that they wait for.
            wait_for(f"{name} reports {expected!r}", matches, SECONDS, interval=0.2)
        except AssertionError as error:
            error.add_note(f"last result: {seen[0]!r}")
            for each in (name, "agent"):
                error.add_note(f"--- log of {each}\n{self.programs[each].log()}")
            raise


class Change(NamedTuple):
    """The values that every client must see after an event."""

    greeting: str
    billing: str


@pytest.fixture(scope="module")
def system(tmp_path_factory: pytest.TempPathFactory) -> Iterator[System]:
    require_go(PROGRAMS / "go")
    require_node("consul")
    if shutil.which("traefik") is None:
        pytest.skip("traefik is not installed")
    if not PROMETHEUS:
        pytest.skip("needs CONSUL_SD_PROMETHEUS, the path of a Prometheus with Consul discovery")
    directory = tmp_path_factory.mktemp("consul")
    # Both are quick after .ci/run has built them once.
    jar = spring_jar(directory)
    subprocess.run(["go", "build", "-o", directory / "stock"], cwd=PROGRAMS / "go", check=True)
    with ExitStack() as stack:
        system = System(directory, stack)
        system.start_cluster()
        system.start_agent_and_gateway()
        system.start_services(jar, directory / "stock")
        system.start_prometheus_and_traefik()
        system.expect("shop", "/property/greeting", "initial")
        for name in ("stock", "cart"):
            system.expect(name, "/greeting", '"initial"')
        # Spring serves requests before it watches its keys. Its check passes well after both.
        api = ConsulApi(system.ports["agent"], system.tokens["shop"])
        system.wait("shop", lambda: len(api.get("health/service/shop?passing").json()), 1)
        yield system


@pytest.fixture(scope="module", params=["startup", "leader-kill", "agent-kill"])
def change(request: pytest.FixtureRequest, system: System) -> Iterator[Change]:
    """Cause a failure, then change the configuration and replace the Python service's instance."""
    if request.param == "leader-kill":
        system.site.members[system.leader()].kill()
    elif request.param == "agent-kill":
        system.programs["agent"].kill()
        system.programs["agent"].start()
    system.wait("agent", lambda: _try_greet(system, request.param), True)
    (port,) = free_ports(1)
    files = system.directory / request.param
    files.mkdir()
    (files / "index.html").write_text(request.param)
    server = ("-m", "http.server", f"--bind={HOST}", f"--directory={files}", port)
    billing = system.spawn(
        "billing",
        *(*KVSTORE, "service", "register", *system.options, "--name=billing", "--when-ready"),
        *(f"--address={HOST}:{port}", "--", sys.executable, *server),
        KVSTORE_TOKEN=system.tokens["billing"],
    )
    yield Change(request.param, f"{HOST}:{port}")
    billing.stop()


def _try_greet(system: System, greeting: str) -> bool:
    with suppress(KvError):  # during the election
        system.greet(greeting)
        return True
    return False


def test_spring_refreshes_and_discovers(system: System, change: Change) -> None:
    system.expect("shop", "/property/greeting", change.greeting)
    system.expect("shop", "/instances/billing", f'["http://{change.billing}"]')


@pytest.mark.parametrize("name", ["stock", "cart"], ids=["go", "node"])
def test_blocking_queries_follow_changes(system: System, change: Change, name: str) -> None:
    system.expect(name, "/greeting", f'"{change.greeting}"')
    system.expect(name, "/billing", f'["{change.billing}"]')


def test_viper_follows_changes(system: System, change: Change) -> None:
    system.expect("stock", "/viper", f'"{change.greeting}"')


@pytest.mark.parametrize("proxy", ["gateway", "traefik"])
def test_proxies_reach_every_service(system: System, change: Change, proxy: str) -> None:
    system.expect(proxy, "/", change.greeting, host="billing")
    system.expect(proxy, "/property/greeting", change.greeting, host="shop")
    for name in ("stock", "cart"):
        system.expect(proxy, "/greeting", f'"{change.greeting}"', host=name)


def test_prometheus_discovers_every_service(system: System, change: Change) -> None:
    def targets() -> dict[str, str]:
        body = system.get("prometheus", "/api/v1/targets")
        active = json.loads(body)["data"]["activeTargets"] if body else []
        labels = [target["discoveredLabels"] for target in active]
        return {each["__address__"]: each["__meta_consul_service"] for each in labels}

    expected = {f"{HOST}:{system.ports[name]}": name for name in ("stock", "cart")}
    expected |= {f"localhost:{system.ports['shop']}": "shop", change.billing: "billing"}
    system.wait("prometheus", targets, expected)


def test_spring_and_fetch_load_the_merged_document(system: System) -> None:
    system.expect("shop", "/property/db.host", "db1")
    system.expect("shop", "/property/motd", MOTD)
    assert json.loads(system.get("cart", "/document") or "") == {
        "db": {"host": "db1"},
        "motd": MOTD,
    }


def test_spring_deregisters_when_it_stops(system: System) -> None:
    api = ConsulApi(system.ports["agent"], system.tokens["shop"])
    system.wait("shop", lambda: len(api.get("catalog/service/shop").json()), 1)
    system.programs["shop"].stop()
    assert api.get("catalog/service/shop").json() == []
