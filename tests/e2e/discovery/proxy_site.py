"""nginx, HAProxy and Traefik as "Use your own proxy" configures them, under load.

A site needs its own namespaces, because it uses the guide's paths and ports.
"""

import re
import shlex
import shutil
import subprocess
import sys
import threading
from collections import Counter
from contextlib import ExitStack, closing
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Final

from tests.chaos import sandbox
from tests.e2e.init_site import NAMES, Site, repeating
from tests.e2e.processes import READY_SECONDS, Program, wait_for
from tests.e2e.rolling_deploy import GATEWAY_PORT, arguments_of, create_client, nginx
from tests.support.chart import DEPLOY

GUIDE: Final = (DEPLOY.parent / "docs/guides/proxies.md").read_text("utf-8")
PORTS: Final = {"traefik": 80, "nginx": 81, "haproxy": 82}
RELAY: Final = "127.0.0.1:2000"
TTL_SECONDS: Final = 5
STEADY_REQUESTS: Final = 40
PAUSE_SECONDS: Final = 0.04
REQUEST_SECONDS: Final = 20.0
"""Far above the guide's connect timeouts, and below the proxies' defaults."""
MACHINE: Final = "machine"


def blocks(heading: str) -> list[str]:
    """Return the code blocks of a section of the guide, without prompts."""
    section = GUIDE.split(f"\n## {heading}\n")[1].partition("\n## ")[0]
    return re.findall(r"(?s)```\w+\n(.*?)```", section.replace("\n$ ", "\n"))


class Traffic:
    """The results of POST requests to one proxy: an instance's name, or a failure.

    Attributes:
        lock: Held while a request is in flight.
    """

    def __init__(self, port: int) -> None:
        self._port = port
        self.results: list[str] = []
        self.lock = threading.Lock()

    def send(self) -> None:
        connection = HTTPConnection("127.0.0.1", self._port, timeout=REQUEST_SECONDS)
        with self.lock, closing(connection):
            try:
                connection.request("POST", "/web/", b"order", {"Host": "web"})
                response = connection.getresponse()
                body = response.read().decode()
                self.results.append(body if response.status == 200 else str(response.status))
            except (OSError, HTTPException) as error:
                self.results.append(repr(error))


