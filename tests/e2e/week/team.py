"""A team's cluster, programs and tools. Only the administrator is root."""

import itertools
import json
import shlex
import sys
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from tests.e2e.commands import KVSTORE
from tests.e2e.drills.operator import blocks
from tests.e2e.drills.site import Site
from tests.e2e.processes import READY_SECONDS, Program, wait_for
from tests.e2e.week import service as service_program
from tests.e2e.week.alerts import GATEWAY_METRICS_PORTS, prometheus
from tests.e2e.week.traffic import GATEWAY_PORTS, Traffic, get

AGENT: Final = "127.0.0.1:8500"
SHARED: Final = "config/shared/"
SHOP: Final = "config/shop/"
CART: Final = "config/cart/"
SEARCH: Final = "config/search/"
SEARCH_PORTS: Final = (8900, 8901)


@dataclass
class Service:
    """A service with a role and a token of its own name.

    Attributes:
        expected: The document that its next instance must get. Steps keep it current.
        instances: The running instances, the oldest first.
        is_called_by_name: Whether its route is for calls by name, instead of for a path.
    """

    name: str
    layers: list[str]
    expected: dict[str, Any]
    version: str = "v1"
    instances: list[Program] = field(default_factory=list)
    is_called_by_name: bool = False


class Team:
    """Layered services behind two gateways, and the developer Alice, who may change them."""

    def __init__(self, directory: Path) -> None:
        self.site = Site(directory, spares=0)
        self.programs: dict[str, Program] = {}
        self.shop = Service("shop", [SHARED, SHOP], {"password": "first", "rps": 10, "sale": False})
        self.cart = Service("cart", [SHARED, CART], {"password": "first", "items": 50})
        self.traffic = Traffic("shop", "cart")
        self._ports = itertools.count(9000)

    def start(self, source: Path) -> None:
        """Follow the deployment guide, with the version in a source tree."""
        self.site.deploy(source)
        self._create_clients()
        self._start(prometheus(self.site))
        for port, metrics in zip(GATEWAY_PORTS, GATEWAY_METRICS_PORTS, strict=True):
            listen = f"--listen=127.0.0.1:{port} --listen-metrics=127.0.0.1:{metrics}"
            self._launch(f"gateway-{port}", "gateway", f"gateway --workers=2 {listen}")
        self._launch("agent", "agent", f"agent --listen={AGENT} --data-dir=agent")
        self.write("PUT", SHARED, {"password": "first"})
        self.write("PUT", SHOP, {"rps": 10, "sale": False})
        self.write("PUT", CART, {"items": 50})
        self.programs["agent"].wait_output("is listening on")
        for port in GATEWAY_PORTS:
            self.programs[f"gateway-{port}"].wait_output("serving on")
        for service in (self.shop, self.cart):
            self.add_instance(service)
            self.route(service, v1=100)

    def _create_clients(self) -> None:
        guide = blocks("operations/deployment.md", "systemd")
        self.admin(*next(block for block in guide if block[0].startswith("kvstore ")))
        self.admin("kvstore role add cart", "kvstore role add alice")
        self.grant("cart", "read", CART)
        for name in ("shop", "cart"):
            self.grant(name, "read", SHARED)
            self.grant(name, "readwrite", f"services/{name}/")
        self.grant("alice", "readwrite", "config/", "gateway/routes/")
        self.grant("alice", "read", "services/", "gateway/")
        self.admin(
            *(f"kvstore init client ./prod {name} --role {name}" for name in ("cart", "alice")),
            "kvstore init client ./prod agent",
        )

    # --- people -----------------------------------------------------------------------------------

    def admin(self, *commands: str) -> str:
        """Run commands as root, and return their output. They must succeed."""
        return self.site.operator.run(commands)

    def grant(self, role: str, access: str, *prefixes: str) -> None:
        """Give a role access to some prefixes."""
        for prefix in prefixes:
            self.admin(f"kvstore role grant-permission {role} {access} --prefix {prefix}")

    def alice(self, command: str) -> str:
        """Run a command as the developer, and return its output. It must succeed."""
        return self.admin(f"KVSTORE_CONFIG=prod/clients/alice/client.yaml {command}")

    def curl(self, target: str, options: str = "") -> Any:
        """Send a REST request as the developer, and return its JSON. It must succeed."""
        access = '--cacert prod/ca.pem --oauth2-bearer "$(cat prod/clients/alice/token)"'
        url = f"https://{self.site.founders[0].host}:2379/v1/{target}"
        return json.loads(self.admin(f"curl -sS --fail-with-body {access} {options} '{url}'"))

    def write(self, method: str, prefix: str, document: Any) -> list[str]:
        """Store or patch a layer, and return the warnings."""
        options = (
            f"-X {method} -H Content-Type:application/json -d {shlex.quote(json.dumps(document))}"
        )
        return list(self.curl(f"config?prefix={prefix}", options)["warnings"])

    def save(self, name: str, document: Any) -> str:
        """Write a JSON file, and return its name."""
        (self.site.directory / name).write_text(json.dumps(document))
        return name

    def route(self, service: Service, **weights: int) -> None:
        """Split a service's traffic between versions."""
        name = service.name
        targets = [{"service": name, "version": it, "weight": weights[it]} for it in weights]
        match = {"by_name": True} if service.is_called_by_name else {"path": f"/{name}/*"}
        file = self.save(f"{name}.json", {**match, "targets": targets})
        self.alice(f"kvstore gateway apply -f {file} --wait")

    # --- programs ---------------------------------------------------------------------------------

    def add_instance(self, service: Service) -> None:
        """Start an instance, and check that it has the current document."""
        port = next(self._ports)
        # An earlier release lacks 'service add', but stores the key.
        definition = shlex.quote(json.dumps({"layers": service.layers}))
        self.admin(f"kvstore put service-definitions/{service.name} {definition}")
        layers = "".join(f"prefix={layer}&" for layer in service.layers)
        ready = self.site.directory / f"{port}.ready"
        instance = self._launch(
            f"{service.name}-{port}",
            service.name,
            f"service register --name={service.name} --address=127.0.0.1:{port} --health=/healthz "
            f"--version={service.version} --when-ready --ready-file={ready.name} "
            "--metadata=max_requests=4 --",
            *(sys.executable, "-I", service_program.__file__, str(port)),
            f"http://{AGENT}/v1/config?{layers}required&format=json",
            f"prod/clients/{service.name}/token",
        )
        wait_for("a registration", lambda: ready.exists() or not instance.is_running, READY_SECONDS)
        assert instance.is_running, instance.log()
        service.instances.append(instance)
        document = json.loads(get(port, "/")[1])
        assert document == service.expected, f"{service.name} started with {document}"

    def start_search(self) -> None:
        """Start the instances of a service that ``run --file`` restarts for each change."""
        for port in SEARCH_PORTS:
            self._launch(
                f"search-{port}",
                "search",
                f"run --prefix={SHARED} --prefix={SEARCH} --file={port}.json --cache={port}.cache "
                f"--service=search --address=127.0.0.1:{port} --health=/healthz "
                f"--ready=http://127.0.0.1:{port}/healthz --",
                *(sys.executable, "-I", service_program.__file__, str(port), f"{port}.json"),
            )

    def wait_search(self, **expected: object) -> None:
        """Wait until every instance of that service has applied a document, and serves it."""

        def is_applied() -> bool:
            responses = [get(port, "/") for port in SEARCH_PORTS]
            if any(status != 200 or json.loads(body) != expected for status, body in responses):
                return False
            reports = self.curl(f"rollouts/{SEARCH}")["instances"]
            return all(each["revision"] and not each.get("turn") for each in reports)

        wait_for(f"search applies {expected}", is_applied, READY_SECONDS, interval=1)

    def restart(self, service: Service) -> None:
        """Start a new instance, and then drain the old one."""
        self.add_instance(service)
        service.instances.pop(0).stop()

    def restart_agent(self) -> None:
        """Restart the agent, which retires the URLs that nobody reads again."""
        agent = self.programs["agent"]
        agent.stop()
        agent.start()
        agent.wait_output("is listening on")

    def wait_refreshed(self) -> None:
        """Wait for the agent's next round of refreshes."""

        def confirmed_at() -> float:
            return max(it.stat().st_mtime for it in self.site.directory.glob("agent/copies/*-0"))

        before = confirmed_at()
        wait_for("a refresh", lambda: confirmed_at() > before, READY_SECONDS, interval=0.5)

    def _launch(self, name: str, client: str, command: str, *arguments: str) -> Program:
        directory = self.site.directory
        env = ("env", f"--chdir={directory}", f"KVSTORE_CONFIG=prod/clients/{client}/client.yaml")
        line = (*env, *KVSTORE, *command.split(), *arguments)
        return self._start(Program(name, line, directory / f"{name}.log"))

    def _start(self, program: Program) -> Program:
        self.programs[program.name] = program
        program.start()
        return program