class ProxySite:
    """A secure cluster, the proxies, and instances that reach the cluster through ``relay``."""

    def __init__(self, directory: Path, stack: ExitStack, *, has_gateway: bool) -> None:
        self._directory = directory
        self._stack = stack
        self.instances: dict[str, Program] = {}
        ports = PORTS | {"gateway": GATEWAY_PORT} if has_gateway else PORTS
        self._traffic = {name: Traffic(port) for name, port in ports.items()}
        stack.callback(self._print_logs)
        self.cluster = Site(directory / "prod", stack)
        self.cluster.start(*NAMES)
        self._web = create_client(self.cluster, "web")
        self.relay = self._start_relay()
        if has_gateway:
            config = create_client(self.cluster, "gateway")
            self._shell("gateway", f"KVSTORE_CONFIG={config} exec kvstore gateway --workers=1")
        self._start_proxies()

    def _shell(self, name: str, script: str) -> Program:
        setup = f"cd {self._directory}; export HOME=$PWD PATH={Path(sys.executable).parent}:$PATH"
        program = Program(
            name, ["sh", "-ec", f"{setup}\n{script}"], self._directory / f"{name}.log"
        )
        self._stack.callback(program.discard)
        program.start()
        return program

    def _start_relay(self) -> Program:
        (self._directory / "relay.cfg").write_text(
            f"listen relay\nbind {RELAY}\nretries 0\n"
            f"server n1 127.0.0.1:{self.cluster.ports['n1']}\n"
        )
        return self._shell("relay", "exec haproxy -q -db -n 100 -f relay.cfg")

    def _start_proxies(self) -> None:
        _, create_token = blocks("Register the instances")
        script = f'export KVSTORE_CONFIG={self.cluster.admin}\n{create_token}echo "$TOKEN" >token'
        assert self._shell("roles", script).process.wait(READY_SECONDS) == 0
        endpoints = ",".join(f"https://127.0.0.1:{port}" for port in self.cluster.ports.values())
        client = f"export KVSTORE_ENDPOINTS={endpoints} KVSTORE_CACERT=prod/ca.pem\n"
        agent = self._shell("agent", f"{client}exec kvstore agent")
        subprocess.run(["mount", "-t", "tmpfs", "logs", "/var/log/nginx"], check=True)
        Path("/var/lib/nginx").mkdir()
        for heading, file in (("nginx", "nginx.conf.j2"), ("HAProxy", "haproxy.cfg.j2")):
            name, (template, commands) = heading.lower(), blocks(heading)
            (self._directory / file).write_text(template.replace('"80"', str(PORTS[name])))
            self._shell(name, f"{client}export KVSTORE_TOKEN=$(cat token)\n{commands}")
        agent.wait_output("is listening on")
        retry, command = blocks("Traefik")
        (self._directory / "retry.yaml").write_text(retry)
        offline = "--global.checkNewVersion=false --global.sendAnonymousUsage=false"
        self._shell("traefik", f"TOKEN=$(cat token)\nexec {command.strip()} {offline}")

    def start_instances(self, *names: str, host: str = "") -> None:
        """Start instances with the systemd recipe's options, and wait until they are registered.

        With a ``host`` from ``add_machine``, the program runs on that machine.
        """
        for name in names:
            port, path = 9000 + len(self.instances), self._directory / name
            server = nginx(self._directory, port, name, f"if (-f {path}.broken) {{ return 500; }}")
            options = f"--ttl={TTL_SECONDS} --health-interval=1s --ready-file={path}.ready"
            if host:
                server = ["ip", "netns", "exec", MACHINE, *server]
                options += f" --address=http://{host}:{port}"
            command = {"-- /opt/web/bin/server %i": f"{options} -- {shlex.join(server)}"}
            arguments = arguments_of("services/web@.service", command | {"%i": str(port)})
            client = f"--config={self._web} --endpoints=https://{RELAY}"
            self.instances[name] = self._shell(
                name, f"exec kvstore {client} {shlex.join(arguments)}"
            )
        for name in names:
            wait_for(
                f"{name} is registered", (self._directory / f"{name}.ready").exists, READY_SECONDS
            )

    def start_load(self) -> None:
        """Send requests to every proxy from now on."""
        for traffic in self._traffic.values():
            self._stack.enter_context(repeating(traffic.send, PAUSE_SECONDS))

    def settle(self, *instances: str) -> dict[str, Counter[str]]:
        """Wait until every proxy uses exactly these instances.

        Returns:
            The failures since the last call, for each proxy that had any.
        """
        starts = {name: len(each.results) for name, each in self._traffic.items()}

        def is_steady(name: str) -> bool:
            recent = self._traffic[name].results[starts[name] :][-STEADY_REQUESTS:]
            return len(recent) == STEADY_REQUESTS and set(recent) == set(instances)

        wait_for(
            f"all proxies use {instances}", lambda: all(map(is_steady, starts)), 2 * READY_SECONDS
        )
        failures = {}
        for name, traffic in self._traffic.items():
            results, traffic.results = traffic.results, []
            sys.stdout.write(f"{name}: {Counter(results)}\n")
            if failed := Counter(each for each in results if each not in self.instances):
                failures[name] = failed
        return failures

    def add_machine(self) -> str:
        """Create a network namespace for an instance, and return its address."""
        host, mac = sandbox.make_network(MACHINE, 0), "02:77:00:00:00:02"
        # Behind a router, no failed ARP request reveals that the machine is gone.
        for command in (
            f"ip -n {MACHINE} link set eth0 address {mac}",
            f"ip neighbor replace {host} lladdr {mac} dev {sandbox.BRIDGE} nud permanent",
        ):
            subprocess.run(command.split(), check=True)
        return host

    def kill_machine(self, instance: str) -> None:
        """Silence the machine and its instance, at a moment without requests in flight."""
        with ExitStack() as stack:
            for traffic in self._traffic.values():
                stack.enter_context(traffic.lock)
            subprocess.run(["ip", "-n", MACHINE, "address", "flush", "dev", "eth0"], check=True)
            self.instances[instance].kill()

    def kill_cluster(self) -> None:
        """Kill all members."""
        for member in self.cluster.members.values():
            member.kill()

    def restore(self, backup: Path) -> None:
        """Replace the stopped members' data with a backup, as the runbook does."""
        for name in NAMES:
            folder = self.cluster.directory / name
            shutil.rmtree(folder / "data")
            self.cluster.run(
                *("snapshot", "restore", str(backup), f"--config-file={folder}/kvstore.yaml"),
                *(f"--data-dir={folder}/data", "--initial-cluster-token=restored"),
                *("--bump-revision=1000000000", "--mark-compacted"),
            )

    def _print_logs(self) -> None:
        for name, traffic in self._traffic.items():
            sys.stdout.write(f"{name}, at the end: {Counter(traffic.results)}\n")
        for path in sorted(self._directory.glob("*.log")):
            sys.stdout.write(f"--- {path.name}\n{path.read_text()[-2000:]}\n")
